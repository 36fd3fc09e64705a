package notify

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/scloudstack/pharos/internal/alert"
	"github.com/scloudstack/pharos/internal/summary"
	"github.com/scloudstack/pharos/policy"
)

// causeTime is the longest time between two failovers with the same cause: health checks run at
// different times.
const causeTime = 10 * time.Second

// outagePause is the shortest time between two outages that count separately.
const outagePause = 5 * time.Second

// Rules select the changes that are worth a report.
type Rules struct {
	Raise time.Duration // a problem must last so long: new votes take a while to reach all nodes
	// Provisional replaces Raise, if it is longer, for a problem that can be the first sign of a site's failure.
	Provisional time.Duration
	// Recover is the time that the effects of a failed site have to end after its return.
	Recover time.Duration
	Gather  time.Duration // a problem waits so long after Raise for items that are younger
	Ease    time.Duration // a problem must be less severe so long
	Clear   time.Duration // a problem must be gone so long
	Start   time.Duration // nothing is cleared so long after a start: reports of other nodes are missing
	MoveAge time.Duration // an older failover is not reported
	Acks    bool          // acknowledged problems are not reported
	Repeat  bool          // a new outage is reported even if the end of the last one was not
}

// records has the last report about each problem, or each of its items, and about the moves of each
// service.
type records map[string]policy.Sent

// change is a difference between the state of the cluster and a set of records.
type change struct {
	state   alert.State
	records records   // replace the former records once the change is reported
	since   time.Time // start of the raised problem or of its new stage

	problem  summary.Problem        // if it is raised; it has only the new items
	partial  bool                   // if it is cleared: the problem continues with other items
	services []policy.ServiceStatus // if they moved
	notice   *Notice                // if anything else happened

	failovers []summary.Effect // that the raised problem of a site tells too
}

// tracker measures how long each problem has been present or gone.
type tracker struct {
	started   time.Time
	view      summary.Summary // the newest observation
	decision  policy.Status
	services  map[string]*summary.Service // of view, by name
	sightings map[string]sighting         // by the key of the item
	explained map[string]time.Time        // last observation as the effect of another problem, by cause
}

// sighting is an item of a problem that is present, or that has a record which is not cleared.
type sighting struct {
	first  time.Time // first of the consecutive observations with the item; zero if the item is absent
	began  time.Time // start of the item, but not before the last observation without it
	absent time.Time // last observation before first; zero if there was none
	stage  int
	staged time.Time // first observation of this stage
	last   time.Time // last observation in which it was present, or its state unknown
	gone   time.Time // first observation after last; zero if there is none
	ended  time.Time // start of the last pause between two outages; zero if there was none

	severity policy.Severity // a change counts as a new stage

	observed   bool // it was present since the start of this process
	withQuorum bool // this node had quorum while it was present
}

// itemsOf returns the items of a problem, or the problem itself as its only item.
func itemsOf(p summary.Problem) []summary.Item {
	if len(p.Items) > 0 {
		return p.Items
	}
	return []summary.Item{{Cause: p.Cause, Ack: p.Ack}}
}

// open reports whether a record is that of a problem whose end was not reported.
func open(r policy.Sent) bool { return r.Problem != "" && !r.Cleared }

