package alert

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

// maxQueue limits the events that wait for a receiver. The oldest event is dropped.
const maxQueue = 256

// Reasons for dropping an event, besides the errors of a receiver.
var (
	ErrQueueFull = errors.New("too many events wait for the receiver")
	ErrRemoved   = errors.New("the receiver was removed from the configuration")
)

// timing holds the delays of a sender. Tests use shorter delays.
type timing struct {
	attempt    time.Duration // limit of an attempt
	firstPause time.Duration // before the second attempt; doubles after each
	maxPause   time.Duration // limit of the pause
	expiry     time.Duration // age from which an event is dropped
	handOver   time.Duration // duration of failures after which another node should send
	retry      time.Duration // time without attempts after which an event is worth a new attempt
}

func defaultTiming() timing {
	return timing{attempt: 10 * time.Second, firstPause: time.Second, maxPause: time.Minute, expiry: 15 * time.Minute, handOver: 30 * time.Second, retry: 10 * time.Minute}
}

// receiver accepts events. The sender repeats an event after an error, unless that is a
// permanentError.
type receiver interface {
	send(ctx context.Context, e Event) error
	Close()
}

// permanentError is an error that repeating the request does not fix.
type permanentError struct{ error }

func (r permanentError) Unwrap() error { return r.error }

// Sender sends events to all receivers of the configuration.
type Sender struct {
	log     *slog.Logger
	timing  timing
	host    string
	metrics *metrics
	beat    *heartbeat

	mu     sync.Mutex   // guards the fields below
	queues []*queue     // one for each name that was ever configured
	start  func(*queue) // runs a new queue; nil unless Run is running
}

// New returns a sender without receivers; see Set. host is the name of the node in syslog messages.
func New(host string, log *slog.Logger, reg prometheus.Registerer) *Sender {
	m := newMetrics(reg)
	s := &Sender{log: log, timing: defaultTiming(), host: host, metrics: m}
	s.beat = newHeartbeat(log, m)
	return s
}

// Set changes the receivers. Pending events go to the new receiver with the same name.
func (s *Sender) Set(cfg Config) {
	s.mu.Lock()
	defer s.mu.Unlock()
	byName := map[string]Receiver{}
	for _, r := range cfg.All() {
		byName[r.Name] = r
		if !slices.ContainsFunc(s.queues, func(l *queue) bool { return l.name == r.Name }) {
			l := s.newQueue(r.Name)
			s.queues = append(s.queues, l)
			s.metrics.addReceiver(r.Name)
			if s.start != nil {
				s.start(l)
			}
		}
	}
	for _, l := range s.queues {
		r := byName[l.name]
		if r.Kind != l.config.Kind || r.Address != l.config.Address || !slices.Equal(r.Argv, l.config.Argv) {
			l.set(r.open(s.host))
		}
		l.config = r
	}
	s.beat.set(cfg.Heartbeat, cfg.HeartbeatEvery)
}

// queuesFor returns the queues of the receivers that take a severity. The primary receivers decide
// whether an event was delivered. Syslog is primary only if there is no other receiver: it accepts
// every event, because UDP does not confirm a delivery.
func (s *Sender) queuesFor(severity policy.Severity) (primary, others []*queue) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, l := range s.queues {
		switch {
		case l.config.Kind == "" || l.config.MinSeverity.Above(severity):
		case l.config.Kind == KindSyslog:
			others = append(others, l)
		default:
			primary = append(primary, l)
		}
	}
	if len(primary) == 0 {
		return others, nil
	}
	return primary, others
}

// Configured reports whether there is a receiver.
func (s *Sender) Configured() bool {
	primary, _ := s.queuesFor(policy.Critical)
	return len(primary) > 0
}

// Failing reports whether another node should send: there is no receiver, or all primary receivers
// of warnings or of critical alarms have failed for timing.handOver. reason is empty if there is
// none, and stays until a receiver accepts an event. After timing.retry without an attempt, failing
// is false, so that the next event is sent.
func (s *Sender) Failing() (failing bool, reason string) {
	for _, severity := range []policy.Severity{policy.Critical, policy.Warning} {
		primary, _ := s.queuesFor(severity)
		if reasons, retry := failures(primary); len(primary) > 0 && len(reasons) == len(primary) {
			return !retry, strings.Join(reasons, "; ")
		}
	}
	return !s.Configured(), ""
}

