package lag

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

const (
	// problemPause is the time without a problem of a replica after which the problem has ended.
	// After a shorter pause, it continues: each new start would send a notification and end an
	// acknowledgment.
	problemPause = time.Minute
	// stoppedAlarmAfter is longer than the 60 s that MariaDB waits between two attempts to connect.
	stoppedAlarmAfter = 2 * time.Minute
	// closedAlarmAfter is longer than the time in which all nodes measure the result of a promotion.
	closedAlarmAfter = 10 * time.Second
)

// PlanState is the state of the disaster-recovery plans of a database.
type PlanState struct {
	Moving   bool   // an open run moves the database
	Blocking bool   // that run has not promoted a member yet, so it may block writes
	Promoted string // the next step for members that were promoted outside a plan; or ""
	// Absent is the site of a member that an alarm of the automatic failover reports as down or
	// behind, or "". Its consequences raise no further alarms.
	Absent string
	Opens  bool // the automatic failover opens a fenced primary when that is safe
	// TTL is the longest TTL of the services that follow or need the database.
	TTL time.Duration
}

// Problems has the recent problems of replicas, by the cause of their alarm.
type Problems map[string]problem

// problem is a problem of a replica that may end and return.
type problem struct {
	since, last time.Time    // first and last time at which it was there
	fault       policy.Fault // without a title if there is no problem
	ending      bool         // it was not there at the last observation
}

// Alarms returns the alarms of databases, and the value of before for the next call. It is nil in
// the first call. plans is indexed by the name of the database.
func Alarms(all []Status, plans map[string]PlanState, before Problems, now time.Time) ([]policy.AlarmStatus, Problems) {
	var list []policy.AlarmStatus
	recent := Problems{}
	maps.Copy(recent, before)
	for _, s := range all {
		found := []policy.AlarmStatus{s.primariesAlarm(plans[s.Database], now), recent.closedAlarm(s, plans[s.Database], now)}
		for _, m := range s.Members {
			found = append(found, recent.stoppedAlarm(s, m, plans[s.Database], now), s.diskAlarm(m), s.lingeringAlarm(m, plans[s.Database], now))
			if a := s.memberAlarm(m, recent.missed(s, m, plans[s.Database], now), now); !plans[s.Database].covers(a.Code, m) {
				a.DependsOn = s.dependencies(a.Code, m)
				found = append(found, a)
			}
		}
		for _, a := range found {
			if a.Code != "" {
				a.Cause, a.Title = "database/"+s.Database+"/"+a.Cause, "database "+s.Database+": "+a.Title
				a.Severity, a.Shared, a.Command = cmp.Or(a.Severity, policy.Warning), true, "pharos databases "+s.Database
				list = append(list, a)
			}
		}
	}
	return list, recent
}

// dependencies returns the sites whose failure explains an alarm about a member.
func (s Status) dependencies(code policy.AlarmCode, about Member) []policy.SiteID {
	return sitesOf(s.members(func(m Member) bool {
		if code == policy.AlarmNotSynchronous {
			mayConfirm := m.Mode != Async
			return m.Lost != "" || m.unknownInUse() && mayConfirm
		}
		if m.Site == about.Site || m.Role == database.Primary {
			return true
		}
		mayBePrimary := m.Role == database.Unknown && len(s.Primaries()) == 0
		return mayBePrimary
	}))
}

// covers reports whether an alarm about a member only repeats an alarm of the automatic failover.
func (plan PlanState) covers(code policy.AlarmCode, m Member) bool {
	return m.Site == plan.Absent && code != policy.AlarmRPOMissed
}

