package notify

import (
	"slices"
	"time"

	"github.com/scloudstack/pharos/cluster"
	"github.com/scloudstack/pharos/internal/api"
)

// AuditKind is the kind of the audit records from which nodes restore the events that they missed.
const AuditKind = "event"

// PromotionKind is the kind of the audit record of an automatic promotion. Its subject is the title
// of the event.
const PromotionKind = "promotion"

// EventRecord returns the audit record that makes all nodes list an event.
func EventRecord(e api.Event) cluster.Record {
	return cluster.Record{Who: "machine", What: AuditKind, Subject: e.Title, Why: string(e.Kind), Since: e.At}
}

// takeFinal returns the audit record of each event once, when no later event can replace it. It
// skips the events before the start of this node, which it observed only in part.
func (h *History) takeFinal(started, now time.Time) []cluster.Record {
	var list []cluster.Record
	for e, added := range h.recent {
		switch {
		case !e.At.After(started):
			delete(h.recent, e)
		case added.IsZero():
			h.recent[e] = now
		case now.Sub(added) > causeTime+alarmDelay:
			list = append(list, EventRecord(e))
			delete(h.recent, e)
		}
	}
	slices.SortFunc(list, func(a, b cluster.Record) int { return a.Since.Compare(b.Since) })
	return list
}

// Between returns the events between two times, the newest first. audit has the records of orders,
// of plans, of promotions, and those of the kind AuditKind.
func (h *History) Between(since, until time.Time, audit []cluster.Listed) []api.Event {
	h.mu.Lock()
	own := slices.Clone(h.state.Events)
	h.mu.Unlock()
	list := slices.DeleteFunc(mergeEvents(own, audit), func(e api.Event) bool { return e.At.Before(since) || e.At.After(until) })
	slices.SortStableFunc(list, func(a, b api.Event) int { return b.At.Compare(a.At) })
	return list[:min(len(list), maxEvents)]
}

// mergeEvents appends orders and missed events from the audit to the events of this node.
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
	if r.What == AuditKind {
		return api.Event{At: r.Since, Kind: api.EventKind(r.Why), Title: r.Subject}
	}
	if r.What == PromotionKind {
		return api.Event{At: r.Time, Kind: api.EventPromotion, Title: r.Subject}
	}
	e := api.Event{At: r.Time, Kind: api.EventOrder, Title: r.Subject, Reason: r.Why}
	if r.Who != "machine" {
		e.Author = r.Who
	}
	return e
}
