package restorer

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"time"

	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/replication"
	"github.com/scloudstack/pharos/replication/meter"
	"github.com/scloudstack/pharos/safeguard/safepath"
	"github.com/scloudstack/pharos/safeguard/supervise"
)

const (
	firstRetry = time.Second
	lastRetry  = 30 * time.Second
	maxError   = 1000 // characters in the node report
)

// desired is the desired state of a place.
type desired struct {
	dataset replication.Dataset
	at      replication.RestorePlace // zero if the place is no longer configured
	task    Task                     // zero if there is none
	known   bool                     // false until the tasks are known
}

// target returns the path or the machine that the place replaces; "" if it is no longer configured.
func (d desired) target() string {
	if m := d.dataset.Machine(); m != nil {
		return "machine " + m.Name
	}
	return d.at.Path
}

// place restores one dataset.
type place struct {
	r        *Restorer
	name     string // of the dataset
	log      *slog.Logger
	wake     chan struct{} // the desired state has changed
	measure  chan struct{} // there is new former data
	exported chan struct{} // there is a new export
	asked    chan struct{} // there is a new trial

	processor string // the last machine.ProcessorTrial that has started; only answerTrials uses it

	// r.mu guards these fields. Only work changes the journal, so it reads it without the lock.
	want      desired
	journal   journal
	progress  *meter.Progress    // nil unless data is being prepared
	cancel    context.CancelFunc // ends the preparation; nil like progress
	turn      *turn              // nil unless it restores, or waits for that
	failure   failure
	stopped   stopState
	inspected string // the target that facts describes
	facts     facts
	trials    []Trial
	results   []TrialResult      // one for each of trials
	tried     replication.Choice // of the last trial
	inactive  string             // Status.InactiveUnit, as of the last trial
	former    []FormerData
	waiting   string             // see Boot
	exports   map[string]*export // by ID
}

// failure describes the failed attempts in a row.
type failure struct {
	count int
	since time.Time
	last  string
}

// update derives the desired state from the configuration and the tasks. The caller holds r.mu.
func (p *place) update() {
	cfg, before := p.r.cfg, p.want
	p.want = desired{known: p.r.known}
	d, _ := cfg.Find(p.name) // an unknown dataset has no places
	if at, there := d.PlaceAt(cfg.Site); there && at.Node == cfg.Node {
		p.want.dataset, p.want.at = d, at
		if i := slices.IndexFunc(p.r.tasks, func(t Task) bool { return t.Dataset == p.name && t.Site == at.Site }); i >= 0 {
			p.want.task = p.r.tasks[i]
		}
	}
	same := p.want.task.Run == before.task.Run && p.want.task.Equal(before.task.Choice) && p.want.target() == before.target()
	if !same && p.cancel != nil {
		p.cancel()
	}
	stepChanged := p.want.task.Install != before.task.Install || p.want.task.Start != before.task.Start
	if !same || stepChanged || p.want.known != before.known {
		signal(p.wake)
	}
	p.r.moved.Broadcast()
}

func (p *place) locked(f func()) {
	p.r.mu.Lock()
	defer p.r.mu.Unlock()
	f()
	p.r.moved.Broadcast()
}

func (p *place) desired() desired {
	p.r.mu.Lock()
	defer p.r.mu.Unlock()
	return p.want
}

// work reconciles the place with its desired state until ctx ends.
func (p *place) work(ctx context.Context) {
	for {
		err := p.reconcile(ctx)
		if ctx.Err() != nil || !supervise.SleepOrWake(ctx, cmp.Or(p.noteResult(err), supervise.Forever), p.wake) {
			return
		}
	}
}

// noteResult records the result of an attempt, and returns the time until the next; 0 if it has succeeded.
func (p *place) noteResult(err error) time.Duration {
	var next failure
	p.locked(func() {
		if err != nil {
			next = failure{p.failure.count + 1, p.failure.since, shorten(err)}
		}
		if next.count == 1 {
			next.since = time.Now()
		}
		p.failure = next
	})
	p.r.changed()
	if err == nil {
		return 0
	}
	p.log.Warn("restore failed", "run", p.journal.Run, "error", err)
	return min(firstRetry<<min(next.count-1, 10), lastRetry)
}

func shorten(err error) string { return fmt.Sprintf("%.*s", maxError, words.OneLine(err.Error())) }

// reconcile does all that the desired state needs now.
func (p *place) reconcile(ctx context.Context) error {
	want := p.desired()
	if p.journal.Phase == Installing && p.journal.Machine != nil {
		if err := p.resumeMachine(ctx, want); err != nil {
			return err
		}
	} else if p.journal.Phase == Installing {
		// A program start that fails must not block the restore that is meant to repair it.
		replaced := want.task.Run != "" && !p.journal.isFor(want)
		if err := p.resume(ctx, want.at, !replaced); err != nil {
			return err
		}
	}
	if !want.known {
		return nil
	}
	if !p.journal.isFor(want) {
		if err := p.abandon(ctx, want); err != nil || want.task.Run == "" {
			return err
		}
		if err := p.begin(want); err != nil {
			return err
		}
	}
	if p.journal.Machine != nil {
		return p.advanceMachine(ctx, want)
	}
	if p.journal.Phase == Installed {
		return nil
	}
	if err := p.prepare(ctx, want); err != nil {
		return err
	}
	if want = p.desired(); !want.task.Install || !p.journal.isFor(want) { // the preparation may have taken hours
		return nil
	}
	return p.install(ctx, want.at)
}

