package plan

import (
	"fmt"
	"slices"
	"time"

	"github.com/scloudstack/pharos/database/lag"
	"github.com/scloudstack/pharos/policy"
)

// service returns the state of a service.
func service(s policy.Status, id policy.ServiceID) policy.ServiceStatus {
	i := slices.IndexFunc(s.Services, func(v policy.ServiceStatus) bool { return v.Service == id })
	if i < 0 {
		return policy.ServiceStatus{Service: id}
	}
	return s.Services[i]
}

// metro returns the metro of a site.
func metro(s policy.Status, site policy.SiteID) policy.MetroID {
	i := slices.IndexFunc(s.Sites, func(v policy.SiteStatus) bool { return v.Site == site })
	if i < 0 {
		return ""
	}
	return s.Sites[i].Metro
}

// siteLost reports whether a site was declared lost, or is unreachable.
func siteLost(s policy.Status, site policy.SiteID) bool {
	return slices.ContainsFunc(s.Sites, func(v policy.SiteStatus) bool {
		unreachableVoter := v.Voting && !v.Reachable
		return v.Site == site && (v.Lost || unreachableVoter)
	})
}

// Failure returns the failure of a site or a database server of a plan, or "". With such a failure,
// an earlier dry run does not prove that the plan is ready.
func (o Overview) Failure(status policy.Status, databases []lag.Status) string {
	for _, site := range append(slices.Clone(o.From), o.To) {
		if siteLost(status, site) {
			return fmt.Sprintf("%s is unreachable or lost", site)
		}
	}
	for _, name := range o.Databases {
		var failure string
		for _, m := range findLag(databases, name).Members {
			failed := !m.Known() && m.Reason != lag.NotMeasured && m.Reason != lag.Idle
			if failed && (failure == "" || m.Error != "") { // the cause, not its effect
				failure = fmt.Sprintf("%s at %s: %s", name, m.Site, m.Reason)
			}
		}
		if failure != "" {
			return failure
		}
	}
	return ""
}

// maxCheckAge is the age from which the result of a regular dry run is no proof. Plans are checked every 10 minutes.
const maxCheckAge = 25 * time.Minute

// Ready reports whether the last regular dry run found no obstacle. known is false if there was none, or if it is outdated.
func (o Overview) Ready(now time.Time) (ready, known bool) {
	known = o.Outdated == "" && now.Sub(o.Checked) <= maxCheckAge
	return known && len(o.Obstacles) == 0, known
}

// failedSince returns the time of the first failed check after which the services had no healthy endpoint at the sites, and
// the time at which they counted as failed. Both are zero if they have a healthy endpoint there.
func failedSince(status policy.Status, services []policy.ServiceID, sites []policy.SiteID) (first, detected time.Time) {
	return failedOver(policy.IPv4, status, services, sites) // the loss of IPv6 alone is no outage
}

// outageSince is failedSince for a report. If this node has not seen the failure begin, first is zero:
// an outage that counted from the start of the node would be too short.
func outageSince(status policy.Status, services []policy.ServiceID, sites []policy.SiteID) (first, detected time.Time) {
	if t := decisiveFailure(policy.IPv4, status, services, sites); t.FailingSince.IsZero() {
		return time.Time{}, t.OwnSince
	}
	return failedSince(status, services, sites)
}

// failedOver is failedSince for one of the families of endpoints that have both.
func failedOver(f policy.Family, status policy.Status, services []policy.ServiceID, sites []policy.SiteID) (first, detected time.Time) {
	t := decisiveFailure(f, status, services, sites)
	if t.FailingSince.IsZero() { // this node has started again
		return t.OwnSince, t.OwnSince
	}
	return t.FailingSince, t.OwnSince
}

// decisiveFailure returns the check with which the first of the services lost its last healthy endpoint at the sites.
// It is zero if one of them has a healthy endpoint there.
func decisiveFailure(f policy.Family, status policy.Status, services []policy.ServiceID, sites []policy.SiteID) policy.TargetStatus {
	var decisive policy.TargetStatus
	for _, id := range services {
		var last policy.TargetStatus // of the endpoint that failed last
		for _, e := range service(status, id).Endpoints {
			if !slices.ContainsFunc(e.Sites, func(s policy.SiteID) bool { return slices.Contains(sites, s) }) {
				continue
			}
			i := slices.IndexFunc(e.Targets, func(t policy.TargetStatus) bool { return t.Own == policy.Down && t.Family.Includes(f) })
			if i < 0 {
				return policy.TargetStatus{}
			}
			if t := e.Targets[i]; t.OwnSince.After(last.OwnSince) {
				last = t
			}
		}
		if decisive.OwnSince.IsZero() || last.OwnSince.Before(decisive.OwnSince) {
			decisive = last
		}
	}
	return decisive
}

