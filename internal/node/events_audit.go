package node

import (
	"context"
	"slices"
	"time"

	"github.com/scloudstack/pharos/cluster"
	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/policy"
)

// auditEvent is the kind of the audit records from which nodes restore the events that they missed.
const auditEvent = "event"

// takeFinal returns each event once, when no later observation can replace it any more.
func (g *eventLog) takeFinal() []api.Event {
	g.mu.Lock()
	defer g.mu.Unlock()
	var list []api.Event
	for e, added := range g.recent {
		if added.IsZero() {
			g.recent[e] = g.last
		} else if g.last.Sub(added) > causeTime+alarmDelay {
			list = append(list, e)
			delete(g.recent, e)
		}
	}
	slices.SortFunc(list, func(a, b api.Event) int { return a.At.Compare(b.At) })
	return list
}

// recordEvents adds events to the audit. It skips those before the start of this node, which it
// observes only in part.
func (n *Node) recordEvents(ctx context.Context, list []api.Event) {
	for _, e := range list {
		if e.At.After(n.started) {
			n.record(ctx, cluster.Record{Who: "machine", What: auditEvent, Subject: e.Title, Why: string(e.Kind), Since: e.At})
		}
	}
}

// Events implements api.Backend.
func (n *Node) Events(ctx context.Context, since, until time.Time) ([]api.Event, error) {
	audit, err := queryLoop(ctx, n.loop, func(l *loop, _ time.Time) (list []policy.Entry) {
		for s := range l.Replica.Entries(policy.KindAudit) {
			if !s.Entry.Stamp.Time().Before(since) && cluster.IsRecordOf(s.Entry, "order", "plan", auditEvent) {
				list = append(list, s.Entry)
			}
		}
		return list
	})
	if err != nil {
		return nil, err
	}
	n.events.mu.Lock()
	own := slices.Clone(n.events.List)
	n.events.mu.Unlock()
	list := mergeEvents(own, cluster.Records(audit))
	list = slices.DeleteFunc(list, func(e api.Event) bool { return e.At.Before(since) || e.At.After(until) })
	slices.SortStableFunc(list, func(a, b api.Event) int { return b.At.Compare(a.At) })
	return list[:min(len(list), maxEvents)], nil
}

// mergeEvents appends the orders of the audit to a node's own events, and the events that it missed.
// Nodes observe an event at slightly different times and with different evidence, so only the kind
// and the approximate time identify it.
func mergeEvents(own []api.Event, audit []cluster.Listed) []api.Event {
	observed := map[api.EventKind][]time.Time{}
	for _, e := range own {
		observed[e.Kind] = append(observed[e.Kind], e.At)
	}
	for _, times := range observed {
		slices.SortFunc(times, time.Time.Compare)
	}
	for _, r := range slices.Backward(audit) {
		e := recordedEvent(r.Record)
		times := observed[e.Kind]
		next, _ := slices.BinarySearchFunc(times, e.At.Add(-causeTime), time.Time.Compare)
		if next == len(times) || times[next].Sub(e.At) > causeTime {
			own = append(own, e)
		}
	}
	return own
}

func recordedEvent(r cluster.Record) api.Event {
	if r.What == auditEvent {
		return api.Event{At: r.Since, Kind: api.EventKind(r.Why), Title: r.Subject}
	}
	e := api.Event{At: r.Time, Kind: api.EventOrder, Title: r.Subject, Reason: r.Why}
	if r.Who != "machine" {
		e.Author = r.Who
	}
	return e
}
