package report

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/scloudstack/pharos/plan"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/replication"
)

// run is the record of a run or a drill.
type run struct{ plan.Run }

func decodeRun(e policy.Entry) (r run, err error) {
	if e.Kind != policy.KindRun && e.Kind != policy.KindDrill {
		return r, fmt.Errorf("found an entry of the kind %q, expected a run or a drill", e.Kind)
	}
	if err := json.Unmarshal(e.Value, &r); err != nil {
		return r, fmt.Errorf("the record of %s can't be read: %w", e.Key, err)
	}
	// The kind of the entry determines the role of its author, so the record must not claim another kind.
	isDrill := e.Kind == policy.KindDrill
	sameKind := isDrill == (r.Kind == plan.Drill) && isDrill == (r.Drill != nil)
	if r.ID != e.Key || !sameKind {
		return r, fmt.Errorf("found the record of %s %q in the entry %s %s", r.Kind, r.ID, e.Kind, e.Key)
	}
	if !isDrill || e.Stamp.Node == r.Owner {
		return r, nil
	}
	// Other nodes than its owner can only request a drill.
	begun := len(r.Steps) > 0 || r.Drill.Result != "" || r.State != plan.Running
	if begun {
		return r, fmt.Errorf("found the drill %s signed by %s, expected its node %s", r.ID, e.Stamp.Node, r.Owner)
	}
	return r, nil
}

// step returns the zero value if a step has not begun.
func (r run) step(name plan.Step) plan.StepRecord {
	if i := slices.IndexFunc(r.Steps, func(s plan.StepRecord) bool { return s.Step == name }); i >= 0 {
		return r.Steps[i]
	}
	return plan.StepRecord{}
}

func (r run) promoted() bool {
	result := r.step(plan.StepPromote).Result
	return result == "ok" || result == "partial" || !r.Moved.IsZero()
}

// sections returns the part of a run in a report.
func (r run) sections(cluster string) []Section {
	if r.Drill != nil {
		return []Section{r.facts(cluster), r.drillResults(), r.notRehearsed(), r.drillData(), r.steps()}
	}
	all := []Section{r.facts(cluster), r.results()}
	if len(r.Restores) > 0 {
		all = append(all, r.restoredData())
	}
	return append(all, r.steps(), r.confirmations())
}

func (r run) facts(cluster string) Section {
	s := Section{Title: "Report of " + r.Verb() + " " + r.ID, Outcome: verdict(r.State)}
	s.addFact("Cluster", cluster)
	s.addFact("Plan", r.Plan)
	s.addFact("Sites", "from "+list(r.From)+" to "+string(r.To)+when(r.Unplanned, ", unplanned"))
	if r.Drill != nil {
		s.Title, s.Outcome, r.At = "Report of drill "+r.ID, r.drillOutcome(), r.Drill.Time
		s.addFact("Rehearsed", "on copies, in a sandbox on "+string(r.Owner))
		s.addFact("Kept until", utc(r.Drill.KeptUntil))
	}
	restored := words.Each(r.Restores, func(s plan.Restore) string { return s.Dataset })
	s.addFact("Services", list(r.Services))
	s.addFact("Databases", cmp.Or(list(r.Databases), r.Database))
	s.addFact("Datasets", list(slices.Concat(r.Datasets, restored)))
	s.addFact("Started", utc(r.Started)+" by "+r.Author+when(r.DataLoss, ", with --break-glass data-loss"))
	s.addFact("Reason", r.Reason)
	s.addFact("Restore to", precise(r.At))
	if r.Ended.IsZero() {
		s.addFact("Ended", "not yet, when the entry was written")
	} else {
		s.addFact("Ended", utc(r.Ended)+", after "+duration(r.Ended.Sub(r.Started)))
	}
	s.addFact("Problem", r.Problem)
	s.addFact("Answers", when(r.Diverted, "an override or a reachable node still gave other answers"))
	for _, service := range slices.Sorted(maps.Keys(r.Elsewhere)) {
		s.addFact("Answers", fmt.Sprintf("%s is at %s instead of %s", service, cmp.Or(list(r.Elsewhere[service]), "other addresses"), r.To))
	}
	return s
}

// unknown is a duration that was not measured.
const unknown = time.Duration(-1)

// resultsOf returns the section of goals and results.
func resultsOf(rows ...[]Cell) Section {
	return Section{Title: "Goals and results", Columns: []string{"Objective", "Goal", "Result", "Verdict"}, Rows: rows}
}

// result returns a row of goals and results. goal is 0 if there is none, and measured may be unknown.
func result(objective string, goal, measured time.Duration, description string) []Cell {
	word := "met"
	switch {
	case goal == 0:
		return []Cell{text(objective), short("none"), text(description), short("-")}
	case measured < 0:
		word = "not known"
	case measured > goal:
		word = "missed"
	}
	return []Cell{text(objective), short(words.Exact(goal)), text(description), verdict(word)}
}

// chosenResult is result for data of a time that an operator has chosen.
func chosenResult(objective, description string) []Cell {
	return []Cell{text(objective), short("does not apply"), text(description), short("-")}
}

