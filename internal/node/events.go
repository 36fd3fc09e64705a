package node

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/internal/summary"
	"github.com/scloudstack/pharos/policy"
)

const (
	eventsKept = 24 * time.Hour
	maxEvents  = 10_000
	// saveInterval limits how often all events are written to disk. After a crash, the node finds the latest ones again.
	saveInterval = 10 * time.Second
	// alarmDelay keeps short faults out of the events, as out of the notifications.
	alarmDelay = 3 * time.Second
	// alarmEnd is the time after which a problem that returns is a new event. After a start, the reports of other nodes
	// take less.
	alarmEnd = 30 * time.Second
	// causeTime is the longest time between two failovers with one cause: health checks run at different times.
	causeTime = 10 * time.Second
)

// eventLog derives events from the state of the cluster. Orders and missed events come from the audit.
type eventLog struct {
	mu sync.Mutex // guards the events
	savedEvents
	changed  bool                              // since the last call of save
	moves    map[string][]policy.ServiceStatus // services of the newest event for each moveGroup
	alarms   map[string]alarmEvent             // the newest one of each problem
	lost     map[policy.SiteID]api.Event       // the newest one of each site that became unreachable
	recent   map[api.Event]time.Time           // events that are not final, and when takeFinal first found them
	last     time.Time                         // call of observe
	resolved resolvedEvent                     // the newest one
}

// resolvedEvent is the end of an outage of services.
type resolvedEvent struct {
	alarmEvent
	services   []string
	withQuorum bool // this node had quorum during the outage
}

type alarmEvent struct {
	api.Event
	added time.Time
}

// savedEvents are saved on disk. After a restart, the node compares the state of the cluster with them.
type savedEvents struct {
	List     []api.Event                    `json:"list"`
	Moved    map[policy.ServiceID]time.Time `json:"moved"`    // newest move of each service
	Sites    map[policy.SiteID]bool         `json:"sites"`    // reachable
	Problems map[string]seenProblem         `json:"problems"` // by the key of the problem, or of each of its items
}

// seenProblem is a problem, or one object with it, that this node sees.
type seenProblem struct {
	Since      time.Time `json:"since"` // it began, or got worse
	First      time.Time `json:"first"` // call of observe with it
	Stage      int       `json:"stage"`
	Known      bool      `json:"known"` // there is an event for it, or for its cause
	last       time.Time // call of observe with it
	observed   bool      // this process has seen it; otherwise the time of its end is unknown
	withQuorum bool      // this node had quorum while it saw the problem
}

func newEventLog() *eventLog {
	return &eventLog{
		moves: map[string][]policy.ServiceStatus{}, alarms: map[string]alarmEvent{}, lost: map[policy.SiteID]api.Event{},
		recent:      map[api.Event]time.Time{},
		savedEvents: savedEvents{Moved: map[policy.ServiceID]time.Time{}, Sites: map[policy.SiteID]bool{}, Problems: map[string]seenProblem{}},
	}
}

// save passes the events to write, unless nothing has changed since the last call.
func (g *eventLog) save(write func(text []byte)) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if !g.changed {
		return
	}
	if text, err := json.Marshal(g.savedEvents); err == nil { // it has only values that JSON can encode
		write(text)
	}
	g.changed = false
}

// restore continues the log of a former process; text is nil at the first start.
func (g *eventLog) restore(text []byte, now time.Time) error {
	if text == nil {
		return nil
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if err := json.Unmarshal(text, &g.savedEvents); err != nil {
		return fmt.Errorf("saved events: %w", err)
	}
	for key, p := range g.Problems {
		p.last = now
		g.Problems[key] = p
	}
	return nil
}

// observe adds the events since the last call.
func (g *eventLog) observe(view summary.Summary, decision policy.Status) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.observeMoves(decision)
	g.observeSites(view)
	g.observeProblems(view, decision)
	g.last = view.Now
	oldest := view.Now.Add(-eventsKept)
	g.List = slices.DeleteFunc(g.List, func(e api.Event) bool { return e.At.Before(oldest) })
	g.List = g.List[max(0, len(g.List)-maxEvents):]
}

