package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"golang.org/x/term"

	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/plan"
	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/safeguard/supervise"
)

// confirm shows the question of a run, and sends the answer to it.
func (a *app) confirm(ctx context.Context, c *api.Client, run plan.Run, answers *bufio.Reader) error {
	a.errPage().linef("%s", questionText(*run.Question))
	a.errPage().lines(run.Prompt())
	yes, err := a.ask(ctx, answers, run.ID, run.Question.Terms != nil)
	if err != nil {
		return err
	}
	command := plan.Command{Run: run.ID, Action: "confirm", Question: run.Question, SkipApprovals: a.decidesAlone && run.Question.Terms != nil}
	if !yes {
		command = plan.Command{Run: run.ID, Action: "abort", Question: run.Question, Reason: "not confirmed"}
	}
	send := a.command
	if command.Action == "confirm" && run.Question.Terms != nil {
		send = a.approve
	}
	if err = send(ctx, c, run, command); isConflict(err) {
		return nil // the question has changed: the caller asks again
	}
	return err
}

// errNoAnswer is the error of a question that Ctrl-C or the end of the input has ended.
var errNoAnswer = errors.New("no answer")

// decline answers no after errNoAnswer, and prints the end of the run. shown is the question that
// the operator has left, or nil. A run that is still checking gets the answer as soon as it asks
// its first question.
func (a *app) decline(ctx context.Context, c *api.Client, id string, shown *plan.Question) error {
	ctx, stop := a.afterInterrupt(ctx)
	defer stop()
	for {
		run, err := findRun(ctx, c, id)
		if err != nil {
			return mayStillWait(id, err)
		}
		abort := plan.Command{Run: id, Action: "abort", Question: shown, Reason: "not confirmed"}
		if unanswered(run) { // its first question can change with each check
			abort.Question = run.Question
		}
		switch {
		case abort.Question == nil && unanswered(run):
			supervise.Sleep(ctx, 100*time.Millisecond)
			continue
		case abort.Question == nil, run.Question == nil: // another operator has answered
			return a.leaveRun(run)
		case len(run.Approvals) > 0, run.State == plan.RollingBack: // a no would discard approvals, and can't end a rollback
			return stillWaits(id)
		}
		switch err := a.command(ctx, c, run, abort); {
		case err == nil:
			return a.followRun(ctx, c, id, watching)
		case !isConflict(err):
			return mayStillWait(id, err)
		case !unanswered(run): // the run asks another question by now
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

// leaveRun returns the result of a run that has ended, or the error of a command that no longer
// follows it.
func (a *app) leaveRun(run plan.Run) error {
	if run.State.Final() {
		return a.endRun(run)
	}
	return runContinues(run.ID)
}

func runContinues(id string) error {
	return fmt.Errorf("run %s needs no answer by now. To follow it: pharos plan status %[1]s --watch", id)
}

func mayStillWait(id string, err error) error {
	return fmt.Errorf("not confirmed, but run %s may still wait: %w. To end it: pharos plan abort %[1]s", id, err)
}

// unanswered reports whether a run needs a first confirmation, and has neither that nor an
// approval.
func unanswered(r plan.Run) bool {
	asks := r.State == plan.Requested || r.State == plan.Running && r.Step == plan.StepCheck && !r.Planned()
	return asks && len(r.Confirmed)+len(r.Approvals) == 0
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

// approve sends an approval. If the run needs more, it says so and returns an error.
func (a *app) approve(ctx context.Context, c *api.Client, run plan.Run, command plan.Command) error {
	if err := c.CommandPlan(ctx, command); err != nil {
		return err
	}
	run, err := findRun(ctx, c, run.ID)
	if err != nil || run.MissingApprovals() == 0 || len(run.Approvals) == 0 { // without approvals, the question has changed
		return err
	}
	err = a.printResult(run, func(p *page) { p.linef("%s: pharos plan resume %s", run.ApprovalText(), run.ID) })
	return errors.Join(err, printedError{exitFailed})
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