// primariesAlarm returns the alarm about several primaries, or the zero value.
func (s Status) primariesAlarm(plan PlanState, now time.Time) policy.AlarmStatus {
	// A former primary returns without a replica that confirms its commits, and a node that starts with it
	// does not know Absent yet. The server is then fenced until it is rebuilt.
	primaries := slices.DeleteFunc(s.Primaries(), func(site string) bool {
		m := s.Member(site)
		if m.ReadOnly {
			return site == plan.Absent
		}
		// The last measurement of a dead primary is still current when its replica is promoted.
		if slices.ContainsFunc(s.Primaries(), func(other string) bool { return other != site && s.Member(other).Steady.After(now.Add(-m.Age)) }) {
			return true
		}
		return s.primaryWrites(m).Fail() && now.Sub(m.Steady) < closedAlarmAfter
	})
	if len(primaries) < 2 {
		return policy.AlarmStatus{}
	}
	effect, severity := "their data diverges", policy.Warning
	if plan.Promoted != "" { // no node fences that member
		severity = policy.Critical
	}
	remedy := plan.Promoted
	// A node fences a former primary within seconds after its return.
	if w := s.writes(); w.State == policy.CompetingPrimaries && now.Sub(w.Since) >= closedAlarmAfter {
		severity = policy.Critical
		remedy = cmp.Or(remedy, "stop the former primary, and keep it stopped until all nodes are connected")
	}
	if open := slices.DeleteFunc(s.Primaries(), func(site string) bool { return s.primaryWrites(s.Member(site)).Fail() }); len(open) < 2 {
		if plan.Moving { // the fenced source stays a primary until the last step
			return policy.AlarmStatus{}
		}
		effect = "at most one of them accepts writes"
	}
	return policy.AlarmStatus{
		Code: policy.AlarmSeveralPrimaries, Severity: severity, Cause: "primaries",
		Title:  "the servers in " + words.Join(s.Primaries(), " and ") + " are all primaries",
		Effect: effect,
		Remedy: remedy,
	}
}

// closed reports whether the members are measured to reject writes. A primary that is only unknown
// has an alarm of its own.
func (s Status) closed() bool {
	closedPrimary, onlyReplicas := false, len(s.Members) > 0
	for _, m := range s.Members {
		// A promotion by hand can leave a server in the role of a stopped replica.
		if !m.ReadOnly && (m.Role == database.Primary || m.Stopped != "") {
			return false
		}
		closedPrimary = closedPrimary || m.Role == database.Primary && m.Known()
		onlyReplicas = onlyReplicas && (m.Reason == NoPrimary || m.Reason == Idle)
	}
	return closedPrimary || onlyReplicas
}

const opensAdvice = "Pharos opens a fenced primary as soon as that is safe. If you open it by hand, acknowledged rows can be lost"

// closedAlarm returns the alarm about a database that accepts no writes outside a run, or the zero value.
func (recent Problems) closedAlarm(s Status, plan PlanState, now time.Time) policy.AlarmStatus {
	key := s.Database + "/writes/all"
	if !s.closed() || plan.Blocking {
		delete(recent, key)
		return policy.AlarmStatus{}
	}
	fault := policy.Fault{Title: "no reachable member accepts writes", Reason: "all members are replicas"}
	remedy := "promote the member with the newest data"
	if primaries := s.Primaries(); len(primaries) > 0 {
		fault.Reason = "the primary in " + words.Join(primaries, " and ") + " is read-only or fenced"
		remedy = "unless a run has replaced it, open it: " + s.OpenAdvice
		if plan.Opens {
			remedy = opensAdvice
		}
	}
	p := recent.observe(key, fault, now, now)
	if now.Sub(p.since) < closedAlarmAfter {
		return policy.AlarmStatus{}
	}
	return policy.AlarmStatus{
		Code: policy.AlarmNoWrites, Severity: policy.Critical, Cause: "writes/all", Database: s.Database, Since: p.since,
		Fault: fault, Remedy: remedy,
	}
}

// diskAlarm returns the alarm about a primary whose disk is full, or the zero value.
func (s Status) diskAlarm(m Member) policy.AlarmStatus {
	if m.DiskFull.IsZero() || !m.Known() || m.ReadOnly {
		return policy.AlarmStatus{}
	}
	return policy.AlarmStatus{
		Code: policy.AlarmNoWrites, Severity: policy.Critical, Cause: "writes/disk", Database: s.Database, Since: m.DiskFull,
		Title:  "the disk of the primary at " + m.Site + " is full",
		Effect: "writes fail as soon as a table must grow",
		Remedy: "make room there, or switch over: this starts no automatic failover",
	}
}

