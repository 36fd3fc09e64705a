// Package summary turns the state of a cluster into a verdict, a list of
// problems grouped by cause, and the state of each service per site.
//
// 'pharos status', notifications and the API use the same summary. All functions
// are pure. Only this package puts problems into words and suggests commands; a
// suggested command never sends traffic to a site that is unreachable, lost or
// drained, and never declares a reachable site lost.
package summary

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/scloudstack/pharos/policy"
)

// Summary is the state of a cluster as a node sees it.
type Summary struct {
	Now       time.Time               `json:"now"`
	Cluster   string                  `json:"cluster"`
	Node      policy.NodeID           `json:"node"`
	Site      policy.SiteID           `json:"site"`
	Verdict   Verdict                 `json:"verdict"`
	Cards     []Card                  `json:"cards,omitempty"` // the first screen
	Problems  []Problem               `json:"problems"`        // the most severe first
	Quorum    Quorum                  `json:"quorum"`
	Sites     []Site                  `json:"sites"`
	Nodes     []Node                  `json:"nodes"`
	Services  []Service               `json:"services"` // in the order of the configuration
	Databases []policy.DatabaseStatus `json:"databases,omitempty"`
}

// Verdict answers whether all services are up.
type Verdict struct {
	Cause string          `json:"cause,omitempty"` // of the problem that it repeats; "" if none is critical
	Level policy.Severity `json:"level"`
	Title string          `json:"title"`
	Up    bool            `json:"up"` // the title says that all services are up
	// Explanation has the texts of the problem except its raw error, which is Error.
	Explanation string    `json:"explanation,omitempty"`
	Error       string    `json:"error,omitempty"`
	Text        string    `json:"text,omitempty"`
	Check       string    `json:"check,omitempty"`   // to find out before the command is run
	Command     string    `json:"command,omitempty"` // next step; "" if there is none that is safe
	Since       time.Time `json:"since,omitzero"`

	next *policy.Order
}

// Next returns Command as an order. It is nil if there is none, or if the verdict repeats a
// problem.
func (v Verdict) Next() *policy.Order { return v.next }

// Problem is an alarm as operators see it: one cause, with all services that it affects. Its fields
// are those of policy.AlarmStatus.
type Problem struct {
	Code     policy.AlarmCode `json:"code"`
	Severity policy.Severity  `json:"severity"`
	Cause    string           `json:"cause"` // the key of the alarm: the same on every node, as long as it lasts
	policy.Fault
	Advice  string `json:"advice,omitempty"` // consequences and next steps, in full sentences
	Check   string `json:"check,omitempty"`  // to find out before the command is run
	Command string `json:"command,omitempty"`
	// Node is the node on which Command must be run; "" for any.
	Node  policy.NodeID `json:"node,omitempty"`
	Since time.Time     `json:"since,omitzero"` // zero if unknown
	Items []Item        `json:"items,omitempty"`
	// Effects are the consequences of a failed site. They have no notifications of their own.
	Effects []Effect `json:"effects,omitempty"`
	// Follows is the cause of the problem or run whose card stands for it; "" if it has a card of
	// its own.
	Follows string `json:"follows,omitempty"`
	Ack     *Ack   `json:"ack,omitempty"` // nil if nobody has acknowledged it, or only some of its items
	Stage   int    `json:"-"`             // higher once the same problem has got worse

	Site     policy.SiteID `json:"-"` // that has failed as a whole; "" for other problems
	Reporter policy.NodeID `json:"-"` // the only node that can report the problem; "" if there is none
	// Provisional is set if the problem can be the first sign of a site's failure.
	Provisional bool `json:"-"`
	// Ending is set if the fault is gone, and the problem only stays in case it returns.
	Ending bool `json:"ending,omitempty"`

	explains  []policy.SiteID // the failed sites that it reports
	dependsOn []policy.SiteID // see policy.AlarmStatus
	database  string          // see policy.AlarmStatus

	// These are for its card.
	caveat string          // the part of Advice that matters for the next step, if that is not all of it
	brief  string          // one line that replaces the advice on a card that is too high; "" if there is none
	routes string          // the part of Advice about the routes that unreachable nodes may keep
	sites  []policy.SiteID // that are down, unreachable or drained, and so explain other problems
	lacks  []policy.SiteID // whose endpoints would give the redundancy

	next *policy.Order // Command in other words; nil if there is none or it is no order
	run  *Run          // that Command starts instead of next; nil if there is no plan for it
}

