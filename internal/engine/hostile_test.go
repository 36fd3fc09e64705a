package engine

import (
	"crypto/ed25519"
	"encoding/json"
	"math"
	"strings"
	"testing"
	"time"

	"github.com/scloudstack/pharos/cluster"
	"github.com/scloudstack/pharos/policy"
)

// forge makes node b send entries that its decision never made.
func forge(t *testing.T, engines map[policy.NodeID]*Engine, entries ...policy.Entry) {
	t.Helper()
	out, err := engines["b"].Replica.Write(entries, start)
	if err != nil {
		t.Fatal(err)
	}
	deliver(t, engines, map[policy.NodeID]Ready{"b": {Send: out.Send}}, start)
}

// give gives an order on node a, and returns its entry.
func give(t *testing.T, engines map[policy.NodeID]*Engine, o policy.Order, now time.Time) policy.Entry {
	t.Helper()
	a := engines["a"]
	o.Author, o.Reason = "ann", "test"
	preview, err := a.State.PreviewOrder(o, now)
	if err != nil {
		t.Fatal(err)
	}
	sealed, signed, err := a.Sign(preview.Entries, now)
	if err != nil {
		t.Fatal(err)
	}
	deliver(t, engines, map[policy.NodeID]Ready{"a": join(signed, a.Commit(sealed, now))}, now)
	return preview.Entries[0]
}

func TestOperatorReplacesAnOrderWithTheLatestStamp(t *testing.T) {
	for _, deleted := range []bool{false, true} {
		engines, _ := pair(t)
		latest := policy.Stamp{Wall: policy.Horizon(start).UnixMilli(), Logical: math.MaxUint32, Node: "b"}
		forge(t, engines, policy.Entry{Kind: policy.KindOverride, Key: "service/shop", Stamp: latest, Author: "eve", Deleted: deleted, Value: []byte(`{"site":"b"}`)})
		order := policy.Order{Kind: policy.KindOverride, Key: "service/shop", Clear: true}
		if deleted {
			order.Clear, order.Override = false, &policy.Override{Site: "a"}
		}
		now := start.Add(time.Second)
		given := give(t, engines, order, now)
		for id, e := range engines {
			if held, _ := e.Replica.Get(given.EntryKey()); given.Replaces != latest || held.Entry.Stamp != given.Stamp {
				t.Errorf("node %s has %s, expected the order that replaces %s", id, held, latest)
			}
		}
		if next := give(t, engines, policy.Order{Kind: policy.KindOverride, Key: "all", Override: &policy.Override{Site: "a"}}, now); !next.Stamp.Time().Equal(now) {
			t.Errorf("the next order has the stamp %s, expected the time of its node", next.Stamp)
		}
	}
}

// A return order is stamped after the exit of its endpoint, and peers would refuse that stamp.
func TestAMoveWithAnExitBeyondTheHorizonIsNotFollowed(t *testing.T) {
	for left, want := range map[time.Time]string{start: "203.0.113.2", start.AddDate(7000, 0, 0): "203.0.113.1"} {
		engines, _ := pair(t)
		value, _ := json.Marshal(policy.Move{
			Service: "shop", Number: 7, Set: []policy.EndpointID{"203.0.113.2"},
			History: []policy.EndpointHistory{{Endpoint: "203.0.113.1", Left: left}},
		})
		forge(t, engines, policy.Entry{Kind: policy.KindMove, Key: "shop/0", Rank: 7, Author: "machine", Stamp: policy.Stamp{Wall: start.UnixMilli(), Node: "b"}, Value: value})
		if got := answer(t, engines["a"]); got != want {
			t.Errorf("exit in %d: found the answer %s, expected %s", left.Year(), got, want)
		}
	}
}

// answer returns the first address of the service.
func answer(t *testing.T, e *Engine) string {
	t.Helper()
	p, err := e.State.PreviewOrder(policy.Order{Kind: policy.KindOverride, Key: "all", Override: &policy.Override{Site: "a"}, Author: "ann", Reason: "test"}, start)
	if err != nil {
		t.Fatal(err)
	}
	address, _, _ := strings.Cut(p.Names[0].Before, " ")
	return address
}