func (g *eventLog) add(e api.Event) {
	g.List = append(g.List, e)
	g.recent[e] = time.Time{}
	g.changed = true
}

func (g *eventLog) remove(e api.Event) {
	delete(g.recent, e)
	if i := slices.Index(g.List, e); i >= 0 {
		g.List = slices.Delete(g.List, i, i+1)
	}
}

// moveGroup returns the same value for all services that left the same sites for the same other ones.
func moveGroup(s policy.ServiceStatus) string { return fmt.Sprint(s.Reason, s.From, s.To) }

// observeMoves adds one event for all services that left the same sites for the same other ones, each
// within causeTime of the one before.
func (g *eventLog) observeMoves(decision policy.Status) {
	groups := map[string][]policy.ServiceStatus{}
	for _, s := range decision.Services {
		if s.Reason == "" || s.Pending || !s.Moved.After(g.Moved[s.Service]) {
			continue
		}
		if g.Moved[s.Service] = s.Moved; len(s.From) > 0 { // not the first decision of a new service
			groups[moveGroup(s)] = append(groups[moveGroup(s)], s)
		}
	}
	for _, key := range slices.Sorted(maps.Keys(groups)) {
		services, before := groups[key], g.moves[key]
		again := func(s policy.ServiceStatus) bool {
			return slices.ContainsFunc(before, func(b policy.ServiceStatus) bool { return b.Service == s.Service })
		}
		if len(before) > 0 && services[0].Moved.Sub(lastMove(before)) < causeTime && !slices.ContainsFunc(services, again) {
			services = slices.Concat(before, services)
			g.remove(moveEvent(before))
		}
		g.moves[key] = services
		e := moveEvent(services)
		for _, site := range services[0].From {
			if at := g.lost[site]; e.Kind == api.EventFailover && !slices.Contains(services[0].To, site) && e.At.Sub(at.At).Abs() < causeTime {
				g.remove(at)
			}
		}
		g.add(e)
	}
}

// lastMove returns the time of the newest move in a group.
func lastMove(services []policy.ServiceStatus) time.Time {
	return slices.MaxFunc(services, func(a, b policy.ServiceStatus) int { return a.Moved.Compare(b.Moved) }).Moved
}

func moveEvent(services []policy.ServiceStatus) api.Event {
	e := api.Event{At: services[0].Moved, Kind: api.EventFailover, Title: summary.MoveText(services)}
	if services[0].Reason == policy.MoveReturn {
		e.Kind = api.EventReturn
	}
	return e
}

// failedOver reports whether services have left a site recently. The failure of that site is no further event.
func (g *eventLog) failedOver(site policy.SiteID, now time.Time) bool {
	for _, services := range g.moves {
		s := services[0]
		if s.Reason == policy.MoveFailover && slices.Contains(s.From, site) && !slices.Contains(s.To, site) && now.Sub(lastMove(services)) < causeTime+alarmDelay {
			return true
		}
	}
	return false
}

// observeSites adds changes of reachability. A node that has just started has not reached the others yet.
func (g *eventLog) observeSites(view summary.Summary) {
	for _, s := range view.Sites {
		if s.State == summary.SiteLost {
			continue // by an order; it may be reachable or not
		}
		reachable := s.State != summary.Unreachable
		before, known := g.Sites[s.Site]
		if !reachable && view.Now.Sub(s.Since) < alarmDelay {
			continue
		}
		g.Sites[s.Site] = reachable
		g.changed = g.changed || reachable != before
		switch {
		case reachable && known && !before:
			g.add(api.Event{At: view.Now, Kind: api.EventSite, Title: fmt.Sprintf("%s is reachable again", s.Site)})
		case !reachable && (before || !known) && !g.failedOver(s.Site, view.Now):
			g.lost[s.Site] = api.Event{At: cmp.Or(s.Since, view.Now), Kind: api.EventSite, Title: fmt.Sprintf("%s is unreachable", s.Site)}
			g.add(g.lost[s.Site])
		}
	}
}

