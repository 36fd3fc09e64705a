package report

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/scloudstack/pharos/plan"
	"github.com/scloudstack/pharos/policy/words"
)

// maxDrills is the number of earlier drills that a page shows: a quarter of weekly drills.
const maxDrills = 13

// newerFirst orders runs by their start.
func newerFirst(a, b run) int { return cmp.Or(b.Started.Compare(a.Started), cmp.Compare(b.ID, a.ID)) }

// follows reports whether a drill of the same plan started before r.
func (r run) follows(drill run) bool {
	samePlan := r.Plan != "" && drill.Plan == r.Plan
	return drill.Drill != nil && samePlan && newerFirst(r, drill) < 0
}

// runSections returns the report of the first run. The others are its earlier drills. Their order is fixed, so
// that a drill can't be repeated, or pass for that of another plan.
func runSections(cluster string, runs []run) ([]Section, error) {
	if n := len(runs) - 1; n > maxDrills {
		return nil, fmt.Errorf("found %d earlier drills, expected at most %d", n, maxDrills)
	}
	for i, drill := range runs[1:] {
		if !runs[i].follows(drill) {
			return nil, fmt.Errorf("found %s after %s, expected an earlier drill of the same plan", drill.ID, runs[i].ID)
		}
	}
	if runs[0].Plan == "" {
		return runs[0].sections(cluster), nil
	}
	return append(runs[0].sections(cluster), earlierDrills(runs)), nil
}

// earlierDrills also lists the drills that a record names as its predecessor, but that the page lacks. Anybody can remove
// an entry and render the page again.
func earlierDrills(runs []run) Section {
	s := Section{Title: fmt.Sprintf("Earlier drills (at most %d)", maxDrills), Columns: []string{"Start", "Drill", "Result", "Recovery", "Goal", "Details"}}
	for i, r := range runs {
		if i > 0 {
			recovery := cmp.Or(when(r.Passed(), duration(r.Drill.Recovery)), "-")
			goal := cmp.Or(when(r.Outage.Goal > 0, words.Exact(r.Outage.Goal)), "none")
			remark := "on " + string(r.Owner) + words.Prefix(", restored to ", utc(r.Drill.Time)) + words.Prefix(": ", r.Problem)
			s.add(short(utc(r.Started)), short(r.ID), r.drillOutcome(), short(recovery), short(goal), text(remark))
		}
		shown := slices.ContainsFunc(runs[1:], func(d run) bool { return d.ID == r.PreviousDrill })
		if r.PreviousDrill != "" && i < maxDrills && !shown {
			s.add(short("-"), short(r.PreviousDrill), verdict("missing"), short("-"), short("-"), text("it came before "+r.ID+", but is not in this file"))
		}
	}
	return s
}

func (r run) drillOutcome() Cell {
	switch {
	case !r.Passed():
		return verdict(cmp.Or(r.Drill.Result, plan.Running))
	case r.MissedRTO():
		return Cell{"passed, but too slow", "bad"}
	case r.State != plan.Done:
		return verdict("passed, but not removed")
	}
	return verdict("passed")
}

func (r run) drillResults() Section {
	recovery, description := unknown, "not measured: the drill has not passed"
	if r.Passed() {
		recovery = r.Drill.Recovery
		description = duration(recovery) + ", without the time to detect a failure and to decide, " +
			when(len(r.Datasets) > len(r.Drill.Data), "without the time to read copies of objects, ") + "and without the parts that were not rehearsed"
	}
	s := resultsOf(result("Recovery time (RTO)", r.Outage.Goal, recovery, description))
	for _, d := range r.Drill.Data {
		objective, age := "Age (RPO) of "+d.Dataset, "at most "+duration(d.Age)
		if r.Drill.Time.IsZero() {
			s.add(result(objective, d.Goal, d.Age, age+" at the start of the drill")...)
		} else {
			s.add(chosenResult(objective, age+" at the chosen time")...)
		}
	}
	return s
}

func (r run) notRehearsed() Section {
	s := Section{Title: "Not rehearsed", Columns: []string{"The drill proves nothing about"}}
	for _, name := range r.Sequence {
		if name != plan.StepClean && r.step(name).Result != "ok" {
			s.add(text(string(name) + " (the step has not passed)"))
		}
	}
	for _, part := range r.Drill.NotRehearsed {
		s.add(text(part))
	}
	return s
}

func (r run) drillData() Section {
	s := newRestoredData()
	for _, c := range r.Drill.Choices {
		size, state := "-", "not restored"+warnings(c.Warning)
		if i := slices.IndexFunc(r.Drill.Data, func(d plan.DrillData) bool { return d.Dataset == c.Dataset }); i >= 0 {
			d := r.Drill.Data[i]
			lastCommit := when(d.Database != "" && !d.Until.Equal(c.Until), ". Last commit: "+precise(d.Until))
			size, state = words.Bytes(float64(d.Size)), "restored in "+duration(d.Took)+lastCommit+warnings(d.Warnings...)
		}
		s.add(restoreRow(c, size, state)...)
	}
	return s
}
