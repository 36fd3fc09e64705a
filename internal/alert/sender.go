package alert

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/scloudstack/pharos/policy"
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

// Config is the section alarms of the configuration. An empty receiver is not used.
type Config struct {
	Webhook        string   // URL that receives each alarm as JSON
	Exec           []string // program and its arguments; it reads the alarm as JSON from standard input
	Syslog         string   // "local", or the address and UDP port of a syslog server
	Heartbeat      string   // URL that is requested every HeartbeatEvery while the cluster works
	HeartbeatEvery time.Duration
}

// Sender sends events to all receivers of the configuration.
type Sender struct {
	log     *slog.Logger
	timing  timing
	host    string
	metrics *metrics
	beat    *heartbeat

	webhook, exec, syslog *queue

	mu  sync.Mutex
	cfg Config // guarded by mu
}

// New returns a sender without receivers; see Set. host is the name of the node in syslog messages.
func New(host string, log *slog.Logger, reg prometheus.Registerer) *Sender {
	m := newMetrics(reg)
	s := &Sender{log: log, timing: defaultTiming(), host: host, metrics: m}
	s.webhook, s.exec, s.syslog = s.newQueue("webhook"), s.newQueue("exec"), s.newQueue("syslog")
	s.beat = newHeartbeat(log, m)
	return s
}

// Set changes the receivers. Pending events go to the new ones.
func (s *Sender) Set(cfg Config) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.cfg.Webhook != cfg.Webhook {
		s.webhook.set(nilUnless(cfg.Webhook != "", func() receiver { return newWebhook(cfg.Webhook) }))
	}
	if !slices.Equal(s.cfg.Exec, cfg.Exec) {
		s.exec.set(nilUnless(len(cfg.Exec) > 0, func() receiver { return execReceiver{argv: cfg.Exec} }))
	}
	if s.cfg.Syslog != cfg.Syslog {
		s.syslog.set(nilUnless(cfg.Syslog != "", func() receiver { return NewSyslog(cfg.Syslog, s.host) }))
	}
	s.beat.set(cfg.Heartbeat, cfg.HeartbeatEvery)
	s.cfg = cfg
}

func nilUnless(there bool, make func() receiver) receiver {
	if !there {
		return nil
	}
	return make()
}

func (s *Sender) queues() []*queue { return []*queue{s.webhook, s.exec, s.syslog} }

// primary returns the queues of the receivers that decide whether an event was delivered. Syslog counts
// only if there is no other: it accepts every event, because UDP does not confirm a delivery.
func (s *Sender) primary() []*queue {
	if s.webhook.configured() || s.exec.configured() {
		return []*queue{s.webhook, s.exec}
	}
	return []*queue{s.syslog}
}

// Configured reports whether there is a receiver.
func (s *Sender) Configured() bool {
	return slices.ContainsFunc(s.queues(), (*queue).configured)
}

// Failing reports whether no primary receiver accepts events from this node: there is none, or all have
// failed for timing.handOver. reason is empty if there is none, and stays until a receiver accepts
// an event. After timing.retry without an attempt, failing is false, so that the next event is
// sent.
func (s *Sender) Failing() (failing bool, reason string) {
	var failures []string
	failing = true
	for _, l := range s.primary() {
		if !l.configured() {
			continue
		}
		failure, retry := l.failure()
		if failure == "" {
			return false, ""
		}
		failures = append(failures, l.name+": "+failure)
		failing = failing && !retry
	}
	return failing, strings.Join(failures, "; ")
}

// Alarms reports that the receivers accept no notification from this node.
func (s *Sender) Alarms() []policy.AlarmStatus {
	_, reason := s.Failing()
	if reason == "" {
		return nil
	}
	return []policy.AlarmStatus{{
		Code: policy.AlarmNotificationsFailing, Severity: policy.Warning, Cause: "receivers", Command: "pharos cluster status",
		Title: "notifications from this node are not delivered", Separator: ", ", Detail: "so another node sends them: " + reason,
	}}
}

// Send queues an event for each receiver, or only for the primary receivers if it was sent before. It never blocks.
// Before each attempt it calls wanted; if that returns false, the event is dropped without a report. Otherwise it
// calls done with the result for each primary receiver. Both functions run on any goroutine and must not block.
func (s *Sender) Send(e Event, again bool, wanted func() bool, done func(Delivery)) {
	primary := s.primary()
	for _, l := range s.queues() {
		switch {
		case slices.Contains(primary, l):
			l.push(queuedEvent{event: e, wanted: wanted, done: done})
		case !again:
			l.push(queuedEvent{event: e, wanted: wanted, done: func(Delivery) {}})
		}
	}
}

// SetHealthy reports whether the cluster works. Heartbeats are sent while it does. Without regular
// calls they stop, so that a node that hangs sends none.
func (s *Sender) SetHealthy(ok bool) { s.beat.setHealthy(ok, time.Now()) }

// Run sends events until ctx ends. It does not report events that it is sending at that time.
func (s *Sender) Run(ctx context.Context) error {
	var all sync.WaitGroup
	for _, l := range s.queues() {
		all.Go(func() { l.run(ctx) })
	}
	all.Go(func() { s.beat.run(ctx) })
	all.Wait()
	for _, l := range s.queues() {
		l.set(nil)
	}
	return nil
}
