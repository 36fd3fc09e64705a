package plan

import (
	"context"
	"encoding/json"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/safeguard/bounded"
)

// validRun is a switchover in the world of the simulation. with replaces fields, because the last
// value of a JSON key counts.
func validRun(with string) string {
	return `{"id":"p-1","plan":"p","kind":"switchover","from":["city-a","city-b"],"to":"remote","owner":"edge-r1","state":"running","step":"check",` +
		`"sequence":["check","start","fence","sync","promote","verify","redirect","protect"],"started":"2000-01-01T00:00:00Z"` + with + `}`
}

// hostileRuns are changes of validRun after which it must not be executed.
var hostileRuns = []string{
	`,"from":["$(reboot)"]`,
	`,"from":["city-a","--force"]`,
	`,"from":["elsewhere"]`,
	`,"from":[]`,
	`,"from":["remote"]`,
	`,"to":"elsewhere"`,
	`,"from":["city-b"],"to":"city-a"`,
	`,"kind":"failback"`,
	`,"kind":"drill"`,
	`,"plan":"unknown"`,
	`,"id":"p-2"`,
	`,"state":"dreaming"`,
	`,"step":"drill"`,
	`,"sequence":["check","start","promote"]`,
	`,"sequence":["check","promote","fence"]`,
	`,"sequence":["check","start","start","fence"]`,
	`,"ended":"2000-01-01T00:00:00+24:00"`,
}

// withRecords stores records on the disks of all nodes, starts the nodes, and calls each reader of
// records. It returns the programs that ran, and whether city-a still accepts writes.
func withRecords(t *testing.T, run, command, primary string) (programs [][]string, writable bool) {
	t.Helper()
	simulate(t, schedule{engine: database.MariaDB}, func(w *world) {
		w.observe = func(p bounded.Program) { programs = append(programs, p.Argv) }
		for _, n := range w.nodes {
			n.merge(policy.Entry{Kind: policy.KindRun, Key: "p-1", Value: []byte(run)})
			n.merge(policy.Entry{Kind: policy.KindRunCommand, Key: "p-1", Value: []byte(command), Stamp: policy.Stamp{Node: "edge-a"}})
			n.merge(policy.Entry{Kind: policy.KindPrimary, Key: "orders", Value: []byte(primary)})
		}
	}, func(ctx context.Context, w *world) {
		for range 2 { // before and after the nodes continue runs
			r := w.console()
			runs, _ := r.Runs(ctx)
			for _, run := range runs {
				_, _, _, _ = run.Options(), run.OutageParts(), run.Duration(), run.Accepted().Sentences()
			}
			forecast, _ := r.DryRun(ctx, Request{Plan: "p", Kind: Failover})
			if _, err := json.Marshal([]any{runs, forecast, r.Alarms(ctx), r.PromotionAdvice(ctx, "orders", []string{"remote"})}); err != nil {
				t.Error(err)
			}
			time.Sleep(settleTime)
		}
		w.locked(func() { writable = w.sites["city-a"].Writable() })
	})
	return programs, writable
}

func TestHostileRecordsHaveNoEffect(t *testing.T) {
	if programs, writable := withRecords(t, validRun(""), "", ""); len(programs) == 0 || writable {
		t.Fatalf("a valid run: found the programs %q and a writable source: %t, expected a switchover", programs, writable)
	}
	for _, change := range hostileRuns {
		if programs, writable := withRecords(t, validRun(change), "", ""); len(programs) > 0 || !writable {
			t.Errorf("%s: found the programs %q and a writable source: %t, expected no effect", change, programs, writable)
		}
	}
	for primary, want := range map[string]bool{
		`{"database":"orders","site":"remote","replaced":["city-a"]}`:    false,
		`{"database":"orders","site":"city-a","replaced":["city-a"]}`:    true,
		`{"database":"orders","site":"elsewhere","replaced":["city-a"]}`: true,
	} {
		if _, writable := withRecords(t, "", "", primary); writable != want {
			t.Errorf("%s: city-a accepts writes: %t, expected %t", primary, writable, want)
		}
	}
}

// FuzzRecords starts real runners with arbitrary records. They must not panic, and programs get no
// other arguments than the sites of the plan.
func FuzzRecords(f *testing.F) {
	const primary = `{"database":"orders","site":"remote","run":"p-1","replaced":["city-a","city-b"]}`
	f.Add(validRun(hostileRuns[0]), "", "")
	f.Add(validRun(`,"state":"rolling back","step":"promote","term":7`), "", primary)
	f.Add(validRun(`,"state":"paused","step":"verify"`), `{"run":"p-1","action":"skip"}`, primary)
	f.Add(validRun(`,"kind":"failover","question":{"lost":["x"]}`), `{"run":"p-1","action":"confirm","question":{"lost":["x"]}}`, "")
	f.Add(validRun(`,"step":"protect","steps":[{"step":"protect","rebuild":[{"object":"orders","site":"; reboot"}]}]`), `{"run":"p-1","action":"abort"}`, primary)
	f.Fuzz(func(t *testing.T, run, command, primary string) {
		programs, _ := withRecords(t, run, command, primary)
		for _, argv := range programs {
			if slices.ContainsFunc(argv[1:], func(a string) bool { return !slices.Contains(allSites, policy.SiteID(a)) }) {
				t.Errorf("found the program %s, expected only sites as arguments", strings.Join(argv, " "))
			}
		}
	})
}
