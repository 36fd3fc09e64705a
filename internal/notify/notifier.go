package notify

import (
	"context"
	"time"

	"github.com/scloudstack/pharos/cluster"
	"github.com/scloudstack/pharos/internal/alert"
	"github.com/scloudstack/pharos/internal/summary"
	"github.com/scloudstack/pharos/policy"
)

const (
	roundInterval = time.Second
	// offerWait is the time by which the next status of a dashboard may be early or late.
	offerWait = 100 * time.Millisecond
	// saveInterval limits how often the history is written to disk. After a crash, the node derives
	// the latest events again.
	saveInterval = 10 * time.Second
)

// Host has the functions of the node that a Notifier uses. They fail only while the node stops.
type Host struct {
	Status func(context.Context) (summary.Summary, policy.Status, error)
	// Sync replicates the records of delivered notifications, and returns the role of the node.
	Sync func(ctx context.Context, delivered map[string]policy.Sent) (Role, error)
	// Send is alert.Sender.Send.
	Send    func(e alert.Event, again bool, wanted func() bool, done func(alert.Delivery))
	Notices func(context.Context) []Notice // may be nil
	Audit   func(context.Context, ...cluster.Record)
	Save    func(history []byte) // for History.Restore after the next start
	// SetActive is alert.Sender.SetActive.
	SetActive func(active []alert.Event, sends bool)
}

// Role is the part of a node in the notifications of its cluster.
type Role struct {
	Sent   map[string]policy.Sent // the records of all nodes
	Sends  bool                   // the node sends the notifications of the cluster
	Audits bool                   // the node adds its events to the audit, if there are other nodes
}

// Notifier sends problems, failovers and returns to the receivers, and keeps the history of events.
type Notifier struct {
	History *History
	// Rules are those of notifications, and Retry is the pause after all receivers rejected an event.
	// They must not change once Run is called.
	Rules Rules
	Retry time.Duration

	host    Host
	offered chan status
	tracker tracker
	outbox  outbox
}

type status struct {
	view     summary.Summary
	decision policy.Status
}

// New returns a notifier with an empty history. started is the start time of the node.
func New(host Host, started time.Time) *Notifier {
	return &Notifier{
		History: newHistory(), Retry: time.Minute,
		Rules: Rules{
			Raise: 3 * time.Second, Gather: 3 * time.Second, Provisional: 10 * time.Second, Recover: time.Minute, Ease: 5 * time.Minute,
			Clear: 5 * time.Second, Start: 30 * time.Second, MoveAge: 15 * time.Minute, Acks: true, Repeat: true,
		},
		host: host, offered: make(chan status), tracker: tracker{started: started}, outbox: outbox{delivered: records{}},
	}
}

// Run reports the changes of the cluster once per second, until ctx ends.
func (n *Notifier) Run(ctx context.Context) {
	var next time.Time // an offered status must be newer
	defer n.History.save(n.host.Save)
	save := time.Tick(saveInterval)
	for due := time.After(0); ; {
		var s status
		select {
		case <-ctx.Done():
			return
		case <-save:
			n.History.save(n.host.Save)
			continue
		case s = <-n.offered:
			if !s.view.Now.After(next) {
				continue
			}
			// The pause keeps a client that polls often from splitting one notification into many.
			next, due = s.view.Now.Add(roundInterval-offerWait), time.After(roundInterval+offerWait)
		case <-due:
			due = time.After(roundInterval)
			var err error
			s.view, s.decision, err = n.host.Status(ctx)
			if err != nil {
				continue
			}
			next = s.view.Now
		}
		n.round(ctx, s)
	}
}

// Offer passes a new status to the notifier unless it is busy. While a dashboard reads a status
// each second, the notifier needs no other. The caller must not change the values afterwards.
func (n *Notifier) Offer(view summary.Summary, decision policy.Status) {
	select {
	case n.offered <- status{view, decision}:
	default:
	}
}

// round records the notifications that were delivered since the last call, and reports new changes.
func (n *Notifier) round(ctx context.Context, s status) {
	role, err := n.host.Sync(ctx, n.outbox.takeDelivered())
	if err != nil {
		return
	}
	n.tracker.observe(s.view, s.decision, role.Sent, n.History.state.Reported)
	n.History.update(&n.tracker)
	final := n.History.takeFinal(n.tracker.started, s.view.Now)
	if role.Audits && len(final) > 0 && len(s.decision.Members) > 1 {
		n.host.Audit(ctx, final...)
	}
	var due []change // if another node sends them, the events that wait are dropped
	var active []alert.Event
	if role.Sends {
		due, active = n.tracker.changes(role.Sent, n.Rules), activeEvents(role.Sent, s.view)
	}
	n.host.SetActive(active, role.Sends)
	if role.Sends && n.host.Notices != nil {
		due = append(due, unsent(n.host.Notices(ctx), role.Sent, s.view.Now)...)
	}
	n.send(n.tracker.withSites(due, role.Sent, n.Rules))
}
