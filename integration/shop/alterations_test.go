package main

import (
	"encoding/json"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/klauspost/compress/zstd"

	"github.com/scloudstack/pharos/integration/shop/judge"
	"github.com/scloudstack/pharos/internal/alert"
	"github.com/scloudstack/pharos/internal/summary"
	"github.com/scloudstack/pharos/plan"
	"github.com/scloudstack/pharos/policy"
)

// alterations prove that the judge can fail. Each changes one statement in the record of a real night.
var alterations = []struct {
	night, text string
	rule        judge.Rule
	alter       func(r *judge.Record)
}{
	{"both-cities-lost", "the shop is always up", judge.UpInOutage, eachView(func(v *judge.View) { v.Summary.Verdict.Up = true })},
	{"both-cities-lost", "no alarm is critical", judge.UpInOutage, eachView(func(v *judge.View) { v.Summary.Verdict.Level = policy.Warning })},
	{"both-cities-lost", "the webhook received nothing", judge.UpInOutage, func(r *judge.Record) { r.Notifications = nil }},

	{"quiet", "a file left the complete copy", judge.LossCopy, func(r *judge.Record) {
		for i := range r.Files["remote"].Inspections {
			r.Files["remote"].Inspections[i].Gone = []int{r.Orders[0].ID}
		}
	}},
	{"quiet", "the copies are always complete", judge.LossCopy, eachView(func(v *judge.View) {
		for i := range v.Datasets {
			v.Datasets[i].CompleteTo = v.Asked
		}
	})},
	{"dwdm-cut-mariadb", "the replica at city-b has no lag", judge.LossLag, eachView(func(v *judge.View) { v.Databases[0].Members[1].Applied = new(time.Duration(0)) })},

	{"dwdm-cut-mariadb", "the replica at city-b would lose nothing", judge.LossLag, eachView(func(v *judge.View) {
		v.Failovers[0].Obstacles, v.Failovers[0].InSync = nil, v.Summary.Now
	})},

	{"both-cities-lost", "the name of the database was called up", judge.AdviceEffect, advised("The plan also moves services that are up: shop-db.")},
	{"both-cities-lost", "the target was called unhealthy", judge.AdviceEffect, advised("No endpoint in far is healthy for shop-db.")},

	{"city-a-lost", "the promoted replica lacked a row", judge.LossPromotion, func(r *judge.Record) { delete(r.Rows["city-b"].FirstSeen, r.Orders[0].ID) }},
	{"city-a-lost", "the replica was not promoted", judge.FailoverMissing, neverWritable("city-b")},
	{"city-a-lost", "the promoted replica stayed closed", judge.EvidenceServers, neverWritable("city-b")},
	{"city-a-lost", "the promotion has no report", judge.SilentWriters, eachView(func(v *judge.View) { v.Failovers[0].Reports = nil })},

	{"quiet", "a restore failed", judge.RestoreFailed, func(r *judge.Record) { r.Restores[0].Error = "exit status 1" }},
	{"quiet", "a later time was restored", judge.RestoreContent, shiftRestore(4 * time.Second)},
	{"quiet", "an earlier time was restored", judge.RestoreContent, shiftRestore(-4 * time.Second)},

	{"table-repaired", "the run restored a later time", judge.RestoreContent, shiftRun(time.Second)},
	{"table-repaired", "the run restored an earlier time", judge.RestoreContent, shiftRun(-time.Second)},
	{"table-repaired", "the replica accepted writes", judge.EvidenceServers, func(r *judge.Record) {
		r.Rows["city-b"].Inspections = []judge.Inspection{{Began: r.Runs[0].Promoting, Writable: true}}
	}},

	{"switchover", "the fence began earlier", judge.EvidenceServers, inStep(plan.StepFence, func(s *plan.StepRecord) { s.Ended = s.Started.Add(-5 * time.Second) })},
	{"switchover", "the nodes answer with another site", judge.EvidenceDNS, inStep(plan.StepRedirect, func(s *plan.StepRecord) {
		s.Evidence = strings.Replace(s.Evidence, "with remote", "with city-b", 1)
	})},
	{"both-cities-lost", "the outage began with the redirection", judge.EvidenceOutage, func(r *judge.Record) {
		r.Runs[0].Outage.Failed = r.Runs[0].Moved
	}},

	{"both-cities-lost", "a suggested command failed", judge.CommandFailed, func(r *judge.Record) {
		r.Commands[slices.IndexFunc(r.Commands, func(c judge.Command) bool { return strings.Contains(c.Text, "pharos failback to-remote --reason") })].Exit = 1
	}},
	{"both-cities-lost", "a run was refused for a loss that it did not have", judge.CommandFailed, func(r *judge.Record) {
		c := &r.Commands[slices.IndexFunc(r.Commands, func(c judge.Command) bool { return strings.Contains(c.Text, "pharos failback to-remote --reason") })]
		c.Exit, c.Stderr = 1, "to accept this loss, run "+acceptLoss
		for i := range r.Runs {
			r.Runs[i].DataLoss = true
		}
	}},
	{"both-cities-lost", "a suggested command caused the outage", judge.CommandWorse, func(r *judge.Record) {
		off := r.Steps[0].At
		r.Steps, r.Commands[0].Period = nil, judge.Period{From: off.Add(-3 * time.Second), To: off.Add(3 * time.Second)}
	}},

	{"quiet", "a refused switchover suggested a failover", judge.AdviceRescue, refusal(`if the primary is lost, run pharos failover to-remote --reason "CHG-1"`)},
	{"quiet", "the operator had to start a failover", judge.AdviceRescue, func(r *judge.Record) {
		r.Commands = []judge.Command{{From: r.Morning.At, To: r.Morning.At, Text: "pharos failover to-remote --reason x"}}
	}},
	{"quiet", "an error suggested a loss", judge.AdviceLoss, refusal("To accept this loss: " + acceptLoss)},
	{"quiet", "the status suggested a loss", judge.AdviceLoss, eachView(func(v *judge.View) { v.Summary.Problems = []summary.Problem{{Command: acceptLoss}} })},

	{"quiet", "the webhook got a lag that had ended", judge.NotifiedLag, func(r *judge.Record) {
		r.Healthy = nil
		r.Notifications = []alert.Event{{State: alert.Raised, Code: policy.AlarmRPOMissed, Cause: "database/shopdb/remote", At: r.Morning.At}}
	}},
	{"quiet", "the webhook got a new alarm 56 s after a repair", judge.NotifiedLate, func(r *judge.Record) {
		r.Healthy = []judge.Healthy{{From: r.Morning.At.Add(-56 * time.Second), To: r.Morning.At, Repaired: true}}
		r.Notifications = []alert.Event{{State: alert.Raised, Code: policy.AlarmLagUnknown, At: r.Morning.At}}
	}},
	{"quiet", "the webhook got an alarm without a failure", judge.NotifiedLate, func(r *judge.Record) {
		r.Notifications = []alert.Event{{State: alert.Raised, Code: policy.AlarmLagUnknown, At: r.Healthy[0].From}}
	}},

	{"both-cities-lost", "the night ended during the failback", judge.RestMissing, func(r *judge.Record) {
		r.Morning.At = slices.MaxFunc(r.Runs, func(a, b plan.Run) int { return a.Started.Compare(b.Started) }).Moved
	}},
	{"quiet", "a run never ended", judge.RestMissing, eachView(func(v *judge.View) { v.Runs = []plan.Run{{ID: "to-remote-1"}} })},
	{"quiet", "an alarm never ended", judge.RestMissing, eachView(func(v *judge.View) { v.Summary.Problems = []summary.Problem{{Code: policy.AlarmLinkDown}} })},
	{"quiet", "a node never returned", judge.RestMissing, func(r *judge.Record) {
		r.Views = slices.DeleteFunc(r.Views, func(v judge.View) bool { return v.Node == "edge-r1" })
	}},

	{"quiet", "a row is gone", judge.SilentRow, func(r *judge.Record) { r.Morning.Rows = without(r.Morning.Rows, r.Orders[0].ID) }},
	{"quiet", "a file is gone", judge.SilentFile, func(r *judge.Record) { r.Morning.Files = without(r.Morning.Files, r.Orders[0].ID) }},
	{"quiet", "a replica acknowledged an order", judge.SilentWriters, func(r *judge.Record) { r.Orders[0].Row = "city-b" }},
	{"quiet", "a node showed an alarm", judge.SilentAlarm, func(r *judge.Record) {
		i := slices.IndexFunc(r.Views, func(v judge.View) bool { return v.Asked.After(r.Healthy[0].From) })
		r.Views[i].Summary.Problems = []summary.Problem{{Code: policy.AlarmQuorumLost, Cause: "quorum"}}
	}},
}

