package restorer

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/scloudstack/pharos/machine"
	"github.com/scloudstack/pharos/replication"
	"github.com/scloudstack/pharos/safeguard/supervise"
)

// A trial shows that a place can restore a state before a run fences anything. The question and the answer travel in node
// reports (ADR 42).

// Trial asks the place of a dataset at a site to open a state.
type Trial struct {
	ID     string             `json:"id"`
	Site   string             `json:"site"`
	Choice replication.Choice `json:"choice"`
}

// TrialResult is the answer to a Trial. With Done, the other facts of its Status are newer than the question.
type TrialResult struct {
	ID    string `json:"id"`
	Done  bool   `json:"done,omitempty"`
	Error string `json:"error,omitempty"`
	// Transient reports that the store has not answered, so that Error proves nothing about the state.
	Transient bool `json:"transient,omitempty"`
	// Damaged reports that the recovery point lacks data.
	Damaged bool `json:"damaged,omitempty"`
	// Processor is the reason why the host can't start a test machine. It is no Error, which would stop a rescue.
	Processor string `json:"processor,omitzero"`
	// ProcessorUntested stands for ErrProcessorUntested.
	ProcessorUntested bool `json:"processor_untested,omitzero"`
}

const (
	// maxTrials limits the trials of a place. Each node with the role plan has one at a time, or a few.
	maxTrials = 16
	// trialTimeout limits the time without progress of a trial.
	trialTimeout = time.Minute
	// processorTimeout limits the test of a processor. A rescue waits 15 s for its own trial and the one before it.
	processorTimeout = 5 * time.Second
)

// SetTrials replaces the questions. It ignores those for other places.
func (r *Restorer) SetTrials(all []Trial) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, p := range r.places {
		own := slices.DeleteFunc(slices.Clone(all), func(t Trial) bool { return t.Choice.Dataset != p.name || t.Site != p.want.at.Site })
		own = own[:min(len(own), maxTrials)]
		results := make([]TrialResult, len(own))
		for i, t := range own {
			if known := slices.IndexFunc(p.results, func(o TrialResult) bool { return o.ID == t.ID }); known >= 0 {
				results[i] = p.results[known]
				continue
			}
			results[i].ID = t.ID
			signal(p.asked)
			defer r.changed()
		}
		p.trials, p.results = own, results
	}
}

// answerTrials makes one trial after the other until ctx ends.
func (p *place) answerTrials(ctx context.Context) {
	for ctx.Err() == nil {
		var next Trial
		p.locked(func() {
			if i := slices.IndexFunc(p.results, func(r TrialResult) bool { return !r.Done }); i >= 0 {
				next = p.trials[i]
			}
		})
		if next.ID == "" {
			supervise.SleepOrWake(ctx, supervise.Forever, p.asked)
			continue
		}
		result := TrialResult{ID: next.ID, Done: true}
		err := p.try(ctx, next.Choice)
		if lacking, is := errors.AsType[ProcessorError](err); is {
			result.Processor = shorten(lacking)
		} else if errors.Is(err, ErrProcessorUntested) {
			result.ProcessorUntested = true
		} else if err != nil {
			result.Error, result.Transient = shorten(err), replication.IsTransient(err)
			result.Damaged = replication.IsDamage(err)
		}
		p.locked(func() {
			if i := slices.IndexFunc(p.results, func(r TrialResult) bool { return r.ID == next.ID }); i >= 0 && ctx.Err() == nil {
				p.results[i] = result
			}
		})
		p.r.changed()
	}
}

// try opens a state with the settings of the restore, and renews the facts about the place.
func (p *place) try(ctx context.Context, c replication.Choice) error {
	ctx, cancel := supervise.WithStallLimit(ctx, trialTimeout)
	defer cancel()
	want := p.desired()
	if want.target() == "" {
		return errors.New("the place has left its configuration")
	}
	inactive := p.r.inactiveUnit(ctx, want.at)
	p.locked(func() { p.tried, p.inactive = c, inactive })
	defer p.inspectOnce(want)
	err := p.r.try(want.dataset, ctx, c)
	if m := want.dataset.Machine(); m != nil && err == nil {
		err = p.validateMachine(ctx, want, c)
	}
	return supervise.Stalled(ctx, err)
}

// validateMachine lets libvirt check the definition of a machine, and then its processor.
func (p *place) validateMachine(ctx context.Context, want desired, c replication.Choice) error {
	stored, err := want.dataset.OpenChoice(ctx, c)
	if err != nil {
		return err
	}
	defer stored.Close()
	uri := want.dataset.Machine().Hypervisors[want.at.Node]
	err = withLibvirt(ctx, uri, func(_ context.Context, h *machine.Hypervisor) error {
		name := p.name + replication.DrillMark + "check" // no pattern matches it
		return machine.Validate(h, stored, want.at.Machine, name, p.r.socketOf("check"))
	})
	if err != nil {
		return err
	}
	definition, err := machine.ProcessorTrial(stored, want.at.Machine)
	if err != nil {
		return err
	}
	return p.tryProcessor(ctx, uri, definition)
}

