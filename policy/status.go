package policy

import "time"

// Status is the state of a cluster as a node sees it.
type Status struct {
	Now      time.Time `json:"now"`
	Cluster  string    `json:"cluster"`
	Node     NodeID    `json:"node"`
	Revision uint64    `json:"revision"`
	Digest   string    `json:"digest"` // in hexadecimal
	Made     time.Time `json:"made"`
	// Isolated is the reason why the node considers itself isolated; "" if it does not.
	Isolated      string    `json:"isolated,omitempty"`
	IsolatedSince time.Time `json:"isolated_since,omitzero"`
	// WaitingForPeers is the reason why the node waits for peers; "" if it does not.
	WaitingForPeers string   `json:"waiting_for_peers,omitempty"`
	WaitsFor        []SiteID `json:"waits_for,omitempty"` // voting sites that it has not exchanged entries with
	// Quorum describes the unreachable voting sites in a sentence; "" if all are reachable.
	Quorum    string            `json:"quorum,omitempty"`
	HasQuorum bool              `json:"has_quorum"`
	Members   []MemberStatus    `json:"members"`
	Blocks    []BlockStatus     `json:"blocks"`
	Sites     []SiteStatus      `json:"sites"`
	Services  []ServiceStatus   `json:"services"`
	Overrides []OverrideStatus  `json:"overrides"`
	Drains    []DrainStatus     `json:"drains"`
	Gates     []GateStatus      `json:"gates"`
	Suspended []SuspendedStatus `json:"suspended"`
	Stray     []StrayStatus     `json:"stray,omitzero"`
	Misrouted []Misrouted       `json:"misrouted,omitzero"`
	Conflicts []ConflictStatus  `json:"conflicts"`
	Acks      []AckStatus       `json:"acks"`
	// ClockDoubt is the reason why the node deletes and expires nothing by age; "" if it does.
	ClockDoubt ClockDoubt `json:"clock_doubt,omitempty"`
}

// SiteStatus is the state of a site.
type SiteStatus struct {
	Site  SiteID   `json:"site"`
	Metro MetroID  `json:"metro"`
	Role  SiteRole `json:"role"`
	// Health follows from the site's requirements. It is unknown if none of them has a result.
	Health           HealthState         `json:"health"`
	Requires         []RequirementStatus `json:"requires,omitempty"`
	Voting           bool                `json:"voting"`                     // it is a voting site
	Reachable        bool                `json:"reachable"`                  // at least one of its voting nodes is reachable
	UnreachableSince time.Time           `json:"unreachable_since,omitzero"` // zero while the site is reachable
	// Isolated reports that all reachable nodes of the site consider themselves isolated.
	Isolated bool        `json:"isolated"`
	Drained  bool        `json:"drained"`
	Lost     bool        `json:"lost"`
	LostBy   OrderOrigin `json:"lost_by,omitzero"`
	// Loss is the share of the checks on the path to the site that were lost, from 0 to 1.
	Loss float64 `json:"loss"`
	// Fall is the number of failures in a row that this loss requires; 0 if the setting of each
	// check applies.
	Fall int `json:"fall"`
}

// OrderOrigin has the author, the reason and the time of an order.
type OrderOrigin struct {
	Author        string    `json:"author"`
	Countersigner NodeID    `json:"countersigner,omitempty"` // see Entry
	Reason        string    `json:"reason,omitempty"`
	Given         time.Time `json:"given"`
}

// By returns the author, with the countersigner if there is any.
func (o OrderOrigin) By() string { return AuthorText(o.Author, o.Countersigner) }

// RequirementStatus is the state of a requirement of a site.
type RequirementStatus struct {
	Name   string       `json:"name"`
	Target TargetStatus `json:"target"`
}

