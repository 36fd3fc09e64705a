package judge

import (
	"slices"
	"time"

	"github.com/scloudstack/pharos/plan"
)

const (
	databaseOfOrders = "shopdb"
	backupOfFiles    = "uploads-backup"
	// scanTime is the time for which a recovery point may still take in new files.
	scanTime = 3 * time.Second
)

// judgeRestoringRuns checks that each run has restored exactly the state that it names, and that no
// other server accepted writes meanwhile.
func (v *verdict) judgeRestoringRuns() {
	for _, r := range v.Runs {
		promote, found := completed(r, plan.StepPromote)
		if !found || len(r.Restores) == 0 {
			continue
		}
		for _, s := range r.Restores {
			v.judgeRestored(r, s, promote.Ended)
		}
		fence, _ := completed(r, plan.StepFence)
		for site, rows := range v.Rows {
			until := r.Promoting
			if site != string(r.To) {
				until = promote.Ended.Add(settled)
			}
			v.applied[EvidenceServers]++
			open := func(i Inspection) bool { return i.Writable && Period{fence.Ended, until}.contains(i.Began) }
			if i := slices.IndexFunc(rows.Inspections, open); i >= 0 {
				v.contradict(EvidenceServers, r, fence, "the server at "+site+" accepted writes at "+clock(rows.Inspections[i].Began))
			}
		}
	}
}

func (v *verdict) judgeRestored(r plan.Run, s plan.Restore, installed time.Time) {
	places := v.Rows
	if s.Database == "" {
		places = v.Files
	}
	v.applied[RestoreFailed]++
	if _, found := places[string(r.To)].after(installed); !found {
		v.report(RestoreFailed, r.ID+s.Dataset, installed, "%s has restored %s, which was never readable", r.ID, s.Dataset)
		return
	}
	v.applied[RestoreContent]++
	lacks, state := lackingAfter(r, places), restoredState(r, s)
	if missing := v.acknowledged(func(o Order) bool { return lacks(o.ID) && v.certain(o, s.Dataset, state.From) }); len(missing) > 0 {
		v.report(RestoreContent, r.ID+s.Dataset, installed, "%s has restored %s up to %s, but it lacks %s", r.ID, s.Dataset, clock(s.Until), describe(missing))
	}
	extra := v.acknowledged(func(o Order) bool {
		return o.Ended.Before(r.Promoting) && !lacks(o.ID) && !v.possible(o, s.Dataset, state.To)
	})
	if len(extra) > 0 {
		v.report(RestoreContent, r.ID+s.Dataset+" late", installed, "%s has restored %s up to %s, but it has %s", r.ID, s.Dataset, clock(s.Until), describe(extra))
	}
}

// restoredState returns the earliest and the latest time whose state a restore may have.
func restoredState(r plan.Run, s plan.Restore) Period {
	switch {
	case r.At.IsZero():
		return Period{s.Until, r.Promoting}
	case s.Database == "":
		return Period{s.Until, slices.MinFunc([]time.Time{s.Until.Add(scanTime), r.Promoting}, time.Time.Compare)}
	}
	return Period{r.At, r.At}
}

// replaced returns the state of the last restore that has replaced a dataset between the start of an order and a time.
func (r *Record) replaced(o Order, dataset string, before time.Time) (state Period, found bool) {
	var last time.Time
	for _, run := range r.Runs {
		for _, s := range run.Restores {
			if s.Dataset == dataset && s.Installed && run.Promoting.After(last) && o.Began.Before(run.Promoting) && run.Promoting.Before(before) {
				last, state, found = run.Promoting, restoredState(run, s), true
			}
		}
	}
	return state, found
}

// certain reports whether a dataset must have an acknowledged order at a time. A restore abandons orders, and a
// later one can bring them back.
func (r *Record) certain(o Order, dataset string, at time.Time) bool {
	if state, found := r.replaced(o, dataset, at); found {
		return r.certain(o, dataset, state.From)
	}
	return !o.Ended.After(at)
}

// possible reports whether a dataset may have an order at a time.
func (r *Record) possible(o Order, dataset string, at time.Time) bool {
	if state, found := r.replaced(o, dataset, at); found {
		return r.possible(o, dataset, state.To)
	}
	return o.Began.Before(at)
}
