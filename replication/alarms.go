package replication

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

// Alarms returns the alarms of datasets. all has the newest state of each dataset from any node, so
// that its alarms remain if its owner dies. own has the states of this node, with their slots.
func Alarms(cfg Config, all, own []Status, now time.Time) []policy.AlarmStatus {
	var list []policy.AlarmStatus
	add := func(s Status, kind string, a policy.AlarmStatus) {
		if a.Code != "" {
			a.Severity, a.Shared, a.Cause = cmp.Or(a.Severity, policy.Warning), true, kind+"/"+s.Dataset+"/"+s.Target
			a.Command = cmp.Or(a.Command, "pharos replication status "+s.Dataset)
			if slices.Contains(outageAlarms, a.Code) {
				a.DependsOn = cfg.sitesOfCopy(s)
				d, _ := cfg.Find(s.Dataset)
				a.Database = d.DatabaseName() // a fence stops its log
			}
			list = append(list, a)
		}
	}
	for _, s := range own {
		add(s, "replication-slot", s.slotAlarm())
	}
	for _, s := range all {
		add(s, "replication-foreign", s.foreignAlarm())
		add(s, "replication-closed", s.closedAlarm())
		add(s, "replication-suspect", s.suspectAlarm())
		add(s, "replication-damage", s.damageAlarm())
		add(s, "replication-missed", s.missedAlarm())
		add(s, "replication-tables", s.tablesAlarm())
		add(s, "replication-lock", s.lockAlarm(now))
		add(s, "replication-credentials", s.credentialsAlarm(now))
		d, _ := cfg.Find(s.Dataset) // a removed dataset has no schedule
		add(s, "replication", s.copyAlarm(d, now))
	}
	list = append(list, cfg.frozenAlarms()...)
	alarmed := map[string]bool{}
	for _, s := range all {
		if s.Conflicts != nil && !alarmed[s.Dataset] { // several targets list those of the source
			alarmed[s.Dataset] = true
			list = append(list, s.conflictAlarm())
		}
	}
	return list
}

func (s Status) conflictAlarm() policy.AlarmStatus {
	return policy.AlarmStatus{
		Code: policy.AlarmCopyConflicts, Severity: policy.Warning, Shared: true, Stage: 1, Cause: "replication-conflicts/" + s.Dataset,
		Title:   fmt.Sprintf("files of %s were changed at two sites", s.Dataset),
		Effect:  "the site that serves has won, and the other versions are kept",
		Command: "pharos replication status " + s.Dataset,
	}
}

// tablesAlarm returns the alarm about tables that the last base backup may not have exactly, or the zero value.
func (s Status) tablesAlarm() policy.AlarmStatus {
	if s.TablesAtRisk == "" {
		return policy.AlarmStatus{}
	}
	return policy.AlarmStatus{
		Code: policy.AlarmCopyUnverified, Stage: 1,
		Title:   fmt.Sprintf("the base backup of %s in %s may not be exact", s.Dataset, s.Target),
		Reason:  s.TablesAtRisk,
		Remedy:  "Let the node use mariadb-backup for MyISAM and Aria, or accept the tables in datasets." + s.Dataset + ".inexact_tables. Then make a base backup",
		Command: "pharos replication run " + s.Dataset,
	}
}

// credentialsAlarm returns the alarm about credentials that can't be renewed. Once they have expired, the copy fails.
func (s Status) credentialsAlarm(now time.Time) policy.AlarmStatus {
	if s.Usage == nil {
		return policy.AlarmStatus{}
	}
	for _, c := range s.Usage.Credentials {
		if c.Error != "" && c.Expires.After(now) {
			return policy.AlarmStatus{
				Code: policy.AlarmCredentials, Stage: 1,
				Title:  fmt.Sprintf("node %s can't renew its credentials for %s", s.Usage.Node, s.Dataset),
				Error:  c.Error,
				Effect: fmt.Sprintf("those for the bucket %s expire at %s UTC", c.Bucket, utcSecond(c.Expires)),
			}
		}
	}
	return policy.AlarmStatus{}
}

// outageAlarms are the alarms that a failed site causes. The others need an operator in any case.
var outageAlarms = []policy.AlarmCode{policy.AlarmCopyFailing, policy.AlarmCopyLate, policy.AlarmCopyAtRisk, policy.AlarmCredentials}

// sitesOfCopy returns the sites of the stores of a copy, and of the nodes that it needs.
func (c Config) sitesOfCopy(s Status) []policy.SiteID {
	source, configured := c.Stores[s.Source]
	d, _ := c.Find(s.Dataset) // a removed dataset has no sites
	if !configured {
		source = d.Source.Settings
	}
	sites := []string{source.Site, c.Stores[s.Target].Site}
	for _, n := range c.Nodes {
		if slices.Contains([]string{source.Node, c.Stores[s.Target].Node, d.RunOn, s.Owner}, n.Name) {
			sites = append(sites, n.Site)
		}
	}
	slices.Sort(sites)
	sites = slices.DeleteFunc(slices.Compact(sites), func(site string) bool { return site == "" })
	return words.Each(sites, func(site string) policy.SiteID { return policy.SiteID(site) })
}

