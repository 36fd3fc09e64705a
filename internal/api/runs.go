package api

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/scloudstack/pharos/internal/summary"
	"github.com/scloudstack/pharos/plan"
	"github.com/scloudstack/pharos/policy/words"
)

// ActiveRuns returns the runs that lead the status, with one element for each group. all has the oldest
// first. A run that has moved its services is left out: it may wait days for a lost site.
func ActiveRuns(all []plan.Run, now time.Time) (list []summary.ActiveRun) {
	active := func(r plan.Run) bool { return !r.State.Final() && r.State != plan.Requested && r.Moved.IsZero() }
	for _, g := range plan.GroupRuns(all) {
		runs := slices.DeleteFunc(slices.Clone(g.Runs), func(r plan.Run) bool { return !active(r) })
		if len(runs) == 0 {
			continue
		}
		// The group is as far as the run that needs an operator, or else as its last plan.
		first := slices.IndexFunc(runs, func(r plan.Run) bool { return r.Question != nil || r.State == plan.Paused })
		if first < 0 {
			first = len(runs) - 1
		}
		a := activeRun(runs[first], all, now)
		a.ID, a.Title, a.Services, a.Databases = g.ID, fmt.Sprintf("%s of group %s", words.Capital(g.Verb()), g.Plan), nil, nil
		a.Step = fmt.Sprintf("%s of %s", a.Step, runs[first].Plan)
		for _, r := range runs {
			a.Members, a.Services, a.Databases = append(a.Members, r.ID), append(a.Services, r.Services...), append(a.Databases, r.Databases...)
		}
		list = append(list, a)
	}
	for _, r := range all {
		if active(r) && r.Group == nil {
			list = append(list, activeRun(r, all, now))
		}
	}
	return list
}

// RunTitle names a run by its effect: "Failover of shop to remote".
func RunTitle(r plan.Run) string {
	object := cmp.Or(r.Database, r.Dataset, plan.NameServices(r.Services))
	if slices.Contains(r.From, r.To) {
		return fmt.Sprintf("Restore of %s at %s", object, r.To)
	}
	return fmt.Sprintf("%s of %s to %s", words.Capital(string(r.Kind)), object, r.To)
}

func activeRun(r plan.Run, all []plan.Run, now time.Time) summary.ActiveRun {
	a := summary.ActiveRun{
		ID: r.ID, Title: RunTitle(r), Services: r.Services, Databases: r.Databases, Started: r.Started, Problems: r.Messages(),
		Step: fmt.Sprintf("step %d of %d (%s)", slices.Index(r.Sequence, r.Step)+1, len(r.Sequence), r.Step),
		To:   r.To, Rescues: !r.Planned() && !slices.Contains(r.From, r.To), Fenced: !r.Blocked.IsZero(),
		Asks: r.Question != nil, Paused: r.State == plan.Paused, Undoes: r.State == plan.RollingBack, Restores: len(r.Restores) > 0,
	}
	for _, o := range all {
		alike := o.Name() == r.Name() && o.Planned() == r.Planned() && len(o.Restores) == len(r.Restores)
		if alike && !o.Moved.IsZero() {
			a.Like, a.Left = o.ID, timeLeft(r, o, now)
		}
	}
	return a
}

// timeLeft returns the time until a run has moved its services, if its steps take as long as those of an
// earlier run. It is 0 if the current step has taken longer than all remaining steps did then.
func timeLeft(r, earlier plan.Run, now time.Time) (left time.Duration) {
	remaining := r.Sequence[max(0, slices.Index(r.Sequence, r.Step)):]
	for _, s := range earlier.Steps {
		// The step check includes the time in which an operator has read the question.
		if slices.Contains(remaining, s.Step) && s.Step != plan.StepCheck && s.Step != plan.StepProtect {
			left += scaled(s, r, earlier)
		}
	}
	if n := len(r.Steps); n > 0 && r.Step != plan.StepCheck && r.Steps[n-1].Step == r.Step {
		left -= now.Sub(r.Steps[n-1].Started)
	}
	return max(left, 0)
}

// scaled returns the time of a step of an earlier run. The time of restores grows with the size
// of the data.
func scaled(s plan.StepRecord, r, earlier plan.Run) time.Duration {
	size := func(run plan.Run) (bytes float64) {
		for _, restore := range run.Restores {
			bytes += float64(restore.Size + restore.Log)
		}
		return bytes
	}
	took := s.Ended.Sub(s.Started)
	if s.Step != plan.StepSync || size(r) == 0 || size(earlier) == 0 {
		return took
	}
	return time.Duration(float64(took) * size(r) / size(earlier))
}
