package notify

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/scloudstack/pharos/internal/alert"
	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/internal/summary"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

const (
	eventsKept = 24 * time.Hour
	maxEvents  = 10_000
	// alarmDelay keeps short faults out of the history, as out of the notifications.
	alarmDelay = 3 * time.Second
)

// historyRules have no event for a problem that gets better, or returns within 30 seconds.
var historyRules = Rules{Raise: alarmDelay, Ease: math.MaxInt64, Clear: 30 * time.Second, Start: 30 * time.Second, MoveAge: eventsKept}

// History has the events of the last 24 hours. A new event replaces an event of a few seconds ago
// with the same cause.
type History struct {
	mu    sync.Mutex // guards state.Events; only Notifier.Run uses the other fields
	state historyState

	changed  bool                              // since the last call of save
	recent   map[api.Event]time.Time           // events for the audit, and when takeFinal first found them
	moves    map[string][]policy.ServiceStatus // services of the newest event of each moveGroup
	lost     map[policy.SiteID]api.Event       // the newest event of each site that became unreachable
	alarms   map[string]addedEvent             // the newest event of each problem
	resolved resolvedEvent                     // the newest end of an outage
}

// historyState is saved on disk. After a restart, the node compares the cluster with it.
type historyState struct {
	Events   []api.Event            `json:"list"`
	Sites    map[policy.SiteID]bool `json:"sites"` // reachable
	Reported records                `json:"reported"`
}

type addedEvent struct {
	api.Event
	added time.Time
}

// resolvedEvent is the end of an outage of services.
type resolvedEvent struct {
	addedEvent
	services   []string
	withQuorum bool // this node had quorum during the outage
}

func newHistory() *History {
	return &History{
		state:  historyState{Sites: map[policy.SiteID]bool{}, Reported: records{}},
		recent: map[api.Event]time.Time{}, moves: map[string][]policy.ServiceStatus{},
		lost: map[policy.SiteID]api.Event{}, alarms: map[string]addedEvent{},
	}
}

// Restore continues the history of a former process; saved is nil at the first start. It must
// precede Notifier.Run.
func (h *History) Restore(saved []byte) error {
	if saved == nil {
		return nil
	}
	if err := json.Unmarshal(saved, &h.state); err != nil {
		return fmt.Errorf("saved events: %w", err)
	}
	return nil
}

// save passes the state to write, unless nothing has changed since the last call.
func (h *History) save(write func([]byte)) {
	if !h.changed {
		return
	}
	if text, err := json.Marshal(h.state); err == nil { // it has only values that JSON can encode
		write(text)
	}
	h.changed = false
}

// update adds the events of the tracker's newest observation.
func (h *History) update(t *tracker) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.updateSites(t.view)
	for _, c := range t.changes(h.state.Reported, historyRules) {
		switch c.state {
		case alert.Happened:
			h.addMove(c.services)
		case alert.Raised:
			h.addAlarm(c.problem, c.since, t.view.Now)
		case alert.Cleared:
			h.addResolved(c.records, t)
		}
		maps.Copy(h.state.Reported, c.records)
		h.changed = true
	}
	maps.DeleteFunc(h.state.Reported, func(_ string, r policy.Sent) bool { return r.Cleared })
	maps.DeleteFunc(h.alarms, func(_ string, a addedEvent) bool { return t.view.Now.Sub(a.added) > causeTime })
	events := h.state.Events
	if t.decision.ClockDoubt == "" {
		events = slices.DeleteFunc(events, func(e api.Event) bool { return t.view.Now.Sub(e.At) > eventsKept })
	}
	h.state.Events = events[max(0, len(events)-maxEvents):]
}

func (h *History) add(e api.Event) {
	h.state.Events = append(h.state.Events, e)
	h.recent[e] = time.Time{}
	h.changed = true
}

func (h *History) remove(e api.Event) {
	delete(h.recent, e)
	if i := slices.Index(h.state.Events, e); i >= 0 {
		h.state.Events = slices.Delete(h.state.Events, i, i+1)
	}
}

// addMove adds one event for the services of a moveGroup that moved within causeTime of each other.
// A failover replaces the event about the unreachable site.
func (h *History) addMove(services []policy.ServiceStatus) {
	first := services[0]
	if len(first.From) == 0 {
		return // the first decision of a new service
	}
	if before := h.moves[moveGroup(first)]; continuesMove(before, services) {
		services = slices.Concat(before, services)
		h.remove(moveEvent(before))
	}
	h.moves[moveGroup(first)] = services
	e := moveEvent(services)
	for site, lost := range h.lost {
		if failsOverFrom(first, site) && e.At.Sub(lost.At).Abs() < causeTime {
			h.remove(lost)
		}
	}
	h.add(e)
}