// observe updates the sightings. reported has all sets of records that are later passed to changes.
func (t *tracker) observe(view summary.Summary, decision policy.Status, reported ...records) {
	now, previous, before := view.Now, t.view.Now, t.sightings
	*t = tracker{t.started, view, decision, map[string]*summary.Service{}, map[string]sighting{}, t.explained}
	t.observeEffects()
	for i, s := range view.Services {
		t.services[string(s.Service)] = &view.Services[i]
	}
	for _, p := range view.Problems {
		for _, item := range itemsOf(p) {
			s := before[item.Cause]
			if s.first.IsZero() {
				s.first, s.staged, s.began = now, now, latest(cmp.Or(item.Since, p.Since, now), previous)
				s.absent = previous
			} else if s.stage != p.Stage || s.severity != p.Severity {
				s.staged = now
			}
			s.stage, s.severity, s.last, s.gone = p.Stage, p.Severity, now, time.Time{}
			s.observed, s.withQuorum = true, s.withQuorum || decision.HasQuorum
			t.sightings[item.Cause] = s
		}
	}
	for _, set := range reported {
		for key, r := range set {
			if _, tracked := t.sightings[key]; tracked || !open(r) {
				continue
			}
			s := before[key]
			s.first, s.gone = time.Time{}, cmp.Or(s.gone, now)
			if t.unknown(r) {
				s.last, s.gone = now, time.Time{}
			}
			if t.outageHasEnded(r, s) {
				s.ended = s.gone
			}
			t.sightings[key] = s
		}
	}
}

// outageHasEnded reports whether a service or a site has worked for so long that its next failure
// is a new outage, even if no node reports the end of this one.
func (t *tracker) outageHasEnded(r policy.Sent, s sighting) bool {
	// After a start, a site that is down is not known as such at once. A service is then unknown.
	outage := r.Code == policy.AlarmServiceDown || r.Code == policy.AlarmSiteDown && s.observed
	return outage && t.decision.HasQuorum && !s.gone.IsZero() && t.view.Now.Sub(s.gone) >= outagePause
}

// observeEffects updates the times at which warnings were effects of other problems.
func (t *tracker) observeEffects() {
	if t.explained == nil {
		t.explained = map[string]time.Time{}
	}
	maps.DeleteFunc(t.explained, func(_ string, last time.Time) bool { return t.view.Now.Sub(last) > time.Hour })
	for _, p := range t.view.Problems {
		for _, e := range p.Effects {
			if e.Cause != "" {
				t.explained[e.Cause] = t.view.Now
			}
		}
	}
}

// waits reports whether a new warning may still belong to the failure of a site, at its start or at its end.
func (t *tracker) waits(p summary.Problem, first time.Time, rules Rules) bool {
	last, explained := t.explained[p.Cause]
	return p.Provisional && (t.view.Now.Sub(first) < rules.Provisional || explained && t.view.Now.Sub(last) < rules.Recover)
}

func latest(a, b time.Time) time.Time {
	if a.Before(b) {
		return b
	}
	return a
}

// unknown reports whether an absent problem may still exist: it is an effect of another problem, the node
// that reported it is unreachable, or the service that was down is not known to be up.
func (t *tracker) unknown(r policy.Sent) bool {
	if last, explained := t.explained[r.Problem]; explained && last.Equal(t.view.Now) {
		return true
	}
	if r.Code == policy.AlarmServiceDown {
		s := t.services[r.Item]
		overridden := s != nil && s.Unchecked != "" // an operator has taken over, perhaps for days
		return s != nil && (s.Level == policy.Critical || s.Unknown() && !overridden)
	}
	return r.Reporter != t.decision.Node && slices.ContainsFunc(t.decision.Members, func(m policy.MemberStatus) bool {
		return m.Node == r.Reporter && !m.Reachable
	})
}

// changes returns the changes that the records lack, until they are recorded. Failovers come first,
// because they explain the problems of sites.
func (t *tracker) changes(reported records, rules Rules) []change {
	return slices.Concat(t.moved(reported, rules), t.raised(reported, rules), t.cleared(reported, rules))
}

