package main

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/plan"
	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/safeguard/supervise"
)

const (
	// reviewTimeout is enough for the takeover of a requested run, and its dry run.
	reviewTimeout = time.Minute
	// checkTimeout limits the time for which the slow check of one plan delays the confirmation of an unplanned move.
	checkTimeout = 30 * time.Second
)

// attendance is true if a command answers the questions of a run.
type attendance bool

const (
	answering attendance = true
	watching  attendance = false // it ends at a question, because its Ctrl-C must not abort the run of another operator
)

// follower follows a run, or the runs of a group.
type follower struct {
	*app
	client  *api.Client
	answers *bufio.Reader
	// asking is the time since which a run has asked a question that was not shown, or zero.
	asking time.Time
	// attended is the last time at which no run has waited for its owner.
	attended time.Time
}

// followRun prints the steps of a run or a group as they end, and asks for confirmations.
func (a *app) followRun(ctx context.Context, c *api.Client, id string, role attendance) error {
	f := follower{app: a, client: c, answers: bufio.NewReader(os.Stdin), attended: time.Now()}
	lines := &stepLines{page: a.page(), shown: map[shownStep]bool{}}
	var unconfirmed bool // at the last reading
	for ; ; supervise.Sleep(ctx, 200*time.Millisecond) {
		g, err := c.Run(ctx, id)
		if ctx.Err() != nil && role == answering && unconfirmed {
			return a.decline(ctx, c, id, nil)
		}
		if ctx.Err() != nil {
			a.errPage().linef("\nThe run continues. To follow it: pharos plan status %s --watch", id)
			return ctx.Err()
		}
		if err != nil {
			return err
		}
		unconfirmed = unanswered(g)
		if a.output != "json" {
			lines.update(g, time.Now())
		}
		unattended, err := f.awaitsOwner(g)
		switch asks := len(g.Questions()) > 0; {
		case err != nil:
			return err
		case asks && role == watching:
			a.errPage().linef("%s", listQuestion(g.Consequences(), g.Questions().Statements()))
			return stillWaits(id)
		case asks:
			lines.asked = g.Consequences()
			err = f.attend(ctx, g)
		case g.Settled && !unattended:
			if a.output != "json" {
				lines.finish(g)
			}
			return a.endRuns(g)
		default:
			f.asking = time.Time{}
		}
		if errors.Is(err, errNoAnswer) {
			return a.decline(ctx, c, id, g.Questions())
		} else if err != nil {
			return err
		}
	}
}

// awaitsOwner reports whether a run waits for its owner. After reviewTimeout, that is an error.
func (f *follower) awaitsOwner(g plan.GroupRun) (bool, error) {
	i := slices.IndexFunc(g.Runs, func(r plan.Run) bool { return r.AwaitsOwner() })
	if i < 0 {
		f.attended = time.Now()
	} else if time.Since(f.attended) > reviewTimeout {
		return true, fmt.Errorf("node %s does not continue run %s: see pharos status, or run pharos plan resume %[2]s there", g.Runs[i].Owner, g.Runs[i].ID)
	}
	return i >= 0, nil
}

// attend asks the questions of all runs as one, as soon as they are complete.
func (f *follower) attend(ctx context.Context, g plan.GroupRun) error {
	if f.asking.IsZero() {
		f.asking = time.Now()
	}
	// A planned move is all or nothing. An unplanned move must not wait long for the check of one plan.
	needsAll := g.Planned() && len(g.Missing) == 0
	if len(g.Checking()) > 0 && (needsAll || time.Since(f.asking) < checkTimeout) {
		return nil
	}
	defer func() { f.asking, f.attended = time.Time{}, time.Now() }()
	return f.confirm(ctx, g)
}