// copyAlarm returns the alarm about the copy itself, without a code if there is none.
func (s Status) copyAlarm(d Dataset, now time.Time) policy.AlarmStatus {
	a := policy.AlarmStatus{Stage: 1, Since: s.Troubled}
	name := fmt.Sprintf("replication of %s to %s", s.Dataset, s.Target)
	result := s.Condition
	if result == Copying { // another attempt does not resolve the alarm
		result = s.Previous
	}
	lastRun, overdue := d.overdue(s)
	switch {
	case s.Versions.Hidden != nil:
		return s.hiddenAlarm()
	case s.Condition == Unknown:
	case result == Blocked && s.Untrusted:
		a.Code, a.Title, a.Reason, a.Command = policy.AlarmCopyUntrusted, name+" is blocked", s.Reason, s.BlockedCommand()
		a.Stage = 3 // it is also notified if the copy has another alarm already
		return a
	case s.Lost:
		a.Code, a.Severity, a.Title, a.Reason = policy.AlarmPointsLost, policy.Critical, name+" is blocked", lostReason
		a.Remedy = "Mount or repair the store. If they are gone for good, start again with '" + s.AcceptCommand() + "'"
		if until := s.LockedUntil(); until.After(now) {
			a.Detail = "their versions are locked until " + utcSecond(until)
		}
		a.Stage = 4
		return a
	case result == Blocked:
		a.Code, a.Title, a.Reason, a.Command = policy.AlarmCopyBlocked, name+" is blocked", s.Reason, s.BlockedCommand()
	case result == Failing:
		cause := s.Cause()
		a.Code, a.Title, a.Error = policy.AlarmCopyFailing, name+" fails", cause.Error
		if cause.Error == "" || s.NoPrimary != "" { // otherwise, it would repeat the title
			a.Reason = cause.Text
		}
		a.Effect = "until that is repaired, new changes have no copy there"
	case !s.LostLog().IsZero():
		a.Code, a.Title, a.Since = policy.AlarmLogGap, name+": the log of the database has a gap", s.LostLog()
		a.Effect = "no time after " + utcSecond(s.LostLog()) + " UTC can be restored until a new base backup is complete"
	case s.Missed(now):
		a.Code, a.Title, a.Since = policy.AlarmCopyLate, name+" is late", s.CompleteTo.Add(s.Goal)
	case !s.firstDue().IsZero() && now.After(s.firstDue()):
		a.Code, a.Title, a.Since = policy.AlarmCopyLate, name+" is late", s.firstDue()
		a.Reason = fmt.Sprintf("no run since %s UTC is complete, and the goal is %s", utcSecond(s.Begun), words.Exact(s.Goal))
	case !overdue.IsZero() && now.After(overdue):
		a.Code, a.Title, a.Since = policy.AlarmCopyLate, name+" has missed two runs", overdue
		a.Reason = "no run that began after " + utcSecond(lastRun) + " UTC is complete"
	case s.Unverified != nil:
		a.Code, a.Title, a.Since = policy.AlarmCopyUnverified, name+": the last full run could not verify all data", s.Full
		a.Reason, a.Effect = fmt.Sprintf("%d failed", s.Unverified.Count), "the source or the copy may be damaged"
	case s.unlisted(now):
		a.Code, a.Title, a.Since = policy.AlarmCopyUnverified, name+": the versions can't be listed", s.Versions.Listed
		a.Effect, a.Remedy = "an attack on the store would not be noticed", "see the log of the node"
	case s.Endangered(now):
		a.Code, a.Title = policy.AlarmCopyAtRisk, fmt.Sprintf("%s will miss its goal of %s at the current rate", name, words.Exact(s.Goal))
		a.Stage, a.Since = 0, s.Started // it has not missed its goal yet
	}
	if rpo, _ := s.RPO(now); s.Missed(now) {
		a.Stage = 2
		loss := fmt.Sprintf("changes of %s would be lost, the goal is %s", words.Duration(rpo), words.Exact(s.Goal))
		if a.Code == policy.AlarmCopyFailing { // the loss replaces its usual effect
			a.Effect = ""
		}
		a.Effect = words.Clauses("; ", a.Effect, loss)
	}
	return a
}

// Cause returns Reason as a message: that of a failing copy is mostly a raw error.
func (s State) Cause() words.Message {
	failing := s.Condition == Failing || s.Condition == Copying && s.Previous == Failing
	switch {
	case failing && s.NoPrimary != "":
		return words.Message{Text: "the primary of the database is not found", Error: s.Reason}
	case failing && s.Inexact == "":
		return words.Message{Text: "the copy fails", Error: s.Reason}
	}
	return words.Plain(s.Reason)
}

