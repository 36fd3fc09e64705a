package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/signal"
	"slices"
	"strings"
	"syscall"
	"time"

	"golang.org/x/term"

	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/plan"
	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/safeguard/supervise"
)

// confirm shows the questions of all runs as one, and sends the answer. If the runs need further approvals, it says
// so and returns an error.
func (f *follower) confirm(ctx context.Context, g plan.GroupRun) error {
	f.errPage().question(g)
	needsApprovals := g.LeastApproved().MissingApprovals() > 0
	yes, err := f.ask(ctx, f.answers, g.ID, needsApprovals)
	if err != nil {
		return err
	}
	command := plan.GroupCommand{Action: "confirm", Questions: g.Questions(), SkipApprovals: f.decidesAlone && needsApprovals}
	if !yes {
		command = refusal(g.Questions())
	}
	g, err = changeRuns(ctx, f.client, g, command)
	if isConflict(err) {
		f.errPage().linef("Not accepted: %v.", err)
		return nil // a question has changed: the caller asks again
	}
	least := g.LeastApproved()
	awaitsOthers := least.MissingApprovals() > 0 && len(least.Approvals) > 0 // without approvals, the question has changed
	if err != nil || !yes || !awaitsOthers {
		return err
	}
	if f.output == "json" {
		err = f.printRuns(g, nil, nil)
	} else {
		f.page().linef("%s: pharos plan resume %s", least.ApprovalText(), g.ID)
	}
	return errors.Join(err, printedError{exitFailed})
}

// refusal returns the command that answers questions with no.
func refusal(asked plan.Questions) plan.GroupCommand {
	return plan.GroupCommand{Action: "abort", Questions: asked, Reason: "not confirmed"}
}

// question prints the questions of runs as one.
func (p *page) question(g plan.GroupRun) {
	p.linef("%s", listQuestion(g.Consequences(), g.Questions().Statements()))
	p.lines(g.Prompt())
}

// errNoAnswer is the error of a question that Ctrl-C or the end of the input has ended.
var errNoAnswer = errors.New("no answer")

// decline answers no after errNoAnswer, and prints the end of the runs. shown are the questions that
// the operator has left, or nil. A run that is still checking gets the answer as soon as it asks
// its first question.
func (a *app) decline(ctx context.Context, c *api.Client, id string, shown plan.Questions) error {
	ctx, stop := a.afterInterrupt(ctx)
	defer stop()
	keepsWaiting := func(r plan.Run) bool { // a no would discard approvals, and can't end a rollback
		return r.Question != nil && (len(r.Approvals) > 0 || r.State == plan.RollingBack)
	}
	for ; ; supervise.Sleep(ctx, 100*time.Millisecond) {
		g, err := c.Run(ctx, id)
		if err != nil {
			return mayStillWait(id, err)
		}
		asked, first := shown, unanswered(g)
		if first { // the first question can change with each check
			asked = g.Questions()
		}
		switch {
		case len(asked) == 0 && first:
			continue
		case g.Settled && len(g.Questions()) == 0:
			return a.endRuns(g)
		case len(asked) == 0, len(g.Questions()) == 0: // another operator has answered
			return fmt.Errorf("run %s needs no answer by now. To follow it: pharos plan status %[1]s --watch", id)
		case slices.ContainsFunc(g.Runs, keepsWaiting):
			return stillWaits(id)
		}
		switch g, err = changeRuns(ctx, c, g, refusal(asked)); {
		case err == nil && !unanswered(g): // otherwise, further runs are yet to ask
			return a.followRun(ctx, c, id, watching)
		case err != nil && !isConflict(err):
			return mayStillWait(id, err)
		case err != nil && !first: // the run asks another question by now
			return stillWaits(id)
		}
	}
}

// afterInterrupt returns a context for the answer no. It outlasts the first Ctrl-C, but not a
// second one.
func (a *app) afterInterrupt(ctx context.Context) (context.Context, context.CancelFunc) {
	a.errPage().linef("No answer means no.")
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), reviewTimeout)
	ctx, stop := signal.NotifyContext(ctx, os.Interrupt)
	return ctx, func() { stop(); cancel() }
}

func mayStillWait(id string, err error) error {
	return fmt.Errorf("not confirmed, but run %s may still wait: %w. To end it: pharos plan abort %[1]s", id, err)
}

// unanswered reports whether runs need their first confirmation, and none has got that or an approval.
func unanswered(g plan.GroupRun) bool {
	asks := func(r *plan.Run) bool {
		checksLoss := r.State == plan.Running && r.Step == plan.StepCheck && !r.Planned()
		return r.State == plan.Requested || checksLoss
	}
	answered := func(r *plan.Run) bool { return len(r.Confirmed)+len(r.Approvals) > 0 }
	return g.Count(asks) > 0 && g.Count(answered) == 0
}

func stillWaits(id string) error {
	return fmt.Errorf("run %s waits for the confirmation: pharos plan resume %[1]s", id)
}

// isConflict reports whether the node has rejected a command because the run has changed.
func isConflict(err error) bool {
	refused, is := errors.AsType[*api.Error](err)
	return is && refused.Status == http.StatusConflict
}

// ask reads the answer to the question of a run, or returns errNoAnswer. With strict, it accepts
// only yes and no: a slip must not discard the approvals of others.
func (a *app) ask(ctx context.Context, answers *bufio.Reader, id string, strict bool) (yes bool, err error) {
	a.errPage().prompt("Confirm (yes/no)? ")
	ctx, stop := signal.NotifyContext(ctx, syscall.SIGHUP) // the terminal is closed
	defer stop()
	answer, err := readLine(ctx, answers)
	if err != nil || !term.IsTerminal(int(os.Stdin.Fd())) {
		a.errPage().linef("") // a terminal shows the line break of the answer
	}
	answer = strings.TrimSpace(answer)
	if err != nil && answer == "" { // the last line needs no line break
		return false, errNoAnswer
	}
	if strict && answer != "yes" && answer != "no" {
		return false, fmt.Errorf("found %q, expected yes or no. The run still waits: pharos plan resume %s", answer, id)
	}
	return answer == "yes", nil
}

// readLine returns the next line, or an error if ctx ends first, as after Ctrl-C.
func readLine(ctx context.Context, from *bufio.Reader) (string, error) {
	type result struct {
		line string
		err  error
	}
	read := make(chan result, 1)
	go func() {
		line, err := from.ReadString('\n')
		read <- result{line, err}
	}()
	select {
	case r := <-read:
		return r.line, r.err
	case <-ctx.Done():
		return "", ctx.Err()
	}
}

func questionText(q plan.Question) safeText { return listQuestion(q.Consequences(), q.Statements) }

func listQuestion(consequences []string, statements []plan.Statement) safeText {
	return safeText(words.Join(words.Each(plan.QuestionLines(consequences, statements), oneLine), "\n"))
}
