package alert

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/cenkalti/backoff/v5"

	"github.com/scloudstack/pharos/safeguard/supervise"
)

// queue holds the events for a receiver.
type queue struct {
	sender  *Sender
	name    string
	changed chan struct{} // has capacity 1; signals a new event or another receiver
	config  Receiver      // guarded by sender.mu; zero if not configured

	mu       sync.Mutex // guards the fields below
	receiver receiver   // nil if not configured
	events   []queuedEvent

	failingSince, lastFailure time.Time // first and last failure since the last success; zero if there was none
	reason                    string    // of the last failure
	refused                   bool      // the last event was rejected, and is not repeated
}

type queuedEvent struct {
	event   Event
	expires time.Time   // time when the event is dropped
	wanted  func() bool // called before each attempt
	done    func(Delivery)
}

func (s *Sender) newQueue(name string) *queue {
	return &queue{sender: s, name: name, changed: make(chan struct{}, 1)}
}

// current returns the receiver, or nil if it is not configured.
func (l *queue) current() receiver {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.receiver
}

// set changes the receiver; nil removes it.
func (l *queue) set(to receiver) {
	l.mu.Lock()
	before := l.receiver
	l.receiver, l.failingSince = to, time.Time{}
	l.mu.Unlock()
	if before != nil {
		before.Close()
	}
	signal(l.changed)
}

// push adds an event. If the queue is full, it drops the oldest event.
func (l *queue) push(w queuedEvent) {
	l.mu.Lock()
	if l.receiver == nil {
		l.mu.Unlock()
		return
	}
	var dropped []queuedEvent
	if len(l.events) >= maxQueue {
		dropped, l.events = l.events[:1:1], l.events[1:]
	}
	w.expires = time.Now().Add(l.sender.timing.expiry)
	l.events = append(l.events, w)
	l.sender.metrics.waiting.WithLabelValues(l.name).Set(float64(len(l.events)))
	l.mu.Unlock()
	for _, w := range dropped {
		l.finish(w, ErrQueueFull)
	}
	signal(l.changed)
}

// pop removes and returns the oldest event.
func (l *queue) pop() (queuedEvent, bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.events) == 0 {
		return queuedEvent{}, false
	}
	w := l.events[0]
	l.events = l.events[1:]
	l.sender.metrics.waiting.WithLabelValues(l.name).Set(float64(len(l.events)))
	return w, true
}

// run delivers the events in order, one at a time.
func (l *queue) run(ctx context.Context) {
	for ctx.Err() == nil {
		if w, ok := l.pop(); ok {
			l.deliver(ctx, w)
			continue
		}
		select {
		case <-l.changed:
		case <-ctx.Done():
		}
	}
}

// deliver repeats an event until the receiver accepts or rejects it, it expires, or it is no
// longer wanted.
func (l *queue) deliver(ctx context.Context, w queuedEvent) {
	// The random part of a pause prevents nodes from trying again at the same time.
	timing := l.sender.timing
	pauses := backoff.ExponentialBackOff{InitialInterval: timing.firstPause, Multiplier: 2, MaxInterval: timing.maxPause, RandomizationFactor: 0.5}
	for w.wanted() {
		err := l.attempt(ctx, w.event)
		if err != nil && ctx.Err() != nil {
			return
		}
		_, refused := errors.AsType[permanentError](err)
		over := err == nil || errors.Is(err, ErrRemoved)
		l.noteResult(over, refused, err)
		if over || refused || time.Now().After(w.expires) {
			l.finish(w, err)
			return
		}
		pause := pauses.NextBackOff()
		l.sender.metrics.failed.WithLabelValues(l.name).Inc()
		l.sender.log.Warn("can't send an alarm; trying again", "receiver", l.name, "cause", w.event.Cause, "in", pause.Round(time.Millisecond), "error", err)
		supervise.Sleep(ctx, pause)
	}
	l.sender.log.Info("an alarm is no longer sent: it is resolved, or another node sends it", "receiver", l.name, "cause", w.event.Cause)
}

// noteResult updates the failure times of the receiver.
func (l *queue) noteResult(over, refused bool, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.refused = refused
	switch {
	case over:
		l.failingSince = time.Time{}
	case l.failingSince.IsZero():
		l.failingSince = time.Now()
	}
	if err != nil {
		l.lastFailure, l.reason = time.Now(), err.Error()
	}
}

// failure returns the reason why the receiver has failed for timing.handOver, or "" if it has not,
// and whether a new attempt is due.
func (l *queue) failure() (reason string, retry bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.failingSince.IsZero() || l.lastFailure.Sub(l.failingSince) < l.sender.timing.handOver {
		return "", false
	}
	return l.reason, time.Since(l.lastFailure) >= l.sender.timing.retry
}

// loss returns the reason why the receiver lacks events, or "". A rejection counts at once: if another
// receiver has accepted the event, there is no second attempt.
func (l *queue) loss() string {
	reason, _ := l.failure()
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.refused && !l.failingSince.IsZero() {
		reason = l.reason
	}
	return reason
}

func (l *queue) attempt(ctx context.Context, e Event) error {
	to := l.current()
	if to == nil {
		return ErrRemoved
	}
	ctx, cancel := context.WithTimeout(ctx, l.sender.timing.attempt)
	defer cancel()
	return to.send(ctx, e)
}

// finish reports the result of an event.
func (l *queue) finish(w queuedEvent, err error) {
	e, result := w.event, "sent"
	if err != nil {
		result = "given-up"
		l.sender.log.Error("an alarm was not delivered", "receiver", l.name, "cause", e.Cause, "state", e.State, "error", err)
	}
	l.sender.metrics.deliveries.WithLabelValues(l.name, result).Inc()
	w.done(Delivery{Event: e, Receiver: l.name, Err: err})
}

// signal wakes the receiver of c, or makes it run once more if it is busy.
func signal(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}
