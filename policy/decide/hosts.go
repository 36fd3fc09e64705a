package decide

import (
	"maps"
	"net/netip"
	"slices"
	"strings"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

// The addresses of an endpoint with a host come from an entry. They are put into a copy of the index,
// so all other code treats them like configured addresses.

// Resolved has new addresses of endpoints with a host, by policy.HostKey. This node writes their entries.
type Resolved map[string]policy.HostAddresses

func (Resolved) event() {}

// HostAddresses returns the addresses of the endpoints with a host, and the nodes that wrote them, by
// policy.HostKey.
func (s *State) HostAddresses() (values map[string]policy.HostAddresses, authors map[string]policy.NodeID) {
	values, authors = map[string]policy.HostAddresses{}, map[string]policy.NodeID{}
	for i := range s.ix.services {
		for _, ep := range s.ix.services[i].eps {
			if ep.Host != "" {
				key := policy.HostKey(s.ix.services[i].ID, ep.Host)
				values[key], authors[key] = ep.resolved, s.entries[policy.EntryKey{Kind: policy.KindAddresses, Key: key}].Stamp.Node
			}
		}
	}
	return values, authors
}

// AddressWriters returns the reachable nodes whose entries of addresses count, with their sites.
func (s *State) AddressWriters() map[policy.NodeID]policy.SiteID {
	writers := map[policy.NodeID]policy.SiteID{}
	for i, n := range s.ix.nodes {
		if n.Probes && s.isReady(i) {
			writers[n.ID] = n.Site
		}
	}
	return writers
}

func (st *step) writeAddresses(values Resolved) {
	for _, key := range slices.Sorted(maps.Keys(values)) {
		st.writeEntry(policy.KindAddresses, key, values[key])
		st.followAddresses(key)
	}
}

// inheritAddresses gives each new host without addresses those of the endpoint that it replaces at its
// site. The service would otherwise lack them until the first check of the host.
func (st *step) inheritAddresses(old *index) {
	for i := range old.services {
		before := &old.services[i]
		svc, ok := st.ix.svcOf[before.ID]
		if !ok {
			continue
		}
		in := &st.ix.services[svc]
		for _, ep := range in.eps {
			if _, known := before.epOf[ep.ID]; known || ep.Host == "" || ep.OnDemand || len(ep.Addresses) > 0 {
				continue
			}
			replaced := slices.IndexFunc(before.eps, func(former endpointInfo) bool {
				_, stays := in.epOf[former.ID]
				return !stays && slices.Equal(former.sites, ep.sites) && len(former.Addresses) > 0 && !former.resolved.Missing
			})
			if replaced >= 0 {
				st.writeAddresses(Resolved{policy.HostKey(in.ID, ep.Host): {Addresses: before.eps[replaced].Addresses, Changed: st.now, Inherited: true}})
			}
		}
	}
}

// followAddresses applies a new entry of addresses.
func (st *step) followAddresses(key string) {
	id, _, _ := strings.Cut(key, "/")
	svc, ok := st.ix.svcOf[policy.ServiceID(id)]
	if !ok {
		return
	}
	st.readAddresses(svc)
	st.touch(svc)
	st.ordersChanged = st.ordersChanged || len(st.orders.overrides) > 0 // they can name the addresses
	sv := &st.svcs[svc]
	for n := range sv.working {
		if sv.working[n] == sv.answers[n] {
			sv.working[n] = nil // so that the next answer does not count as a failover
		}
	}
}

// loadAddresses applies all entries of addresses.
func (s *State) loadAddresses() {
	var list []int
	for svc := range s.ix.services {
		if slices.ContainsFunc(s.ix.services[svc].eps, func(ep endpointInfo) bool { return ep.Host != "" }) {
			list = append(list, svc)
		}
	}
	if len(list) > 0 {
		s.readAddresses(list...)
	}
}

// readAddresses replaces the index with a copy that has the present addresses of some services.
func (s *State) readAddresses(svcs ...int) {
	x := *s.ix
	x.services = slices.Clone(x.services)
	for _, svc := range svcs {
		in := &x.services[svc]
		in.eps = slices.Clone(in.eps)
		for e := range in.eps {
			if ep := &in.eps[e]; ep.Host != "" {
				ep.setAddresses(s.storedAddresses(in, ep.Host))
			}
		}
	}
	s.ix = &x
}

// storedAddresses returns the entry of an endpoint without the addresses that it must not have. Its
// author may have another configuration, or be stolen.
func (s *State) storedAddresses(in *serviceInfo, host string) policy.HostAddresses {
	v, ok := decodeValue[policy.HostAddresses](s.entries[policy.EntryKey{Kind: policy.KindAddresses, Key: policy.HostKey(in.ID, host)}])
	if !ok {
		return policy.HostAddresses{}
	}
	slices.SortFunc(v.Addresses, netip.Addr.Compare)
	v4, v6 := splitFamilies(slices.DeleteFunc(slices.Compact(v.Addresses), func(a netip.Addr) bool {
		return !policy.IsRemoteUnicast(a) || slices.Contains(s.ix.cfg.VIPs, a) || in.configures(a)
	}))
	v.Addresses = slices.Concat(v4[:min(len(v4), policy.MaxHostAddresses)], v6[:min(len(v6), policy.MaxHostAddresses)])
	return v
}

// configures reports whether the configuration of a service has an address.
func (in *serviceInfo) configures(a netip.Addr) bool {
	return slices.ContainsFunc(in.Endpoints, func(e policy.Endpoint) bool { return slices.Contains(e.Addresses, a) })
}

func (ep *endpointInfo) setAddresses(v policy.HostAddresses) {
	resolved := *ep.Endpoint
	resolved.Addresses = v.Addresses
	ep.Endpoint, ep.resolved, ep.addressTexts = &resolved, v, words.Each(v.Addresses, netip.Addr.String)
	ep.at = slices.Clone(ep.at)
	ep.at[0].unresolved = len(v.Addresses) == 0
}

func (ep *endpointInfo) hostStatus() policy.HostStatus {
	return policy.HostStatus{Name: ep.Host, Changed: ep.resolved.Changed, Missing: ep.resolved.Missing, OnDemand: ep.OnDemand}
}

// withoutUnresolved removes the endpoints from a decision that have no address yet. If none remains, the
// answer is SERVFAIL: resolvers would keep an empty answer, and another site needs a move. The last addresses
// of a missing name stay only if the answer has no others.
func (in *serviceInfo) withoutUnresolved(d decision) decision {
	removed, others := "", false
	for e := range d.set {
		others = others || d.set[e] && !in.eps[e].at[0].unresolved && !in.eps[e].resolved.Missing
	}
	for e := range d.set {
		if d.set[e] && (in.eps[e].at[0].unresolved || in.eps[e].resolved.Missing && others) {
			d.set[e], removed = false, in.eps[e].Host
		}
	}
	if removed != "" && !slices.Contains(d.set, true) {
		d.fail, d.fallback = true, "no address of "+removed+" has passed its health check yet: answering with SERVFAIL"
	}
	return d
}