// CommandText returns Command for readers: "on edge-b: pharos status" if it must be run on a certain node.
func (p Problem) CommandText() string {
	if p.Node == "" {
		return p.Command
	}
	return fmt.Sprintf("on %s: %s", p.Node, p.Command)
}

// Next returns Command as an order, nil if there is none or it is no order.
func (p Problem) Next() *policy.Order {
	if p.run != nil {
		return nil
	}
	return p.next
}

// Run returns the run of a plan that Command starts, nil if it starts none.
func (p Problem) Run() *Run { return p.run }

// Item is an object with the problem.
type Item struct {
	Cause string    `json:"cause"` // the same on every node
	Name  string    `json:"name"`
	Text  string    `json:"text"`
	Since time.Time `json:"since,omitzero"`
	Ack   *Ack      `json:"ack,omitempty"`

	brief string // replaces Text on a card; "" if that is short
}

// Ack is the acknowledgment of a problem by an operator.
type Ack struct {
	Author string    `json:"author"`
	Reason string    `json:"reason,omitempty"`
	Given  time.Time `json:"given"`
}

// Quorum counts the voting sites.
type Quorum struct {
	Have   int `json:"have"` // reachable and not isolated
	Need   int `json:"need"`
	Of     int `json:"of"`
	Margin int `json:"margin"` // sites that may fail before quorum is lost; negative without quorum
	// Cuts has the missing contacts of other sites, which lower the margin.
	Cuts []SiteCut `json:"cuts,omitzero"`
}

// NewQuorum counts the voting sites that this node reaches.
func NewQuorum(sites []policy.SiteStatus) Quorum {
	var q Quorum
	for _, s := range sites {
		if !s.Voting {
			continue
		}
		q.Of++
		if s.Reachable && !s.Isolated {
			q.Have++
		}
	}
	q.Need = q.Of/2 + 1
	q.Margin = q.Have - q.Need
	return q
}

// Site is a site of the configuration.
type Site struct {
	Site      policy.SiteID   `json:"site"`
	Metro     policy.MetroID  `json:"metro"`
	Role      policy.SiteRole `json:"role"`
	State     SiteState       `json:"state"`
	Since     time.Time       `json:"since,omitzero"` // of an unreachable site
	Up        int             `json:"up"`             // healthy endpoints, including those that are drained or lost
	Endpoints int             `json:"endpoints"`
	Answers   int             `json:"answers"` // services that are answered with an endpoint of the site
	Nodes     []policy.NodeID `json:"nodes"`
	Self      bool            `json:"self,omitempty"`
}

// SiteState is the state of a site.
type SiteState string

// The states of a site.
const (
	Reachable   SiteState = "reachable"
	Unreachable SiteState = "unreachable" // none of its voting nodes answers
	SiteDown    SiteState = "down"        // one of its requirements fails
	SiteDrained SiteState = "drained"
	SiteLost    SiteState = "lost"     // declared by an operator
	NoNodes     SiteState = "no nodes" // the site has no voting node, so only its endpoints are checked
)

// Node is a configured node.
type Node struct {
	Node      policy.NodeID `json:"node"`
	Site      policy.SiteID `json:"site"`
	Version   string        `json:"version,omitempty"` // "" before the first report of the node
	Reachable bool          `json:"reachable"`
	Since     time.Time     `json:"since,omitzero"`     // of the last change of Reachable
	Differs   []string      `json:"differs,omitempty"`  // from this node: answers, configuration, zones
	Waiting   bool          `json:"waiting,omitempty"`  // it waits for peers and does not answer steered names
	Isolated  bool          `json:"isolated,omitempty"` // all its health checks fail
	Self      bool          `json:"self,omitempty"`
}