// ProcessorError is the error of a trial whose only fault is that the host can't start a test machine with the processor of
// the stored one. The cause may be another, such as a hook of libvirt.
type ProcessorError string

func (e ProcessorError) Error() string { return string(e) }

// ErrProcessorUntested is the error of a trial whose only fault is that the test machine was too slow.
var ErrProcessorUntested = errors.New("its test machine has not started and ended in time")

// tryProcessor starts a machine.ProcessorTrial once. Dry runs repeat, and the host keeps its processor while the node runs.
func (p *place) tryProcessor(ctx context.Context, uri machine.URI, definition string) error {
	if definition == "" || definition == p.processor {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, processorTimeout)
	defer cancel()
	err := withLibvirt(ctx, uri, func(_ context.Context, h *machine.Hypervisor) error {
		name := p.name + replication.DrillMark + "cpu" // a leftover with the name of Validate would stop a rescue
		if err := machine.EndTry(h, name); err != nil {
			return err
		}
		return machine.Try(h, definition, name)
	})
	switch {
	case err == nil:
		p.processor = definition
	case ctx.Err() != nil: // that proves nothing
		return ErrProcessorUntested
	default:
		return ProcessorError(err.Error())
	}
	return nil
}

// Asker puts trials to places, for a node with the role plan. It is safe for concurrent use.
type Asker struct {
	// Places returns the state of the places of all nodes.
	Places func() []Status
	// Changed is called when Open has a new trial. It must not block.
	Changed func()

	mu   sync.Mutex // guards open
	open []Trial
}

// ErrDamaged is the error of a trial whose recovery point lacks data.
var ErrDamaged = errors.New("it has found damage")

// ErrNoAnswer is the error of a trial that has not ended, and so proves nothing.
var ErrNoAnswer = errors.New("it has not answered")

const (
	// answerTime is the time in which a node that works confirms that it has begun a trial.
	answerTime = 10 * time.Second
	// silence is the time without a report after which a node that has begun a trial counts as lost.
	silence = 30 * time.Second
	// longestTrial ends the wait for a node whose disk hangs.
	longestTrial = 10 * time.Minute
	answerPoll   = 25 * time.Millisecond
)

// Open returns the trials that wait for their answers.
func (a *Asker) Open() []Trial {
	a.mu.Lock()
	defer a.mu.Unlock()
	return slices.Clone(a.open)
}

// Try returns nil when the place at a site has opened a state, or the error of its node. If ctx ends, or if the node does not
// begin, the error is ErrNoAnswer.
func (a *Asker) Try(ctx context.Context, site string, c replication.Choice) error {
	t := Trial{ID: rand.Text()[:12], Site: site, Choice: c}
	a.change(func() { a.open = append(a.open, t) })
	defer a.change(func() { a.open = slices.DeleteFunc(a.open, func(o Trial) bool { return o.ID == t.ID }) })
	a.Changed()
	ctx, cancel := context.WithTimeout(ctx, longestTrial)
	defer cancel()
	began := time.Now()
	for end := began.Add(answerTime); time.Now().Before(end) && supervise.Sleep(ctx, answerPoll); {
		for _, s := range a.Places() {
			i := slices.IndexFunc(s.Trials, func(r TrialResult) bool { return r.ID == t.ID })
			switch {
			case i < 0 || s.Dataset != c.Dataset || s.Site != site:
			case !s.Trials[i].Done:
				end = s.Reported.Add(silence) // a node repeats its report every few seconds
			case s.Trials[i].Transient:
				return fmt.Errorf("%w, because its store fails: %s", ErrNoAnswer, s.Trials[i].Error)
			case s.Trials[i].Damaged:
				return fmt.Errorf("%w: %s", ErrDamaged, s.Trials[i].Error)
			case s.Trials[i].Error != "":
				return errors.New(s.Trials[i].Error)
			case s.Trials[i].Processor != "":
				return ProcessorError(s.Trials[i].Processor)
			case s.Trials[i].ProcessorUntested:
				return ErrProcessorUntested
			default:
				return nil
			}
		}
	}
	return fmt.Errorf("%w within %s", ErrNoAnswer, time.Since(began).Round(time.Second))
}

func (a *Asker) change(f func()) {
	a.mu.Lock()
	defer a.mu.Unlock()
	f()
}
