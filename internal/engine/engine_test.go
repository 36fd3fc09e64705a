package engine

import (
	"crypto/ed25519"
	"math/rand/v2"
	"net/netip"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/scloudstack/pharos/cluster"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/decide"
)

var start = time.Date(2026, 12, 1, 2, 13, 0, 0, time.UTC)

// configs returns the nodes of a cluster. Each has a site of its name, with the endpoint 203.0.113.1, 203.0.113.2 and so on.
func configs(names ...string) map[policy.NodeID]Config {
	cfg := policy.Config{Cluster: "test", VoteTTL: 3 * time.Second, Targets: map[policy.TargetID]policy.Target{}}
	svc := policy.Service{ID: "shop", Names: []string{"www.shop.example."}, TTL: 10 * time.Second, TTLFloor: 2 * time.Second}
	members, keys := map[policy.NodeID]cluster.Member{}, map[policy.NodeID]ed25519.PrivateKey{}
	for i, id := range names {
		seed := make([]byte, ed25519.SeedSize)
		seed[0] = byte(i)
		key := ed25519.NewKeyFromSeed(seed)
		site, target, address := policy.SiteID(id), policy.TargetID("lb-"+id), netip.AddrFrom4([4]byte{203, 0, 113, byte(i + 1)})
		keys[policy.NodeID(id)] = key
		members[policy.NodeID(id)] = cluster.Member{Site: site, Address: "127.0.0.1:7946", PublicKey: key.Public().(ed25519.PublicKey)}
		cfg.Sites = append(cfg.Sites, policy.Site{ID: site, Metro: "city", Role: policy.Production})
		cfg.Nodes = append(cfg.Nodes, policy.Node{ID: policy.NodeID(id), Site: site, Probes: true})
		cfg.Targets[target] = policy.Target{ID: target, Site: site, Label: string(target), Fall: 3, Rise: 3}
		svc.Endpoints = append(svc.Endpoints, policy.Endpoint{
			ID: policy.EndpointID(address.String()), Addresses: []netip.Addr{address}, Weight: 1,
			At: []policy.EndpointSite{{Site: site, Targets: []policy.TargetID{target}}},
		})
	}
	cfg.Services = []policy.Service{svc}
	all := map[policy.NodeID]Config{}
	for id := range members {
		own := cfg
		own.Self = id
		all[id] = Config{
			Replica: cluster.Config{Cluster: "test", Self: id, Key: keys[id], Members: members, Incarnation: 1, Rand: rand.New(rand.NewPCG(1, 1))},
			Policy:  &own, Stored: decide.Stored{LastServed: start},
		}
	}
	return all
}

// pair starts the nodes a and b.
func pair(t *testing.T) (engines map[policy.NodeID]*Engine, readies map[policy.NodeID]Ready) {
	t.Helper()
	return pairServedAt(t, start)
}

func pairServedAt(t *testing.T, served time.Time) (engines map[policy.NodeID]*Engine, readies map[policy.NodeID]Ready) {
	t.Helper()
	engines, readies = map[policy.NodeID]*Engine{}, map[policy.NodeID]Ready{}
	for id, cfg := range configs("a", "b") {
		cfg.Stored.LastServed = served
		e, r, err := New(cfg, start)
		if err != nil {
			t.Fatal(err)
		}
		engines[id], readies[id] = e, r
	}
	return engines, readies
}

// deliver passes packets between the nodes until none is left, and syncs the entries that must be
// on disk.
func deliver(t *testing.T, engines map[policy.NodeID]*Engine, pending map[policy.NodeID]Ready, now time.Time) {
	t.Helper()
	for len(pending) > 0 {
		next := map[policy.NodeID]Ready{}
		for from, r := range pending {
			if r.Err != nil {
				t.Fatalf("node %s: %v", from, r.Err)
			}
			to := policy.NodeID("b")
			if from == "b" {
				to = "a"
			}
			e := engines[to]
			for _, p := range r.Send {
				m, err := cluster.NewDecoder(to, e.Replica.Keyring()).Decode(p.Data)
				if err != nil {
					t.Fatal(err)
				}
				next[to] = join(next[to], e.Receive([]cluster.Message{m}, now))
			}
			if len(r.Acks) > 0 {
				next[from] = join(next[from], engines[from].Synced(r.Acks, now))
			}
		}
		for id, r := range next {
			if len(r.Send)+len(r.Acks) == 0 {
				delete(next, id)
			}
		}
		pending = next
	}
}

