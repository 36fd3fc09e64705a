package decide

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

// entriesOf returns the entries of an order, and notes about services that it does not affect. An
// order has one entry for each site or service that it names.
func (s *State) entriesOf(o policy.Order) ([]policy.Entry, []string, error) {
	orders, notes, err := s.splitOrder(o)
	if err != nil {
		return nil, nil, err
	}
	var list []policy.Entry
	for _, one := range orders {
		e, err := s.orderEntry(one)
		if err != nil {
			return nil, nil, err
		}
		list = append(list, e)
	}
	return list, notes, nil
}

func (s *State) splitOrder(o policy.Order) (list []policy.Order, notes []string, err error) {
	one := func(key string) {
		c := o
		c.Key, c.Sites = key, nil
		list = append(list, c)
	}
	switch {
	case o.Kind == policy.KindSiteLost && len(o.Sites) > 0:
		if o.Key != "" {
			return nil, nil, errors.New("site lost: name the sites either in key or in sites, not in both")
		}
		for i, id := range o.Sites {
			if slices.Contains(o.Sites[:i], id) {
				return nil, nil, fmt.Errorf("site %s is given twice", id)
			}
			one(string(id))
		}
	case o.Kind == policy.KindActiveMetro && o.Key == "all":
		for svc := range s.ix.services {
			id := s.ix.services[svc].ID
			if why := s.failoverObstacle(svc, o.Metro); why != "" {
				notes = append(notes, fmt.Sprintf("does not apply to service %s: %s", id, why))
				continue
			}
			one("service/" + string(id))
		}
		if len(list) == 0 {
			if err := s.checkMetro(o.Metro); err != nil {
				return nil, nil, err
			}
			return nil, nil, fmt.Errorf("no service can fail over to metro %s: %s", o.Metro, strings.Join(notes, "; "))
		}
	case o.Kind == policy.KindReturn && o.Key == "all" && !o.Clear:
		if o.ReturnTo != "" {
			if _, err := s.site(o.ReturnTo); err != nil {
				return nil, nil, err
			}
		}
		for svc := range s.ix.services {
			id := string(s.ix.services[svc].ID)
			if s.returnEntry(policy.Order{Key: id, ReturnTo: o.ReturnTo}, &policy.Entry{}) == nil {
				one(id)
			}
		}
		if len(list) == 0 {
			return nil, nil, s.suggestFailback(o, errors.New("no service has an endpoint that waits for its return"))
		}
	default:
		list = []policy.Order{o}
	}
	return list, notes, nil
}

// suggestFailback adds to the error of a return the failover to the metro that the services came from. A return never leaves
// the active metro. It returns err alone if no service is away, or one would have no healthy endpoint after the failover.
func (s *State) suggestFailback(o policy.Order, err error) error {
	failback := policy.Order{Kind: policy.KindActiveMetro, Key: "all"}
	if o.Key != "all" {
		failback.Key = "service/" + o.Key
	}
	away := false
	for svc := range s.ix.services {
		in := &s.ix.services[svc]
		if o.Key != "all" && o.Key != string(in.ID) {
			continue
		}
		if failback.Metro != "" && failback.Metro != in.metro {
			return err // one order for all would move services that never left
		}
		failback.Metro = in.metro
		if s.mainBound(s.orders, svc).metro != in.metro {
			away = true
			if !s.worksAtHome(svc) {
				return err
			}
		}
	}
	if !away || o.ReturnTo != "" && s.ix.sites[s.ix.siteOf[o.ReturnTo]].Metro != failback.Metro {
		return err
	}
	return &policy.InvalidOrder{Text: fmt.Sprintf("%s; to go back to metro %s, use a failover", err, failback.Metro), Meant: failback}
}

// worksAtHome reports whether a service has a healthy endpoint at a reachable site of the metro that it was in before the
// first failover.
func (s *State) worksAtHome(svc int) bool {
	in := &s.ix.services[svc]
	for e, v := range s.viewEndpoints(svc, bound{epoch: epoch{metro: in.metro}}, chain{}) {
		if v.eligible && v.health == policy.Up && slices.ContainsFunc(in.eps[e].at, func(at endpointAtSite) bool {
			return s.ix.sites[at.site].Metro == in.metro && (!s.votingSites[at.site] || s.siteReachable(at.site))
		}) {
			return true
		}
	}
	return false
}

