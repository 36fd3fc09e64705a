package report

import (
	"cmp"
	"fmt"
	"slices"
	"time"
)

// maxDrills1 is the number of earlier drills that a page shows: a quarter of weekly drills.
const maxDrills1 = 13

// drill1 has the fields of plan.DrillRecord that format 1 shows.
type drill1 struct {
	Result       string
	Time         time.Time
	KeptUntil    time.Time     `json:"kept_until"`
	Recovery     time.Duration `json:"recovery_ns"`
	NotRehearsed []string      `json:"not_rehearsed"`
	Choices      []restore1
	Data         []drillData1
}

type drillData1 struct {
	Dataset, Database string
	Until             time.Time
	Bytes             int64
	Took              time.Duration `json:"took_ns"`
	Age               time.Duration `json:"age_ns"`
	Goal              time.Duration `json:"goal_ns"`
	Warnings          []string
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
	case r.State != "done":
		return verdict1("passed, but not removed")
	}
	return verdict1("passed")
}

func (r run1) drillResults() [][]cell1 {
	rows := [][]cell1{result1("Recovery time (RTO)", r.Outage.Goal, unknown1, "not measured: the drill has not passed")}
	if r.Drill.Result == "done" {
		rows[0] = result1("Recovery time (RTO)", r.Outage.Goal, r.Drill.Recovery, duration1(r.Drill.Recovery)+", without the time to detect a failure and to decide, "+
			when1(len(r.Datasets) > len(r.Drill.Data), "without the time to read copies of objects, ")+"and without the parts that were not rehearsed")
	}
	for _, d := range r.Drill.Data {
		row := result1("Age (RPO) of "+d.Dataset, d.Goal, d.Age, "at most "+duration1(d.Age)+" at "+cmp.Or(when1(r.Drill.Time.IsZero(), "the start of the drill"), "the chosen time"))
		if !r.Drill.Time.IsZero() {
			row[1], row[3] = short1("does not apply"), short1("-")
		}
		rows = append(rows, row)
	}
	return rows
}

// drill writes the sections that only drills have.
func (p *page1) drill(r run1) {
	var omitted, restored [][]cell1
	for _, name := range r.Sequence {
		if name != "clean" && r.step(name).Result != "ok" {
			omitted = append(omitted, []cell1{text1(name + " (the step has not passed)")})
		}
	}
	for _, part := range r.Drill.NotRehearsed {
		omitted = append(omitted, []cell1{text1(part)})
	}
	p.table("Not rehearsed", []string{"The drill proves nothing about"}, omitted)
	for _, c := range r.Drill.Choices {
		size, state := "-", "not restored"+warnings1([]string{c.Warning})
		if i := slices.IndexFunc(r.Drill.Data, func(d drillData1) bool { return d.Dataset == c.Dataset }); i >= 0 {
			d := r.Drill.Data[i]
			size, state = size1(d.Bytes), "restored in "+duration1(d.Took)+when1(d.Database != "" && !d.Until.Equal(c.Until), ". Last commit: "+precise1(d.Until))+warnings1(d.Warnings)
		}
		restored = append(restored, c.cells(size, state))
	}
	p.table("Restored data", restoreColumns1, restored)
}

// earlierDrills also lists the drills that a record names as its predecessor, but that the page lacks. Anybody can remove
// an entry and render the page again.
func (p *page1) earlierDrills(run run1, drills []run1) {
	var rows [][]cell1
	for i, r := range append([]run1{run}, drills...) {
		if i > 0 {
			recovery := cmp.Or(when1(r.Drill.Result == "done", duration1(r.Drill.Recovery)), "-")
			goal := cmp.Or(when1(r.Outage.Goal > 0, exact1(r.Outage.Goal)), "none")
			remark := "on " + r.Owner + when1(!r.Drill.Time.IsZero(), ", restored to "+time1(r.Drill.Time)) + when1(r.Problem != "", ": "+r.Problem)
			rows = append(rows, []cell1{short1(time1(r.Started)), short1(r.ID), r.drillOutcome(), short1(recovery), short1(goal), text1(remark)})
		}
		if r.Previous != "" && i < maxDrills1 && !slices.ContainsFunc(drills, func(d run1) bool { return d.ID == r.Previous }) {
			rows = append(rows, []cell1{short1("-"), short1(r.Previous), verdict1("missing"), short1("-"), short1("-"), text1("it came before " + r.ID + ", but is not in this file")})
		}
	}
	p.table(fmt.Sprintf("Earlier drills (at most %d)", maxDrills1), []string{"Start", "Drill", "Result", "Recovery", "Goal", "Details"}, rows)
}
