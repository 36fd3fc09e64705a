package drill

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"github.com/scloudstack/pharos/drill/sandbox"
	"github.com/scloudstack/pharos/plan"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/safeguard/supervise"
)

const (
	maxText     = 1500 // characters of the evidence of a step; an entry has at most 64 KiB
	saveTimeout = 5 * time.Second
	retryPause  = time.Second
)

// execution is a drill on its node. Only its goroutine uses the fields, except for cancel and ended.
type execution struct {
	cfg     Config
	plan    *Plan // nil if this node has no such drill
	cluster Cluster
	log     *slog.Logger
	run     plan.Run
	cancel  context.CancelCauseFunc
	ended   atomic.Bool

	box      *sandbox.Sandbox // nil before the step check has created it
	restores []*restore
	// uncounted is the time spent on work that a real run does not have.
	uncounted time.Duration
}

func newExecution(cfg Config, cluster Cluster, r plan.Run, log *slog.Logger) *execution {
	x := &execution{cfg: cfg, cluster: cluster, log: log, run: r}
	x.run.Steps, x.run.Drill = slices.Clone(r.Steps), new(*r.Drill) // readers share them
	if p := cfg.Find(r.Plan); p != nil && p.Node == cfg.Node {
		x.plan = p
	}
	return x
}

// execute takes a drill from any state to its end. ctx ends when it is canceled, and node when the node stops.
func (x *execution) execute(ctx, node context.Context) {
	defer x.closeSandbox() // also after a panic
	switch d := x.run.Drill; {
	case d.Result != "": // the node has ended in the step clean, or before it
	case len(x.run.Steps) > 0:
		x.endStep("", errors.New("the node has crashed or was killed"))
	case x.plan == nil:
		x.refuse(node, canceled{fmt.Errorf("the configuration of %s has no such drill for it", x.cfg.Node)})
		return
	case time.Since(x.run.Started) > requestLife:
		x.refuse(node, errLate)
		return
	default:
		// Another node may have written the request, and this node signs the rest: only its own configuration counts.
		q := x.run
		x.run = newRecord(x.plan, Request{Author: q.Author, Reason: q.Reason, At: d.Time, AsOf: d.AsOf, Keep: d.Keep}, q.Started)
		x.run.ID, x.run.PreviousDrill = q.ID, q.PreviousDrill
		x.rehearse(ctx)
		x.keep(ctx)
	}
	x.clean(node)
}

// refuse ends a drill that has not begun. It deletes nothing, because a request can name any folder.
func (x *execution) refuse(ctx context.Context, reason canceled) {
	x.decide(reason)
	x.run.State, x.run.Ended = x.run.Drill.Result, time.Now()
	_ = x.save(ctx) // otherwise the manager begins it again
}

// rehearse runs the steps before clean, and sets the result.
func (x *execution) rehearse(ctx context.Context) {
	start, verify := x.start, x.verify
	if len(x.plan.Parts) > 0 {
		start, verify = x.startParts, x.verifyParts
	}
	for i, step := range []func(context.Context) (string, error){x.check, x.sync, start, verify} {
		x.beginStep(sequence[i])
		evidence, err := "", x.save(ctx) // after a crash, only the record leads to the folder
		if err == nil {
			evidence, err = step(ctx)
		}
		x.endStep(evidence, cmp.Or(context.Cause(ctx), err))
		if x.run.Drill.Result != "" {
			return
		}
	}
	x.run.Drill.Recovery = max(time.Millisecond, lastStep(x.run).Ended.Sub(x.run.Steps[0].Started)-x.uncounted)
	x.decide(nil)
}

func (x *execution) beginStep(s plan.Step) {
	x.run.Step, x.run.Steps = s, append(x.run.Steps, plan.StepRecord{Step: s, Started: time.Now()})
}

// endStep records the end of the current step. An error also ends the drill.
func (x *execution) endStep(evidence string, err error) {
	s := &x.run.Steps[len(x.run.Steps)-1]
	s.Result, s.Evidence, s.Ended = "ok", printable(evidence), time.Now()
	switch _, is := errors.AsType[canceled](err); {
	case is:
		s.Result, s.Evidence = "skipped", printable(err.Error())
		x.decide(err)
	case err != nil:
		s.Result, s.Evidence = "failed", printable(err.Error())
		x.decide(fmt.Errorf("step %s: %w", s.Step, err))
	}
}

// decide sets the result: passed if err is nil.
func (x *execution) decide(err error) {
	d := x.run.Drill
	d.Result, d.Decided = plan.Done, time.Now()
	if err != nil {
		d.Result, x.run.Problem = plan.DrillFailed, printable(err.Error())
	}
	if _, is := errors.AsType[canceled](err); is {
		d.Result, d.Interrupted = plan.DrillCanceled, errors.Is(err, errStopping) || errors.Is(err, errLate)
	}
	x.log.Info("drill "+x.run.DrillResult(), "problem", x.run.Problem)
}

// printable makes text from the sandbox fit for an entry and a terminal.
func printable(text string) string {
	return fmt.Sprintf("%.*s", maxText, policy.Printable(words.OneLine(text)))
}

// keep waits as long as the operator has asked for, also after a failure.
func (x *execution) keep(ctx context.Context) {
	if d := x.run.Drill; d.Keep > 0 && x.box != nil && ctx.Err() == nil {
		d.KeptUntil, x.run.Step = time.Now().Add(d.Keep), plan.StepClean
		_ = x.save(ctx) // the step clean stores the result again
		supervise.Sleep(ctx, d.Keep)
	}
}

func (x *execution) closeSandbox() {
	for _, r := range x.machines() {
		r.guest.close()
	}
	if x.box != nil {
		x.box.Close()
		x.box = nil
	}
}

// clean removes the drill, and ends its record when nothing is left. If the node stops before
// that, it continues after its next start.
func (x *execution) clean(node context.Context) {
	x.closeSandbox()
	if lastStep(x.run).Step != plan.StepClean {
		x.beginStep(plan.StepClean)
	}
	_ = x.save(node) // the drill may have filled the disk, so this must not stop it
	for {
		err := errors.Join(x.removeMachines(node), sandbox.Clean(Folder(x.run)))
		if s := &x.run.Steps[len(x.run.Steps)-1]; err == nil {
			kinds := "process, file or network"
			if len(x.run.Drill.Machines) > 0 {
				kinds = "machine, volume, " + kinds
			}
			x.endStep("no "+kinds+" of the drill is left", nil)
			x.run.State, x.run.Ended = x.run.Drill.Result, time.Now()
			if x.save(node) == nil {
				return
			}
		} else if text := printable(err.Error()); text != s.Evidence {
			s.Evidence = text
			_ = x.save(node)
		}
		if !supervise.Sleep(node, retryPause) {
			return
		}
	}
}

// save stores the next version of the record, also after ctx has ended.
func (x *execution) save(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), saveTimeout)
	defer cancel()
	x.run.Version++
	if err := x.cluster.Store(ctx, x.run); err != nil {
		x.log.Error("the record of a drill can't be stored", "error", err)
		return fmt.Errorf("store the record: %w", err)
	}
	return nil
}