// memberAlarm returns the alarm about the commits or the lag of a member, or the zero value.
func (s Status) memberAlarm(m Member, missed problem, now time.Time) policy.AlarmStatus {
	primaryFailed := slices.ContainsFunc(s.Members, func(m Member) bool { return m.Role == database.Primary && !m.Known() })
	unknown := !m.Known() && !m.Since.IsZero()
	overdue := unknown && s.RPO > 0 && now.Sub(m.Since) > s.RPO
	switch {
	case !m.Unconfirmed.IsZero():
		a := policy.AlarmStatus{Code: policy.AlarmNotSynchronous, Cause: "sync", Since: m.Unconfirmed, Database: s.Database}
		a.Title, a.Effect = "replication from "+m.Site+" fell back to asynchronous", "a failover can lose confirmed commits"
		if s.SyncBlocksWrites {
			a.Title, a.Effect = "too few synchronous replicas confirm the commits of "+m.Site, "its writes hang"
		}
		return a
	case overdue && m.Role == database.Primary:
		return policy.AlarmStatus{
			Code: policy.AlarmPrimaryUnknown, Cause: "primary", Since: m.Since,
			Title:  "the primary in " + m.Site + " is unknown",
			Reason: string(m.Reason),
			Effect: "the lag of its replicas is unknown too",
		}
	case overdue && !primaryFailed:
		return policy.AlarmStatus{
			Code: policy.AlarmLagUnknown, Cause: m.Site, Since: m.Since,
			Title:  "the lag of " + m.Site + " is unknown",
			Reason: string(m.Reason),
		}
	case missed.fault.Title != "":
		return policy.AlarmStatus{
			Code: policy.AlarmRPOMissed, Cause: m.Site, Since: missed.since, Ending: missed.ending, Stage: 1, // worse than an unknown lag
			Fault: missed.fault,
		}
	}
	return policy.AlarmStatus{}
}

// missed returns the problem of a replica whose lag exceeds the RPO.
func (recent Problems) missed(s Status, m Member, plan PlanState, now time.Time) problem {
	key, since := s.Database+"/"+m.Site, now
	var fault policy.Fault
	if s.Missed(m) {
		fault.Title = "a failover to " + m.Site + " would lose the changes of " + words.Lag(*m.Received)
		fault.Reason = "the RPO is " + words.Exact(s.RPO)
		since = now.Add(s.RPO - *m.Received)
	}
	p := recent.observe(key, fault, since, now)
	if m.Stopped != "" && plan.Moving { // the run rebuilds it, so its lag will not return
		delete(recent, key)
	}
	return p
}

// stoppedAlarm returns the alarm about a replica that has not received or applied changes for some
// time, or the zero value.
func (recent Problems) stoppedAlarm(s Status, m Member, plan PlanState, now time.Time) policy.AlarmStatus {
	key := s.Database + "/replication/" + m.Site
	var fault policy.Fault
	if m.Stopped != "" {
		fault = policy.Fault{Title: "replication to " + m.Site + " is stopped", Reason: m.Stopped, Error: m.StoppedError}
	}
	if p := recent.observe(key, fault, now, now); p.last.Sub(p.since) >= stoppedAlarmAfter {
		return policy.AlarmStatus{
			Code: policy.AlarmReplicaStopped, Cause: "replication/" + m.Site, Since: p.since, Ending: p.ending,
			Fault: p.fault, DependsOn: s.dependencies(policy.AlarmReplicaStopped, m),
		}
	}
	// Without a primary, no replica is connected. A run of a plan can take hours to rebuild a replica.
	if m.Stopped != "" && (len(s.Primaries()) == 0 || plan.Moving) {
		delete(recent, key)
	}
	return policy.AlarmStatus{}
}

// observe records whether a replica has a problem now: fault is zero if not. It returns the
// problem until it has ended. since is the start of a new problem.
func (recent Problems) observe(key string, fault policy.Fault, since, now time.Time) problem {
	p := recent[key]
	if now.Sub(p.last) >= problemPause {
		p = problem{since: since}
	}
	if fault.Title != "" {
		p.last, p.fault = now, fault
		recent[key] = p
	} else if p.fault.Title != "" {
		p.fault.Detail, p.ending = "last seen less than a minute ago", true
	}
	return p
}