// Service is a service with its endpoints by site.
type Service struct {
	Service  policy.ServiceID `json:"service"`
	Names    []string         `json:"names"`
	Metro    policy.MetroID   `json:"metro"`
	Level    policy.Severity  `json:"level"`
	Note     string           `json:"note,omitempty"`
	Answered []policy.SiteID  `json:"answered"`
	TTL      uint32           `json:"ttl_seconds"`
	Cells    []Cell           `json:"cells"`
	// Unchecked is the key of an override that no health check covers, or "".
	Unchecked  string   `json:"unchecked,omitempty"`
	Unlisted   []string `json:"unlisted,omitempty"`   // addresses in the answers that belong to no endpoint
	BlockedBy  string   `json:"blocked_by,omitempty"` // the run that blocks its writes
	Unmeasured []string `json:"unmeasured,omitempty"` // needed databases whose state is unknown

	status     *policy.ServiceStatus
	bare       bool                     // it has lost its redundancy
	redundant  bool                     // it can fail over automatically
	unanswered bool                     // it is answered only with endpoints that are down, or with SERVFAIL
	cutOff     []policy.SiteID          // see view.cutOff
	unwritable []*policy.DatabaseStatus // its databases that accept no writes outside a planned run
	override   string                   // key of the override in force
	follows    *policy.FollowStatus     // nil if it follows no database
	failedOver time.Time                // time of the order for the active metro; zero if there is none

	uncheckedNames []string // the names with an override that no health check covers
}

// NameText returns the first names, and the number of the others.
func (s Service) NameText() string { return shorten(s.Names) }

// hasRole reports whether the service follows a database whose member at a site has its role.
func (s Service) hasRole(site policy.SiteID) bool {
	return s.follows != nil && slices.Contains(s.follows.Sites, site)
}

// down reports whether the service fails for another reason than a planned run.
func (s Service) down() bool { return s.unanswered || len(s.unwritable) > 0 }

// Unreachable reports whether the service fails for this node, but may still serve at an
// unreachable site.
func (s Service) Unreachable() bool { return len(s.cutOff) > 0 }

// Unknown reports whether the state of a needed database is unknown, or an override is not
// checked, or the service is answered with endpoints of unknown health, and with none that is up.
func (s Service) Unknown() (unknown bool) {
	if len(s.Unmeasured) > 0 || s.Unchecked != "" {
		return true
	}
	for _, c := range s.Cells {
		switch {
		case !c.Answered, c.State == Down, c.failed:
		case c.State == Up, c.healthy:
			return false
		default:
			unknown = true
		}
	}
	return unknown
}

// Redundant reports whether the active metro has several endpoints that are up. known is false if
// that depends on unknown health, or if the status does not judge the redundancy of the service.
func (s Service) Redundant() (redundant, known bool) {
	return s.redundant, s.redundant || s.bare && !slices.ContainsFunc(s.Cells, func(c Cell) bool { return c.eligible && c.State == Unknown })
}

// Spare returns the number of healthy eligible endpoints that are not in the answer. known is false if
// there is none, but the health of such an endpoint is unknown.
func (s Service) Spare() (count int, known bool) {
	known = true
	for _, c := range s.Cells {
		switch {
		case !c.eligible, c.Answered:
		case c.State == Up:
			count++
		case c.State == Unknown:
			known = false
		}
	}
	return count, known || count > 0
}

// Cell is the endpoint of a service at a site.
type Cell struct {
	Site     policy.SiteID `json:"site"`
	Address  string        `json:"address"`
	Host     string        `json:"host,omitempty"` // of an endpoint whose addresses change
	State    CellState     `json:"state"`
	Own      bool          `json:"own,omitempty"` // seen from this site alone, because there is no quorum
	Answered bool          `json:"answered,omitempty"`
	Since    time.Time     `json:"since,omitzero"`
	Reason   string        `json:"reason,omitempty"`
	// IPv6 is the state of an endpoint with both families over IPv6, if that differs. The fields
	// above then describe IPv4.
	IPv6 CellState `json:"ipv6,omitzero"`

	ipv6     policy.FamilyStatus // for IPv6
	eligible bool
	healthy  bool                // also if it is drained or lost
	failed   bool                // health checks say so, also if it is drained or lost
	noRoute  bool                // it is down only because its VIP has no route
	drain    *policy.DrainStatus // nil if it is not drained
}

// Healthy reports whether the endpoint is up, also if it is drained or lost.
func (c Cell) Healthy() (healthy, known bool) { return c.healthy, c.healthy || c.failed }

// CellState is the state of an endpoint.
type CellState string

// The states of an endpoint.
const (
	Up      CellState = "up"
	Down    CellState = "down"
	Unknown CellState = "unknown"
	Drained CellState = "drained"
	Lost    CellState = "lost"
	// Absent is a load balancer at a standby site that the hook start of a plan has yet to create.
	Absent CellState = "absent"
)

