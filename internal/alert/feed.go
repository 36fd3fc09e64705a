package alert

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/cenkalti/backoff/v5"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/scloudstack/pharos/safeguard/supervise"
)

const (
	feedQueue = 4096
	feedFlush = time.Second // for pending messages when the node stops
)

// Feed sends a stream of messages, such as the audit, to syslog in order. While the receiver
// fails, messages wait in a queue. If that is full, new messages are dropped and counted.
type Feed struct {
	host                 string
	log                  *slog.Logger
	sent, lost           prometheus.Counter
	firstPause, maxPause time.Duration // pauses between tries
	changed              chan struct{} // has capacity 1; signals a new message or another receiver

	mu      sync.Mutex // guards the fields below
	address string
	syslog  *Syslog // nil if not configured
	queue   []Message
}

// NewFeed returns a Feed without a receiver; see Set. host is the name of the node.
func NewFeed(host string, log *slog.Logger, reg prometheus.Registerer) *Feed {
	count := prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "pharos_audit_syslog_total",
		Help: "Audit records for syslog by result: sent or lost.",
	}, []string{"result"})
	reg.MustRegister(count)
	return &Feed{
		host: host, log: log, sent: count.WithLabelValues("sent"), lost: count.WithLabelValues("lost"),
		firstPause: time.Second, maxPause: 30 * time.Second, changed: make(chan struct{}, 1),
	}
}

// Set changes the receiver: "local", an address and UDP port, or "" for none.
func (f *Feed) Set(where string) {
	f.mu.Lock()
	if f.address == where {
		f.mu.Unlock()
		return
	}
	before := f.syslog
	f.address, f.syslog = where, nil
	if where != "" {
		f.syslog = NewSyslog(where, f.host)
	} else {
		f.queue = nil
	}
	f.mu.Unlock()
	if before != nil {
		before.Close() // outside the lock, because it may wait for a write
	}
	signal(f.changed)
}

// Send queues a message. It never blocks.
func (f *Feed) Send(m Message) {
	f.mu.Lock()
	defer f.mu.Unlock()
	switch {
	case f.syslog == nil:
	case len(f.queue) >= feedQueue:
		f.lost.Inc()
	default:
		f.queue = append(f.queue, m)
		signal(f.changed)
	}
}

// Run sends messages until ctx ends. It then tries once to send the pending messages.
func (f *Feed) Run(ctx context.Context) error {
	pauses := backoff.ExponentialBackOff{InitialInterval: f.firstPause, Multiplier: 2, MaxInterval: f.maxPause}
	failing := false
	for ctx.Err() == nil {
		err := f.drain(ctx)
		if err == nil {
			if failing {
				f.log.Info("syslog accepts the audit again")
			}
			pauses.Reset()
			failing = false
			select {
			case <-f.changed:
			case <-ctx.Done():
			}
			continue
		}
		if ctx.Err() == nil && !failing {
			f.log.Warn("can't send the audit to syslog; trying again", "error", err)
			failing = true
		}
		supervise.Sleep(ctx, pauses.NextBackOff())
	}
	last, cancel := context.WithTimeout(context.WithoutCancel(ctx), feedFlush)
	defer cancel()
	if err := f.drain(last); err != nil {
		f.log.Warn("can't send the last audit records to syslog", "error", err)
	}
	f.Set("")
	return nil
}

// drain sends the pending messages. It stops at the first error.
func (f *Feed) drain(ctx context.Context) error {
	for ctx.Err() == nil {
		f.mu.Lock()
		to := f.syslog
		if to == nil || len(f.queue) == 0 {
			f.mu.Unlock()
			return nil
		}
		m := f.queue[0]
		f.queue = f.queue[1:]
		f.mu.Unlock()
		if err := to.Write(ctx, m); err != nil {
			f.mu.Lock()
			if f.syslog != nil {
				f.queue = append([]Message{m}, f.queue...)
			}
			f.mu.Unlock()
			return err
		}
		f.sent.Inc()
	}
	return ctx.Err()
}
