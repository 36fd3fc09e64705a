package plan

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/safeguard/supervise"
)

// lostSourceTimeout limits the program of the hook fence in unplanned runs.
const lostSourceTimeout = 10 * time.Second

// The pause after a program has failed doubles with each failure, between these limits.
const (
	firstHookBackoff = 100 * time.Millisecond
	maxHookBackoff   = 5 * time.Second
)

// Hook is a program that runs before a step makes its own change. It must allow repeated calls.
type Hook struct {
	Exec    []string      // program and arguments; {from} and {to} are replaced by sites; nil if there is none
	Undo    []string      // for a rollback; nil if there is none
	Timeout time.Duration // for each call
}

// hooks is the resource that starts applications at the target, and stops them at the source.
type hooks struct {
	*execution
	started   bool      // the program of the hook start has succeeded
	stopped   bool      // the program of the hook fence has run
	stopError error     // why applications may still run; nil if that program has succeeded for all sites
	failedAt  time.Time // when that program has failed; zero if it has not

	failures map[string]hookFailure // by program, until it succeeds
}

// hookFailure delays the next call of a program.
type hookFailure struct {
	at      time.Time
	backoff time.Duration
}

func newHooks(x *execution) resource {
	return &hooks{execution: x, failures: map[string]hookFailure{}}
}

func (h *hooks) action(s Step) *action {
	switch {
	case s == StepStart && len(h.plan.Start.Exec) > 0:
		return &action{check: h.offerStart, apply: h.start, revert: h.undoStart}
	case s == StepFence && len(h.plan.Fence.Exec) > 0:
		return &action{check: h.checkStopped, apply: h.stop, revert: h.undoStop}
	}
	return nil
}

func (h *hooks) assess(context.Context, policy.Status) (assessment, error) {
	a, key := assessment{needed: len(h.plan.Start.Exec) > 0}, "plans."+h.plan.Name+".hooks."
	a.obstacles = slices.Concat(h.unusable(key+"start.exec", h.plan.Start.Exec), h.unusable(key+"start.undo", h.plan.Start.Undo),
		h.unusable(key+"fence.exec", h.plan.Fence.Exec), h.unusable(key+"fence.undo", h.plan.Fence.Undo))
	return a, nil
}

func (h *hooks) prefer(_ context.Context, sites []policy.SiteID) []policy.SiteID { return sites }

func (h *hooks) close() {}

// offerStart lets the program run only if the step's condition is not met. After a restore it always
// runs: the load balancers may have stayed up while the hook fence stopped the applications.
func (h *hooks) offerStart(context.Context) Condition {
	c := Condition{Met: true, Change: "run " + h.commandLine(h.plan.Start.Exec)}
	if !h.started && (len(h.run.Restores) > 0 || h.run.inPlace()) {
		c.Met, c.Text = false, "the applications are not started"
	}
	return c
}

func (h *hooks) start(ctx context.Context) error {
	err := h.runHook(ctx, h.plan.Start.Exec, h.plan.Start.Timeout)
	h.started = h.started || err == nil
	return err
}

func (h *hooks) undoStart(ctx context.Context) Condition {
	r := h.run.record(StepStart)
	if r == nil || !r.Changed || len(h.plan.Start.Undo) == 0 {
		return Condition{Met: true}
	}
	if err := h.runHook(ctx, h.plan.Start.Undo, h.plan.Start.Timeout); err != nil {
		return unchecked(err)
	}
	return Condition{Met: true, Text: h.commandLine(h.plan.Start.Undo) + " has run"}
}

func (h *hooks) checkStopped(context.Context) Condition {
	switch {
	case !h.stopped:
		return Condition{Text: "applications at the source are running", Change: "stop them, and block writes"}
	case h.askStopped() != nil:
		return *h.askStopped()
	case h.stopError != nil:
		return Condition{Met: true, Partial: true, remarks: []string{"Applications there may still run: " + h.stopError.Error()}}
	}
	return Condition{Met: true}
}

// askStopped returns the question of a restore in place whose hook fence has failed, or nil. Its applications would go on
// with the former data.
func (h *hooks) askStopped() *Condition {
	if h.failedAt.IsZero() || !h.run.inPlace() {
		return nil
	}
	stopped := Statement{Instance: Instance{"the application", h.run.To}, Fault: "hooks.fence has failed", Since: h.failedAt}
	return h.ask(Question{Statements: []Statement{stopped}, Warnings: []string{words.OneLine(h.stopError.Error())}})
}

// stop runs the program of the hook fence. Nothing else is fenced while that leaves a question open.
func (h *hooks) stop(ctx context.Context) error {
	if !h.stopped {
		if err := h.runFence(ctx); err != nil {
			return err
		}
	}
	if h.askStopped() != nil {
		return errInProgress
	}
	return nil
}