// raised returns the problems with new items, a new stage or a new severity. A problem that gets
// better must stay so, so that a problem that changes all the time is reported once. A problem that
// is still spreading waits for its latest items, at most for Rules.Gather.
func (t *tracker) raised(reported records, rules Rules) []change {
	var list []change
	for _, p := range t.view.Problems {
		c := change{state: alert.Raised, problem: p, records: records{}}
		c.problem.Items = nil
		spreading, overdue := false, false
		for _, item := range itemsOf(p) {
			s, old := t.sightings[item.Cause], reported[item.Cause]
			if rules.Repeat && open(old) && old.Since.Before(s.ended) {
				old.Cleared = true // the record is that of an earlier outage
			}
			since, first, delay := s.began, s.first, rules.Raise
			same := p.Stage == old.Stage && p.Severity == old.Severity
			switch {
			case item.Ack != nil && rules.Acks, p.Ending, open(old) && same, !open(old) && t.waits(p, first, rules):
				continue
			case open(old) && (p.Stage > old.Stage || p.Severity.Above(old.Severity)):
				since, first = s.staged, s.staged
			case open(old):
				since, first, delay = s.staged, s.staged, rules.Ease
			}
			age := t.view.Now.Sub(first)
			if age < delay {
				spreading = spreading || !open(old)
				continue
			}
			overdue = overdue || age >= delay+rules.Gather
			c.since, c.problem.Items = since, append(c.problem.Items, item)
			c.records[item.Cause] = policy.Sent{
				Problem: p.Cause, Item: item.Name, Reporter: p.Reporter, Since: latest(cmp.Or(p.Since, s.first), s.ended), Number: old.Number + 1, Stage: p.Stage,
				Code: p.Code, Severity: p.Severity, Peak: peakAbove(p.Severity, old), Title: p.Title, Detail: p.Explanation(),
			}
		}
		if len(c.records) > 0 && (overdue || !spreading) {
			list = append(list, c)
		}
	}
	return list
}

// peakAbove returns the highest severity with which an open alarm was reported, or "" if that is
// not above the current severity.
func peakAbove(current policy.Severity, old policy.Sent) policy.Severity {
	if peak := cmp.Or(old.Peak, old.Severity); open(old) && peak.Above(current) {
		return peak
	}
	return ""
}

// cleared returns the reported problems with items that are gone.
func (t *tracker) cleared(reported records, rules Rules) []change {
	if t.view.Now.Sub(t.started) < rules.Start {
		return nil
	}
	gone, continues := map[string]records{}, map[string]bool{} // by problem
	for key, r := range reported {
		switch s := t.sightings[key]; {
		case !open(r):
		case s.gone.IsZero() || t.view.Now.Sub(s.gone) < rules.Clear:
			continues[r.Problem] = true
		default:
			if gone[r.Problem] == nil {
				gone[r.Problem] = records{}
			}
			r.Cleared = true
			gone[r.Problem][key] = r
		}
	}
	var list []change
	for _, problem := range slices.Sorted(maps.Keys(gone)) {
		list = append(list, change{state: alert.Cleared, records: gone[problem], partial: continues[problem]})
	}
	return list
}

// moved returns new failovers and returns, one change for each moveGroup.
func (t *tracker) moved(reported records, rules Rules) []change {
	groups := map[string]change{}
	for _, s := range t.decision.Services {
		key := "move/" + string(s.Service)
		done := s.Reason != "" && !s.Pending
		if !done || !s.Moved.After(reported[key].Since) || t.view.Now.Sub(s.Moved) > rules.MoveAge {
			continue
		}
		c, exists := groups[moveGroup(s)]
		if !exists {
			c = change{state: alert.Happened, records: records{}}
		}
		c.services, c.records[key] = append(c.services, s), policy.Sent{Since: s.Moved, Number: s.Moved.UnixMilli()}
		groups[moveGroup(s)] = c
	}
	var list []change
	for _, group := range slices.Sorted(maps.Keys(groups)) {
		list = append(list, groups[group])
	}
	return list
}

// moveGroup returns the same value for all services that left the same sites for the same sites.
func moveGroup(s policy.ServiceStatus) string { return fmt.Sprint(s.Reason, s.From, s.To) }

// moveTimes returns the times of the oldest and the newest move in a group.
func moveTimes(services []policy.ServiceStatus) (first, last time.Time) {
	byTime := func(a, b policy.ServiceStatus) int { return a.Moved.Compare(b.Moved) }
	return slices.MinFunc(services, byTime).Moved, slices.MaxFunc(services, byTime).Moved
}