// TargetStatus is the state of a health check.
type TargetStatus struct {
	Target TargetID    `json:"target"`
	Label  string      `json:"label"`
	Health HealthState `json:"health"`
	// Detail is, for example, "up", "failing, 2 of 3", "answers again, 4 of 10" or "never
	// probed".
	Detail     string        `json:"detail"`
	Since      time.Time     `json:"since,omitzero"`       // time of the last change of Health
	Probed     bool          `json:"probed"`               // this node checks the target
	Own        HealthState   `json:"own,omitempty"`        // by the checks of this node alone
	OwnSince   time.Time     `json:"own_since,omitzero"`   // time of the last change of Own
	LastResult time.Time     `json:"last_result,omitzero"` // time of the last result on this node
	Latency    time.Duration `json:"latency_ns,omitempty"` // of the last result on this node
	// Reason belongs to the last result on this node or, if there is none, on another node.
	Reason string     `json:"reason,omitempty"`
	Votes  []SiteVote `json:"votes,omitempty"` // votes by site; only for requirements and in an Explanation
	// Local is the vote of this node's site if this node does not check the target.
	Local HealthState `json:"local,omitempty"`
	// FailingSince is the time of the first failed check on this node after its last success; zero if that is the last result.
	// It is zero too if the target has failed since this node began to check it, as after a restart.
	FailingSince time.Time `json:"failing_since,omitzero"`
	// Family is set if the target counts for only one of the two families of its endpoint.
	Family Family `json:"family,omitzero"`
}

// SiteVote is the combined vote of a site on a target.
type SiteVote struct {
	Site SiteID `json:"site"`
	// Vote is that of the majority of the site's nodes with a result; unknown if there is none.
	Vote   HealthState `json:"vote"`
	Voting bool        `json:"voting"` // it is a voting site, so that its vote counts
	Nodes  []NodeVote  `json:"nodes"`
}

// NodeVote is the vote of a node on a target.
type NodeVote struct {
	Node      NodeID        `json:"node"`
	State     HealthState   `json:"state"`
	Reachable bool          `json:"reachable"`        // its last vote has not expired
	Age       time.Duration `json:"age_ns"`           // time since the last vote
	Why       string        `json:"why,omitempty"`    // reason why the vote does not count; "" if it counts
	Reason    string        `json:"reason,omitempty"` // reason of the check result that the vote is based on
	Since     time.Time     `json:"since,omitzero"`   // time of that result
}

// MemberStatus is the state of a configured node, as this node sees it.
type MemberStatus struct {
	Node      NodeID        `json:"node"`
	Site      SiteID        `json:"site"`
	Probes    bool          `json:"probes"`
	Exposed   bool          `json:"exposed,omitempty"`
	Reachable bool          `json:"reachable"` // its last vote has not expired
	Since     time.Time     `json:"since"`     // time of the last change of Reachable
	Age       time.Duration `json:"age_ns"`    // time since its last vote
	// Isolated reports that the node considers itself isolated and votes unknown on everything.
	Isolated        bool `json:"isolated"`
	WaitingForPeers bool `json:"waiting_for_peers"` // it waits for peers and does not answer steered names
	// WaitEnded is the last time that it stopped waiting for peers; zero if it never waited.
	WaitEnded   time.Time `json:"wait_ended,omitzero"`
	MakesMoves  bool      `json:"makes_moves"` // it has quorum and does not wait for peers
	Revision    uint64    `json:"revision"`
	Digest      string    `json:"digest"`       // first 8 octets of the digest of its answers, in hexadecimal
	SameAnswers bool      `json:"same_answers"` // its answers equal those of this node
	SameConfig  bool      `json:"same_config"`  // true if its digest is unknown
	SameZones   bool      `json:"same_zones"`
	// DiffersSince is the time since which it has been reachable with other answers; zero if it has
	// the same, or if either node waits for peers.
	DiffersSince time.Time `json:"differs_since,omitzero"`
	// MayShareVIP reports that it may still announce a VIP beside a reachable node: it is unreachable,
	// or has no quorum and may have missed the order that withdraws its route.
	MayShareVIP bool `json:"may_share_vip,omitzero"`
}