// failures returns a reason for each queue that fails, and whether a new attempt is due for any.
func failures(queues []*queue) (reasons []string, retry bool) {
	for _, l := range queues {
		if reason, due := l.failure(); reason != "" {
			reasons, retry = append(reasons, l.name+": "+reason), retry || due
		}
	}
	return reasons, retry
}

// Alarms reports receivers that accept no notification from this node.
func (s *Sender) Alarms() []policy.AlarmStatus {
	a := policy.AlarmStatus{Code: policy.AlarmNotificationsFailing, Severity: policy.Warning, Cause: "receivers", Command: "pharos cluster status"}
	primary, _ := s.queuesFor(policy.Critical)
	var names, reasons []string
	for _, l := range primary {
		if reason := l.loss(); reason != "" {
			names, reasons = append(names, l.name), append(reasons, l.name+": "+reason)
		}
	}
	if _, reason := s.Failing(); reason != "" {
		a.Fault = policy.Fault{Title: "notifications from this node are not delivered", Error: reason, Effect: "another node sends them"}
	} else if len(reasons) > 0 {
		a.Title, a.Error = "notifications from this node do not reach all receivers", strings.Join(reasons, "; ")
		a.Effect = "they are lost for " + words.And(names)
	} else {
		return nil
	}
	return []policy.AlarmStatus{a}
}

// Send queues an event for each receiver of its severity, or only for the primary receivers if it was sent before. It never blocks.
// Before each attempt it calls wanted; if that returns false, the event is dropped without a report. Otherwise it
// calls done with the result for each primary receiver. An event that no receiver takes counts as delivered.
// Both functions run on any goroutine, also that of the caller, and must not block.
func (s *Sender) Send(e Event, again bool, wanted func() bool, done func(Delivery)) {
	primary, others := s.queuesFor(cmp.Or(e.Peak, e.Severity))
	if len(primary) == 0 && s.Configured() {
		done(Delivery{Event: e})
	}
	for _, l := range primary {
		l.push(queuedEvent{event: e, wanted: wanted, done: done})
	}
	if again {
		return
	}
	for _, l := range others {
		l.push(queuedEvent{event: e, wanted: wanted, done: func(Delivery) {}})
	}
}

// SetActive passes the alarms that were sent and are not cleared to the receivers that need them
// again and again. It must be called every few seconds. sends is false while another node sends.
func (s *Sender) SetActive(active []Event, sends bool) {
	s.mu.Lock()
	minimum := map[*queue]policy.Severity{}
	for _, l := range s.queues {
		minimum[l] = l.config.MinSeverity
	}
	s.mu.Unlock()
	for l, least := range minimum {
		to, ok := l.current().(*alertmanager)
		if !ok {
			continue
		}
		taken := slices.DeleteFunc(slices.Clone(active), func(e Event) bool { return least.Above(cmp.Or(e.Peak, e.Severity)) })
		// A node that has handed over continues with empty lists, to detect the end of the failure.
		failure, _ := l.failure()
		if to.setActive(taken, sends) && (sends || failure != "") && to.queued.CompareAndSwap(false, true) {
			l.push(queuedEvent{
				event:  Event{Cause: "active alarms"},
				wanted: func() bool { return l.current() == receiver(to) },
				done:   func(Delivery) { to.queued.Store(false) },
			})
		}
	}
}

// SetHealthy reports whether the cluster works. Heartbeats are sent while it does. Without regular
// calls they stop, so that a node that hangs sends none.
func (s *Sender) SetHealthy(ok bool) { s.beat.setHealthy(ok, time.Now()) }

// Run sends events until ctx ends. It does not report events that it is sending at that time.
func (s *Sender) Run(ctx context.Context) error {
	var all sync.WaitGroup
	s.mu.Lock()
	s.start = func(l *queue) {
		all.Go(func() {
			l.run(ctx)
			l.set(nil)
		})
	}
	for _, l := range s.queues {
		s.start(l)
	}
	s.mu.Unlock()
	s.beat.run(ctx)
	s.mu.Lock()
	s.start = nil
	s.mu.Unlock()
	all.Wait()
	return nil
}
