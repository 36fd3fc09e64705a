package node

import (
	"encoding/json"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/prometheus/client_golang/prometheus/testutil"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/recovery/dblog"
	"github.com/scloudstack/pharos/replication"
)

// TestReplicationAlarms compares the texts of the alarms, also of an owner that no longer publishes its state.
func TestReplicationAlarms(t *testing.T) {
	now := time.Date(2026, 12, 17, 14, 0, 0, 0, time.UTC)
	ago := func(minutes int) time.Time { return now.Add(-time.Duration(minutes) * time.Minute) }
	for want, s := range map[string]replication.Status{
		"": {Owner: "a", State: replication.State{Condition: replication.InSync, CompleteTo: ago(5), Next: ago(-10)}},
		"replication of photos to remote is blocked: source is empty": {Owner: "a", State: replication.State{Condition: replication.Held, Reason: "source is empty"}},
		"replication of photos to remote fails: the store is full":    {Owner: "a", State: replication.State{Condition: replication.Failing, Reason: "the store is full"}},
		"replication of photos to remote: the last full run could not verify all data (2 failed), so the source or the copy may be damaged": {
			Owner: "a", State: replication.State{Condition: replication.InSync, CompleteTo: ago(5), Next: ago(-10), Unverified: &replication.Failed{Count: 2}},
		},
		"replication of photos to remote is blocked: too many changes": {
			Owner: "a", State: replication.State{Condition: replication.Copying, Previous: replication.Held, Reason: "too many changes"},
		},
		"replication of photos to remote fails: no answer": {
			Owner: "a", State: replication.State{Condition: replication.Copying, Previous: replication.Failing, Reason: "no answer"},
		},
		"replication of photos to remote will miss its goal of 30m at the current rate": {
			Owner: "a", State: replication.State{Condition: replication.InSync, CompleteTo: ago(5), Next: ago(-10), Took: 20 * time.Minute},
		},
		"replication of photos to remote is blocked: source is empty (changes of 40m would be lost, the goal is 30m)": {
			Owner: "a", State: replication.State{Condition: replication.Held, Reason: "source is empty", CompleteTo: ago(40)},
		},
		"replication of photos to remote is late (changes of 40m would be lost, the goal is 30m)": {
			Owner: "b", Read: ago(39), State: replication.State{Condition: replication.InSync, CompleteTo: ago(40)},
		},
		"replication of photos to remote: the log of the database has a gap from 2026-12-17 13:55:00 on until a new base backup is complete": {
			Owner: "a", State: replication.State{Condition: replication.Copying, CompleteTo: ago(5), LogEnds: []time.Time{ago(5)}},
		},
		"the server of database photos retains 5.5 GiB of log that is not stored in remote: at 10 GiB it is deleted, and a new base backup is needed": {
			Slot: &dblog.Slot{Retained: 11 << 29, Limit: 10 << 30}, State: replication.State{Condition: replication.Unknown},
		},
		"the log of database photos is no longer retained for remote, because slot_limit was reached: a new base backup follows when the store is reachable": {
			Slot: &dblog.Slot{Dropped: ago(1), Limit: 10 << 30}, State: replication.State{Condition: replication.Unknown},
		},
	} {
		s.Dataset, s.Target, s.Goal = "photos", "remote", 30*time.Minute
		got := ""
		all := []replication.Status{s}
		for _, a := range append(slotAlarms(all), replicationAlarms(all, now)...) {
			got += a.Headline()
			stage := 1
			if strings.Contains(want, "will miss") || strings.Contains(want, "retains") {
				stage = 0
			} else if strings.Contains(want, "would be lost") {
				stage = 2 // receivers are notified again when a blocked dataset misses its goal
			}
			if a.Stage != stage {
				t.Errorf("%s: found stage %d, expected %d", a.Headline(), a.Stage, stage)
			}
		}
		if diff := cmp.Diff(want, got); diff != "" {
			t.Errorf("(-want +got):\n%s", diff)
		}
	}
}

// TestAlarmsOfLostOwner has a dataset whose only eligible node has just died. Another node reports that it misses its goal,
// and the RPO as a metric.
func TestAlarmsOfLostOwner(t *testing.T) {
	now := time.Now()
	r := replication.New(replication.Config{Node: "b", Datasets: []replication.Dataset{{Name: "photos", Targets: []replication.Location{{Name: "remote"}}}}},
		slog.New(slog.DiscardHandler))
	n := &Node{replicator: r}
	last := []replication.Status{{
		Dataset: "photos", Target: "remote", Lease: "remote", Owner: "a", Goal: 30 * time.Minute, Read: now,
		State: replication.State{Condition: replication.InSync, CompleteTo: now.Add(-40 * time.Minute)},
	}}
	text, err := json.Marshal(last)
	if err != nil {
		t.Fatal(err)
	}
	n.reports.byNode = map[policy.NodeID]received{"a": {report: report{Parts: map[string]json.RawMessage{"replicate": text}}}}
	all := n.newestReplication(r.Status())
	alarms := replicationAlarms(all, now)
	if len(alarms) != 1 || !strings.HasPrefix(alarms[0].Headline(), "replication of photos to remote is late") || !alarms[0].Shared {
		t.Errorf("found %+v", alarms)
	}
	former := last[0] // the job of another target, whose state is older than the last change of the direction
	former.Lease, former.Read, former.CompleteTo = "cloud", now.Add(-time.Hour), now.Add(-time.Hour)
	all = append([]replication.Status{former}, all...)
	n.parts = []part{{metrics: func(out scrape) { replicationMetrics(all, now, out) }}}
	want := `
# HELP pharos_replication_rpo_seconds Time for which changes would be lost if the source were destroyed now.
# TYPE pharos_replication_rpo_seconds gauge
pharos_replication_rpo_seconds{dataset="photos",target="remote"} 2400
`
	if err := testutil.CollectAndCompare(collector{n}, strings.NewReader(want), "pharos_replication_rpo_seconds"); err != nil {
		t.Error(err)
	}
}

// TestCopyStatus compares the text that runs of plans show while they wait for a copy.
func TestCopyStatus(t *testing.T) {
	now := time.Date(2026, 12, 17, 14, 0, 0, 0, time.UTC)
	for want, state := range map[string]replication.State{
		"changes since 13:50:00 (RPO goal 30m)":                          {Condition: replication.InSync, CompleteTo: now.Add(-10 * time.Minute)},
		"changes since 13:20:00 (RPO goal 30m), late":                    {Condition: replication.InSync, CompleteTo: now.Add(-40 * time.Minute)},
		"never copied completely, late":                                  {Condition: replication.Copying},
		"never copied completely: test of store city-a: no answer, late": {Condition: replication.Failing, Reason: "test of store city-a: no answer"},
		"never copied completely: blocked: 30 of 60 objects would be overwritten: see 'pharos replication run photos --to city-a --dry-run', late": {
			Condition: replication.Held, Reason: "30 of 60 objects would be overwritten", Overwrites: 30,
		},
	} {
		got, inSync := copyStatus(replication.Status{Dataset: "photos", Target: "city-a", Goal: 30 * time.Minute, State: state}, now)
		if !inSync {
			got += ", late"
		}
		if got != want {
			t.Errorf("found    %s\nexpected %s", got, want)
		}
	}
}
