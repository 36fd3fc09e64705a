package hosts

import (
	"cmp"
	"net/netip"
	"slices"
	"time"

	"github.com/scloudstack/pharos/policy"
)

// holdDown is the time for which a node leaves the entry of another node alone. It limits the changes
// while two nodes both consider themselves the writer.
const holdDown = 3 * time.Second

// Insight ranks how much a node has found out about a host. A node with a broken resolver, an outdated
// cache or a broken path must not write the addresses while another node can.
type Insight uint8

// The insights, the lowest first.
const (
	ResolverFails Insight = iota
	NameMissing
	Resolves
	Reaches // an address has passed its last health check
)

// Sighting is the state of a host on a node.
type Sighting struct {
	Insight   Insight      `json:"insight"`
	Addresses []netip.Addr `json:"addresses,omitempty"` // of recent responses, whatever their health
}

// Report has the hosts that a node checks.
type Report map[string]Sighting

// Peer is a reachable node that may write addresses. It can be this node.
type Peer struct {
	Node   policy.NodeID
	Site   policy.SiteID
	Report Report
}

// View is the state of the cluster.
type View struct {
	Stored  map[string]policy.HostAddresses // by Endpoint.Key
	Authors map[string]policy.NodeID        // of Stored
	Peers   []Peer
}

// Writer returns the node that writes the addresses of an endpoint: the one with the best insight, then
// at the site of the endpoint, then the first by name. It is the zero Peer if no node checks the host.
func (v View) Writer(e Endpoint) (best Peer) {
	rank := func(p Peer) int {
		s, checks := p.Report[e.Target.Host]
		switch {
		case !checks:
			return 0
		case p.Site == e.Site:
			return 2*int(s.Insight) + 2
		}
		return 2*int(s.Insight) + 1
	}
	for _, p := range v.Peers {
		if cmp.Or(cmp.Compare(rank(p), rank(best)), cmp.Compare(best.Node, p.Node)) > 0 {
			best = p
		}
	}
	return best
}

// endpoint is an Endpoint with its entry.
type endpoint struct {
	Endpoint
	target    *target
	stored    policy.HostAddresses
	heldUntil time.Time
}

// report returns the hosts whose first lookup has ended.
func (t *tracker) report() Report {
	r := Report{}
	for _, tg := range t.targets {
		if !tg.name.answered {
			continue
		}
		s := Sighting{Insight: tg.name.insight()}
		if s.Insight == Resolves && len(tg.matching(passes)) > 0 {
			s.Insight = Reaches
		}
		if !tg.name.empty {
			s.Addresses = tg.name.current()
		}
		s.Insight = max(s.Insight, r[tg.Target.Host].Insight)
		r[tg.Target.Host] = s
	}
	return r
}

func passes(a *address) bool { return a.successes > 0 || a.state == policy.Up }

func (tg *target) matching(match func(*address) bool) (list []netip.Addr) {
	for _, a := range tg.addresses {
		if match(a) {
			list = append(list, a.check.Address)
		}
	}
	return list
}

// follow applies the stored entries. A new address in an entry counts as a part of a response: its
// writer has seen it, and this node may have got other subsets, or have just started.
func (t *tracker) follow(v View, now time.Time) {
	for _, e := range t.endpoints {
		next, n := v.Stored[e.Key()], e.target.name
		if sameEntry(next, e.stored) {
			continue
		}
		for _, a := range next.Addresses {
			if !next.Missing && !next.Inherited && !slices.Contains(e.stored.Addresses, a) {
				n.missing[a] = 0
			}
		}
		n.prune()
		if v.Authors[e.Key()] != t.node && n.answered {
			e.heldUntil = now.Add(holdDown)
		}
		e.stored = next
	}
	t.deferToWriters(v)
	t.compareSightings(v, now)
}

