package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/plan"
	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/safeguard/supervise"
)

// checkTimeout limits the time for which the slow check of one plan delays the confirmation of an unplanned move.
const checkTimeout = 30 * time.Second

// startGroup starts the runs of a group, or their dry run, and shows their progress.
func (a *app) startGroup(ctx context.Context, c *api.Client, f runFlags) error {
	if !f.dryRun {
		g, err := c.StartGroup(ctx, f.Request)
		if err != nil {
			return mayBeApplied(err)
		}
		return a.followGroup(ctx, c, g.ID, answering)
	}
	forecast, err := c.DryRunGroup(ctx, f.Request)
	for i, one := range forecast.Plans {
		if err == nil && one.Comparing != nil && one.LeftOut == "" {
			forecast.Plans[i], err = a.completeDryRun(ctx, c, one.Request)
		}
	}
	if err != nil {
		return err
	}
	if err := a.printResult(forecast, func(p *page) { p.groupForecast(forecast) }); err != nil || len(forecast.Obstacles()) == 0 {
		return err
	}
	return printedError{exitFailed}
}

// selectGroup returns the run of a group that the arguments name. Without arguments, it is that of the run that
// fallback returns. It reports whether there is such a run.
func selectGroup(ctx context.Context, c *api.Client, args []string, fallback func(api.Plans) *plan.Run) (plan.GroupRun, bool) {
	all, _ := c.Plans(ctx) // the caller then asks for a single run, and gets the error
	if len(args) > 0 {
		return plan.FindGroupRun(all.Runs, args[0])
	}
	if r := fallback(all); r != nil && r.Group != nil {
		return plan.FindGroupRun(all.Runs, r.Group.ID)
	}
	return plan.GroupRun{}, false
}

// onlyOpenGroup returns any run that has not ended, if all such runs belong to the same run of a group; else nil.
func onlyOpenGroup(all api.Plans) *plan.Run {
	open := slices.DeleteFunc(slices.Clone(all.Runs), func(r plan.Run) bool { return r.State.Final() })
	if groups := plan.GroupRuns(open); len(groups) != 1 || len(groups[0].Runs) != len(open) {
		return nil
	}
	return &open[0]
}

// groupDisplay follows the runs of a group.
type groupDisplay struct {
	*app
	client  *api.Client
	answers *bufio.Reader
	lines   *groupLines
	// asking is the time since which a run has asked a question that was not shown, or zero.
	asking time.Time
	// attended is the last time at which all runs had an owner.
	attended time.Time
}

// followGroup prints the steps of all runs as they end, and asks for confirmations.
func (a *app) followGroup(ctx context.Context, c *api.Client, id string, role attendance) error {
	d := groupDisplay{app: a, client: c, answers: bufio.NewReader(os.Stdin), lines: newGroupLines(a.page()), attended: time.Now()}
	var unconfirmed bool // at the last reading
	for ; ; supervise.Sleep(ctx, 200*time.Millisecond) {
		g, err := c.GroupRun(ctx, id)
		if ctx.Err() != nil && role == answering && unconfirmed {
			return a.declineGroup(ctx, c, id, nil)
		}
		if ctx.Err() != nil {
			a.errPage().linef("\nThe runs continue. To follow them: pharos plan status %s --watch", id)
			return ctx.Err()
		}
		if err != nil {
			return err
		}
		unconfirmed = groupUnanswered(g)
		if a.output != "json" {
			d.lines.update(g, time.Now())
		}
		if len(g.Questions()) > 0 && role == watching {
			a.errPage().linef("%s", listQuestion(g.Consequences(), g.Questions().Statements()))
			return stillWaits(id)
		}
		if err := d.attend(ctx, g); errors.Is(err, errNoAnswer) {
			return a.declineGroup(ctx, c, id, g.Questions())
		} else if err != nil {
			return err
		}
		if len(g.Questions()) == 0 && g.Settled {
			return a.endGroup(g)
		}
	}
}

// attend asks the question of the group, as soon as it is complete.
func (d *groupDisplay) attend(ctx context.Context, g plan.GroupRun) error {
	if i := slices.IndexFunc(g.Runs, func(r plan.Run) bool { return r.AwaitsOwner() }); i < 0 {
		d.attended = time.Now()
	} else if time.Since(d.attended) > reviewTimeout {
		return fmt.Errorf("node %s does not continue run %s: see pharos status, or run pharos plan resume %[2]s there", g.Runs[i].Owner, g.Runs[i].ID)
	}
	if len(g.Questions()) == 0 {
		d.asking = time.Time{}
		return nil
	}
	if d.asking.IsZero() {
		d.asking = time.Now()
	}
	if len(g.Checking()) > 0 && (g.Planned() && len(g.Missing) == 0 || time.Since(d.asking) < checkTimeout) {
		return nil
	}
	defer func() { d.asking, d.attended = time.Time{}, time.Now() }()
	return d.confirm(ctx, g)
}

