package summary

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/scloudstack/pharos/policy"
)

// This file alone decides which problem follows from which. Cards, notifications and metrics use
// its result.

// relation is the way in which a problem follows from another problem, or from a run.
type relation int

const (
	unrelated relation = iota
	// A consequence is on the card of its cause. It may need an operator, so it has its own
	// notification.
	consequence
	// A symptom ends with its cause, and has no notification. It is no longer a problem, but an
	// Effect.
	symptom
)

// group sets Follows of the consequences, and turns the symptoms into effects of their causes.
func (v *view) group(all []Problem) (list []Problem) {
	var causes []*Problem
	for i := range all {
		causes = append(causes, &all[i])
	}
	slices.SortStableFunc(causes, func(a, b *Problem) int { return cmp.Compare(depth(*a), depth(*b)) })
	relations := map[*Problem]relation{}
	var candidates []*Problem
	for _, p := range causes {
		p.Follows, relations[p] = v.causeOf(*p, candidates)
		if relations[p] != symptom {
			candidates = append(candidates, p)
		}
		p.Provisional = p.Provisional && (p.Severity != policy.Critical || p.Code == policy.AlarmServiceDown)
	}
	effects := map[string][]Effect{} // by the cause of the problem
	for i, p := range all {
		if relations[&all[i]] != symptom {
			list = append(list, p)
			continue
		}
		effect := Effect{Text: p.WithoutError().Headline(), Error: p.Error, Code: p.Code, Cause: p.Cause, database: p.database}
		effects[p.Follows] = append(effects[p.Follows], effect)
	}
	for i, p := range list {
		list[i].Effects = append(p.Effects, effects[p.Cause]...)
	}
	return list
}

// depth is lower for the problems that can explain others.
func depth(p Problem) int {
	order := []policy.AlarmCode{
		policy.AlarmServiceDown, policy.AlarmQuorumLost, policy.AlarmSiteLost, policy.AlarmSiteDown, policy.AlarmSiteUnreachable,
		policy.AlarmLinkDown, policy.AlarmNoRedundancy, policy.AlarmPrimaryDown, policy.AlarmRunsAlone,
	}
	if p.Ending {
		return len(order) + 1
	}
	return slices.Index(append(order, p.Code), p.Code)
}

// causeOf returns the cause from which a problem follows: a failed site, a run, or another of the
// candidates. The cause is "" for a symptom of a run, which is only omitted.
func (v *view) causeOf(p Problem, candidates []*Problem) (string, relation) {
	if p.Severity != policy.Critical { // a critical problem always needs an operator
		for _, c := range candidates {
			if overlap(p.dependsOn, c.explains) { // whatever its age: it can't end while that site is down
				return c.Cause, symptom
			}
		}
		if v.isSymptomOfRun(p) {
			return "", symptom
		}
	}
	for _, r := range v.runs {
		if v.followsRun(p, r) {
			return RunCause(r.ID), consequence
		}
	}
	for _, c := range candidates {
		// Only a cause with a card can stand for other problems. The card of a run takes over that
		// of the outage.
		if v.isOutage(*c) && v.followsOutage(p, *c) || c.Follows == "" && !v.isOutage(*c) && v.follows(p, *c) {
			return cmp.Or(c.Follows, c.Cause), consequence
		}
	}
	return "", unrelated
}

func overlap(a, b []policy.SiteID) bool {
	return slices.ContainsFunc(a, func(site policy.SiteID) bool { return slices.Contains(b, site) })
}

// predates reports whether a problem is known to have begun well before a time. Its cause must
// then be another.
func (p Problem) predates(t time.Time) bool { return !p.Since.IsZero() && t.Sub(p.Since) > sameFailure }

// isAbout reports whether a problem is a fault of a database, or of its backups.
func (p Problem) isAbout(database string) bool {
	return p.database == database || strings.HasPrefix(p.Cause, "database/"+database+"/")
}

// stopsWrites reports whether a problem is the outage of one of some databases.
func (p Problem) stopsWrites(databases []string) bool {
	return (p.Code == policy.AlarmPrimaryDown || p.Code == policy.AlarmNoWrites) && slices.Contains(databases, p.database)
}

