package cluster

import (
	"slices"
	"testing"
	"time"

	"github.com/scloudstack/pharos/policy"
)

const twoYears = 2 * 365 * 24 * time.Hour

func TestWrongClockDeletesNoAudit(t *testing.T) {
	for name, off := range map[string]time.Duration{"ahead": twoYears, "behind": -twoYears} {
		t.Run(name, func(t *testing.T) {
			n, trusted := newRig(t, 1, 1).nodes["n1"], false
			cfg := AuditConfig{ClockTrusted: func(time.Time) bool { return trusted }}
			a := newAudit(t, n, cfg, nil)
			list := a.Add(order("ann", "at the start"), epoch.Add(off))
			trusted = true
			list = append(list, a.Add(order("ann", "right"), epoch)...)
			trusted = false
			list = slices.Concat(list, a.Add(order("ann", "wrong"), epoch.Add(off)), a.Tick(epoch.Add(off)))
			trusted = true
			a = newAudit(t, n, cfg, list) // a restart
			list = append(list, a.Add(order("ann", "right again"), epoch.Add(time.Hour))...)
			if len(list) != 4 {
				t.Fatalf("found %+v, expected 4 records and no deletion", Records(list))
			}
			if got := list[3].Stamp.Time(); !got.Equal(epoch.Add(time.Hour)) {
				t.Errorf("the last record is stamped %v", got)
			}
			if cut := Records(a.Tick(epoch.Add(500 * 24 * time.Hour))); len(cut) != 1 || cut[0].Cut.Through != 3 {
				t.Errorf("after the retention: found %+v, expected the deletion of 3 records", cut)
			}
		})
	}
}

func TestWrongClockCollectsNoTombstone(t *testing.T) {
	g, trusted := newRig(t, 1, 1), false
	n := g.nodes["n1"]
	n.cfg.ClockTrusted = func(time.Time) bool { return trusted }
	if _, err := n.r.Reconfigure(n.cfg, g.now); err != nil {
		t.Fatal(err)
	}
	dead := g.entry(n, policy.KindDrain, "site/s1", "")
	dead.Deleted = true
	g.order1(n, dead)
	if out := n.r.Tick(g.now.Add(twoYears)); len(out.Forget) > 0 {
		t.Errorf("collected %v", out.Forget)
	}
	trusted = true
	if out := n.r.Tick(g.now.Add(twoYears + tombsEvery)); len(out.Forget) != 1 {
		t.Errorf("with a trusted clock: collected %v, expected the tombstone", out.Forget)
	}
}