// leastGrace is the time for a change of the owner, or a repeated request.
const leastGrace = time.Minute

// firstDue returns the time from which a dataset has missed its RPO although no run was complete yet.
// It is zero if one was, or if none is expected. It does not depend on the owner, which may hang or be dead.
func (s Status) firstDue() time.Time {
	awaitsFirstRun := !s.Begun.IsZero() && s.CompleteTo.IsZero()
	if s.Goal == 0 || !awaitsFirstRun || s.Condition == Paused {
		return time.Time{}
	}
	return s.Begun.Add(max(s.Goal, leastGrace))
}

// overdue returns the time from which a dataset without an RPO has missed the two runs after lastRun.
// That time is zero if no runs are expected. It does not depend on the owner, which may hang or be dead.
func (d Dataset) overdue(s Status) (lastRun, at time.Time) {
	lastRun = s.CompleteTo
	// The first run may hang, or a base backup while the log is complete.
	if lastRun.IsZero() || s.Condition == Copying && s.Started.Before(lastRun) {
		lastRun = s.Started
	}
	scheduled := d.Incremental != nil || d.Full != nil
	runsExpected := scheduled && s.Condition != Paused
	if d.RPO > 0 || !runsExpected || lastRun.IsZero() {
		return lastRun, time.Time{}
	}
	return lastRun, d.recentUntil(lastRun).Add(max(s.Took, leastGrace)) // the second run needs its time
}

// BlockedCommand returns the command that lists the changes which block a copy. If there are none,
// the command shows the reason, or renews the control record.
func (s Status) BlockedCommand() string {
	if s.Untrusted && !s.Vanished { // a new record would let runs fill the mount point
		return renewCommand(s.Dataset)
	}
	if s.Overwrites+s.Deletes == 0 {
		return "pharos replication status " + s.Dataset
	}
	return fmt.Sprintf("pharos replication run %s --to %s --dry-run", s.Dataset, s.Target)
}

// foreignAlarm returns the alarm about a target to which other programs wrote, or the zero value.
func (s Status) foreignAlarm() policy.AlarmStatus {
	if s.Foreign == nil {
		return policy.AlarmStatus{}
	}
	a := policy.AlarmStatus{
		Code: policy.AlarmForeignWrites, Stage: 1,
		Title:   fmt.Sprintf("another program wrote to the copy of %s in %s", s.Dataset, s.Target),
		Reason:  fmt.Sprintf("objects kept: %d", s.Foreign.Count),
		Remedy:  "if the application uses that store now, make it the source",
		Command: s.ReverseCommand(),
	}
	if s.Service != "" {
		a.Command, a.Remedy = "", ""
		a.Effect = fmt.Sprintf("these objects are not copied, because %s is served at %s", s.Service, s.SourceSite)
	}
	return a
}

// closedAlarm returns the alarm about a chmod at a former source that the present source lacks, or the zero value.
func (s Status) closedAlarm() policy.AlarmStatus {
	if s.Closed == nil {
		return policy.AlarmStatus{}
	}
	return policy.AlarmStatus{
		Code: policy.AlarmForeignWrites, Stage: 1,
		Title:  fmt.Sprintf("files of %s that chmod has closed in %s are still open in %s", s.Dataset, s.Target, s.Source),
		Reason: fmt.Sprintf("files and folders: %d", s.Closed.Count),
		Effect: "users keep their access to them there",
		Remedy: fmt.Sprintf("repeat the chmod in %s; if the application needs those rights, undo it in %s instead", s.Source, s.Target),
	}
}

// slotAlarm returns the alarm about log that a server retains because it is not stored, or the zero
// value.
func (s Status) slotAlarm() (a policy.AlarmStatus) {
	const gib = 1 << 30
	switch {
	case s.Slot == nil:
	case !s.Slot.Dropped.IsZero():
		a.Code, a.Stage, a.Since = policy.AlarmLogDropped, 1, s.Slot.Dropped
		a.Title = fmt.Sprintf("the log of database %s is no longer retained for %s", s.Dataset, s.Target)
		a.Reason, a.Effect = "slot_limit was reached", "a new base backup follows when the store is reachable"
	case s.Slot.Retained > s.Slot.Limit/2:
		a.Code = policy.AlarmLogRetained
		a.Title = fmt.Sprintf("the server of database %s retains %.1f GiB of log that is not stored in %s", s.Dataset, float64(s.Slot.Retained)/gib, s.Target)
		a.Effect = fmt.Sprintf("at %.0f GiB it is deleted, and a new base backup is needed", float64(s.Slot.Limit)/gib)
	}
	return a
}