// confirm shows the questions of all runs as one, and sends the answer.
func (d *groupDisplay) confirm(ctx context.Context, g plan.GroupRun) error {
	asked, least := g.Questions(), g.LeastApproved()
	d.errPage().linef("%s", listQuestion(g.Consequences(), asked.Statements()))
	if text := least.ApprovalText(); text != "" {
		d.errPage().linef("%s.", text)
	}
	yes, err := d.ask(ctx, d.answers, g.ID, least.MissingApprovals() > 0)
	if err != nil {
		return err
	}
	command := plan.GroupCommand{Action: "confirm", Questions: asked, SkipApprovals: d.decidesAlone}
	if !yes {
		command = plan.GroupCommand{Action: "abort", Questions: asked, Reason: "not confirmed"}
	}
	g, err = changeGroup(ctx, d.client, g, command)
	if isConflict(err) {
		d.errPage().linef("Not accepted: %v.", err)
		return nil // a question has changed: the caller asks again
	}
	if least = g.LeastApproved(); err != nil || !yes || least.MissingApprovals() == 0 || len(least.Approvals) == 0 {
		return err
	}
	err = d.printResult(g, func(p *page) { p.linef("%s: pharos plan resume %s", least.ApprovalText(), g.ID) })
	return errors.Join(err, printedError{exitFailed})
}

// declineGroup answers no for the runs of a group, like decline.
func (a *app) declineGroup(ctx context.Context, c *api.Client, id string, shown plan.Questions) error {
	ctx, stop := a.afterInterrupt(ctx)
	defer stop()
	keepsWaiting := func(r plan.Run) bool {
		return r.Question != nil && (len(r.Approvals) > 0 || r.State == plan.RollingBack)
	}
	for ; ; supervise.Sleep(ctx, 100*time.Millisecond) {
		g, err := c.GroupRun(ctx, id)
		if err != nil {
			return mayStillWait(id, err)
		}
		abort := plan.GroupCommand{Action: "abort", Questions: shown, Reason: "not confirmed"}
		first := groupUnanswered(g)
		if first {
			abort.Questions = g.Questions()
		}
		switch {
		case len(abort.Questions) == 0 && first:
			continue
		case g.Settled && len(g.Questions()) == 0:
			return a.endGroup(g)
		case len(abort.Questions) == 0, len(g.Questions()) == 0:
			return runContinues(id)
		case slices.ContainsFunc(g.Runs, keepsWaiting):
			return stillWaits(id)
		}
		switch g, err = changeGroup(ctx, c, g, abort); {
		case err == nil && !groupUnanswered(g): // otherwise, further runs are yet to ask
			return a.followGroup(ctx, c, id, watching)
		case err != nil && !isConflict(err):
			return mayStillWait(id, err)
		case err != nil && !first:
			return stillWaits(id)
		}
	}
}

// groupUnanswered reports whether runs of a group need their first confirmation, and none has got
// it.
func groupUnanswered(g plan.GroupRun) bool {
	answered := func(r plan.Run) bool { return len(r.Confirmed)+len(r.Approvals) > 0 }
	return slices.ContainsFunc(g.Runs, unanswered) && !slices.ContainsFunc(g.Runs, answered)
}

// changeGroup sends a command, and returns the runs when their owners have read it. It does not wait for an owner that is
// lost, or for approvals, which the owners only count.
func changeGroup(ctx context.Context, c *api.Client, before plan.GroupRun, command plan.GroupCommand) (plan.GroupRun, error) {
	changed, err := c.CommandGroup(ctx, before.ID, command)
	unread := func(now plan.Run) bool {
		approves := command.Action == "confirm" && now.Question != nil && now.Question.Terms != nil
		same := func(r plan.Run) bool { return r.ID == now.ID && r.Command == now.Command && r.State == now.State }
		return slices.Contains(changed, now.ID) && !approves && !now.State.Final() && slices.ContainsFunc(before.Runs, same)
	}
	for end := time.Now().Add(reviewTimeout); err == nil; supervise.Sleep(ctx, 200*time.Millisecond) {
		var g plan.GroupRun
		if g, err = c.GroupRun(ctx, before.ID); err == nil && (!slices.ContainsFunc(g.Runs, unread) || time.Now().After(end)) {
			return g, nil
		}
	}
	return before, err
}

// endGroup prints the result of the runs of a group, and returns its exit code as an error.
func (a *app) endGroup(g plan.GroupRun) error {
	works := func(r *plan.Run) bool { return r.State == plan.Done || r.Restored() }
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

// resumeGroup continues the paused runs of a group, and follows all.
func (a *app) resumeGroup(ctx context.Context, c *api.Client, g plan.GroupRun, skip bool) error {
	if skip {
		return usagef("--skip needs the run of one plan: see pharos plan status %s", g.ID)
	}
	if g.State.Final() {
		return fmt.Errorf("run %s has ended: %s", g.ID, g.State)
	}
	if g.State == plan.Paused {
		if _, err := changeGroup(ctx, c, g, plan.GroupCommand{Action: "resume"}); err != nil {
			return err
		}
	}
	return a.followGroup(ctx, c, g.ID, answering)
}

// abortGroup rolls back the runs of a group that have not begun their promotion.
func (a *app) abortGroup(ctx context.Context, c *api.Client, g plan.GroupRun, reason string) error {
	if _, err := changeGroup(ctx, c, g, plan.GroupCommand{Action: "abort", Reason: reason}); err != nil {
		return err
	}
	err := a.followGroup(ctx, c, g.ID, answering)
	if g, found := c.GroupRun(ctx, g.ID); found == nil && (g.State == plan.RolledBack || g.State == plan.Rejected) {
		if a.output != "json" {
			a.page().linef("The %s was rolled back: %s did not move.", g.Verb(), words.Count(g.Size(), "plan"))
		}
		return nil
	}
	return err
}
