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

// failoverKind selects the active metro of services. Its entry starts a new epoch of a service.
type failoverKind struct{ plainKind }

func (failoverKind) split(s *State, o policy.Order) (keys, notes []string, err error) {
	if o.Key != policy.AllServices {
		return []string{o.Key}, nil, nil
	}
	if err := s.checkMetro(o.Metro); err != nil {
		return nil, nil, err
	}
	for svc, in := range s.ix.services {
		if why := s.failoverObstacle(svc, o.Metro, o.Site); why != "" {
			notes = append(notes, fmt.Sprintf("does not apply to service %s: %s", in.ID, why))
		} else {
			keys = append(keys, policy.ServiceScope(in.ID).String())
		}
	}
	if len(keys) == 0 {
		return nil, nil, fmt.Errorf("no service can fail over to metro %s: %s", o.Metro, strings.Join(notes, "; "))
	}
	return keys, notes, nil
}

func (failoverKind) entry(s *State, o policy.Order, e *policy.Entry) error {
	if o.Clear {
		return errors.New("a failover can't be cleared; fail over to another metro instead")
	}
	scope := policy.ParseScope(o.Key)
	if scope.Type != policy.ScopeService {
		return fmt.Errorf("failover of %q: expected service/SERVICE or all", o.Key)
	}
	svc, err := s.service(scope.Service)
	if err != nil {
		return err
	}
	if err := s.checkMetro(o.Metro); err != nil {
		return err
	}
	if why := s.failoverObstacle(svc, o.Metro, o.Site); why != "" {
		return fmt.Errorf("service %s can't fail over to metro %s: %s", scope.Service, o.Metro, why)
	}
	away := o.Metro != s.ix.services[svc].metro
	e.Key, e.Value = string(scope.Service), encodeValue(policy.ActiveMetro{Metro: o.Metro, Site: o.Site, Away: away})
	return nil
}

func (failoverKind) read(s *State, o *orders, e policy.Entry) {
	id := policy.ServiceID(e.Key)
	if metro := s.orderedMetro(e); metro != "" {
		v, _ := decodeValue[policy.ActiveMetro](e)
		o.metros[id] = epoch{e.Stamp, metro, v.Site}
	} else if last := s.lastEpoch(id); last != (epoch{}) {
		o.metros[id] = last
	}
}

// orderedMetro returns the metro of a failover, or "" if the entry is invalid or its metro is not
// configured.
func (s *State) orderedMetro(e policy.Entry) policy.MetroID {
	v, ok := decodeValue[policy.ActiveMetro](e)
	if !ok || e.Deleted || !slices.ContainsFunc(s.ix.cfg.Sites, func(site policy.Site) bool { return site.Metro == v.Metro }) {
		return ""
	}
	return v.Metro
}

// failoverIgnored reports whether a service has a failover that this node can't apply.
func (s *State) failoverIgnored(id policy.ServiceID) bool {
	e, stored := s.entries[policy.EntryKey{Kind: policy.KindActiveMetro, Key: string(id)}]
	return stored && s.orderedMetro(e) == ""
}

// lastEpoch returns the newest epoch of a service with a move to a configured endpoint, or zero. The
// service stays there while this node can't apply its failover.
func (s *State) lastEpoch(id policy.ServiceID) (last epoch) {
	for _, m := range s.moves {
		if m.Service != id || m.Epoch.Compare(last.stamp) <= 0 || m.Override != (policy.Stamp{}) {
			continue
		}
		in := &s.ix.services[s.ix.svcOf[id]]
		if set := in.configuredIDs(m.Set); len(set) > 0 {
			last = epoch{stamp: m.Epoch, metro: s.ix.sites[in.eps[in.epOf[set[0]]].at[0].site].Metro}
		}
	}
	return last
}

func (failoverKind) scope(e policy.Entry) policy.Scope {
	return policy.ServiceScope(policy.ServiceID(e.Key))
}

func (failoverKind) describe(before, after *State, e policy.Entry, p *policy.Preview) {
	p.Warnings = append(p.Warnings, slices.Concat(before.failoverWarnings(e), after.drainedMetroWarnings(e), after.returnWarnings(e))...)
	v, _ := decodeValue[policy.ActiveMetro](e)
	if needs := before.ix.services[before.ix.svcOf[policy.ServiceID(e.Key)]].Needs.Databases; len(needs) > 0 && v.Site == "" { // a run names its site
		p.Warnings = append(p.Warnings, fmt.Sprintf("service %s moves without the primary of %s: a plan moves both", e.Key, words.And(needs)))
	}
}

func (failoverKind) text(e policy.Entry, keys string) string {
	v, _ := decodeValue[policy.ActiveMetro](e)
	return "failover " + keys + " to " + string(v.Metro)
}

func (failoverKind) choice(e policy.Entry) string {
	v, _ := decodeValue[policy.ActiveMetro](e)
	return "metro " + string(v.Metro)
}

func (s *State) checkMetro(metro policy.MetroID) error {
	known := words.Each(s.ix.sites, func(site policy.Site) string { return string(site.Metro) })
	if slices.Contains(known, string(metro)) {
		return nil
	}
	return unknownNameError("metro", string(metro), known)
}

// failoverObstacle returns the reason why a service can't fail over to a metro, or "". A run can
// choose a site in the active metro, unless that is still chosen.
func (s *State) failoverObstacle(svc int, metro policy.MetroID, chosen policy.SiteID) string {
	if f := s.ix.services[svc].Follows; f.Database != "" {
		return fmt.Sprintf("it %s, so a plan must move that database", f)
	}
	if b := s.mainBound(s.orders, svc); b.metro == metro && (chosen == "" || chosen == s.currentChoice(svc)) {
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

// failoverWarnings lists unreachable nodes in the previous metro, which may keep the old answer. It
// is called on the state before the order.
func (s *State) failoverWarnings(e policy.Entry) []string {
	svc := s.ix.svcOf[policy.ServiceID(e.Key)]
	old := s.mainBound(s.orders, svc).metro
	var unreachable []string
	for n, node := range s.ix.nodes {
		inOldMetro := node.site >= 0 && s.ix.sites[node.site].Metro == old
		if n != s.ix.self && inOldMetro && !s.peers[n].reachable {
			unreachable = append(unreachable, string(node.ID))
		}
	}
	if len(unreachable) == 0 {
		return nil
	}
	return []string{fmt.Sprintf("unreachable in metro %s: %s; these nodes keep the old answer while they run, and may still give it if they restart before %s",
		old, strings.Join(unreachable, ", "), s.now.Add(s.rejoinAfter()).UTC().Format(time.DateTime))}
}

// drainedMetroWarnings lists the reasons if all endpoints in the new metro of a service are out of
// service. It is called on the state after the failover.
func (s *State) drainedMetroWarnings(e policy.Entry) (list []string) {
	svc := s.ix.svcOf[policy.ServiceID(e.Key)]
	in, metro := &s.ix.services[svc], s.mainBound(s.orders, svc).metro
	for i := range in.eps {
		for _, at := range in.eps[i].at {
			if site := s.ix.sites[at.site]; site.Metro == metro {
				reason := s.orders.inactiveReason(in, &in.eps[i], site.ID)
				if reason == "" {
					return nil
				}
				list = append(list, fmt.Sprintf("service %s has no eligible endpoint in metro %s: %s", in.ID, metro, reason))
			}
		}
	}
	return list
}
