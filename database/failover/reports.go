package failover

import (
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

// Entry returns the entry that stores a report on all nodes. Each promotion has its own key, and
// the first of several reports about it stays.
func (r Report) Entry() (policy.Entry, error) {
	value, err := json.Marshal(r)
	return policy.Entry{Kind: policy.KindPromotion, Key: r.key(), Author: "machine", Value: value}, err
}

func (r Report) key() string { return r.Database + "/" + r.ID }

// Reports returns the valid reports of a database among entries, the oldest first.
func Reports(entries []policy.Entry, name string) []Report {
	var list []Report
	for _, e := range entries {
		var r Report
		isReport := e.Kind == policy.KindPromotion && e.Value.Decode(&r) == nil
		if isReport && r.Database == name && e.Key == r.key() {
			list = append(list, r)
		}
	}
	slices.SortFunc(list, func(a, b Report) int { return a.Order.Compare(b.Order) })
	return list
}

// Following returns the report with an Order after those of the stored reports, whatever the clocks
// of their owners showed.
func (r Report) Following(stored []Report) Report {
	r.Order = r.Opened
	for _, s := range stored {
		r.Order = later(r.Order, s.Order.Add(time.Millisecond))
	}
	return r
}

// openedSince reports whether a promotion lies between a time and now. A time in the future is that
// of a wrong clock, and proves nothing.
func (r Report) openedSince(t time.Time) bool {
	const tolerance = time.Minute // as for the alarm about clocks
	return r.Opened.After(t) && time.Until(r.Opened) < tolerance
}

// Outage returns the time from the failure until the promoted member was opened.
func (r Report) Outage() time.Duration { return r.Opened.Sub(r.Failed) }

// Why returns the cause of a promotion in words: "city-a is down".
func (r Report) Why() string {
	switch r.Cause {
	case NoFlush:
		return fmt.Sprintf("%s can't write its log", r.From)
	case ReplicaAhead:
		return fmt.Sprintf("%s has lost transactions", r.From)
	}
	return fmt.Sprintf("%s is down", r.From)
}

// Result returns the sentences about the outage and the loss of data. A claim succeeds only for a
// member with all acknowledged commits.
func (r Report) Result() string {
	loss := database.NoLoss(r.CrashUnsafe) + "."
	if r.Waits {
		return "Writes resume only with a replica (without_replica: wait). " + loss
	}
	return fmt.Sprintf("Outage: %s. %s", words.Lag(r.Outage()), loss)
}

// Title returns a promotion as one line, for events and notifications.
func (r Report) Title() string {
	return fmt.Sprintf("database %s failed over from %s to %s: %s. %s", r.Database, r.From, r.To, r.Why(), r.Result())
}
