package policy

import (
	"fmt"
	"net/netip"
	"time"

	"github.com/scloudstack/pharos/policy/words"
)

// Preview is the result of a dry run: the effect of an order.
type Preview struct {
	Entries []Entry       `json:"entries"` // the order as entries with stamps, ready to be stored
	Names   []PreviewName `json:"names"`
	// Replaced has the overrides and drains that the order ends or replaces.
	Replaced []Entry `json:"replaced,omitempty"`
	// Switches has the switchovers of databases that precede the drain of a site.
	Switches []Switch `json:"switches,omitempty"`
	// Copies has the copies that precede a return or a drain.
	Copies []Copy `json:"copies,omitempty"`
	// Cuts is the effect of a block, such as "edge-a from edge-b in city-b, and 1 of the 3
	// targets that it probes".
	Cuts     string   `json:"cuts,omitempty"`
	Warnings []string `json:"warnings,omitempty"` // for example names that the order does not affect
	// Waiting has the endpoints that the order makes eligible again, but that wait for their return.
	Waiting []PreviewWait `json:"waiting,omitempty"`
	// Role is the lowest role that may give the order, by its kind and its effect.
	Role Role `json:"role"`
	// SkipsApprovals reports that the order breaks the rule approvals.
	SkipsApprovals bool `json:"skips_approvals,omitzero"`
	// Metro is the other metro to which the order sends users; "" if they stay in the active metro.
	Metro MetroID `json:"metro,omitempty"`
	// Confirm has the statements that the operator must confirm before users are sent there.
	Confirm []string `json:"confirm,omitempty"`
}

// Switch is the switchover of a database away from a site that is drained.
type Switch struct {
	Database string `json:"database"`
	From     SiteID `json:"from"`
	To       SiteID `json:"to"`
	Obstacle string `json:"-"` // why it is impossible, with the next step; "" if it is possible
}

func (s Switch) String() string {
	return fmt.Sprintf("the primary of %s from %s to %s", s.Database, s.From, s.To)
}

// NotServing returns the statements that an operator must confirm before users are sent away from
// sites. Two sites would serve the same users otherwise, and only a person at an unreachable site can
// check that.
func NotServing(users string, reachable, unreachable []SiteID) []string {
	var list []string
	if len(unreachable) > 0 {
		list = append(list, fmt.Sprintf("I have confirmed that no %s are served at %s.", users, words.And(unreachable)))
	}
	if len(reachable) > 0 {
		list = append(list, fmt.Sprintf("After this failover, %s will no longer serve %s.", words.And(reachable), users))
	}
	return list
}

// PreviewWait is an endpoint of a service that waits for its return to service after an order.
type PreviewWait struct {
	Service ServiceID `json:"service"`
	WaitStatus
}

// PreviewName has the answer of a name before and after an order.
type PreviewName struct {
	Name    string    `json:"name"`
	Service ServiceID `json:"service"` // "" for a name of a zone file
	Before  string    `json:"before"`  // for example "203.0.113.10 (city-a, up)"
	After   string    `json:"after"`
	Changed bool      `json:"changed"`
	// BeforeByHost and AfterByHost name hosts instead of their changing addresses; "" if the answer has none.
	BeforeByHost string `json:"before_by_host,omitzero"`
	AfterByHost  string `json:"after_by_host,omitzero"`
}

// UncheckedService is a service that depends on new targets without a check result. Its answer may
// change with the first results.
type UncheckedService struct {
	Service ServiceID `json:"service"`
	Targets int       `json:"targets"` // number of these targets
}

// Refusal is the error for an order that a safety rule rejects.
type Refusal struct {
	Rule       string // a built-in rule such as "last-endpoint", or a rule of the section safety
	Text       string
	Bypassable bool   // Order.BreakGlass can bypass the rule
	Pending    bool   // the obstacle is being removed, so the order can be repeated at once
	Remedy     *Order // order that removes the obstacle, or does the same safely; nil if there is none
}

func (r *Refusal) Error() string { return r.Text + " (rule " + r.Rule + ")" }

// InvalidOrder is the error for an invalid order that resembles a valid order.
type InvalidOrder struct {
	Text  string
	Meant Order // the valid order
}

func (e *InvalidOrder) Error() string { return e.Text }

// Order is a request of an operator.
type Order struct {
	Kind Kind // with KindInfo.Order
	// Key depends on Kind, see there. It is service/SERVICE or all for active-metro. For block,
	// SITE means this node and that site.
	Key        string
	Clear      bool     // end the order: override clear, undrain, site readmit, cluster unblock
	Sites      []SiteID // for site-lost: several sites instead of Key
	Metro      MetroID  // for active-metro: the destination
	Site       SiteID   // for active-metro: see ActiveMetro
	Override   *Override
	ReturnTo   SiteID // for return: site of the endpoint; "" for the first endpoint that waits for its return
	GateOpen   bool
	Author     string
	Reason     string
	For        time.Duration // 0: no expiry
	BreakGlass []string      // names of the safety rules to bypass
	Switches   []Switch      // for the drain of a site: the node adds one for each primary there
	Copied     []Copy        // for return: the node adds the copies that it has run for the order
	OfRun      bool          // a run gives it, so the rule approvals does not apply

	// For a drain, the node adds the routes and the BGP sessions of all nodes, from their reports.
	Routes   []NodeRoute
	Sessions map[NodeID]Sessions
}

// CopiesFirst reports whether the order waits for the copies of the services that it moves.
func (o Order) CopiesFirst() bool { return (o.Kind == KindReturn || o.Kind == KindDrain) && !o.Clear }

// Query selects the name and the client for an Explanation.
type Query struct {
	Name   string
	Client netip.Addr // zero value: a client outside all client groups
}

// MaxBlock is the longest duration of a block.
const MaxBlock = 24 * time.Hour

// Names of the built-in safety rules. Rules of the section safety have their own names.
const (
	RuleLastEndpoint = "last-endpoint" // rejects a drain of the last healthy endpoint of a service
	// RuleDrainedSite rejects an override to a drained site, and a drain of a site that an
	// override uses.
	RuleDrainedSite = "drained-site"
	RuleLostSite    = "lost-site" // rejects an override to a lost site
	// RuleReachableSite rejects the loss of a site with a reachable node.
	RuleReachableSite  = "reachable-site"
	RulePrimary        = "primary"          // rejects the drain of a site with a primary that can't be switched
	RuleCopy           = "copy"             // rejects a return or a drain until the datasets of its services are copied
	RuleLastAnnouncer  = "last-announcer"   // rejects the drain of a node if the other announcers of a VIP do not work
	RuleLastVotingSite = "last-voting-site" // rejects the loss of the last voting site; can't be bypassed
	// RuleApprovals rejects an order that moves a service of a plan with approvals. It is not among
	// BuiltinRules, because a rule of the section safety may have the same name.
	RuleApprovals = "approvals"
)

// BuiltinRules returns the names of the built-in rules that Order.BreakGlass can bypass.
func BuiltinRules() []string {
	return []string{RuleLastEndpoint, RuleDrainedSite, RuleLostSite, RuleReachableSite, RulePrimary, RuleCopy, RuleLastAnnouncer}
}
