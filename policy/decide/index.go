package decide

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"slices"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

// index has a configuration with all names resolved to numbers, so that no event needs a search. It
// is immutable.
type index struct {
	cfg                *policy.Config
	sites              []policy.Site
	siteOf             map[policy.SiteID]int
	targets            []policy.Target         // by ID, so that the order is the same on all nodes
	targetList         []policy.TargetID       // their IDs in that order, then the routes, then the uses
	routePlace         map[policy.TargetID]int // of the routes in targetList
	targetOfUse        map[string]int
	targetOf           map[policy.TargetID]int
	services           []serviceInfo
	svcOf              map[policy.ServiceID]int
	nameOf             map[string]nameRef
	targetListDigest   [32]byte           // digest of targetList, as used in votes
	byTarget           [][]int            // target → services that depend on it
	bySite             [][]int            // site → services with an endpoint there
	checksEndpoint     []bool             // target → it checks an endpoint
	checkSets          [][]endpointAtSite // the different sites and targets of endpoints
	requirements       []requirementInfo  // of all sites
	targetRequirements [][]int            // target → requirements
	siteRequirements   [][]int            // site → requirements
	groups             []policy.Group
	gates              []policy.Rule // in the order of the configuration
	nodes              []nodeInfo    // in the order of the configuration
	nodeOf             map[policy.NodeID]int
	self               int     // index in nodes; -1 if this node is not configured
	voters             [][]int // site → nodes in the probe role; a site without any is no voting site
	nodesOf            [][]int // site → nodes
	announcers         [][]int // site → nodes that announce its VIPs
	routes             []routeInfo
	singleVoter        bool                 // no other node votes
	vipServices        map[netip.Addr][]int // services of each VIP; nil if this node announces none
}

// requirementInfo is a requirement of a site, which only the site's own nodes check.
type requirementInfo struct {
	name         string
	site, target int
}

type nodeInfo struct {
	policy.Node
	site int // -1 if it is not configured
}

type nameRef struct{ svc, name int }

// serviceInfo is a service with its endpoints grouped by place. A place is a site, or a set of
// sites with a shared address.
type serviceInfo struct {
	*policy.Service
	eps        []endpointInfo // in the order of the configuration
	places     [][]int        // endpoints of each place, in order of preference
	preference []int          // all endpoints in that order
	checkSets  []int          // of the endpoints in that order: indexes in index.checkSets
	epOf       map[policy.EndpointID]int
	metro      policy.MetroID // metro of the first production endpoint
	dualStack  bool           // an endpoint has addresses of both families
}

type endpointInfo struct {
	*policy.Endpoint
	at       []endpointAtSite
	place    int
	resolved policy.HostAddresses // of an endpoint with a host; see hosts.go

	// Shared by all results of Status.
	sites        []policy.SiteID
	addressTexts []string
}

type endpointAtSite struct {
	site       int
	targets    []int            // -1 if the target is not configured; its health is then unknown
	anyUp      bool             // a target that is up is sufficient
	unresolved bool             // its host has no address yet
	database   string           // that the service follows; "" if there is none
	routes     []int            // of its addresses that nodes of the site announce
	announcers []policy.Scope   // these nodes; nil without routes
	families   []endpointAtSite // its parts for IPv4 and IPv6; nil if it has one family
}

func newIndex(cfg *policy.Config) *index {
	x := &index{
		cfg: cfg, sites: cfg.Sites,
		siteOf: map[policy.SiteID]int{}, targetOf: map[policy.TargetID]int{}, svcOf: map[policy.ServiceID]int{}, nameOf: map[string]nameRef{},
		nodeOf: map[policy.NodeID]int{}, self: -1,
	}
	for i, site := range cfg.Sites {
		x.siteOf[site.ID] = i
		if len(site.Networks) > 0 {
			x.groups = append(x.groups, policy.Group{Site: site.ID, Prefixes: site.Networks})
		}
	}
	x.targets = slices.SortedFunc(maps.Values(cfg.Targets), func(a, b policy.Target) int { return cmp.Compare(a.ID, b.ID) })
	for i, t := range x.targets {
		x.targetOf[t.ID] = i
		x.targetList = append(x.targetList, t.ID)
	}
	x.addNodes()
	x.byTarget = make([][]int, len(x.targets))
	x.bySite = make([][]int, len(x.sites))
	x.services = make([]serviceInfo, len(cfg.Services))
	for i := range cfg.Services {
		x.addService(i)
	}
	if len(cfg.VIPs) > 0 {
		x.vipServices = x.byVIP()
	}
	x.addRoutes()
	x.addFamilies()
	x.addCheckSets()
	for _, r := range cfg.Rules {
		if r.Service == "" {
			x.gates = append(x.gates, r)
		}
	}
	x.addRequirements()
	x.addUses()
	x.targetListDigest = TargetListDigest(x.targetList)
	return x
}

func (x *index) addService(i int) {
	s := &x.cfg.Services[i]
	in := serviceInfo{Service: s, epOf: map[policy.EndpointID]int{}, eps: make([]endpointInfo, len(s.Endpoints))}
	x.svcOf[s.ID] = i
	for n, name := range s.Names {
		x.nameOf[name] = nameRef{i, n}
	}
	for e := range s.Endpoints {
		ep := &s.Endpoints[e]
		in.epOf[ep.ID] = e
		info := endpointInfo{Endpoint: ep, addressTexts: words.Each(ep.Addresses, netip.Addr.String)}
		for _, at := range ep.At {
			info.at, info.sites = append(info.at, x.resolveAt(at, i)), append(info.sites, at.Site)
		}
		in.eps[e] = info
	}
	in.metro = x.homeMetro(&in)
	x.addPlaces(&in)
	in.preference = slices.Concat(in.places...)
	x.services[i] = in
}

