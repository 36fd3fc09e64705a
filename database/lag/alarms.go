package lag

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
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
	Promoted string // sentences about members that were promoted outside a plan, after ". "; or ""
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
	since, last time.Time // first and last time at which it was there
	text        string    // "" if there is no problem
	ending      bool      // it was not there at the last observation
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
			return m.Lost != "" || !m.Known() && m.Reason != Idle && m.Mode != Async
		}
		return m.Site == about.Site || m.Role == database.Primary || m.Role == database.Unknown && len(s.Primaries()) == 0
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
	detail, severity := "so their data diverges", policy.Warning
	if plan.Promoted != "" { // no node fences that member
		severity = policy.Critical
	}
	if open := slices.DeleteFunc(s.Primaries(), func(site string) bool { return s.primaryWrites(s.Member(site)).Fail() }); len(open) < 2 {
		if plan.Moving { // the fenced source stays a primary until the last step
			return policy.AlarmStatus{}
		}
		detail = "but at most one of them accepts writes"
	}
	return policy.AlarmStatus{
		Code: policy.AlarmSeveralPrimaries, Severity: severity, Cause: "primaries",
		Title: "the servers in " + words.Join(s.Primaries(), " and ") + " are all primaries", Separator: ", ", Detail: detail + plan.Promoted,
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
	text := "all members are replicas. Promote the member with the newest data"
	if primaries := s.Primaries(); len(primaries) > 0 {
		advice := "Unless a run has replaced it, open it: " + s.OpenAdvice
		if plan.Opens {
			advice = opensAdvice
		}
		text = "the primary in " + words.Join(primaries, " and ") + " is read-only or fenced. " + advice
	}
	p := recent.observe(key, text, now, now)
	if now.Sub(p.since) < closedAlarmAfter {
		return policy.AlarmStatus{}
	}
	return policy.AlarmStatus{
		Code: policy.AlarmNoWrites, Severity: policy.Critical, Cause: "writes/all", Database: s.Database, Since: p.since, Title: "no reachable member accepts writes", Detail: text,
	}
}

// diskAlarm returns the alarm about a primary whose disk is full, or the zero value.
func (s Status) diskAlarm(m Member) policy.AlarmStatus {
	if m.DiskFull.IsZero() || !m.Known() || m.ReadOnly {
		return policy.AlarmStatus{}
	}
	return policy.AlarmStatus{
		Code: policy.AlarmNoWrites, Severity: policy.Critical, Cause: "writes/disk", Database: s.Database, Since: m.DiskFull,
		Title: "the disk of the primary at " + m.Site + " is full", Separator: ", ", Detail: "so writes fail as soon as a table must grow",
		Advice: "make room there, or switch over: this starts no automatic failover",
	}
}

// memberAlarm returns the alarm about the commits or the lag of a member, or the zero value.
func (s Status) memberAlarm(m Member, missed problem, now time.Time) policy.AlarmStatus {
	primaryFailed := slices.ContainsFunc(s.Members, func(m Member) bool { return m.Role == database.Primary && !m.Known() })
	unknown := !m.Known() && !m.Since.IsZero()
	overdue := unknown && s.RPO > 0 && now.Sub(m.Since) > s.RPO
	switch {
	case !m.Unconfirmed.IsZero():
		a := policy.AlarmStatus{Code: policy.AlarmNotSynchronous, Cause: "sync", Since: m.Unconfirmed, Database: s.Database, Separator: ", "}
		a.Title, a.Detail = "replication from "+m.Site+" fell back to asynchronous", "so a failover can lose confirmed commits"
		if s.SyncBlocksWrites {
			a.Title, a.Detail = "too few synchronous replicas confirm the commits of "+m.Site, "so its writes hang"
		}
		return a
	case overdue && m.Role == database.Primary:
		return policy.AlarmStatus{
			Code: policy.AlarmPrimaryUnknown, Cause: "primary", Since: m.Since,
			Title: "the primary in " + m.Site + " is unknown", Separator: " ", Detail: fmt.Sprintf("(%s), and so is the lag of its replicas", m.Reason),
		}
	case overdue && !primaryFailed:
		return policy.AlarmStatus{Code: policy.AlarmLagUnknown, Cause: m.Site, Since: m.Since, Title: "the lag of " + m.Site + " is unknown", Detail: string(m.Reason)}
	case missed.text != "":
		loss, goal, _ := strings.Cut(missed.text, ", ")
		return policy.AlarmStatus{
			Code: policy.AlarmRPOMissed, Cause: m.Site, Since: missed.since, Ending: missed.ending, Stage: 1, // worse than an unknown lag
			Title: "a failover to " + m.Site + " would lose the changes of " + loss, Separator: ", ", Detail: goal,
		}
	}
	return policy.AlarmStatus{}
}

// missed returns the problem of a replica whose lag exceeds the RPO.
func (recent Problems) missed(s Status, m Member, plan PlanState, now time.Time) problem {
	key, text, since := s.Database+"/"+m.Site, "", now
	if s.Missed(m) {
		text, since = words.Lag(*m.Received)+", the RPO is "+words.Exact(s.RPO), now.Add(s.RPO-*m.Received)
	}
	p := recent.observe(key, text, since, now)
	if m.Stopped != "" && plan.Moving { // the run rebuilds it, so its lag will not return
		delete(recent, key)
	}
	return p
}

// stoppedAlarm returns the alarm about a replica that has not received or applied changes for some
// time, or the zero value.
func (recent Problems) stoppedAlarm(s Status, m Member, plan PlanState, now time.Time) policy.AlarmStatus {
	key := s.Database + "/replication/" + m.Site
	if p := recent.observe(key, m.Stopped, now, now); p.last.Sub(p.since) >= stoppedAlarmAfter {
		return policy.AlarmStatus{
			Code: policy.AlarmReplicaStopped, Cause: "replication/" + m.Site, Since: p.since, Ending: p.ending,
			Title: "replication to " + m.Site + " is stopped", Detail: p.text, DependsOn: s.dependencies(policy.AlarmReplicaStopped, m),
		}
	}
	// Without a primary, no replica is connected. A run of a plan can take hours to rebuild a replica.
	if m.Stopped != "" && (len(s.Primaries()) == 0 || plan.Moving) {
		delete(recent, key)
	}
	return policy.AlarmStatus{}
}

// observe records whether a replica has a problem now: text is empty if not. It returns the problem
// until it has ended. since is the start of a new problem.
func (recent Problems) observe(key, text string, since, now time.Time) problem {
	p := recent[key]
	if now.Sub(p.last) >= problemPause {
		p = problem{since: since}
	}
	if text != "" {
		p.last, p.text = now, text
		recent[key] = p
	} else if p.text != "" {
		p.text, p.ending = p.text+" (last seen less than a minute ago)", true
	}
	return p
}