// unreachableSites returns the sites that a failover without quorum must declare lost.
func unreachableSites(s policy.Status) []policy.SiteID {
	var list []policy.SiteID
	for _, site := range s.Sites {
		if site.Voting && !site.Reachable && !site.Lost {
			list = append(list, site.Site)
		}
	}
	return list
}

// unreachable reports whether a node has been unreachable for so long that another node continues its runs.
func unreachable(status policy.Status, node policy.NodeID) bool {
	i := slices.IndexFunc(status.Members, func(m policy.MemberStatus) bool { return m.Node == node })
	return i < 0 || !status.Members[i].Reachable && status.Now.Sub(status.Members[i].Since) >= ownerTimeout
}

// MarkBlocked sets BlockedBy of the services whose writes one of these open runs blocks: from the start
// of a planned fence until the promotion has ended, and then for as long as any run strands their clients.
func MarkBlocked(services []policy.ServiceStatus, open []Run) {
	for _, r := range open {
		for i, s := range services {
			followsPrimary := s.Follows != nil && !s.Follows.Replica && slices.Contains(r.Databases, s.Follows.Database)
			moved := slices.Contains(r.Services, s.Service) || followsPrimary
			if moved && r.Planned() && r.fenced() || r.strands(s) {
				services[i].BlockedBy = r.ID
			}
		}
	}
}

// strands reports whether the databases of a service are at the target already, while its clients are still sent to
// the source. The health checks there can pass, although the databases there are fenced or dead.
func (r *Run) strands(s policy.ServiceStatus) bool {
	awaitsRedirect := r.promoted() && r.Moved.IsZero()
	if !awaitsRedirect || len(r.Databases) == 0 || !slices.Contains(r.Services, s.Service) {
		return false
	}
	answered := answeredSites(s)
	isSource := func(site policy.SiteID) bool {
		return site != r.To && slices.Contains(r.From, site) && slices.Contains(answered, site)
	}
	return slices.ContainsFunc(s.Endpoints, func(e policy.EndpointStatus) bool {
		return e.Health == policy.Up && slices.ContainsFunc(e.Sites, isSource) // otherwise the service is shown as down
	})
}

// fenceAftermath is enough for the measurements and answers of all nodes to follow a promotion or a rollback.
const fenceAftermath = 10 * time.Second

// protectTimeout is the time after a promotion in which a run usually has restored the replicas.
const protectTimeout = 2 * time.Minute

// MarkRun sets the run that moves a database, and the run that blocks its writes or has done so a moment ago.
func MarkRun(d *policy.DatabaseStatus, runs []Run, now time.Time) {
	for _, r := range runs {
		if !slices.Contains(r.Databases, d.Database) {
			continue
		}
		undoing := r.State == RollingBack && !r.stuck(now)
		justEnded := r.State.Final() && now.Sub(r.Ended) < fenceAftermath
		active := r.State == Running || undoing || justEnded
		// From its fence on, a restore in place causes the faults of its database itself, like a planned run.
		causesFaults := r.Planned() || r.inPlace() && !r.Blocked.IsZero()
		promotedLongAgo := r.promoted() && now.Sub(r.record(StepPromote).Ended) >= protectTimeout
		if causesFaults && active && !promotedLongAgo {
			d.Moving, d.Blocked = r.Started, r.Blocked
		}
		fenced := !r.State.Final() && r.fenced()
		justUnfenced := r.Planned() && r.settles(now)
		if fenced || !d.Fenced && justUnfenced {
			d.Run, d.Planned, d.Fenced = r.ID, r.Planned(), fenced
		}
	}
}

// settles reports whether a run has just ended its fence.
func (r *Run) settles(now time.Time) bool {
	switch {
	case r.Blocked.IsZero():
		return false
	case r.promoted():
		return now.Sub(r.record(StepPromote).Ended) < fenceAftermath
	case r.State.Final():
		return now.Sub(r.Ended) < fenceAftermath
	}
	return !r.stuck(now)
}