// runFence returns an error if the program must be repeated. An unplanned run tries only once, because the program may
// not reach a lost source.
func (h *hooks) runFence(ctx context.Context) error {
	absent := h.absent(ctx)
	err := h.runHook(ctx, h.plan.Fence.Exec, h.fenceTimeout(h.sourceMayBeLost(ctx)))
	if err != nil && (h.run.Planned() || ctx.Err() != nil) {
		return err
	}
	if err != nil {
		h.failedAt = time.Now().UTC()
	}
	if len(absent) > 0 && slices.ContainsFunc(h.plan.Fence.Exec, func(arg string) bool { return strings.Contains(arg, "{from}") }) {
		err = fmt.Errorf("the hook has left out %s, which is unreachable", words.Join(absent, ", "))
	}
	h.stopped, h.stopError = true, err
	if err != nil {
		h.log.Warn("the hook fence has not stopped all applications", "error", err)
	}
	return nil
}

// sourceMayBeLost reports whether the run must expect that the hook fence hangs.
func (h *hooks) sourceMayBeLost(ctx context.Context) bool {
	if !h.run.inPlace() {
		return !h.run.Planned()
	}
	status, _ := h.cluster.State(ctx) // fails only while the node stops
	return overlap(h.run.From, unreachableSites(status))
}

func (h *hooks) undoStop(ctx context.Context) Condition {
	if len(h.plan.Fence.Undo) == 0 {
		return Condition{Met: true}
	}
	mayBeLost := !h.run.Planned() && h.run.Blocked.IsZero() // the program may not reach the source
	switch err := h.runHook(ctx, h.plan.Fence.Undo, h.fenceTimeout(mayBeLost)); {
	case err == nil:
		return Condition{Met: true}
	case mayBeLost: // an earlier owner may have run the hook, and sent no record of that
		return Condition{Met: true, Text: "applications at the source may still be stopped: " + err.Error()}
	default:
		return unchecked(err)
	}
}

func (h *hooks) fenceTimeout(sourceLost bool) time.Duration {
	if sourceLost {
		return min(h.plan.Fence.Timeout, lostSourceTimeout)
	}
	return h.plan.Fence.Timeout
}

// commandLine returns a program with its arguments for the first site that the services leave.
func (h *hooks) commandLine(program []string) string {
	return strings.Join(h.arguments(program, h.run.From[0], h.run.To), " ")
}

// absent returns the sites that the services leave, and that are down with the consent of an operator.
func (h *hooks) absent(ctx context.Context) []policy.SiteID {
	if len(h.run.Confirmed) == 0 {
		return nil
	}
	status, _ := h.cluster.State(ctx) // fails only while the node stops
	return slices.DeleteFunc(h.run.absentSites(status), func(s policy.SiteID) bool { return !slices.Contains(h.run.From, s) })
}

// runHook runs the program of a hook. If that has failed before, it first waits for the backoff.
func (h *hooks) runHook(ctx context.Context, program []string, timeout time.Duration) error {
	name := strings.Join(program, " ")
	last, failed := h.failures[name]
	if failed && !supervise.Sleep(ctx, time.Until(last.at.Add(last.backoff))) {
		return ctx.Err()
	}
	err := h.runForSites(ctx, program, timeout)
	if err == nil {
		delete(h.failures, name)
	} else {
		h.failures[name] = hookFailure{time.Now(), min(max(2*last.backoff, firstHookBackoff), maxHookBackoff)}
	}
	return err
}

// runForSites runs a program. If its arguments have {from}, it runs for all sites that the
// services leave, at the same time. It leaves out the absent sites.
func (h *hooks) runForSites(ctx context.Context, program []string, timeout time.Duration) error {
	limited, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	var all supervise.WaitGroup
	absent := h.absent(ctx)
	sites := slices.DeleteFunc(slices.Clone(h.run.From), func(s policy.SiteID) bool { return slices.Contains(absent, s) })
	failed := make([]error, len(sites))
	for i, from := range sites {
		argv := h.arguments(program, from, h.run.To)
		if i > 0 && slices.Equal(argv, h.arguments(program, sites[0], h.run.To)) {
			break
		}
		all.Go(ctx, func() {
			failed[i] = h.runProgram(limited, argv)
			if failed[i] != nil && ctx.Err() == nil && limited.Err() != nil {
				failed[i] = fmt.Errorf("%s did not end within %s", strings.Join(argv, " "), timeout)
			}
		})
	}
	all.Wait()
	return errors.Join(failed...)
}