// siteLostEntry validates an order that declares a site lost or readmits it.
func (s *State) siteLostEntry(o policy.Order, e *policy.Entry) error {
	e.Key = o.Key
	if o.Clear {
		return s.endOrder(e)
	}
	site, err := s.site(policy.SiteID(o.Key))
	if err != nil {
		return err
	}
	if site == s.ix.ownSite() {
		return fmt.Errorf("site %s is this node's own site; declare it lost on a node at another site", o.Key)
	}
	if l := s.orders.lost[policy.SiteID(o.Key)]; l != nil && l.suspended == "" {
		return fmt.Errorf("site %s was already declared lost by %s at %s (%s)", o.Key, l.Author, l.Stamp.Time().Format(time.DateTime), l.Reason)
	}
	return nil
}

// activeMetroEntry validates a failover. The entry starts a new epoch of the service.
func (s *State) activeMetroEntry(o policy.Order, e *policy.Entry) error {
	if o.Clear {
		return errors.New("a failover can't be cleared; fail over to another metro instead")
	}
	id, ok := strings.CutPrefix(o.Key, "service/")
	if !ok {
		return fmt.Errorf("failover of %q: expected service/SERVICE or all", o.Key)
	}
	svc, err := s.service(policy.ServiceID(id))
	if err != nil {
		return err
	}
	if err := s.checkMetro(o.Metro); err != nil {
		return err
	}
	if why := s.failoverObstacle(svc, o.Metro); why != "" {
		return fmt.Errorf("service %s can't fail over to metro %s: %s", id, o.Metro, why)
	}
	e.Key, e.Value = id, encodeValue(policy.ActiveMetro{Metro: o.Metro})
	return nil
}

func (s *State) checkMetro(metro policy.MetroID) error {
	var known []string
	for _, site := range s.ix.sites {
		if site.Metro == metro {
			return nil
		}
		if !slices.Contains(known, string(site.Metro)) {
			known = append(known, string(site.Metro))
		}
	}
	return unknownNameError("metro", string(metro), known)
}

// failoverObstacle returns the reason why a service can't fail over to a metro, or "".
func (s *State) failoverObstacle(svc int, metro policy.MetroID) string {
	if s.mainBound(s.orders, svc).metro == metro {
		return fmt.Sprintf("%s is already its active metro", metro)
	}
	for _, ep := range s.ix.services[svc].eps {
		for _, at := range ep.at {
			if site := s.ix.sites[at.site]; site.Metro == metro && site.Role != policy.Witness {
				return ""
			}
		}
	}
	return fmt.Sprintf("it has no endpoint in metro %s, only at %s", metro, s.sitesOf(svc))
}

// rejoinEntry validates an order that ends this node's wait for peers.
func (s *State) rejoinEntry(o policy.Order, e *policy.Entry) error {
	if e.Key = o.Key; e.Key == "" {
		e.Key = string(s.ix.cfg.Self)
	}
	switch {
	case o.Clear:
		return errors.New("a rejoin can't be cleared: the node already serves")
	case e.Key != string(s.ix.cfg.Self):
		return fmt.Errorf("rejoin applies only to this node, %s; run it on %s instead", s.ix.cfg.Self, e.Key)
	case s.peerWait == nil:
		return fmt.Errorf("node %s does not wait for peers: it already serves", e.Key)
	}
	return nil
}