// BlockStatus is a simulated link failure.
type BlockStatus struct {
	Node    NodeID    `json:"node"`
	Site    SiteID    `json:"site"`
	Author  string    `json:"author"`
	Reason  string    `json:"reason"`
	Given   time.Time `json:"given"`
	Expires time.Time `json:"expires"`
	// Ignored reports that the node does not apply it, because its configuration does not enable
	// drills.
	Ignored bool `json:"ignored,omitempty"`
}

// ServiceStatus is the state of a service.
type ServiceStatus struct {
	Service     ServiceID   `json:"service"`
	Steer       Steering    `json:"steer"`
	ActiveMetro MetroID     `json:"active_metro"`
	ChosenSite  SiteID      `json:"chosen_site,omitempty"` // by a run, until it fails or an operator returns the service
	Epoch       Stamp       `json:"epoch,omitzero"`        // zero before the first order for the active metro
	MovedBy     OrderOrigin `json:"moved_by,omitzero"`
	Move        uint64      `json:"move"`           // number of the newest move
	Pending     bool        `json:"pending"`        // the newest move is in effect, but not stored yet
	Cause       string      `json:"cause"`          // of the newest move
	Moved       time.Time   `json:"moved,omitzero"` // time of the last change of endpoints
	// From, Reason and Evidence describe the newest move, see Move.
	From      []SiteID         `json:"from,omitempty"`
	To        []SiteID         `json:"to,omitempty"`
	Reason    MoveReason       `json:"reason,omitempty"`
	Evidence  string           `json:"evidence,omitempty"`
	NoneUp    bool             `json:"none_up"`
	Endpoints []EndpointStatus `json:"endpoints"`
	Names     []NameStatus     `json:"names"`
	Waiting   []WaitStatus     `json:"waiting,omitempty"` // endpoints that are up but not yet returned to service
	Plan      Plan             `json:"plan,omitzero"`
	BlockedBy string           `json:"blocked_by,omitempty"` // the run that blocks its writes now
	Follows   *FollowStatus    `json:"follows,omitempty"`    // nil if it follows no database
}

// EndpointStatus is the state of an endpoint of a service.
type EndpointStatus struct {
	Endpoint  EndpointID  `json:"endpoint"`
	Sites     []SiteID    `json:"sites"`
	Addresses []string    `json:"addresses"`
	Host      HostStatus  `json:"host,omitzero"` // zero if its addresses are configured
	Weight    uint32      `json:"weight,omitempty"`
	Health    HealthState `json:"health"`
	Since     time.Time   `json:"since,omitzero"`
	Detail    string      `json:"detail"`   // results of its checks, in a few words
	Eligible  bool        `json:"eligible"` // can be chosen automatically
	// Why is the reason why it is not eligible, such as "site city-a is drained".
	Why string `json:"why,omitempty"`
	// InSet refers to the set of the newest move or, in an Explanation, to the answer.
	InSet   bool           `json:"in_set"`
	Percent int            `json:"percent,omitempty"` // percentage of the full weight during a ramp; 0 without a ramp
	Targets []TargetStatus `json:"targets"`
	AnyUp   bool           `json:"any_up,omitempty"`   // one healthy target is enough
	NoRoute string         `json:"no_route,omitempty"` // why its VIP has no working route; "" if it has one, or has several sites
	// BySite has the state of a shared address at each of its Sites; nil if it has a single site.
	BySite []EndpointSiteStatus `json:"by_site,omitempty"`
	// IPv6 is set if the endpoint has both families, and their health differs. Health, Since and
	// NoRoute then describe IPv4.
	IPv6 *FamilyStatus `json:"ipv6,omitzero"`
}

// EndpointSiteStatus is the state of an endpoint at one of its sites.
type EndpointSiteStatus struct {
	Site    SiteID         `json:"site"`
	Health  HealthState    `json:"health"`
	Since   time.Time      `json:"since,omitzero"`
	Targets []TargetStatus `json:"targets"`
	AnyUp   bool           `json:"any_up,omitempty"`   // one healthy target is enough
	NoRoute string         `json:"no_route,omitempty"` // why the site has no working route to its VIP
	IPv6    *FamilyStatus  `json:"ipv6,omitzero"`      // see EndpointStatus
}