// begin starts the journal of a task.
func (p *place) begin(want desired) error {
	if m := want.dataset.Machine(); m != nil {
		return p.beginMachine(want, m)
	}
	// A link usually leads to another volume, where the restored data belongs too.
	path, err := safepath.Resolve(want.at.Path)
	if err != nil {
		return err
	}
	j := journal{Run: want.task.Run, Choice: want.task.Choice, Configured: want.at.Path, Path: path, Phase: Preparing}
	for _, left := range pathsBeside(path, preparedInfix+j.Run) { // its journal is lost, so its content is not known
		if rest := strings.TrimPrefix(left, j.prepared()); rest != "" && rest[0] != '.' {
			continue // of another run
		}
		if err := safepath.RemoveAll(left); err != nil {
			return err
		}
	}
	if want.dataset.DatabaseName() == "" {
		j.Secret = p.r.secret()
	}
	return p.save(j)
}

// prepare makes the data ready, unless it is. It returns nil if the task has changed meanwhile.
func (p *place) prepare(ctx context.Context, want desired) error {
	j := p.journal
	if j.Phase != Preparing {
		if there, err := exists(j.prepared()); there || err != nil {
			return err
		}
		j.Phase, j.Vacated, j.Placed = Preparing, false, false // somebody has deleted it
		if err := p.save(j); err != nil {
			return err
		}
	}
	attempt, cancel := context.WithCancel(ctx)
	defer cancel()
	progress := &meter.Progress{Started: time.Now()}
	p.locked(func() {
		p.progress, p.cancel = progress, cancel
		if !j.isFor(p.want) {
			cancel()
		}
	})
	defer p.locked(func() { p.progress, p.cancel = nil, nil })
	var result replication.Prepared
	err := p.inTurn(attempt, func(ctx context.Context) (err error) {
		ctx = supervise.OnProgress(ctx, func() { progress.Steps.Add(1) })
		result, err = p.r.prepare(want.dataset, ctx, j.Choice, j.prepared(), progress)
		return err
	})
	if attempt.Err() != nil && !j.isFor(p.desired()) {
		return nil
	} else if err != nil {
		return err
	}
	for _, text := range result.Warnings { // the record of a run has only the first ones
		p.log.Warn("restored with a warning", "run", j.Run, "warning", text)
	}
	j.Phase, j.Result = Prepared, result
	return p.save(j)
}

// abandon removes the prepared data and the journal of a task that was not installed.
func (p *place) abandon(ctx context.Context, want desired) error {
	j := p.journal
	if j.Run == "" || j.Phase == Installed {
		return nil
	}
	// The program stop may have worked.
	mayBeStopped := j.Phase == Installing && want.task.Run == ""
	// A database stays stopped: with its former data, it could be a second primary.
	if mayBeStopped && want.at.Start != nil && want.dataset.Points.Database == nil {
		if err := p.execute(ctx, "start", want.at.Start); err != nil {
			p.log.Error("the user of the path may still be stopped", "run", j.Run, "error", err)
		}
	}
	discard := func(context.Context) error { return safepath.RemoveAll(j.prepared()) }
	if j.Machine != nil {
		discard = p.discardMachine
	}
	if err := discard(ctx); err != nil {
		return err
	}
	p.log.Info("restore abandoned", "run", j.Run, "phase", j.Phase)
	return p.save(journal{})
}

// status returns the state of the place. The caller holds r.mu.
func (p *place) status() Status {
	at, j := p.want.at, p.journal
	s := Status{Dataset: p.name, Node: p.r.cfg.Node, Site: p.r.cfg.Site, Path: at.Path, Former: p.former, Exports: p.exportStatus()}
	s.Destination, s.Unusable, s.Idle = p.facts.Destination, p.facts.unusable, p.facts.idle
	s.InactiveUnit = p.inactive
	s.Trials = append([]TrialResult(nil), p.results...)
	if m := p.want.dataset.Machine(); m != nil {
		s.Machine, s.Place, s.Host, s.Former = m.Name, at.Machine, p.r.host, formerMachines(p.r.host, m.Name)
	}
	if p.want.task.Run != "" && !j.isFor(p.want) { // it has not begun, for example because the journal can't be written
		j = journal{Run: p.want.task.Run, Choice: p.want.task.Choice, Phase: Preparing}
	}
	if j.Run == "" {
		return s
	}
	s.Task = &TaskStatus{
		Run: j.Run, Choice: j.Choice, Phase: j.Phase, Prepared: j.Result, Former: j.Former, Swapped: j.Swapped,
		Error: p.failure.last, Failures: p.failure.count, FailingSince: p.failure.since, Queued: p.turn != nil && !p.turn.active,
	}
	s.Task.Starting = j.Phase == Installing && j.Placed
	if !j.Boot.Started.IsZero() {
		s.Task.Boot = &Boot{j.Boot.Started, j.Boot.Ready, p.waiting}
	}
	if p.progress != nil {
		a := p.progress.Total(time.Now())
		s.Task.DoneBytes, s.Task.Bytes, s.Task.Rate, s.Task.Left = a.DoneBytes, a.DoneBytes+a.Bytes, a.Rate, a.Left
		s.Task.Steps = a.DoneObjects + p.progress.Steps.Load()
	}
	return s
}