// blockEntry validates an order that simulates a link failure between a node and a site.
func (s *State) blockEntry(o policy.Order, e *policy.Entry) error {
	node, site, both := strings.Cut(o.Key, "/")
	if !both {
		node, site = string(s.ix.cfg.Self), o.Key
	}
	e.Key = node + "/" + site
	if o.Clear {
		return s.endOrder(e)
	}
	if !s.ix.cfg.Drills {
		return errors.New("simulated link failures are disabled; set cluster.drills: true to enable them")
	}
	n, ok := s.ix.nodeOf[policy.NodeID(node)]
	if !ok {
		var known []string
		for _, have := range s.ix.nodes {
			known = append(known, string(have.ID))
		}
		return unknownNameError("node", node, known)
	}
	at, err := s.site(policy.SiteID(site))
	switch {
	case err != nil:
		return err
	case s.ix.nodes[n].site == at:
		return fmt.Errorf("node %s is at site %s and can't be blocked from it", node, site)
	case o.For == 0:
		return errors.New("a block needs a duration")
	case o.For > policy.MaxBlock:
		return fmt.Errorf("found a duration of %s, expected at most %.0fh for a block", words.Exact(o.For), policy.MaxBlock.Hours())
	}
	return nil
}

// blockEffect describes the nodes and checks that a block affects. The checks of other nodes are
// not known here.
func (s *State) blockEffect(block policy.Entry) string {
	node, site, _ := strings.Cut(block.Key, "/")
	far := "site " + site + ", which has no nodes"
	if at := s.ix.nodesOf[s.ix.siteOf[policy.SiteID(site)]]; len(at) > 0 {
		var names []string
		for _, n := range at {
			names = append(names, string(s.ix.nodes[n].ID))
		}
		far = strings.Join(names, ", ") + " in " + site
	}
	if node != string(s.ix.cfg.Self) {
		return fmt.Sprintf("%s from %s, and its checks there", node, far)
	}
	probes := 0
	for i, here := range s.probed {
		if here && s.ix.targets[i].Site == policy.SiteID(site) {
			probes++
		}
	}
	return fmt.Sprintf("%s from %s, and %d of the %d targets that it checks", node, far, probes, s.checks.total)
}

// BlockedSites returns the sites to which this node simulates a link failure. It is empty, but not
// nil, if there are none or the configuration does not enable drills.
func (s *State) BlockedSites() []policy.SiteID {
	list := []policy.SiteID{}
	if !s.ix.cfg.Drills {
		return list
	}
	for _, e := range s.orders.blocks {
		if node, site, _ := strings.Cut(e.Key, "/"); node == string(s.ix.cfg.Self) {
			list = append(list, policy.SiteID(site))
		}
	}
	slices.Sort(list)
	return list
}

// lostWarnings is called on the state before the order.
func (s *State) lostWarnings() []string {
	if s.quorum {
		return nil
	}
	return []string{fmt.Sprintf("this node reaches only %d of %d sites: if the other side declares this site lost too, the earlier order wins when they reconnect",
		s.reachableSiteCount(), s.votingSiteCount)}
}

// failoverWarnings lists unreachable nodes in the previous metro, which may keep the old answer. It
// is called on the state before the order.
func (s *State) failoverWarnings(e policy.Entry) []string {
	svc := s.ix.svcOf[policy.ServiceID(e.Key)]
	old := s.mainBound(s.orders, svc).metro
	var unreachable []string
	for n, node := range s.ix.nodes {
		if n != s.ix.self && node.site >= 0 && s.ix.sites[node.site].Metro == old && !s.peers[n].reachable {
			unreachable = append(unreachable, string(node.ID))
		}
	}
	if len(unreachable) == 0 {
		return nil
	}
	return []string{fmt.Sprintf("unreachable in metro %s: %s; these nodes keep the old answer while they run, and may still give it if they restart before %s",
		old, strings.Join(unreachable, ", "), s.now.Add(s.rejoinAfter()).UTC().Format(time.DateTime))}
}

// nodeWarnings lists problems of this node that can affect the order.
func (s *State) nodeWarnings() []string {
	var list []string
	if s.peerWait != nil {
		list = append(list, fmt.Sprintf("node %s waits for peers (%s): the order is stored, but not applied until the wait ends", s.ix.cfg.Self, s.WaitingForPeers()))
	}
	if e := s.orders.stampedAhead; e != nil && e.Stamp.Node != s.ix.cfg.Self {
		list = append(list, fmt.Sprintf("an order of node %s is dated %s ahead of this node's clock: is this clock right?",
			e.Stamp.Node, e.Stamp.Time().Sub(s.now).Round(time.Second)))
	}
	return list
}
