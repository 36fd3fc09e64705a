package node

import (
	"context"
	"strconv"
	"sync"
	"time"

	"github.com/scloudstack/pharos/cluster"
	"github.com/scloudstack/pharos/internal/alert"
	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/internal/config"
	"github.com/scloudstack/pharos/internal/disk"
	"github.com/scloudstack/pharos/internal/notify"
	"github.com/scloudstack/pharos/internal/summary"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/decide"
)

// receivers connects the configured receivers of notifications with the loop.
type receivers struct {
	loop   *loop
	sender *alert.Sender
	files  fault                 // files of receivers are missing
	status decide.NotifierStatus // as it was last passed to the loop
}

// alarmsPart sends notifications and keeps the history of events.
func (n *Node) alarmsPart(b *builder) (part, error) {
	sender := alert.New(string(b.settings.Node.Name), n.log.With("part", "alarms"), b.reg)
	r := &receivers{loop: n.loop, sender: sender}
	r.setConfig(b.settings)
	n.notifier = notify.New(notify.Host{
		Status: func(ctx context.Context) (summary.Summary, policy.Status, error) {
			s, err := n.summarize(ctx)
			return s.Summary, s.Decision, err
		}, Sync: r.sync, Send: sender.Send, SetActive: sender.SetActive, Audit: n.record,
		Notices: func(ctx context.Context) []notify.Notice {
			return append(n.directionNotices(ctx), n.promotionNotices(ctx)...)
		},
		Save: func(history []byte) { n.disk.Mark(disk.Marks{Events: history}) },
	}, n.started)
	if err := n.notifier.History.Restore(b.stored.Marks.Events); err != nil {
		n.log.Warn("events before the start are lost", "error", err)
	}
	return part{
		name: "alarms", missing: &r.files, apply: infallible(r.setConfig), alarms: sender.Alarms,
		run: func(ctx context.Context) error {
			var notifying sync.WaitGroup
			defer notifying.Wait()
			notifying.Go(func() { n.notifier.Run(ctx) })
			return sender.Run(ctx)
		},
	}, nil
}

func (r *receivers) setConfig(s *config.Settings) {
	cfg, missing := s.Receivers()
	r.files.set(missing)
	r.sender.Set(cfg)
}

// sync passes the delivered notifications and the state of the receivers to the loop.
func (r *receivers) sync(ctx context.Context, delivered map[string]policy.Sent) (notify.Role, error) {
	failing, _ := r.sender.Failing()
	_, missing := r.files.get()
	status := decide.NotifierStatus{Failing: failing || missing != nil}
	configured := r.sender.Configured()
	return r.loop.change(ctx, func(l *loop, now time.Time) notify.Role {
		if status != r.status {
			r.status = status
			l.step(status)
		}
		if len(delivered) > 0 {
			l.step(decide.Delivered(delivered))
		}
		first, decides := l.State.SendsNotifications(now), l.State.MakesMoves()
		r.sender.SetHealthy(decides)
		// Without quorum, this node may be cut off, so its events are not those of the cluster.
		return notify.Role{Sent: l.State.Notified(), Sends: first && configured, Audits: first && decides}
	})
}

// Events implements api.Backend.
func (n *Node) Events(ctx context.Context, since, until time.Time) ([]api.Event, error) {
	audit, err := n.loop.query(ctx, func(l *loop, _ time.Time) []policy.Entry {
		return eventRecords(l.Replica, members(l.deployed.settings, l.key), since)
	})
	if err != nil {
		return nil, err
	}
	return n.notifier.History.Between(since, until, cluster.Records(audit)), nil
}

// eventRecords returns the audit records of events. It skips those of exposed and removed nodes and
// of revoked keys, which may have invented orders and failovers.
func eventRecords(replica *cluster.Replica, members map[policy.NodeID]cluster.Member, since time.Time) (list []policy.Entry) {
	for s := range replica.Entries(policy.KindAudit) {
		if m, configured := members[s.Entry.Stamp.Node]; !configured || m.Roles.Exposed || s.Entry.Stamp.Time().Before(since) {
			continue
		}
		if cluster.IsRecordOf(s.Entry, "order", "plan", notify.PromotionKind, notify.AuditKind) && !replica.Revoked(s) {
			list = append(list, s.Entry)
		}
	}
	return list
}

var (
	descAlarm  = desc("alarm", "1 for each active alarm.", "alarm", "code", "level", "acknowledged")
	descEffect = desc("alarm_effect", "1 for each warning that another alarm explains.", "alarm", "code", "explained_by")
)

func alarmMetrics(out scrape, view summary.Summary) {
	for _, p := range view.Problems {
		out.gauge(descAlarm, 1, p.Cause, string(p.Code), string(p.Severity), strconv.FormatBool(p.Ack != nil))
		for _, e := range p.Effects {
			if e.Cause != "" {
				out.gauge(descEffect, 1, e.Cause, string(e.Code), p.Cause)
			}
		}
	}
}