// addCheckSets finds the endpoints with the same checks. Most services share a few load balancers.
func (x *index) addCheckSets() {
	known := map[string]int{}
	for i := range x.services {
		in := &x.services[i]
		for _, e := range in.preference {
			key := fmt.Sprint(in.eps[e].at)
			if _, ok := known[key]; !ok {
				known[key] = len(x.checkSets)
				x.checkSets = append(x.checkSets, in.eps[e].at)
			}
			in.checkSets = append(in.checkSets, known[key])
		}
	}
}

func (x *index) resolveAt(at policy.EndpointSite, svc int) endpointAtSite {
	a := endpointAtSite{site: x.siteOf[at.Site], anyUp: at.AnyUp && len(at.Targets) > 0, database: x.cfg.Services[svc].Follows.Database}
	x.bySite[a.site] = addOnce(x.bySite[a.site], svc)
	for _, id := range at.Targets {
		t, ok := x.targetOf[id]
		if !ok {
			t = -1
		} else {
			x.byTarget[t] = addOnce(x.byTarget[t], svc)
		}
		a.targets = append(a.targets, t)
	}
	return a
}

func addOnce(list []int, v int) []int {
	if len(list) > 0 && list[len(list)-1] == v {
		return list
	}
	return append(list, v)
}

// homeMetro returns the active metro before the first failover order.
func (x *index) homeMetro(in *serviceInfo) policy.MetroID {
	for _, ep := range in.eps {
		for _, at := range ep.at {
			if x.sites[at.site].Role == policy.Production {
				return x.sites[at.site].Metro
			}
		}
	}
	return ""
}

// addPlaces groups the endpoints by place, in order of preference.
func (x *index) addPlaces(in *serviceInfo) {
	order := make([]int, len(in.eps))
	for i := range order {
		order[i] = i
	}
	if in.ByRole {
		slices.SortStableFunc(order, func(a, b int) int {
			return int(x.bestRole(in.eps[a])) - int(x.bestRole(in.eps[b]))
		})
	}
	known := map[string]int{}
	for _, e := range order {
		key := words.Join(in.eps[e].sites, "\n")
		p, ok := known[key]
		if !ok {
			p = len(in.places)
			known[key] = p
			in.places = append(in.places, nil)
		}
		in.places[p] = append(in.places[p], e)
		in.eps[e].place = p
	}
}

func (x *index) bestRole(ep endpointInfo) policy.SiteRole {
	best := policy.Witness
	for _, at := range ep.at {
		best = min(best, x.sites[at.site].Role)
	}
	return best
}

func (x *index) addNodes() {
	x.voters, x.nodesOf, x.singleVoter = make([][]int, len(x.sites)), make([][]int, len(x.sites)), true
	x.announcers = make([][]int, len(x.sites))
	for i, n := range x.cfg.Nodes {
		site, ok := x.siteOf[n.Site]
		if !ok {
			site = -1
		}
		x.nodes = append(x.nodes, nodeInfo{n, site})
		x.nodeOf[n.ID] = i
		if n.ID == x.cfg.Self {
			x.self = i
		}
		if ok {
			x.nodesOf[site] = append(x.nodesOf[site], i)
		}
		if n.Announces && ok {
			x.announcers[site] = append(x.announcers[site], i)
		}
		if n.Probes && ok {
			x.voters[site] = append(x.voters[site], i)
			x.singleVoter = x.singleVoter && n.ID == x.cfg.Self
		}
	}
}

// exposed reports whether node n is exposed. n may be -1.
func (x *index) exposed(n int) bool { return n >= 0 && x.nodes[n].Exposed }

// ownSite returns the site of this node, or -1 if it has none.
func (x *index) ownSite() int {
	if x.self < 0 {
		return -1
	}
	return x.nodes[x.self].site
}

// addRequirements adds the requirements of all sites. Those of other sites are known only from
// votes.
func (x *index) addRequirements() {
	x.siteRequirements = make([][]int, len(x.sites))
	x.targetRequirements = make([][]int, len(x.targets))
	x.checksEndpoint = make([]bool, len(x.targets))
	for i := range x.checksEndpoint {
		x.checksEndpoint[i] = len(x.byTarget[i]) > 0
	}
	for i, site := range x.sites {
		for _, r := range site.Requires {
			t, ok := x.targetOf[r.Target]
			if !ok {
				continue
			}
			x.siteRequirements[i] = append(x.siteRequirements[i], len(x.requirements))
			x.targetRequirements[t] = append(x.targetRequirements[t], len(x.requirements))
			x.requirements = append(x.requirements, requirementInfo{r.Name, i, t})
			x.byTarget[t] = appendNew(x.byTarget[t], x.bySite[i]...)
		}
	}
}

// endpointName returns the display name of an endpoint: "203.0.113.10 (city-a)".
func (in *serviceInfo) endpointName(e int) string {
	return string(in.eps[e].ID) + " (" + in.eps[e].where() + ")"
}

func (ep endpointInfo) where() string { return words.Join(ep.sites, "+") }

func (ep endpointInfo) inSite(site int) bool {
	return slices.ContainsFunc(ep.at, func(at endpointAtSite) bool { return at.site == site })
}