// changeRuns sends a command, and returns the runs when their owners have read it. It does not wait for approvals, which
// the owners only count. After reviewTimeout, a group continues without a lost owner, and a single run has an error.
func changeRuns(ctx context.Context, c *api.Client, before plan.GroupRun, command plan.GroupCommand) (plan.GroupRun, error) {
	changed, err := c.CommandRuns(ctx, before.ID, command)
	unread := func(now plan.Run) bool {
		i := slices.IndexFunc(before.Runs, func(r plan.Run) bool { return r.ID == now.ID })
		if i < 0 || !slices.Contains(changed, now.ID) {
			return false
		}
		approves := command.Action == "confirm" && before.Runs[i].MissingApprovals() > 0
		return !approves && !now.State.Final() && now.Command == before.Runs[i].Command
	}
	for end := time.Now().Add(reviewTimeout); err == nil; supervise.Sleep(ctx, 100*time.Millisecond) {
		var g plan.GroupRun
		g, err = c.Run(ctx, before.ID)
		switch late := time.Now().After(end); {
		case err != nil:
		case !slices.ContainsFunc(g.Runs, unread), late && g.Single() == nil:
			return g, nil
		case late: // a further question would let its answer replace this command
			err = fmt.Errorf("node %s has not read the command %s yet. It is stored, and takes effect when a node continues the run: see pharos plan status %s",
				g.Single().Owner, command.Action, g.ID)
		}
	}
	return before, err
}

// endRuns prints the result of runs that have settled, and returns its exit code as an error.
func (a *app) endRuns(g plan.GroupRun) error {
	if run := g.Single(); run != nil {
		return a.endRun(*run)
	}
	done := g.Count(works) == g.Size()
	err := a.printResult(g, func(p *page) {
		p.groupResults(g)
		if done {
			p.linef("%s %s. Report: pharos plan report %s", p.paint(green, "Done."), g.Progress(), g.ID)
		}
	})
	switch {
	case err != nil, done:
		return err
	case g.Count(func(r *plan.Run) bool { return !r.Moved.IsZero() }) > 0:
		return &partialError{fmt.Sprintf("%s, and %d of them without a problem. Report: pharos plan report %s", g.Progress(), g.Count(works), g.ID)}
	}
	return fmt.Errorf("%s %s is %s: %s", g.Verb(), g.ID, g.State, g.Progress())
}

// works reports whether the services of a run work at its target.
func works(r *plan.Run) bool { return r.State == plan.Done || r.Restored() }

// endRun is endRuns for a single run.
func (a *app) endRun(run plan.Run) error {
	if run.State == plan.Paused {
		return errors.Join(a.printResult(run, func(p *page) {
			p.linef("%s", words.Sentence(run.Problem))
			p.linef("%s %s is paused in step %s. Repair the cause, then continue:", run.Verb(), run.ID, run.Step)
			p.options(run)
		}), printedError{exitFailed})
	}
	done := works(&run)
	err := a.printResult(run, func(p *page) {
		if !done {
			return
		}
		if run.State == plan.Running { // an old site may be down for days
			p.linef("Copies of the data are still missing: %s. The run continues to make them:", run.Problem)
			p.linef("  pharos plan status %s", run.ID)
		} else if run.Problem != "" {
			p.linef("%s", words.Sentence(run.Problem))
		}
		p.linef("%s Report: pharos plan report %s", p.paint(green, "Done."), run.ID)
	})
	switch {
	case err != nil, done:
		return err
	case run.State == plan.Partial, run.State == plan.Running:
		return &partialError{cmp.Or(incompleteSteps(run), run.Problem) + ". Report: pharos plan report " + run.ID}
	}
	return fmt.Errorf("%s %s was %s: %s", run.Verb(), run.ID, run.State, run.Problem)
}

// incompleteSteps describes the steps that were skipped or not completed everywhere.
func incompleteSteps(run plan.Run) string {
	var list []string
	for _, s := range run.Steps {
		if s.Result != "ok" && s.Result != "" {
			list = append(list, fmt.Sprintf("%s %s: %s", s.Step, s.Result, s.Evidence))
		}
	}
	return strings.Join(list, "; ")
}
