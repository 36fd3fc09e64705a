package engine

import (
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/scloudstack/pharos/cluster"
	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/policy"
)

const twoYears = 2 * 365 * 24 * time.Hour

// clocks is a cluster of the nodes a, b and c, each with its own clock. All endpoints are up.
type clocks struct {
	t       *testing.T
	now     time.Time // the right time, with a monotonic reading
	off     map[policy.NodeID]time.Duration
	configs map[policy.NodeID]Config
	engines map[policy.NodeID]*Engine
}

func newClocks(t *testing.T) *clocks {
	now := time.Now()
	c := &clocks{
		t: t, now: testkit.Jump(now, start.Sub(now)), off: map[policy.NodeID]time.Duration{},
		configs: configs("a", "b", "c"), engines: map[policy.NodeID]*Engine{},
	}
	for id := range c.configs {
		c.start(id)
	}
	c.run(5 * time.Second)
	return c
}

func (c *clocks) time(id policy.NodeID) time.Time { return testkit.Jump(c.now, c.off[id]) }

// start starts a node, with its entries if it ran before. Its first packets are lost.
func (c *clocks) start(id policy.NodeID) {
	cfg := c.configs[id]
	if old := c.engines[id]; old != nil {
		cfg.Sealed, cfg.Stored.LastServed = slices.Collect(old.Replica.Entries()), c.now.Round(0)
		cfg.Replica.Incarnation++
	}
	e, _, err := New(cfg, c.time(id))
	if err != nil {
		c.t.Fatal(err)
	}
	c.engines[id] = e
	e.Begin(c.time(id))
}

// send delivers packets and their responses.
func (c *clocks) send(from policy.NodeID, r Ready) {
	for _, p := range r.Send {
		for _, to := range slices.Sorted(maps.Keys(c.engines)) {
			if to == from || p.To != "" && p.To != to {
				continue
			}
			m, err := cluster.NewDecoder(to, c.engines[to].Replica.Keyring()).Decode(p.Data)
			if err != nil {
				c.t.Fatal(err)
			}
			c.send(to, c.engines[to].Receive([]cluster.Message{m}, c.time(to)))
		}
	}
}

func (c *clocks) run(d time.Duration) {
	for range d / time.Second {
		c.now = c.now.Add(time.Second)
		for _, id := range slices.Sorted(maps.Keys(c.engines)) {
			e, now := c.engines[id], c.time(id)
			c.send(id, e.Tick(now))
			for _, target := range []policy.TargetID{"lb-a", "lb-b", "lb-c"} {
				c.send(id, e.AddResult(policy.Observation{Target: target, At: now, Outcome: policy.Success}, now))
			}
		}
	}
}

func (c *clocks) order(id policy.NodeID, o policy.Order) {
	c.t.Helper()
	e, now := c.engines[id], c.time(id)
	o.Author, o.Reason = "ann", "test"
	c.send(id, e.CheckClock(now))
	preview, err := e.State.PreviewOrder(o, now)
	if err != nil {
		c.t.Fatal(err)
	}
	sealed, signed, err := e.Sign(preview.Entries, now)
	if err != nil {
		c.t.Fatal(err)
	}
	c.send(id, join(signed, e.Commit(sealed, now)))
}

func drain(site string, d time.Duration) policy.Order {
	return policy.Order{Kind: policy.KindDrain, Key: "site/" + site, For: d}
}

func override(d time.Duration) policy.Order {
	return policy.Order{Kind: policy.KindOverride, Key: "service/shop", Override: &policy.Override{Site: "a"}, For: d}
}

// wantOrders compares the keys of the overrides and drains in force on all nodes.
func (c *clocks) wantOrders(when string, want ...string) {
	c.t.Helper()
	for id, e := range c.engines {
		var got []string
		status := e.State.Status(c.time(id))
		for _, o := range status.Overrides {
			got = append(got, o.Key)
		}
		for _, d := range status.Drains {
			got = append(got, d.Key)
		}
		if diff := cmp.Diff(want, got); diff != "" {
			c.t.Errorf("%s: orders on node %s (-want +got):\n%s", when, id, diff)
		}
	}
}

func TestWrongClockEndsNoOrder(t *testing.T) {
	for name, test := range map[string]struct {
		nodes   []policy.NodeID
		off     time.Duration
		restart bool
	}{
		"jump ahead":        {[]policy.NodeID{"a"}, twoYears, false},
		"jump back":         {[]policy.NodeID{"a"}, -twoYears, false},
		"jump of all nodes": {[]policy.NodeID{"a", "b", "c"}, twoYears, false},
		"start ahead":       {[]policy.NodeID{"a"}, twoYears, true},
	} {
		t.Run(name, func(t *testing.T) {
			c := newClocks(t)
			c.order("b", drain("b", time.Second)) // it must not come into force again
			c.run(2 * time.Second)
			c.order("b", override(4*time.Hour))
			c.order("b", drain("c", 4*time.Hour))
			for _, id := range test.nodes {
				c.off[id] = test.off
				if test.restart {
					c.start(id)
				}
			}
			c.wantOrders("at once", "service/shop", "site/c")
			c.run(8 * time.Second)
			c.wantOrders("with the wrong clock", "service/shop", "site/c")
			clear(c.off)
			c.run(3 * time.Second)
			c.wantOrders("with the right clock", "service/shop", "site/c")
		})
	}
}

func TestOrdersExpireByTheOtherClocks(t *testing.T) {
	for _, off := range []time.Duration{twoYears, -twoYears} {
		c := newClocks(t)
		c.off["a"] = off
		c.order("b", override(3*time.Second))
		c.order("b", drain("c", 3*time.Second))
		c.run(2 * time.Second)
		c.wantOrders("before the expiry", "service/shop", "site/c")
		c.run(5 * time.Second)
		c.wantOrders("after the expiry")
	}
}

func TestOperatorsWorkWithAWrongClock(t *testing.T) {
	c := newClocks(t)
	c.order("b", drain("c", time.Hour))
	c.off["a"] = -twoYears
	c.order("a", override(time.Hour))
	c.order("a", policy.Order{Kind: policy.KindDrain, Key: "site/c", Clear: true})
	c.run(10 * time.Second)
	c.wantOrders("with the clock behind", "service/shop")
}

func TestStampsRecoverFromAJump(t *testing.T) {
	c := newClocks(t)
	c.off["a"] = twoYears
	c.order("a", policy.Order{Kind: policy.KindAck, Key: "down"})
	clear(c.off)
	c.order("a", drain("c", 0))
	if given := c.engines["a"].State.Status(c.now).Drains[0].Given; !given.Equal(c.now) {
		t.Errorf("the drain is dated %v, expected %v", given, c.now)
	}
}

func TestClocksOfExposedNodesDoNotCount(t *testing.T) {
	c := newClocks(t)
	cfg := c.configs["a"].Replica
	cfg.Members = maps.Clone(cfg.Members)
	for _, id := range []policy.NodeID{"b", "c"} {
		m := cfg.Members[id]
		m.Roles.Exposed, c.off[id] = true, twoYears
		cfg.Members[id] = m
	}
	if _, err := c.engines["a"].Reconfigure(cfg, c.time("a")); err != nil {
		t.Fatal(err)
	}
	c.run(5 * time.Second)
	if v := c.engines["a"].Clock.Check(c.time("a")); v.Doubt != "" {
		t.Errorf("found %+v, expected that node a trusts its clock", v)
	}
}
