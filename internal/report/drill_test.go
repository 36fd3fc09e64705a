package report

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/scloudstack/pharos/cluster"
	"github.com/scloudstack/pharos/plan"
	"github.com/scloudstack/pharos/policy"
)

// drill returns the record of a drill that started some weeks before the failover.
func drill(weeks int, change func(*plan.Run)) record {
	start := -float64(weeks) * 7 * 24 * 3600
	r := plan.Run{
		ID: fmt.Sprint("to-remote-", weeks), Plan: "to-remote", Kind: plan.Drill, Author: "schedule", Owner: "edge-r",
		From: []policy.SiteID{"city-a"}, To: "remote", State: plan.Done, Started: at(start), Ended: at(start + 513), Outage: plan.Outage{Goal: time.Hour},
		Steps: []plan.StepRecord{step(plan.StepVerify, start+460, start+511, "shop is healthy: 3 of 3 checks passed")},
		Drill: &plan.DrillRecord{
			Result: plan.Done, Recovery: 511 * time.Second, NotRehearsed: []string{"fence", "redirect"},
			Data: []plan.DrillData{{
				Dataset: "orders", Database: "orders", Until: at(start - 7200.2), Size: 999, Took: 460 * time.Second, Age: time.Hour, Goal: time.Minute, Warnings: []string{"suspect"},
			}},
		},
	}
	r.Datasets, r.Sequence = []string{"orders", "photos"}, []plan.Step{plan.StepVerify, plan.StepClean}
	r.Drill.Choices = append(r.Drill.Choices, choice("orders", at(start-9000), at(start-3600)).Choice)
	r.Follow([]plan.Run{{ID: fmt.Sprint("to-remote-", weeks+1), Request: r.Request}})
	if change != nil {
		change(&r)
	}
	return record{policy.KindDrill, r.ID, r}
}

func choice(dataset string, point, until time.Time) (s plan.Restore) {
	s.Dataset, s.Store, s.Point, s.Until = dataset, "vault", point, until
	return s
}

func failed(r *plan.Run) {
	r.State, r.Drill.Result, r.Problem, r.Drill.Data, r.Steps = plan.DrillFailed, plan.DrillFailed, "a block is damaged", nil, nil
}

func drillExamples() []example {
	slow := func(r *plan.Run) { r.Drill.Recovery = time.Hour + time.Millisecond }
	return []example{
		{"drill", []record{drill(1, nil), drill(2, failed), drill(3, slow)}, []string{
			"drill to-remote-1: |passed|", "|Recovery time (RTO)|1h|8m31s, without", "without the time to read copies of objects",
			"|Age (RPO) of orders|1m|at most 1h at the start of the drill|missed|", "|fence|\n|redirect|",
			"|orders|vault|2026-12-10 00:42:00 UTC|2026-12-10 02:12:00 UTC|999 B|restored in 7m40s. Last commit: 2026-12-10 01:11:59.8 UTC. Warning: suspect|",
			"|to-remote-2|failed|-|1h|on edge-r: a block is damaged|", "|to-remote-3|passed, but too slow|1h0m1s|1h|",
		}},
		{"drill-failed", []record{drill(2, failed)}, []string{": |failed|", "has not passed|not known|", "|verify (the step has not passed)|", "|orders|vault|", "|-|not restored|"}},
		{"drill-kept", []record{drill(1, func(r *plan.Run) { r.State, r.Drill.KeptUntil, r.Drill.Time = plan.Running, at(0), at(-1e6) })}, []string{
			"|passed, but not removed|", "|Kept until|2026-12-17 03:12:00 UTC|", "|does not apply|at most 1h at the chosen time|-|",
		}},
		{"drill-before", []record{runRecord(failover()), drill(1, nil)}, []string{"|to-remote-1|passed|8m31s|1h|"}},
	}
}

func TestDrillsCannotBeMisplaced(t *testing.T) {
	run := failover()
	for name, records := range map[string][]record{
		"a failover by a node that may only drill": {{policy.KindDrill, run.ID, run}},
		"the same with the fields of a drill":      {drill(1, func(r *plan.Run) { r.Kind = plan.Failover })},
		"a drill by a node that may only plan":     {{policy.KindRun, "to-remote-1", drill(1, nil).value}},
		"another plan":                             {runRecord(run), drill(1, func(r *plan.Run) { r.Plan = "other" })},
		"the drill of another node":                {drill(1, func(r *plan.Run) { r.Owner = "test-r1" })},
		"twice":                                    {runRecord(run), drill(1, nil), drill(1, nil)},
		"later":                                    {drill(2, nil), drill(1, nil)},
	} {
		if _, err := Render(sign(t, nil, records...)); err == nil {
			t.Errorf("%s: found a page", name)
		}
	}
	planner := signer("edge-r", "edge-r", policy.NodeRoles{Plan: true})
	if _, err := Verify(render(t, sign(t, nil, runRecord(run), drill(1, nil))), []Signer{planner}); err == nil {
		t.Error("a drill is accepted from a node without the role replicate")
	}
}

func TestOmittedDrillsAreShown(t *testing.T) {
	for omitted := range maxDrills + 1 { // 0 omits none
		var records []record
		for weeks := 0; len(records) <= maxDrills; weeks++ {
			if weeks != omitted || weeks == 0 {
				records = append(records, drill(weeks, nil))
			}
		}
		text := visible(render(t, sign(t, nil, records...)))
		if strings.Count(text, "|missing|") != min(1, omitted) || omitted > 0 && !strings.Contains(text, fmt.Sprintf("|to-remote-%d|missing|", omitted)) {
			t.Errorf("without drill %d, found\n%s", omitted, text)
		}
	}
}

func TestLogWithoutCommit(t *testing.T) {
	run := changed(repair(), func(r *plan.Run) { r.Restores[1].Prepared.LastCommit = time.Time{} })
	rehearsal := drill(1, func(r *plan.Run) { r.Drill.Data[0].Until = r.Drill.Choices[0].Until })
	for _, r := range []record{runRecord(run), rehearsal} {
		if text := visible(render(t, sign(t, nil, r))); strings.Contains(text, "Last commit") || strings.Contains(text, "not restored") {
			t.Errorf("found\n%s", text)
		}
	}
}

func TestSelect(t *testing.T) {
	records := []record{{policy.KindDrill, "damaged", 7}, drill(99, func(r *plan.Run) { r.Plan, r.Started = "other", at(0) }), runRecord(failover())}
	for weeks := -1; weeks < 20; weeks++ {
		records = append(records, drill(weeks, nil))
	}
	var stored []*cluster.Sealed
	for _, e := range sign(t, nil, records...).Entries {
		s, err := cluster.DecodeSealed(e.Sealed)
		if err != nil {
			t.Fatal(err)
		}
		stored = append(stored, s)
	}
	slices.Reverse(stored)
	selected := func(id string) (keys []string) {
		for _, s := range Select(id, stored) {
			keys = append(keys, s.Entry.Key)
		}
		return keys
	}
	if diff := cmp.Diff([]string{"to-remote-17", "to-remote-18", "to-remote-19"}, selected("to-remote-17")); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
	if got := selected("to-remote-7f3a"); len(got) != 14 || got[1] != "to-remote-0" || got[13] != "to-remote-12" {
		t.Errorf("found %v, expected the run and the 13 drills before it", got)
	}
	if got := selected("damaged"); got != nil {
		t.Errorf("found %v for an invalid record", got)
	}
}