func (r run) results() Section {
	s := resultsOf(r.outageResult())
	if !r.promoted() {
		return s
	}
	if d := r.BlockedFor(); d > 0 && (r.Planned() || r.Interrupts()) {
		s.add(result("Blocked writes", 0, 0, duration(d))...)
	}
	if r.Planned() {
		s.add(r.plannedLoss()...)
		return s
	}
	for _, l := range r.Losses() {
		s.add(lossResult(l)...)
	}
	for _, l := range r.RealLosses {
		s.add(result("Real data loss of "+l.Object, 0, 0, l.String())...)
	}
	return s
}

func (r run) outageResult() []Cell {
	outage, description := r.outage()
	unproven := r.Diverted || r.step(plan.StepVerify).Result == "skipped"
	if unproven && !r.Moved.IsZero() {
		description += ". It may have lasted longer: the run has not proven that all clients reached a healthy service"
		if outage <= r.Outage.Goal {
			outage = unknown
		}
	}
	return result("Outage (RTO)", r.Outage.Goal, outage, description)
}

// outage returns the time without service, and its description.
func (r run) outage() (time.Duration, string) {
	from, cause := r.Outage.Failed, "the first failed check"
	if r.Planned() {
		from, cause = r.Blocked, "the fence"
	} else if r.Interrupts() {
		from, cause = cmp.Or(r.Blocked, r.step(plan.StepFence).Started), "the fence (no failure was detected before)"
	}
	switch {
	case r.Moved.IsZero():
		return unknown, "the run has not moved the clients" + words.Prefix("; "+cause+" was at ", utc(from))
	case from.IsZero() && r.Planned():
		return 0, "none"
	case from.IsZero():
		return unknown, fmt.Sprintf("its start is not known; all nodes answered with %s at %s", r.To, utc(r.Moved))
	}
	d := r.Moved.Sub(from) + r.Outage.TTL
	return d, fmt.Sprintf("%s from %s at %s, including a DNS TTL of %s", duration(d), cause, utc(from), words.Exact(r.Outage.TTL))
}

func (r run) plannedLoss() []Cell {
	// No run checks that the applications have stopped writing files.
	files := when(len(r.Datasets) > 0, ". Files of "+list(r.Datasets)+" that were written after the last copy, or to a store other than its source, are missing")
	for _, s := range r.Restores {
		files += when(s.Database == "", ". Files of "+s.Dataset+" that were written after the last recovery point are only at the source")
	}
	loss, word := "none", "met"
	switch {
	case len(r.Errant) > 0:
		loss, word = words.Join(words.Each(r.Errant, plan.Errant.String), "; "), "missed"
	case !r.Compared():
		loss, word = "the log of the former primary has not been searched", "not known"
	case files != "" && len(r.Databases) > 0:
		loss, word = "none was found", "met for databases"
	case files != "":
		loss, word = "none was found", "not known"
	}
	loss += when(r.CrashUnsafe != "" && len(r.Errant) == 0, ". "+r.CrashUnsafe+" can have lost rows in a crash, which no log shows")
	return []Cell{text("Data loss"), short("no loss"), text(loss + files), verdict(word)}
}

func (r run) steps() Section {
	s := Section{Title: "Steps", Columns: []string{"Start", "Step", "Result", "Took", "Evidence"}}
	for _, step := range r.Steps {
		took := cmp.Or(when(!step.Ended.IsZero(), duration(step.Ended.Sub(step.Started))), "-")
		s.add(short(utc(step.Started)), short(step.Step), verdict(cmp.Or(step.Result, "not ended")), short(took), text(step.Evidence))
	}
	for _, name := range r.Sequence {
		if r.step(name).Step == "" {
			s.add(short("-"), short(name), verdict("not begun"), short("-"), text(""))
		}
	}
	return s
}

func newRestoredData() Section {
	return Section{Title: "Restored data", Columns: []string{"Dataset", "Store", "Recovery point", "Complete to", "Size", "State"}}
}

func restoreRow(c replication.Choice, size, state string) []Cell {
	return []Cell{text(c.Dataset), text(c.Store), text(cmp.Or(utc(c.Point), "not chosen")), text(cmp.Or(precise(c.Until), "-")), short(size), text(state)}
}

func (r run) restoredData() Section {
	s := newRestoredData()
	for _, one := range r.Restores {
		size, state := words.Bytes(float64(one.Prepared.Size)), "prepared, but not in place"
		switch {
		case one.Prepared.LastCommit.IsZero() && one.Prepared.Size == 0: // a log may have no commit
			size, state = "-", "not restored"
		case one.Installed:
			state = "in place"
		case r.step(plan.StepPromote).Step != "": // a node may have installed it without reporting that
			state = "prepared, and not known to be in place"
		}
		state += when(one.Database != "", words.Prefix(". Last commit: ", precise(one.Prepared.LastCommit)))
		state += words.Prefix(". Former data: ", one.Former)
		state += warnings(append([]string{one.Warning}, one.Prepared.Warnings...)...)
		s.add(restoreRow(one.Choice, size, state)...)
	}
	return s
}

func warnings(all ...string) (text string) {
	for _, w := range words.Unique(all) {
		text += words.Prefix(". Warning: ", w)
	}
	return text
}