// isSymptomOfRun reports whether a fault has begun during a planned run that causes such faults of
// its database.
func (v *view) isSymptomOfRun(p Problem) bool {
	backup := p.Code == policy.AlarmCopyFailing || p.Code == policy.AlarmCopyLate || p.Code == policy.AlarmCopyAtRisk
	return slices.ContainsFunc(v.databases, func(d policy.DatabaseStatus) bool {
		// Only the fence stops the log, and the steps before it can take hours.
		return d.Database == p.database && !d.Moving.IsZero() && !p.Since.Before(d.Moving) && !(backup && d.Blocked.IsZero())
	})
}

// followsRun reports whether a run causes a problem, or is about to end it. The command that
// starts a run must not be suggested again.
func (v *view) followsRun(p Problem, r ActiveRun) bool {
	if r.raises(p.Cause) {
		return true
	}
	if v.abandoned(r) || r.Undoes || v.isUnreachable(r.To) {
		return false
	}
	explainsOutage := r.Rescues || r.Fenced && v.decides() // a fence can fail the health checks
	switch {
	case v.isOutage(p):
		return explainsOutage && !slices.ContainsFunc(v.down, func(s Service) bool { return !r.moves(s) })
	case p.Severity == policy.Critical:
		return explainsOutage && p.stopsWrites(r.Databases)
	case p.Code == policy.AlarmNoRedundancy:
		return !slices.ContainsFunc(p.Items, func(i Item) bool { return !slices.Contains(r.Services, policy.ServiceID(i.Name)) })
	}
	older := !p.Since.IsZero() && p.Since.Before(r.Started)
	// Until its fence, a run changes nothing at its databases.
	return r.Fenced && !older && slices.ContainsFunc(r.Databases, p.isAbout)
}

// isOutage reports whether a problem is that of the services that are down. The report of another
// node may have any code.
func (v *view) isOutage(p Problem) bool { return p.Code == policy.AlarmServiceDown && len(v.down) > 0 }

// followsOutage reports whether a problem is a cause of the outage of services, or follows from
// such a cause.
func (v *view) followsOutage(p, outage Problem) bool {
	if p.Severity == policy.Critical {
		return p.stopsWrites(v.handledDatabases(outage))
	}
	atFailingSite := overlap(p.sites, v.failing) && p.Code != policy.AlarmSiteLost
	aboutDatabase := slices.ContainsFunc(v.unwritable, p.isAbout) && !p.predates(outage.Since)
	return p.Ending || atFailingSite || aboutDatabase
}

// follows reports whether a problem is a consequence of another.
func (v *view) follows(p, cause Problem) bool {
	switch {
	case p.Code == policy.AlarmPrimaryDown: // the nodes that could replace it are unreachable too
		return cause.Code == policy.AlarmQuorumLost && v.primaryAmong(p.database, cause.sites)
	case p.Code == policy.AlarmNoWrites:
		return cause.Code == policy.AlarmPrimaryDown && cause.database == p.database
	case p.Severity == policy.Critical:
		return false
	case p.Ending: // it needs no operator
		return true
	case p.predates(cause.Since) && p.Code != policy.AlarmNoRedundancy:
		return false
	case cause.Code == policy.AlarmNoRedundancy: // a drained site still works
		return overlap(p.dependsOn, cause.sites) && (p.Code == policy.AlarmRunsAlone || p.Code == policy.AlarmFailoverImpossible)
	case p.Code == policy.AlarmNoRedundancy:
		elsewhere := slices.ContainsFunc(p.lacks, func(site policy.SiteID) bool { return !slices.Contains(cause.sites, site) })
		return len(cause.sites) > 0 && p.next == nil && !elsewhere
	case cause.Code == policy.AlarmRunsAlone, cause.Code == policy.AlarmPrimaryDown:
		about := p.Code == policy.AlarmPlanWouldFail || p.isAbout(cause.database)
		return about && (len(cause.dependsOn) == 0 || slices.Contains(p.dependsOn, cause.dependsOn[0]))
	}
	return overlap(p.dependsOn, cause.sites)
}

func (v *view) primaryAmong(database string, sites []policy.SiteID) bool {
	return slices.ContainsFunc(v.databases, func(d policy.DatabaseStatus) bool {
		return d.Database == database && overlap(d.Writes.Sites, sites)
	})
}