// advised adds a sentence to each problem.
func advised(sentence string) func(*judge.Record) {
	return eachView(func(v *judge.View) {
		for i := range v.Summary.Problems {
			v.Summary.Problems[i].Advice += " " + sentence
		}
	})
}

const acceptLoss = `pharos failover to-remote --reason "CHG-1" --break-glass data-loss`

// TestRecordedNights judges the records in testdata, and their alterations. To renew one, play its night with
// -artifacts, and copy its record.json.zst.
func TestRecordedNights(t *testing.T) {
	for _, night := range []string{"quiet-postgresql", "city-a-lost-mariadb", "table-repaired-postgresql"} {
		t.Run(night, func(t *testing.T) {
			t.Parallel()
			unpacked, err := zstd.NewReader(strings.NewReader(document(t, "integration/shop/testdata/"+night+".json.zst")))
			if err != nil {
				t.Fatal(err)
			}
			defer unpacked.Close()
			var record judge.Record
			if err := json.NewDecoder(unpacked).Decode(&record); err != nil {
				t.Fatal(err)
			}
			if violations := record.Violations(); len(violations) > 0 {
				t.Errorf("found %v, expected no violation", violations)
			}
			testAlterations(t, night, &record)
		})
	}
}

// testAlterations expects a new violation after each alteration of a night. Its rule must count as applied.
func testAlterations(t *testing.T, night string, record *judge.Record) {
	t.Helper()
	text, err := json.Marshal(record)
	if err != nil {
		t.Fatal(err)
	}
	before := record.Violations()
	for _, a := range alterations {
		if !strings.HasPrefix(night, a.night) {
			continue
		}
		var altered judge.Record
		if err := json.Unmarshal(text, &altered); err != nil {
			t.Fatal(err)
		}
		a.alter(&altered)
		violations, applied := altered.Judge()
		if applied[a.rule] == 0 {
			t.Errorf("%s: found no check of %s", a.text, a.rule)
		}
		if !slices.ContainsFunc(violations, func(v judge.Violation) bool {
			return v.Rule == a.rule && !slices.ContainsFunc(before, func(b judge.Violation) bool { return b.String() == v.String() })
		}) {
			t.Errorf("%s: found no new violation of %s", a.text, a.rule)
		}
	}
}

