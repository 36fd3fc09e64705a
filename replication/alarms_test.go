package replication

import (
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/scloudstack/pharos/backup/dblog"
	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/replication/objects"
	"github.com/scloudstack/pharos/store"
)

// TestAlarms compares the texts of the alarms, also of an owner that no longer publishes its state.
func TestAlarms(t *testing.T) {
	now := time.Date(2026, 12, 17, 14, 0, 0, 0, time.UTC)
	ago := func(minutes int) time.Time { return now.Add(-time.Duration(minutes) * time.Minute) }
	for want, s := range map[string]Status{
		"": {Owner: "a", State: State{Condition: InSync, CompleteTo: ago(5), Next: ago(-10)}},
		"replication of photos to remote is blocked: source is empty":                                                      {Owner: "a", State: State{Condition: Blocked, Reason: "source is empty"}},
		"replication of photos to remote fails: the store is full; until that is repaired, new changes have no copy there": {Owner: "a", State: State{Condition: Failing, Reason: "the store is full"}},
		"replication of photos to remote: the last full run could not verify all data: 2 failed; the source or the copy may be damaged": {
			Owner: "a", State: State{Condition: InSync, CompleteTo: ago(5), Next: ago(-10), Unverified: &objects.Failed{Count: 2}},
		},
		"replication of photos to remote is blocked: too many changes": {
			Owner: "a", State: State{Condition: Copying, Previous: Blocked, Reason: "too many changes"},
		},
		"replication of photos to remote fails: no answer; until that is repaired, new changes have no copy there": {
			Owner: "a", State: State{Condition: Copying, Previous: Failing, Reason: "no answer"},
		},
		"replication of photos to remote will miss its goal of 30m at the current rate": {
			Owner: "a", State: State{Condition: InSync, CompleteTo: ago(5), Next: ago(-10), Took: 20 * time.Minute},
		},
		"replication of photos to remote is blocked: source is empty; changes of 40m would be lost, the goal is 30m": {
			Owner: "a", State: State{Condition: Blocked, Reason: "source is empty", CompleteTo: ago(40)},
		},
		"replication of photos to remote is late: changes of 40m would be lost, the goal is 30m": {
			Owner: "b", Read: ago(39), State: State{Condition: InSync, CompleteTo: ago(40)},
		},
		"replication of photos to remote: the log of the database has a gap: no time after 2026-12-17 13:55:00 UTC can be restored until a new base backup is complete": {
			Owner: "a", State: State{Condition: Copying, CompleteTo: ago(5), LogState: LogState{LogEnds: []dblog.Mark{{Time: ago(5)}}}},
		},
		"another program wrote to the copy of photos in remote: objects kept: 3: if the application uses that store now, make it the source": {
			State: State{Condition: Unknown, Findings: objects.Findings{Foreign: &objects.Kept{Count: 3}}},
		},
		"the server of database photos retains 5.5 GiB of log that is not stored in remote: at 10 GiB it is deleted, and a new base backup is needed": {
			Slot: &dblog.Slot{Retained: 11 << 29, Limit: 10 << 30}, State: State{Condition: Unknown},
		},
		"the log of database photos is no longer retained for remote: slot_limit was reached; a new base backup follows when the store is reachable": {
			Slot: &dblog.Slot{Dropped: ago(1), Limit: 10 << 30}, State: State{Condition: Unknown},
		},
	} {
		s.Dataset, s.Target, s.Goal = "photos", "remote", 30*time.Minute
		got := ""
		all := []Status{s}
		for _, a := range Alarms(Config{}, all, all, now) {
			got += words.Clauses(": ", a.Headline(), a.Remedy)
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

// A run that fences the database must be able to explain the alarm.
func TestFailingLogNamesItsDatabase(t *testing.T) {
	cfg := Config{Datasets: []Dataset{{Name: "log", Points: &Points{Database: &Database{Name: "orders"}}}}}
	all := []Status{{Dataset: "log", Owner: "a", Condition: Failing}}
	if found := Alarms(cfg, all, nil, time.Now()); len(found) != 1 || found[0].Database != "orders" {
		t.Errorf("found %+v", found)
	}
}

func TestFailedRenewalWarnsBeforeTheExpiry(t *testing.T) {
	expiry := time.Date(2026, 12, 17, 14, 0, 0, 0, time.UTC)
	for _, c := range []struct {
		err  string
		left time.Duration
		want string
	}{
		{"exit status 1", time.Minute, "those for the bucket vault expire at 2026-12-17 14:00:00 UTC"},
		{"exit status 1", -time.Minute, ""},
		{"", time.Minute, ""},
	} {
		usage := store.Usage{Credentials: []store.Credentials{{Bucket: "vault", Expires: expiry, Error: c.err}}}
		s := Status{Dataset: "photos", Target: "remote", Owner: "a", Usage: &Usage{"a", usage}, Condition: InSync}
		got := ""
		for _, a := range Alarms(Config{}, []Status{s}, nil, expiry.Add(-c.left)) {
			got += a.Effect
		}
		if got != c.want {
			t.Errorf("error %q, %s left: found %q, expected %q", c.err, c.left, got, c.want)
		}
	}
}
