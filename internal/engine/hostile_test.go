package engine

import (
	"encoding/json"
	"math"
	"strings"
	"testing"
	"time"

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
