package summary

import (
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

func causes(s Summary) []string {
	return words.Each(s.Problems, func(p Problem) string { return p.Cause })
}

func warning(cause string, dependsOn ...policy.SiteID) policy.AlarmStatus {
	return policy.AlarmStatus{Code: "test", Severity: policy.Warning, Cause: cause, Shared: true, Since: noon, DependsOn: dependsOn, Title: cause + " fails"}
}

func TestLostSiteExplainsItsEffects(t *testing.T) {
	st, d, failed := threeSites(1), orders(policy.Writable), noon.Add(-time.Minute)
	fail(&st, "city-a", "timeout")
	cutOff(&st, "city-a")
	answerWith(&st, 1)
	svc := &st.Services[0]
	svc.Reason, svc.From, svc.Moved = policy.MoveFailover, []policy.SiteID{"city-a"}, failed.Add(2*time.Second)
	svc.Endpoints[0].Targets[0].FailingSince = failed
	d.Writes.Sites, d.Failover = []policy.SiteID{"city-b"}, policy.DatabaseFailover{From: "city-a", Failed: failed.Add(time.Second), Opened: failed.Add(4200 * time.Millisecond)}
	d.Failover.CrashUnsafe = "MyISAM tables"
	uploads := policy.DatasetStatus{Dataset: "uploads", Source: "city-b", Awaited: map[policy.SiteID]time.Time{"city-a": failed.Add(-9 * time.Second)}}
	critical := warning("fence", "city-a")
	critical.Severity = policy.Critical
	s := New(st, []NodeReport{
		{Node: st.Node, Databases: []policy.DatabaseStatus{d}, Datasets: []policy.DatasetStatus{uploads}, Faults: []policy.AlarmStatus{warning("link", "remote"), warning("copy", "remote"), critical}},
		{Node: "edge-b", Faults: []policy.AlarmStatus{warning("link", "city-a"), warning("disk")}},
	})
	if diff := cmp.Diff([]string{"fence", "site/city-a", "copy", "disk"}, causes(s)); diff != "" {
		t.Fatal(diff)
	}
	want := []string{
		"s000 is up at city-b, without redundancy. Outage: 4.2s.", "orders: primary at city-b; no data was lost, unless MyISAM tables have lost rows in a crash",
		"uploads: now copied from city-b; files written at city-a after 11:58:51 UTC follow when it returns, unless they become conflicts; rows can name them until then", "Link fails",
	}
	if diff := cmp.Diff(want, words.Each(s.Problems[1].Effects, Effect.String)); diff != "" {
		t.Error(diff)
	}
}

// The copy turns half a minute after the service has moved, when the lease of its owner has expired.
func TestMissingFilesAreNamedBeforeTheirCopyTurns(t *testing.T) {
	st := threeSites(1)
	fail(&st, "city-a", "timeout")
	cutOff(&st, "city-a")
	answerWith(&st, 1)
	datasets := []policy.DatasetStatus{{Dataset: "uploads", Service: "s000", Source: "city-a"}, {Dataset: "mail", Service: "other", Source: "city-a"}}
	s := New(st, []NodeReport{{Node: st.Node, Datasets: datasets}})
	want := []string{"s000 is up at city-b, without redundancy.", "uploads: the last files written at city-a follow when it returns, unless they become conflicts; rows can name them until then"}
	if diff := cmp.Diff(want, words.Each(s.Problems[0].Effects, Effect.String)); diff != "" {
		t.Error(diff)
	}
	wantOnScreen(t, screenOf(st, NodeReport{Datasets: datasets}), "uploads lacks the last files written at city-a.", "!mail")
}

func TestProblemsThatExplainWarnings(t *testing.T) {
	lose := func(st *policy.Status, site policy.SiteID) { fail(st, site, "timeout"); cutOff(st, site) }
	for name, tc := range map[string]struct {
		change func(*policy.Status)
		want   []string
	}{
		"only the nodes stop": {func(st *policy.Status) { cutOff(st, "city-b") }, []string{"site/city-b", "copy"}},
		"declared lost":       {func(st *policy.Status) { lose(st, "city-b"); st.Sites[1].Lost = true }, []string{"lost", "redundancy"}},
		"no quorum":           {func(st *policy.Status) { lose(st, "city-a"); lose(st, "city-b"); st.HasQuorum = false }, []string{"down", "quorum"}},
	} {
		st := threeSites(1)
		tc.change(&st)
		s := New(st, []NodeReport{{Node: st.Node, Faults: []policy.AlarmStatus{warning("copy", "city-b")}}})
		if diff := cmp.Diff(tc.want, causes(s)); diff != "" {
			t.Errorf("%s: %s", name, diff)
		}
	}
}

func TestOnlyTheFenceExplainsAFailingBackup(t *testing.T) {
	for blocked, want := range map[time.Time]int{{}: 1, noon: 0} {
		d, failing := orders(policy.Writable), warning("backup")
		d.Moving, d.Blocked, failing.Database, failing.Code = noon, blocked, "orders", policy.AlarmCopyFailing
		s := New(threeSites(1), []NodeReport{{Databases: []policy.DatabaseStatus{d}, Faults: []policy.AlarmStatus{failing}}})
		if len(s.Problems) != want {
			t.Errorf("fence at %s: found %q, expected %d problems", blocked, causes(s), want)
		}
	}
}

func TestPlannedRunHasItsWarnings(t *testing.T) {
	d, alone, older := orders(policy.Writable), warning("alone"), warning("older")
	d.Moving, alone.Database, older.Database, older.Since = noon, "orders", "orders", noon.Add(-time.Hour)
	s := New(threeSites(1), []NodeReport{{Databases: []policy.DatabaseStatus{d}, Faults: []policy.AlarmStatus{alone, older, warning("other")}}})
	if diff := cmp.Diff([]string{"older", "other"}, causes(s)); diff != "" {
		t.Error(diff)
	}
}