// observeProblems adds an event for each problem, and another one if it affects more objects or gets worse later.
func (g *eventLog) observeProblems(view summary.Summary, decision policy.Status) {
	for _, p := range view.Problems {
		var since time.Time
		for _, item := range alarmItems(p) {
			seen, known := g.Problems[item.Key]
			if !known {
				begun := cmp.Or(item.Since, p.Since, view.Now)
				if begun.Before(g.last) {
					begun = g.last // it did not have this problem yet
				}
				seen = seenProblem{Since: begun, First: view.Now, Stage: p.Stage}
			} else if p.Stage > seen.Stage {
				seen = seenProblem{Since: view.Now, First: view.Now, Stage: p.Stage}
			}
			if !seen.Known && view.Now.Sub(seen.First) >= alarmDelay {
				seen.Known = true
				since = seen.Since
			}
			seen.last, seen.observed, seen.withQuorum = view.Now, true, seen.withQuorum || decision.HasQuorum
			g.Problems[item.Key] = seen
		}
		if !since.IsZero() && !g.explained(p, view.Now) {
			g.addAlarm(p, since, view.Now)
		}
	}
	g.endProblems(view, decision)
	maps.DeleteFunc(g.alarms, func(_ string, a alarmEvent) bool { return view.Now.Sub(a.added) > causeTime })
}

// endProblems forgets the problems that have been gone for alarmEnd, and adds an event for services
// that are up again. An outage lasts while this node does not know the health of its service.
func (g *eventLog) endProblems(view summary.Summary, decision policy.Status) {
	var resolved []string
	var at time.Time
	withQuorum := false
	for key, p := range g.Problems {
		if view.Now.Sub(p.last) <= alarmEnd || reporterLost(decision, key) {
			continue
		}
		if name, isOutage := strings.CutPrefix(key, "down/"); isOutage && p.Known && p.observed {
			i := slices.IndexFunc(view.Services, func(s summary.Service) bool { return string(s.Service) == name })
			switch {
			case i < 0: // removed from the configuration
			case view.Services[i].Level == summary.Critical || view.Services[i].Unknown():
				p.last = view.Now
				g.Problems[key] = p
				continue
			default:
				resolved, at, withQuorum = append(resolved, name), p.last, withQuorum || p.withQuorum
			}
		}
		delete(g.Problems, key)
		g.changed = true
	}
	if len(resolved) > 0 {
		g.addResolved(resolved, at, view.Now, withQuorum)
	}
}

// addResolved adds one event for services that are up again. It replaces the one of a few seconds ago.
// The event stays on this node if it never had quorum during the outage: it may have been cut off.
func (g *eventLog) addResolved(services []string, at, now time.Time, withQuorum bool) {
	if before := g.resolved; now.Sub(before.added) < causeTime {
		g.remove(before.Event)
		services, withQuorum = append(services, before.services...), withQuorum || before.withQuorum
	}
	slices.Sort(services)
	e := api.Event{At: at, Kind: api.EventResolved, Title: summary.ResolvedText(services)}
	g.resolved = resolvedEvent{alarmEvent{e, now}, services, withQuorum}
	g.add(e)
	if !withQuorum {
		delete(g.recent, e)
	}
}

// explained reports whether a problem is that of a site, and the events have its failure already.
func (g *eventLog) explained(p summary.Problem, now time.Time) bool {
	name, ofSite := strings.CutPrefix(p.Key, "site/")
	site := policy.SiteID(name)
	reachable, known := g.Sites[site]
	return ofSite && (known && !reachable || g.failedOver(site, now))
}

// addAlarm adds an event for a problem. It replaces the one of a few seconds ago, since when more objects have it.
func (g *eventLog) addAlarm(p summary.Problem, since, now time.Time) {
	e := api.Event{At: since, Kind: api.EventAlarm, Title: p.Headline()}
	if before, exists := g.alarms[p.Key]; exists {
		g.remove(before.Event)
		e.At = before.At
	}
	g.alarms[p.Key] = alarmEvent{e, now}
	g.add(e)
}