// continuesMove reports whether other services follow a group soon enough to have the same cause.
func continuesMove(before, next []policy.ServiceStatus) bool {
	again := func(s policy.ServiceStatus) bool {
		return slices.ContainsFunc(before, func(b policy.ServiceStatus) bool { return b.Service == s.Service })
	}
	if len(before) == 0 || slices.ContainsFunc(next, again) {
		return false
	}
	_, last := moveTimes(before)
	return next[0].Moved.Sub(last) < causeTime
}

func moveEvent(services []policy.ServiceStatus) api.Event {
	e := api.Event{At: services[0].Moved, Kind: api.EventFailover, Title: summary.MoveText(services)}
	if services[0].Reason == policy.MoveReturn {
		e.Kind = api.EventReturn
	}
	return e
}

func failsOverFrom(s policy.ServiceStatus, site policy.SiteID) bool {
	return s.Reason == policy.MoveFailover && slices.Contains(s.From, site) && !slices.Contains(s.To, site)
}

// failedOver reports whether services have left a site recently. Its failure is no further event.
func (h *History) failedOver(site policy.SiteID, now time.Time) bool {
	for _, services := range h.moves {
		if _, last := moveTimes(services); failsOverFrom(services[0], site) && now.Sub(last) < causeTime+alarmDelay {
			return true
		}
	}
	return false
}

// updateSites adds changes of reachability. A node that has just started has not reached the other
// nodes yet.
func (h *History) updateSites(view summary.Summary) {
	for _, s := range view.Sites {
		reachable := s.State != summary.Unreachable
		if s.State == summary.SiteLost || !reachable && view.Now.Sub(s.Since) < alarmDelay { // a lost site may be reachable or not
			continue
		}
		before, known := h.state.Sites[s.Site]
		h.state.Sites[s.Site] = reachable
		h.changed = h.changed || reachable != before
		switch {
		case known && reachable == before:
		case known && reachable:
			h.add(api.Event{At: view.Now, Kind: api.EventSite, Title: fmt.Sprintf("%s is reachable again", s.Site)})
		case !reachable && !h.failedOver(s.Site, view.Now):
			h.lost[s.Site] = api.Event{At: cmp.Or(s.Since, view.Now), Kind: api.EventSite, Title: fmt.Sprintf("%s is unreachable", s.Site)}
			h.add(h.lost[s.Site])
		}
	}
}

// addAlarm adds an event for a problem, unless the history has the failure of its site already.
func (h *History) addAlarm(p summary.Problem, since, now time.Time) {
	if reachable, known := h.state.Sites[p.Site]; known && !reachable || h.failedOver(p.Site, now) {
		return
	}
	e := api.Event{At: since, Kind: api.EventAlarm, Title: words.Clauses(": ", p.Title, p.Reason)}
	if before, exists := h.alarms[p.Cause]; exists {
		h.remove(before.Event)
		e.At = before.At
	}
	h.alarms[p.Cause] = addedEvent{e, now}
	h.add(e)
}

// addResolved adds one event for the services that are up again. A node that was stopped at the end
// of an outage lacks its time, and adds nothing. A node that never had quorum during the outage may
// have been cut off, so its event is not for the audit.
func (h *History) addResolved(cleared records, t *tracker) {
	next := resolvedEvent{addedEvent: addedEvent{api.Event{Kind: api.EventResolved}, t.view.Now}}
	for key, r := range cleared {
		if s := t.sightings[key]; r.Code == policy.AlarmServiceDown && s.observed && t.services[r.Item] != nil && !t.services[r.Item].Unknown() {
			next.services, next.At, next.withQuorum = append(next.services, r.Item), s.last, next.withQuorum || s.withQuorum
		}
	}
	if len(next.services) == 0 {
		return
	}
	if before := h.resolved; next.added.Sub(before.added) < causeTime {
		h.remove(before.Event)
		next.services, next.withQuorum = append(next.services, before.services...), next.withQuorum || before.withQuorum
	}
	slices.Sort(next.services)
	next.Title = summary.ResolvedText(next.services)
	h.resolved = next
	h.add(next.Event)
	if !next.withQuorum {
		delete(h.recent, next.Event)
	}
}
