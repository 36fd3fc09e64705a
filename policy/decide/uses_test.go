package decide

import (
	"fmt"
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/scloudstack/pharos/policy"
)

// checksOfVersion returns a cluster of three sites in which the IDs of all targets end with version,
// as after a change of every check. City-a has more nodes than observers.
func checksOfVersion(version string) policy.Config {
	cfg := emptyConfig()
	target := func(name string, site policy.SiteID) policy.TargetID {
		id := policy.TargetID(name + version)
		cfg.Targets[id] = policy.Target{ID: id, Site: site, Label: name, Address: name, Fall: 3, Rise: 3}
		return id
	}
	cfg.Observers, cfg.Nodes = 1, nil
	shop := policy.Service{
		ID: "shop", Names: []string{"shop.example."}, TTL: 10 * time.Second, TTLFloor: 10 * time.Second,
		Return: policy.Return{AfterSiteLossSame: true},
	}
	for i, name := range []string{"a", "b", "r"} {
		site, address := policy.SiteID(name), netip.AddrFrom4([4]byte{203, 0, 113, byte(i)})
		cfg.Sites = append(cfg.Sites, policy.Site{ID: site, Metro: "city", Requires: []policy.Requirement{{Name: "wan", Target: target("wan-"+name, site)}}})
		shop.Endpoints = append(shop.Endpoints, policy.Endpoint{
			ID: policy.EndpointID(name), Addresses: []netip.Addr{address},
			At: []policy.EndpointSite{{Site: site, Targets: []policy.TargetID{target("lb-"+name, site)}}},
		})
		target("core-"+name, site)
		cfg.Sites[i].Requires = append(cfg.Sites[i].Requires, policy.Requirement{Name: "core", Target: policy.TargetID("core-" + name + version)})
	}
	for _, id := range []policy.NodeID{"a1", "a2", "a3", "b1", "r1"} {
		cfg.Nodes = append(cfg.Nodes, policy.Node{ID: id, Site: policy.SiteID(id[:1]), Probes: true})
	}
	cfg.Services = []policy.Service{shop}
	return cfg
}

// reloading is a running cluster whose nodes change from version 1 to version 2 of their checks.
type reloading struct {
	*mesh
	t *testing.T
}

func newReloading(t *testing.T) reloading {
	m := newMesh(t.Fatalf, t.Logf, checksOfVersion("1"), epochStart)
	m.quiet = true
	for _, n := range m.all() {
		m.start(n)
	}
	m.pass(5 * time.Second)
	return reloading{m, t}
}

func (r reloading) fail(name string) {
	r.fails[name+"1"], r.fails[name+"2"] = policy.Refused, policy.Refused
}

func (r reloading) reload(id policy.NodeID) {
	cfg := checksOfVersion("2")
	cfg.Self = id
	r.step(r.nodes[id], Reconfigured{&cfg})
}

// view returns the newest move and the health of all endpoints on each node.
func (r reloading) view() (all []string) {
	for _, n := range r.all() {
		c := n.s.svcs[0].main
		text := fmt.Sprint(n.id, " ", c.move.Number, c.move.Set)
		for _, v := range n.s.viewEndpoints(0, n.s.mainBound(n.s.orders, 0), c) {
			text += fmt.Sprint(" ", v.health, " since ", v.since.Sub(epochStart))
		}
		all = append(all, text)
	}
	return all
}

func TestChangedCheckMovesNothing(t *testing.T) {
	for _, failed := range []string{"nothing", "lb-a", "wan-a"} {
		for _, pause := range []time.Duration{0, 2 * time.Second} {
			for _, order := range [][]policy.NodeID{{"a1", "a2", "a3", "b1", "r1"}, {"r1", "b1", "a3", "a2", "a1"}} {
				r := newReloading(t)
				r.fail(failed)
				r.pass(10 * time.Second)
				want := r.view()
				for _, id := range order {
					r.reload(id)
					r.pass(pause)
					if got := r.view(); !slices.Equal(got, want) {
						t.Fatalf("%s failed, order %v, pause %v, after %s:\nfound %q\nwant  %q", failed, order, pause, id, got, want)
					}
				}
			}
		}
	}
}

// The first result of a changed check counts like any other.
func TestChangedCheckNeedsFall(t *testing.T) {
	r := newReloading(t)
	r.fails["lb-a2"] = policy.Refused
	for _, n := range r.all() {
		r.reload(n.id)
	}
	for _, want := range []policy.EndpointID{"a", "a", "b"} {
		r.pass(time.Second)
		if got := r.nodes["b1"].s.svcs[0].main.move.Set; got[0] != want {
			t.Fatalf("%v: found %v, want %s", r.now, got, want)
		}
	}
}

// The two sites that remain have different checks, and still form a quorum.
func TestFailoverBetweenReloads(t *testing.T) {
	r := newReloading(t)
	r.reload("b1")
	for _, id := range []policy.NodeID{"a1", "a2", "a3"} {
		r.nodes[id].s = nil
	}
	r.fail("lb-a")
	r.pass(5 * time.Second)
	for _, id := range []policy.NodeID{"b1", "r1"} {
		if got := r.nodes[id].s.svcs[0].main.move.Set; got[0] != "b" {
			t.Errorf("%s answers with %v", id, got)
		}
	}
}

// While the target list of a peer is missing, its previous vote counts, but not for long.
func TestPreviousVoteCountsUntilTheListArrives(t *testing.T) {
	s, start := trio(t)
	receiveFromPeers(s, 1, start, func(States) {})
	for wait := time.Second; wait < 2*listWait; wait += time.Second {
		v := Vote{Node: "edge-b", Incarnation: 1, Counter: uint64(wait), TargetList: [32]byte{1}}
		Step(s, VotesReceived{v}, start.Add(wait))
		if got := s.peers[1].states.At(0); (got == policy.Up) != (wait <= listWait) {
			t.Errorf("after %v: found %s", wait, got)
		}
	}
}