// NodeReport is the newest report of a node about itself.
type NodeReport struct {
	Node    policy.NodeID        `json:"node"`
	Version string               `json:"version"`
	Faults  []policy.AlarmStatus `json:"faults,omitempty"`
	// Unreachable has the voting sites that another node does not reach, each with the time of its last vote.
	Unreachable map[policy.SiteID]time.Time `json:"unreachable,omitzero"`
	// FailingOver has the databases whose automatic failover is under way.
	FailingOver []string `json:"failing_over,omitempty"`
	// Databases combines the findings of all nodes. Only the report of this node has it, like the fields below.
	Databases []policy.DatabaseStatus `json:"databases,omitempty"`
	Datasets  []policy.DatasetStatus  `json:"datasets,omitempty"`
	Copies    []Copy                  `json:"copies,omitempty"`
	Runs      []ActiveRun             `json:"runs,omitempty"`
}

// Copy is a replica of a database, or the copy of a dataset that a plan would use at a site.
type Copy struct {
	Name       string             `json:"name"`
	Services   []policy.ServiceID `json:"services,omitempty"` // that move with a dataset
	Site       policy.SiteID      `json:"site"`
	CompleteTo time.Time          `json:"complete_to,omitzero"` // it has all earlier changes; zero if that is unknown
}

// New returns the summary of a cluster. reports has the last report of each node that sent any,
// including this node.
func New(st policy.Status, reports []NodeReport) Summary {
	v := newView(st, reports)
	s := Summary{
		Now: st.Now, Cluster: st.Cluster, Node: st.Node, Site: v.ownSite, Quorum: v.quorum,
		Services: v.services, Sites: v.sites, Nodes: v.nodeList(reports), Problems: []Problem{}, Databases: v.databases,
	}
	s.Problems = append(s.Problems, v.problems(reports)...)
	s.acknowledge(st)
	s.Verdict = v.verdict(s)
	s.Cards = v.cards(s)
	if i := slices.IndexFunc(s.Cards, func(c Card) bool { return c.Run != "" && slices.Contains(c.Covers, s.Verdict.Cause) }); i >= 0 {
		s.Verdict.Check, s.Verdict.Command = "", s.Cards[i].runCommand() // an operator has decided
	}
	s.deferToRuns()
	return s
}

// deferToRuns replaces the command of a problem that would start a run beside the run whose card stands for it.
// Notifications and the details show that command, and a second run could give up the data of the first.
func (s *Summary) deferToRuns() {
	for _, c := range s.Cards {
		for i := range s.Problems {
			p := &s.Problems[i]
			if c.Run != "" && p.run != nil && slices.Contains(c.Covers, p.Cause) {
				p.Command, p.Advice, p.Check = c.runCommand(), c.Title+".", ""
				p.run, p.next = nil, nil
			}
		}
	}
}

// acknowledge marks the problems and items that an operator has acknowledged since they began. If all items of a problem
// are acknowledged, so is the problem.
func (s *Summary) acknowledge(st policy.Status) {
	for i := range s.Problems {
		p := &s.Problems[i]
		p.Ack = ackOf(st, p.Cause, p.Since)
		open := 0
		for n := range p.Items {
			item := &p.Items[n]
			item.Ack = cmp.Or(p.Ack, ackOf(st, item.Cause, item.Since))
			if item.Ack == nil {
				open++
			}
		}
		if len(p.Items) > 0 && open == 0 {
			p.Ack = p.Items[0].Ack
		}
	}
}

// ackWithoutStart limits the acknowledgment of a problem whose start is unknown. Without a limit, it would also cover the
// next problem with the same key.
const ackWithoutStart = 24 * time.Hour

// ackOf returns the acknowledgment of the problem or item that has existed since the given time, nil if there is none.
func ackOf(st policy.Status, key string, since time.Time) *Ack {
	if since.IsZero() {
		since = st.Now.Add(-ackWithoutStart)
	}
	for _, a := range st.Acks {
		if a.Key == key && !a.Given.Before(since) {
			return &Ack{Author: a.Author, Reason: a.Reason, Given: a.Given}
		}
	}
	return nil
}

// AlarmKeys returns the keys that can be acknowledged: those of the problems and of their items.
func (s *Summary) AlarmKeys() []string {
	var keys []string
	for _, p := range s.Problems {
		keys = append(keys, p.Cause)
		for _, i := range p.Items {
			if !slices.Contains(keys, i.Cause) {
				keys = append(keys, i.Cause)
			}
		}
	}
	return keys
}
