package lag

import (
	"fmt"
	"slices"
	"time"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

// A fence ends the sessions of applications. Some clients then connect to the address that they have
// resolved before, and find a replica there. Nothing tells them from readers, so their sessions are not ended.

const (
	// clientsKept is the time for which a client of a primary is remembered.
	clientsKept = 24 * time.Hour
	maxClients  = 1000 // that are remembered for a member
	// maxLingering limits the clients in a report of a node.
	maxLingering = 5
)

// writers has the clients that a member had while it accepted writes.
type writers struct {
	seen  map[database.Client]time.Time // last time
	until time.Time                     // last time at which it accepted writes
}

// add notes the clients of a primary that accepts writes.
func (w *writers) add(connected []database.Client, now time.Time) {
	if w.seen == nil {
		w.seen = map[database.Client]time.Time{}
	}
	w.until = now
	for _, c := range connected {
		if len(w.seen) >= maxClients { // addresses of containers change without end
			clear(w.seen)
		}
		w.seen[c] = now
	}
}

// among returns those of some clients that the member had lately as a primary.
func (w *writers) among(connected []database.Client, now time.Time) []database.Client {
	found := slices.DeleteFunc(slices.Clone(connected), func(c database.Client) bool { return now.Sub(w.seen[c]) > clientsKept })
	return found[:min(len(found), maxLingering)]
}

// lingeringAlarm returns the alarm about the clients of a former primary that are still there after the TTL, or the zero value.
func (s Status) lingeringAlarm(m Member, plan PlanState, now time.Time) policy.AlarmStatus {
	// The list of the clients can be older than the measurement.
	due := m.Replaced.Add(plan.TTL + database.ClientsInterval + maxAge)
	if len(m.Lingering) == 0 || now.Before(due) || plan.Blocking {
		return policy.AlarmStatus{}
	}
	clients := words.And(words.Each(m.Lingering, database.Client.String))
	return policy.AlarmStatus{
		Code: policy.AlarmLingeringClients, Cause: "clients/" + m.Site, Since: due,
		Title:  fmt.Sprintf("the former primary at %s still has %s", m.Site, words.Plural(len(m.Lingering), "a client", "clients")),
		Reason: clients,
		Effect: "writes fail there",
		Remedy: "restart each application that writes, so that it resolves the name of the database again",
	}
}