// removeB removes node b from the configuration of the replica of node a.
func removeB(t *testing.T, a *Engine) {
	t.Helper()
	key := ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize))
	members := map[policy.NodeID]cluster.Member{"a": {Site: "a", PublicKey: key.Public().(ed25519.PublicKey)}}
	if _, err := a.Reconfigure(cluster.Config{Cluster: "test", Self: "a", Key: key, Members: members}, start); err != nil {
		t.Fatal(err)
	}
}

func TestRevokeChangesTheAnswersAsItsDryRunShows(t *testing.T) {
	engines, _ := pair(t)
	a := engines["a"]
	move, _ := json.Marshal(policy.Move{Service: "shop", Number: 7, Set: []policy.EndpointID{"203.0.113.2"}})
	backdated, stamp := policy.Stamp{Wall: start.Add(-time.Hour).UnixMilli(), Node: "b"}, policy.Stamp{Wall: start.UnixMilli(), Node: "b"}
	forge(t, engines,
		policy.Entry{Kind: policy.KindMove, Key: "shop/0", Rank: 7, Stamp: backdated, Author: "machine", Value: move},
		policy.Entry{Kind: policy.KindOverride, Key: "all", Stamp: stamp, Author: "eve", Value: []byte(`{"addresses":["192.0.2.66"],"unlisted":true}`)})
	removeB(t, a)
	if got := a.State.Status(start).Overrides; len(got) != 1 || got[0].Countersigner != "a" {
		t.Fatalf("found the overrides %+v, expected one with the countersigner a", got)
	}
	for _, tt := range []struct {
		since         time.Time
		kept          int
		before, after string
	}{
		{start, 1, "192.0.2.66", "203.0.113.2"},
		{time.Time{}, 0, "203.0.113.2", "203.0.113.1"},
	} {
		p, effect, err := a.PreviewRevoke("b", tt.since, "ann", "theft", start)
		if err != nil || len(effect.Kept) != tt.kept || len(p.Names) != 1 || !strings.HasPrefix(p.Names[0].After, tt.after) || answer(t, a) != tt.before {
			t.Fatalf("since %v: found %+v, %+v, %v, expected a change to %s in the dry run only", tt.since, p.Names, effect, err, tt.after)
		}
		sealed, _, err := a.Sign(p.Entries, start)
		if err != nil {
			t.Fatal(err)
		}
		if r := a.Commit(sealed, start); r.Revision == nil || len(r.Forget) != 1 || answer(t, a) != tt.after {
			t.Errorf("since %v: found the answer %s and the deleted entries %v, expected %s", tt.since, answer(t, a), r.Forget, tt.after)
		}
	}
}

func TestOnlyANodeWithoutHistoryLearnsFormerKeys(t *testing.T) {
	if engines, _ := pair(t); engines["a"].isNewcomer(start) {
		t.Error("a node that has served before is a newcomer")
	}
	engines, pending := pairServedAt(t, time.Time{})
	a := engines["a"]
	if !a.isNewcomer(start.Add(time.Hour)) {
		t.Error("a node that waits with an empty folder is no newcomer")
	}
	deliver(t, engines, pending, start)
	deliver(t, engines, map[policy.NodeID]Ready{"a": a.SetReachable("b", true, start)}, start)
	if a.isNewcomer(start) {
		t.Error("the node is still a newcomer after its first exchange")
	}
}

// The nodes of a single site never wait for peers.
func TestANodeOfASingleSiteLearnsFormerKeysForALimitedTime(t *testing.T) {
	cfg := configs("a", "b")["a"]
	cfg.Policy.Nodes[1].Site, cfg.Stored.LastServed = "a", time.Time{}
	a, _, err := New(cfg, start)
	if err != nil {
		t.Fatal(err)
	}
	if first, later := a.isNewcomer(start), a.isNewcomer(start.Add(newcomerLimit)); !first || later {
		t.Errorf("found a newcomer at the start: %v, after the limit: %v", first, later)
	}
}
