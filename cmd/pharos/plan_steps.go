package main

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/scloudstack/pharos/plan"
)

// usualWait is the time that a step of a healthy run may take, such as for the sessions at a lost site to expire. Until
// then, the offer to abort would suggest a fault.
const usualWait = 25 * time.Second

// stepLines prints the steps of runs, each once.
type stepLines struct {
	*page
	shown map[shownStep]bool // of a group

	// The other fields are for a single run.
	ended            []plan.StepRecord
	waiting, offered plan.Run  // at the last wait that was shown, and at the last with options
	printed          time.Time // of that wait
	evidence         string    // of that wait too
}

type shownStep struct {
	run   string
	step  plan.Step
	ended int64 // 0 for a step that waits
}

// update prints the progress since the last call. A single run has room for its results, and for the options of a long wait.
func (l *stepLines) update(g plan.GroupRun, now time.Time) {
	run := g.Single()
	if run == nil {
		l.updateGroup(g, now)
		return
	}
	l.ended = l.newSteps(*run, l.ended)
	s := run.Waiting(now)
	if s == nil {
		return
	}
	advanced := s.Evidence != l.evidence && now.Sub(l.printed) > usualWait
	if l.waiting.Step != s.Step || l.waiting.State != run.State || advanced {
		l.waiting, l.printed, l.evidence = *run, now, s.Evidence
		l.step(*s)
	}
	unusual := run.State != plan.Running || now.Sub(s.Started) > usualWait
	if unusual && (l.offered.Step != s.Step || l.offered.State != run.State) {
		l.offered = *run
		l.options(*run)
	}
}

// finish states the loss of a planned run that still waits for copies, if that has changed since its move.
func (l *stepLines) finish(g plan.GroupRun) {
	run := g.Single()
	if run == nil || run.State.Final() || run.State == plan.Paused {
		return
	}
	if run.Planned() && plannedLoss(*run) != l.loss {
		l.linef("%s", plannedLoss(*run))
	}
}

// updateGroup prints the steps of all runs that have ended since the last call in that order, and those that have begun to wait.
func (l *stepLines) updateGroup(g plan.GroupRun, now time.Time) {
	type line struct {
		plan string
		plan.StepRecord
	}
	var lines []line
	width := 0
	for _, r := range g.Runs {
		width = max(width, len(r.Plan))
		for _, s := range r.Steps {
			key := shownStep{r.ID, s.Step, s.Ended.UnixNano()}
			if s.Result == "" {
				key.ended = 0
			}
			waits := s.Step == r.Step && r.Waiting(now) != nil && len(r.Awaits) == 0 || r.State == plan.Paused
			if !l.shown[key] && (s.Result != "" || waits) {
				l.shown[key], lines = true, append(lines, line{r.Plan, s})
			}
		}
	}
	slices.SortStableFunc(lines, func(a, b line) int { return cmp.Or(a.Ended, now).Compare(cmp.Or(b.Ended, now)) })
	for _, one := range lines {
		l.stepOf(fmt.Sprintf("%-*s  ", width, one.plan), one.StepRecord)
	}
}
