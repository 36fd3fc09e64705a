package report

import (
	"cmp"
	"fmt"
	"time"
)

// maxDrills1 is the number of earlier drills that a page shows: a quarter of weekly drills.
const maxDrills1 = 13

// drill1 has the fields of plan.DrillRecord that format 1 shows.
type drill1 struct {
	Result       string
	Time         time.Time
	Recovery     time.Duration `json:"recovery_ns"`
	DataAge      time.Duration `json:"data_age_ns"`
	NotRehearsed []string      `json:"not_rehearsed"`
	Data         []struct {
		Dataset, Store string
		Until          time.Time
		Bytes          int64
		Took           time.Duration `json:"took_ns"`
	}
}

// newerFirst1 orders runs by their start.
func newerFirst1(a, b run1) int { return cmp.Or(b.Started.Compare(a.Started), cmp.Compare(b.ID, a.ID)) }

// follows reports whether a drill of the same plan started before r.
func (r run1) follows(drill run1) bool {
	return drill.Drill != nil && r.Plan != "" && drill.Plan == r.Plan && newerFirst1(r, drill) < 0
}

// earlierDrills1 decodes the entries after that of a run. Their order is fixed, so that a drill
// can't be repeated, or pass for that of another plan.
func earlierDrills1(run run1, entries []entry) (drills []run1, err error) {
	if len(entries) > maxDrills1 {
		return nil, fmt.Errorf("found %d earlier drills, expected at most %d", len(entries), maxDrills1)
	}
	for _, e := range entries {
		drill, err := decodeRun1(e)
		if err != nil {
			return nil, err
		}
		if !run.follows(drill) {
			return nil, fmt.Errorf("found %s after %s, expected an earlier drill of the same plan", drill.ID, run.ID)
		}
		drills, run = append(drills, drill), drill
	}
	return drills, nil
}

func (r run1) drillOutcome() cell1 {
	switch {
	case r.Drill.Result != "done":
		return verdict1(cmp.Or(r.Drill.Result, "running"))
	case r.Outage.Goal > 0 && r.Drill.Recovery > r.Outage.Goal:
		return cell1{"bad", "passed, but too slow"}
	}
	return verdict1("passed")
}

func (r run1) drillResults() [][]cell1 {
	if r.Drill.Result != "done" {
		return [][]cell1{result1("Recovery time (RTO)", r.Outage.Goal, unknown1, "not measured: the drill has not passed")}
	}
	text := duration1(r.Drill.Recovery) + ", without the time to detect a failure and to decide, and without the parts that were not rehearsed"
	rows := [][]cell1{result1("Recovery time (RTO)", r.Outage.Goal, r.Drill.Recovery, text)}
	if len(r.Drill.Data) > 0 {
		rows = append(rows, result1("Age of the data", 0, 0, "at most "+duration1(r.Drill.DataAge)))
	}
	return rows
}

// drill writes the sections that only drills have.
func (p *page1) drill(d *drill1) {
	var omitted, restored [][]cell1
	for _, part := range d.NotRehearsed {
		omitted = append(omitted, []cell1{text1(part)})
	}
	p.table("Not rehearsed", []string{"The drill proves nothing about"}, omitted)
	for _, s := range d.Data {
		restored = append(restored, []cell1{text1(s.Dataset), text1(s.Store), short1(time1(s.Until)), short1(size1(s.Bytes)), short1(duration1(s.Took))})
	}
	p.table("Restored data", []string{"Dataset", "Store", "Up to", "Size", "Took"}, restored)
}

func (p *page1) earlierDrills(drills []run1) {
	var rows [][]cell1
	for _, r := range drills {
		recovery := cmp.Or(when1(r.Drill.Result == "done", duration1(r.Drill.Recovery)), "-")
		goal := cmp.Or(when1(r.Outage.Goal > 0, exact1(r.Outage.Goal)), "none")
		rows = append(rows, []cell1{short1(time1(r.Started)), short1(r.ID), r.drillOutcome(), short1(recovery), short1(goal), text1(r.Problem)})
	}
	p.table(fmt.Sprintf("Earlier drills in this file (at most %d)", maxDrills1), []string{"Start", "Drill", "Result", "Recovery", "Goal", "Problem"}, rows)
}