// At returns the state of the endpoint at one of its sites.
func (e EndpointStatus) At(site SiteID) EndpointSiteStatus {
	for _, at := range e.BySite {
		if at.Site == site {
			return at
		}
	}
	return EndpointSiteStatus{Site: site, Health: e.Health, Since: e.Since, Targets: e.Targets, AnyUp: e.AnyUp, NoRoute: e.NoRoute, IPv6: e.IPv6}
}

// NameStatus is the current answer of a name.
type NameStatus struct {
	Name     string   `json:"name"`
	Answer   string   `json:"answer"` // for example "203.0.113.10 (city-a, up)"
	Fail     bool     `json:"fail,omitempty"`
	A        []string `json:"a"`
	AAAA     []string `json:"aaaa"`
	TTL      uint32   `json:"ttl_seconds"`
	Rule     string   `json:"rule"` // for example "move", "site override", "pin" or "all_down: last"
	Override string   `json:"override,omitempty"`
	// Changed is the time at which the name last got other addresses; zero if it has not since the
	// node's start.
	Changed time.Time `json:"changed,omitzero"`
}

// WaitStatus is an endpoint that is up and waits for its return to service.
type WaitStatus struct {
	Endpoint EndpointID `json:"endpoint"`
	Site     SiteID     `json:"site"`
	Until    time.Time  `json:"until,omitzero"` // end of the hold; zero if the return needs an operator or a copy
	// Why is, for example, "hold of 5m0s", "return is manual" or "gate change-freeze is closed".
	Why  string `json:"why"`
	Gate string `json:"gate,omitempty"` // closed gate that prevents the return
	// Datasets have no recent complete copy at the site. The return needs no operator once they do.
	Datasets []string `json:"datasets,omitempty"`
}

// OverrideStatus is the state of an override.
type OverrideStatus struct {
	Key           string    `json:"key"`
	Override      Override  `json:"override"`
	Stamp         Stamp     `json:"stamp"`
	Author        string    `json:"author"`
	Countersigner NodeID    `json:"countersigner,omitempty"` // see Entry
	Reason        string    `json:"reason"`
	Given         time.Time `json:"given"`
	Expires       time.Time `json:"expires,omitzero"`
	Expired       bool      `json:"expired,omitempty"` // it has expired but is still in force; an alarm has the reason
	Suspended     bool      `json:"suspended,omitempty"`
	Names         []string  `json:"names"` // names whose answers it determines
	Exceptions    []string  `json:"exceptions,omitempty"`
	EndsSoon      bool      `json:"ends_soon,omitempty"`
	// Problem is the reason why the override has no effect, answers with an endpoint that takes no traffic,
	// or stays in force after its expiry; "" if there is none.
	Problem string `json:"problem,omitempty"`
}

// DrainStatus is the state of a drain.
type DrainStatus struct {
	Key           string        `json:"key"`
	Stamp         Stamp         `json:"stamp"`
	Author        string        `json:"author"`
	Countersigner NodeID        `json:"countersigner,omitempty"` // see Entry
	Reason        string        `json:"reason"`
	Given         time.Time     `json:"given"`
	Age           time.Duration `json:"age_ns"`
	Expires       time.Time     `json:"expires,omitzero"`
	Suspended     bool          `json:"suspended,omitempty"`
	Frees         []string      `json:"frees,omitempty"`     // endpoints that become eligible when it ends soon
	Endpoints     []string      `json:"endpoints,omitempty"` // for a node: keys of the endpoints whose announcers are all drained
	Problem       string        `json:"problem,omitzero"`    // why it has no effect; "" if its object is configured
}

// GateStatus is the state of a gate.
type GateStatus struct {
	Gate          string    `json:"gate"`
	Open          bool      `json:"open"`
	Changed       time.Time `json:"changed,omitzero"` // time of the last order for the gate; zero if there is none
	Author        string    `json:"author,omitempty"`
	Countersigner NodeID    `json:"countersigner,omitempty"` // see Entry
	Reason        string    `json:"reason,omitempty"`
}