// refusal adds a switchover that fails with a text.
func refusal(text string) func(*judge.Record) {
	return func(r *judge.Record) {
		r.Attempts = []judge.Command{{From: r.Morning.At, To: r.Morning.At, Text: "pharos switchover to-remote", Exit: 1, Stderr: text}}
	}
}

func eachView(alter func(*judge.View)) func(*judge.Record) {
	return func(r *judge.Record) {
		for i := range r.Views {
			alter(&r.Views[i])
		}
	}
}

func neverWritable(site string) func(*judge.Record) {
	return func(r *judge.Record) {
		for i := range r.Rows[site].Inspections {
			r.Rows[site].Inspections[i].Writable = false
		}
	}
}

func shiftRestore(d time.Duration) func(*judge.Record) {
	return func(r *judge.Record) {
		r.Restores[0].Period = judge.Period{From: r.Restores[0].From.Add(d), To: r.Restores[0].To.Add(d)}
	}
}

// shiftRun changes the time that the first run claims to have restored.
func shiftRun(d time.Duration) func(*judge.Record) {
	return func(r *judge.Record) {
		run := &r.Runs[0]
		run.At = run.At.Add(d)
		for i := range run.Restores {
			run.Restores[i].Until = run.Restores[i].Until.Add(d)
		}
	}
}

// inStep alters a step of the first run.
func inStep(step plan.Step, alter func(*plan.StepRecord)) func(*judge.Record) {
	return func(r *judge.Record) {
		steps := r.Runs[0].Steps
		alter(&steps[slices.IndexFunc(steps, func(s plan.StepRecord) bool { return s.Step == step })])
	}
}

func without(orders []int, id int) []int {
	return slices.DeleteFunc(orders, func(other int) bool { return other == id })
}
