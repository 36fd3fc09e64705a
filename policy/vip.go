package policy

import (
	"net/netip"
	"time"
)

// VIP is the decision about an address that the nodes of a site announce over BGP.
type VIP struct {
	Address netip.Addr
	// Withdrawn is the reason why there must be no route. If it is empty, the route follows the
	// health check that this node makes on its own host.
	Withdrawn string
	// LowPreference is the reason why other sites must be preferred, whatever that check says; "" if
	// there is none.
	LowPreference string
	// AnswerTTL is the time for which resolvers may still answer with the address after it left
	// the DNS answers. It is 0 if the answers keep the address, which other sites then announce.
	AnswerTTL time.Duration
}

// RouteState is the state of a VIP's route.
type RouteState uint8

const (
	RouteWithdrawn     RouteState = iota
	RouteLowPreference            // core routers use it only if no node announces the VIP with normal attributes
	RouteAnnounced
)

var routeNames = []string{"withdrawn", "low preference", "announced"}

func (s RouteState) String() string { return routeNames[s] }

// MarshalText returns the name of the state.
func (s RouteState) MarshalText() ([]byte, error) { return []byte(s.String()), nil }

// UnmarshalText accepts the name of a state. Unknown names of later releases count as withdrawn.
func (s *RouteState) UnmarshalText(text []byte) error {
	if parseValueName(s, text, routeNames) != nil {
		*s = RouteWithdrawn
	}
	return nil
}

// RouteStatus is the state of a VIP's route on a node.
type RouteStatus struct {
	State  RouteState `json:"state" enum:"withdrawn,low preference,announced"`
	Reason string     `json:"reason,omitempty" doc:"why it is not announced with normal attributes"`
}

// Sessions has the routers of a node, and whether the BGP session with each is up.
type Sessions map[netip.Addr]bool

// NodeRoute is the route of a VIP on a node.
type NodeRoute struct {
	Address netip.Addr `json:"address"`
	Node    NodeID     `json:"node"`
	RouteStatus
}

// Misrouted is a service whose clients can reach a node that does not serve them, because the other
// services of its VIP use the same route.
type Misrouted struct {
	Service ServiceID  `json:"service"`
	VIP     netip.Addr `json:"vip"`
	Node    NodeID     `json:"node"`
	Reason  string     `json:"reason" doc:"why the node does not serve it"`
}
