package policy

import (
	"net/netip"
	"time"
)

// Names of configured objects, as the configuration file has them.
type (
	SiteID    string
	MetroID   string
	NodeID    string
	ServiceID string
	// TargetID identifies a check of an address. It is a hash of all settings of the check, so
	// identical checks have the same ID on every node.
	TargetID string
	// EndpointID identifies an endpoint within its service: its first address, or its host.
	EndpointID string
)

// SiteRole determines the use of a site.
type SiteRole uint8

const (
	Production SiteRole = iota // can be chosen automatically
	Standby                    // can be chosen only after an operator order
	Witness                    // votes, has no endpoints
)

// Config is the part of the configuration that determines decisions. internal/config has validated
// it. It is immutable.
type Config struct {
	Cluster  string // name of the cluster
	Self     NodeID
	Sites    []Site // in the order of the configuration file
	Nodes    []Node // in the order of the configuration file; includes Self
	Services []Service
	Rules    []Rule // safety rules, in the order of the configuration file
	Targets  map[TargetID]Target
	// TextKeys has the keys of dns.updates that may change the TXT records of a canonical name.
	TextKeys map[string][]string

	// RejoinAfter is the longest time without serving after which a node starts without waiting
	// for peers; 0 means 10 min.
	RejoinAfter time.Duration
	ColdStart   ColdStart
	VoteTTL     time.Duration // a vote expires after this time; 0: 3 s
	Observers   int           // maximum number of nodes per site that check an endpoint; 0: 2
	Drills      bool          // allows orders of KindBlock, which simulate link failures
	VIPs        []netip.Addr  // addresses that nodes announce over BGP
	Digest      [8]byte       // of the configuration without node-specific settings; zero if unknown
}

// ColdStart determines whether a quorum of nodes that all wait for peers may start to serve.
type ColdStart uint8

const (
	ColdStartWait ColdStart = iota
	ColdStartServe
)

// Site is a data center.
type Site struct {
	ID       SiteID
	Metro    MetroID
	Role     SiteRole
	Networks []netip.Prefix // client networks, for Nearest
	Requires []Requirement  // the site is down if any of these is down
}

// Requirement is a target that a site depends on. Only the site's own nodes check it.
type Requirement struct {
	Name   string
	Target TargetID
}

// Node is an instance of pharos serve.
type Node struct {
	ID        NodeID
	Site      SiteID
	Probes    bool // has the probe role, which makes its site a voting site
	Announces bool // announces the VIPs of its site: it has the role bgp, and the mode is not observe
	// Exposed is set for a name server in a DMZ. It follows the decisions of the other nodes, and
	// none of them depends on it.
	Exposed bool
}

// Target has the settings of a health check that affect decisions.
type Target struct {
	ID      TargetID
	Site    SiteID // site of the checked address
	Label   string // for display, such as "http 10.1.8.10"
	Address string // or host that is checked; unlike ID, it stays when the check changes
	Fall    int    // failures in a row that mark the target down
	Rise    int    // successes in a row that mark the target up
}

// Steering determines the choice among the eligible endpoints of a service.
type Steering uint8

const (
	Failover     Steering = iota // the first healthy site, in order of preference
	ActiveActive                 // all healthy endpoints, in rotating order
	Weighted                     // one healthy endpoint per answer, by weight
	Nearest                      // the client's own site if it is healthy, otherwise like Failover
)

// AllDown determines the answer of a service while none of its endpoints is up.
type AllDown uint8

const (
	AllDownLast AllDown = iota
	AllDownAll
	AllDownPrimary
	AllDownServfail
)

// PickBy determines the choice of a weighted endpoint for an answer.
type PickBy uint8

const (
	PickByTurn    PickBy = iota // round robin: exact over many answers
	PickByQueryID               // by the ID of the DNS message
	PickByClient                // by the client's address or its ECS network
)

// MaxAddresses limits the addresses of a family in an answer. This applies to the endpoints of a
// service and to an override. 256 IPv6 addresses take 7 KiB of a DNS message.
const MaxAddresses = 256

// Service is a business application with its DNS names.
type Service struct {
	ID         ServiceID
	Names      []string // canonical: lower case, with the final dot
	Steer      Steering
	ByRole     bool // for Failover: production sites first, then the order of the configuration file
	TTL        time.Duration
	TTLFloor   time.Duration
	AllDown    AllDown
	MinHealthy int // minimum number of healthy endpoints for a site to be chosen; 0 means 1
	PickBy     PickBy
	Endpoints  []Endpoint // at most MaxAddresses per family
	Return     Return
	Needs      Needs
	Follows    Follows // zero if it follows no database
	Plan       Plan    // moves the service with its data; zero if there is none
	// ApprovedBy names a plan that moves the service only with the approval of several operators; "" if there is none.
	ApprovedBy string
}

// Needs names the data that a service writes to.
type Needs struct {
	Databases []string
	// Datasets have their source at the site that serves. A service with datasets is answered at one
	// site at a time, and no other service needs them.
	Datasets []string
}

// Plan names a disaster-recovery plan for status texts.
type Plan struct {
	Name string  `json:"name"`
	From MetroID `json:"from"`
	To   MetroID `json:"to"`
	// Group is that of the plan, or "".
	Group string `json:"group,omitzero"`
}

// Endpoint is the address of a service's load balancer, at a site or at several sites that share
// a VIP.
type Endpoint struct {
	ID        EndpointID
	At        []EndpointSite // several sites if they share the address
	Addresses []netip.Addr   // nil with Host
	// Host is the DNS name of the load balancer, without the final dot; "" if it has fixed addresses.
	// Its addresses are an entry of KindAddresses. Such an endpoint has one site and one target.
	Host     string
	OnDemand bool   // Host may be missing until the hook start of a plan has created it
	Weight   uint32 // for Weighted; an endpoint with weight 0 is answered only if no other endpoint is up
}

// EndpointSite has the health checks of an endpoint at one of its sites.
type EndpointSite struct {
	Site    SiteID
	Targets []TargetID // one per checked address. An endpoint without targets counts as up
	AnyUp   bool       // a target that is up is sufficient; otherwise all must be up
}

// ReturnPolicy determines when an endpoint that is up again returns to service.
type ReturnPolicy uint8

const (
	ReturnHold ReturnPolicy = iota
	ReturnManual
	ReturnRamp
)

// Return has the settings for the return of endpoints to service.
type Return struct {
	Policy ReturnPolicy
	Hold   time.Duration // for ReturnHold: time that an endpoint must have been up
	Over   time.Duration // for ReturnRamp: time in which the weight rises to its full value
	// AfterSiteLossSame applies Policy also after the loss of a whole site. By default, the return
	// is then manual.
	AfterSiteLossSame bool
}

// Rule is a safety rule: an assertion if Service is set, otherwise a gate.
type Rule struct {
	Name     string
	Service  ServiceID // of an assertion
	AtLeast  int       // minimum number of healthy endpoints in service that orders must leave
	GateOpen bool      // state of a gate before the first operator order
}