// compareSightings notes the hosts that have private and public addresses. Those of all nodes count,
// because each site may have another resolver, and each node may become the writer.
func (t *tracker) compareSightings(v View, now time.Time) {
	own := t.report()
	for host, n := range t.names {
		all := own[host].Addresses
		for _, p := range v.Peers {
			found := p.Report[host].Addresses
			all = append(all, found[:min(len(found), 2*policy.MaxHostAddresses)]...)
		}
		all = slices.DeleteFunc(all, func(a netip.Addr) bool { return !policy.IsRemoteUnicast(a) })
		slices.SortFunc(all, netip.Addr.Compare) // so that all nodes name the same two
		var mixed bool
		n.private, n.public, mixed = PrivateBesidePublic(all, all)
		if !mixed {
			n.mixedSince = time.Time{}
		} else if n.mixedSince.IsZero() {
			n.mixedSince = now
		}
	}
}

// deferToWriters gives the addresses of the entries to each host for which the resolver of the writer has a
// better result. This node's resolver may fail, or have NXDOMAIN in its cache long after the name was created.
func (t *tracker) deferToWriters(v View) {
	replaced := map[*name]bool{}
	for _, e := range t.endpoints {
		n, writer := e.target.name, v.Writer(e.Endpoint)
		if own := n.insight(); !n.answered || own >= Resolves || writer.Node == t.node || writer.Report[e.Target.Host].Insight <= own {
			continue
		}
		if !replaced[n] {
			replaced[n] = true
			clear(n.missing)
		}
		for _, a := range e.stored.Addresses {
			if !e.stored.Missing && !e.stored.Inherited {
				n.missing[a] = 0
			}
		}
	}
}

// insight returns the insight from the last lookup, without the health checks.
func (n *name) insight() Insight {
	switch {
	case n.err != nil:
		return ResolverFails
	case n.empty:
		return NameMissing
	}
	return Resolves
}

func sameEntry(a, b policy.HostAddresses) bool {
	return a.Missing == b.Missing && a.Inherited == b.Inherited && slices.Equal(a.Addresses, b.Addresses)
}

// changes returns the entries that this node must write, by their keys.
func (t *tracker) changes(v View, now time.Time) map[string]policy.HostAddresses {
	all := map[string]policy.HostAddresses{}
	for _, e := range t.endpoints {
		held := now.Before(e.heldUntil) && !e.stored.Inherited && len(e.stored.Addresses) > 0
		if held || v.Writer(e.Endpoint).Node != t.node {
			continue
		}
		if next := e.wanted(); !sameEntry(next, e.stored) {
			if !slices.Equal(next.Addresses, e.stored.Addresses) {
				next.Changed = now
			}
			all[e.Key()] = next
		}
	}
	return all
}

// wanted returns the entry that follows from the responses and the health checks of this node.
func (e *endpoint) wanted() policy.HostAddresses {
	next, n := e.stored, e.target.name
	list := e.target.matching(func(a *address) bool {
		stays := a.state == policy.Unknown && !e.stored.Missing && slices.Contains(e.stored.Addresses, a.check.Address)
		return a.state == policy.Up || stays
	})
	if len(list) == 0 { // an address that has failed needs Rise successes only while another one works
		list = e.target.matching(passes)
	}
	next.Inherited = next.Inherited && len(list) == 0
	inDNS := e.target.matching(func(a *address) bool { return slices.Contains(e.stored.Addresses, a.check.Address) })
	switch {
	case slices.ContainsFunc(list, netip.Addr.Is4):
		next.Addresses, next.Missing = list, false
	case len(list) > 0: // many clients have no IPv6, so the last IPv4 addresses stay too
		next.Addresses, next.Missing = append(slices.DeleteFunc(inDNS, netip.Addr.Is6), list...), false
	case n.err != nil: // the last addresses stay
	case n.empty && len(n.ignored) == 0:
		next.Missing = true
	case next.Missing: // the name exists again, and its former addresses belong to others
		next.Addresses, next.Missing = inDNS, false
	}
	return next
}
