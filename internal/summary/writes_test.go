package summary

import (
	"strings"
	"testing"

	"github.com/scloudstack/pharos/policy"
)

// orders returns a database that s000 needs, with its primary at city-a.
func orders(state policy.WriteState) policy.DatabaseStatus {
	return policy.DatabaseStatus{
		Database: "orders", NeededBy: []policy.ServiceID{"s000"}, Writes: policy.Writes{State: state, Sites: []policy.SiteID{"city-a"}, Since: noon},
	}
}

func TestServiceNeedsWrites(t *testing.T) {
	inRun := func(state policy.WriteState, planned, fenced bool) policy.DatabaseStatus {
		d := orders(state)
		d.Run, d.Planned, d.Fenced = "r1", planned, fenced
		return d
	}
	const down, blocked = "critical: s000 is down", "critical: Run r1 blocks the writes of s000"
	for name, tc := range map[string]struct {
		database               policy.DatabaseStatus
		change                 func(*policy.Status)
		verdict, command, item string
	}{
		"writable":           {orders(policy.Writable), nil, "ok: All 2 services are up", "", ""},
		"read-only":          {orders(policy.PrimaryReadOnly), nil, down, "pharos databases orders", "the primary at city-a is read-only"},
		"unknown":            {orders(policy.WritesUnknown), nil, "warning: The health of s000 is unknown", "pharos databases orders", ""},
		"start of a fence":   {inRun(policy.Writable, true, true), nil, blocked, "", ""},
		"end of a fence":     {inRun(policy.PrimaryReadOnly, true, false), nil, blocked, "", ""},
		"after a fence":      {inRun(policy.Writable, true, false), nil, "ok: All 2 services are up", "", ""},
		"in a failover":      {inRun(policy.PrimarySilent, false, true), nil, down, "pharos plan status r1", "blocked until run r1"},
		"this site is alone": {orders(policy.PrimarySilent), func(st *policy.Status) { st.HasQuorum = false }, "warning: The health of s000 is unknown", "pharos databases orders", ""},
		"its site is down": {orders(policy.WritesUnknown), func(st *policy.Status) {
			cutOff(st, "city-a")
			st.Sites[0].Health = policy.Down
		}, "critical: s000 is unreachable from here", "pharos databases orders", "does not respond"},
	} {
		st := threeSites(2)
		if tc.change != nil {
			tc.change(&st)
		}
		s := New(st, []NodeReport{{Node: st.Node, Databases: []policy.DatabaseStatus{tc.database}}})
		if found := string(s.Verdict.Level) + ": " + s.Verdict.Title; found != tc.verdict || s.Verdict.Command != tc.command {
			t.Errorf("%s: found %q and %q, expected %q and %q", name, found, s.Verdict.Command, tc.verdict, tc.command)
		}
		if s.Services[0].Level != s.Verdict.Level || s.Services[1].Level != policy.OK {
			t.Errorf("%s: the services contradict the verdict: %+v", name, s.Services)
		}
		alarm := len(s.Problems) > 0 && s.Problems[0].Code == policy.AlarmServiceDown
		if alarm != (tc.item != "") || alarm && !strings.Contains(s.Problems[0].Items[0].Text, tc.item) {
			t.Errorf("%s: found %+v, expected the item %q", name, s.Problems, tc.item)
		}
	}
}

// The name of a database is answered with the former primary for a moment after the promotion.
func TestFollowerIsNotDownInPlannedRun(t *testing.T) {
	st, d := threeSites(1), orders(policy.Writable)
	st.Services[0].Follows = &policy.FollowStatus{Database: "orders", Primary: "city-a", Sites: []policy.SiteID{"city-a"}}
	fail(&st, "city-a", "is a replica")
	d.NeededBy, d.Run, d.Planned = nil, "r1", true
	s := New(st, []NodeReport{{Node: st.Node, Databases: []policy.DatabaseStatus{d}}})
	if s.Verdict.Title != "Run r1 blocks the writes of s000" || len(s.Problems) > 0 {
		t.Errorf("found %+v with %+v", s.Verdict, s.Problems)
	}
}

func TestFollowerOfUnmeasuredDatabaseIsUnknown(t *testing.T) {
	st, d := threeSites(1), orders(policy.WritesUnknown)
	st.Services[0].Follows = &policy.FollowStatus{Database: "orders", Primary: "city-a", Sites: []policy.SiteID{"city-a"}}
	d.NeededBy = nil
	if s := New(st, []NodeReport{{Node: st.Node, Databases: []policy.DatabaseStatus{d}}}); s.Verdict.Title != "The health of s000 is unknown" {
		t.Errorf("found %+v", s.Verdict)
	}
}

// The outage is critical at once. Only its notification waits for the failover.
func TestOutageDuringFailoverIsProvisional(t *testing.T) {
	for failingOver, want := range map[string]bool{"orders": true, "stock": false} {
		st := threeSites(1)
		s := New(st, []NodeReport{{Node: st.Node, FailingOver: []string{failingOver}, Databases: []policy.DatabaseStatus{orders(policy.PrimarySilent)}}})
		if p := s.Problems[0]; p.Severity != policy.Critical || p.Provisional != want {
			t.Errorf("while %s fails over: found %+v", failingOver, p)
		}
	}
}