// SuspendedStatus is an order that is stored but not applied, because it contradicts an earlier
// order.
type SuspendedStatus struct {
	Kind   Kind   `json:"kind"`
	Key    string `json:"key"`
	Stamp  Stamp  `json:"stamp"`
	Author string `json:"author"`
	Why    string `json:"why"`
}

// StrayStatus is a failover or a declared loss whose service or site is not configured, as after a
// rename. It is listed until an operator acknowledges its alarm.
type StrayStatus struct {
	Kind   Kind      `json:"kind"`
	Key    string    `json:"key"`
	Metro  MetroID   `json:"metro,omitzero"` // of a failover
	Author string    `json:"author"`
	Given  time.Time `json:"given"`
	Why    string    `json:"why"`
}

// OrderCause returns the cause of the alarms about an order.
func OrderCause(kind Kind, key string) string { return "order/" + string(kind) + "/" + key }

// ConflictStatus is an order that lost against a later order for the same object. Neither author
// had seen the other order.
type ConflictStatus struct {
	Kind   Kind      `json:"kind"`
	Key    string    `json:"key"`
	Winner string    `json:"winner"`
	Loser  string    `json:"loser"`
	Since  time.Time `json:"since"` // when this node received both
}

// AckStatus is the acknowledgment of an alarm.
type AckStatus struct {
	Key    string    `json:"key"` // of the alarm
	Author string    `json:"author"`
	Reason string    `json:"reason,omitempty"`
	Given  time.Time `json:"given"`
}

// Explanation has all reasons for the answer of a name to a client.
type Explanation struct {
	Name     string          `json:"name"`
	Alias    string          `json:"alias,omitempty"`  // name of the query, if it is a CNAME of Name
	Service  ServiceID       `json:"service"`          // "" for a name of a zone file
	Zone     string          `json:"zone,omitzero"`    // of a name without a service
	Client   string          `json:"client,omitempty"` // from the query
	Group    SiteID          `json:"group,omitempty"`  // the client's group; "" if it has none
	Now      time.Time       `json:"now"`
	Revision uint64          `json:"revision"`
	Digest   string          `json:"digest"`
	Answer   string          `json:"answer"` // for example "203.0.113.10 (city-a, up)"
	Fail     bool            `json:"fail,omitempty"`
	A        []string        `json:"a"`
	AAAA     []string        `json:"aaaa"`
	Weights  []WeightStatus  `json:"weights,omitempty"` // if each answer has one member, selected by weight
	TTL      uint32          `json:"ttl_seconds"`
	TTLWhy   string          `json:"ttl_why"` // for example "as configured" or "ttl_floor: ..."
	Rule     string          `json:"rule"`
	Steps    []string        `json:"steps"` // the reasons as sentences, in order of precedence
	Override *OverrideStatus `json:"override,omitempty"`
	Steer    Steering        `json:"steer"`
	Metro    MetroID         `json:"active_metro"`
	Follows  *FollowStatus   `json:"follows,omitempty"` // nil if the service follows no database
	Epoch    Stamp           `json:"epoch,omitzero"`
	// Move determines the answer; nil if there is none.
	Move            *Move            `json:"move,omitempty"`
	Endpoints       []EndpointStatus `json:"endpoints"`        // all endpoints of the service, in order of preference
	Routes          []NodeRoute      `json:"routes,omitempty"` // of endpoints that are VIPs, on each node
	Waiting         []WaitStatus     `json:"waiting,omitempty"`
	Isolated        string           `json:"isolated,omitempty"`
	WaitingForPeers string           `json:"waiting_for_peers,omitempty"`
	Quorum          string           `json:"quorum,omitempty"` // unreachable voting sites; "" if all are reachable
	// Entry is the stored entry that determines the answer; nil if there is none.
	Entry *Entry `json:"entry,omitempty"`
}

// WeightStatus is the share of the answers that a member gets.
type WeightStatus struct {
	Site   SiteID `json:"site"`
	Weight uint32 `json:"weight"`
	Of     uint32 `json:"of"` // sum of all weights
}