func join(a, b Ready) Ready {
	a.Send, a.Acks = append(a.Send, b.Send...), append(a.Acks, b.Acks...)
	return a
}

func TestOrderTakesEffectOnBothNodes(t *testing.T) {
	engines, pending := pair(t)
	for id, r := range pending {
		if r.Revision == nil {
			t.Fatalf("node %s has no revision after its start", id)
		}
	}
	deliver(t, engines, pending, start)
	for id, peer := range map[policy.NodeID]policy.NodeID{"a": "b", "b": "a"} {
		e := engines[id]
		deliver(t, engines, map[policy.NodeID]Ready{id: e.SetReachable(peer, true, start)}, start)
	}

	now, a := start.Add(time.Second), engines["a"]
	preview, err := a.State.PreviewOrder(policy.Order{
		Kind: policy.KindOverride, Key: "service/shop", Override: &policy.Override{Site: "b"}, Author: "ann", Reason: "test",
	}, now)
	if err != nil {
		t.Fatal(err)
	}
	sealed, signed, err := a.Sign(preview.Entries, now)
	if err != nil {
		t.Fatal(err)
	}
	deliver(t, engines, map[policy.NodeID]Ready{"a": join(signed, a.Commit(sealed, now))}, now)

	for id, e := range engines {
		got := e.State.Status(now).Services[0].Names[0].Override
		if diff := cmp.Diff("service/shop", got); diff != "" {
			t.Errorf("node %s: override in force (-want +got):\n%s", id, diff)
		}
	}
	stamps := []policy.Stamp{preview.Entries[0].Stamp}
	if acks := a.Replica.Acked(stamps...); len(acks) != 1 || acks[0].Node != "b" {
		t.Errorf("found acknowledgements %v, expected one of node b", acks)
	}
}

// TestStartWaits starts a node without stored health: it answers DNS once it has the results of its
// checks and its peers had time to answer.
func TestStartWaits(t *testing.T) {
	engines, _ := pair(t)
	for name, test := range map[string]struct {
		node    policy.NodeID
		results []policy.TargetID
		started time.Duration
	}{
		"all results":    {"a", []policy.TargetID{"lb-a", "lb-b"}, peersWait},
		"a result lacks": {"b", []policy.TargetID{"lb-a"}, startupWait},
	} {
		t.Run(name, func(t *testing.T) {
			e, now := engines[test.node], start
			r := e.Begin(now)
			for _, id := range test.results {
				r = e.AddResult(policy.Observation{Target: id, At: now, Outcome: policy.Success}, now)
			}
			for !r.Started {
				if r.Wake.Before(now) {
					t.Fatalf("Wake is %v, expected a time after %v", r.Wake, now)
				}
				now = r.Wake
				r = e.Tick(now)
			}
			if got := now.Sub(start); got != test.started {
				t.Errorf("DNS is answered after %v, expected %v", got, test.started)
			}
			if got, want := r.Untested, 2-len(test.results); got != want {
				t.Errorf("found %d targets without a result, expected %d", got, want)
			}
		})
	}
}

// The network of a node keeps the direct messages that it has got at its start.
func TestDirectMessagesFollowAReloadAfterARefill(t *testing.T) {
	engines, _ := pair(t)
	e, direct := engines["a"], engines["a"].Replica.Direct()
	cfg := configs("a", "b")["a"].Replica
	if _, err := e.Refill(cfg, nil, start); err != nil {
		t.Fatal(err)
	}
	cfg = configs("a", "b")["a"].Replica
	for id, m := range cfg.Members {
		m.Roles.Plan = true
		cfg.Members[id] = m
	}
	if _, err := e.Reconfigure(cfg, start); err != nil {
		t.Fatal(err)
	}
	if _, err := direct.Packet("b", 1, []byte("sighting")); err != nil {
		t.Errorf("found the error %q, expected a packet to the new voter", err)
	}
}
