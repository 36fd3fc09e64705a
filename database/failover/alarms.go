package failover

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/scloudstack/pharos/database/replicaset"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

// Alarms returns an alarm for each obstacle of an automatic failover. While a primary is down, one
// alarm has all its obstacles.
func Alarms(all []Overview, now time.Time) []policy.AlarmStatus {
	var list []policy.AlarmStatus
	for _, o := range all {
		for _, a := range o.alarms(now) {
			a.Cause, a.Title, a.Shared = "database/"+o.Database+"/"+a.Cause, "database "+o.Database+": "+a.Title, true
			if a.Command == "" {
				a.Command = "pharos databases " + o.Database
			}
			list = append(list, a)
		}
	}
	return list
}

func (o Overview) alarms(now time.Time) (list []policy.AlarmStatus) {
	if !o.Down.IsZero() {
		return []policy.AlarmStatus{o.downAlarm()}
	}
	for _, b := range o.causes() {
		if b.lasts(now) && b.Reason != NoVoter { // only voters raise alarms, so this one is starting
			list = append(list, o.obstacleAlarm(b))
		}
	}
	return list
}

func (o Overview) downAlarm() policy.AlarmStatus {
	a := policy.AlarmStatus{
		Code: policy.AlarmPrimaryDown, Severity: policy.Critical, Cause: "down", Database: o.Database, Since: o.Down,
		Title:   o.outageText() + ", and is not replaced",
		Remedy:  o.downAdvice(),
		Command: o.Command(),
	}
	reasons := o.reasons()
	if o.Outage == NotPromoted {
		a.Title = o.outageText() + ", and accepts no writes"
	}
	a.Reason, reasons[0].Text = reasons[0].Text, ""
	a.Detail, a.Error = words.Briefs(reasons), words.Errors(reasons)
	if a.Command != "" {
		a.Promotes = o.target()
		a.Effect = o.loss(func(t time.Time) string { return t.UTC().Format(time.DateTime) + " UTC" })
	}
	return a
}

// downAdvice returns the next step. Without a majority, the member that does not answer may be serving clients.
func (o Overview) downAdvice() string {
	other := o.other(o.Primary)
	switch {
	case o.obstacle(Diverged) != nil && o.Target == o.Primary:
		return fmt.Sprintf("do not restart or promote %s: its log is overwritten, so only the running server has its rows. Save them with pg_dumpall, then open %s", other, o.Primary)
	case o.obstacle(Diverged) != nil:
		return fmt.Sprintf("choose the member whose data stays: %s, or %s with --to %[2]s. The other members are then rebuilt, and keep a copy of their data", other, o.Primary)
	case o.Outage == Contested:
		return "connect all nodes again: one of them may have run a failover. Otherwise, find the member with the newest data, and fail over to it"
	case o.Outage == Unreachable && o.Command() == "":
		return "check the links of this site, and the primary from another site"
	case o.Outage == Unreachable:
		return fmt.Sprintf("check the primary from another site: it may only be cut off. If it is off, promote %s", other)
	case o.Command() == "":
		return "repair the primary"
	case o.Outage == NotPromoted:
		return fmt.Sprintf("read the log of the server at %s: Pharos keeps trying. If it stays a replica, accept the loss and promote it", o.Primary)
	case o.Target == o.Primary:
		return fmt.Sprintf("repair %s or the nodes. Or let %s run alone, if no other member accepts writes", other, o.Primary)
	case o.Outage == Behind, o.Outage == Blocked:
		return fmt.Sprintf("the server at %s has transactions that %s may lack: accept the loss and promote %s", other, o.Primary, other)
	}
	return "repair the primary to lose nothing, but use no snapshot. Or accept the loss and promote " + string(other)
}

// dependencies returns the sites whose failure explains an obstacle.
func (o Overview) dependencies(b Obstacle) []policy.SiteID {
	switch b.Reason {
	case RunsAlone:
		return slices.DeleteFunc(slices.Clone(o.Pair), func(site policy.SiteID) bool { return site == b.Site })
	case ReplicaDown, Restarted, Incomplete:
		return []policy.SiteID{b.Site}
	case FewVoters:
		return []policy.SiteID{b.Missing}
	case NotInSyncLately, NeverInSync, NoMajority, OtherMetro:
		return o.Pair
	}
	return nil
}

func (o Overview) obstacleAlarm(b Obstacle) policy.AlarmStatus {
	reason := o.reason(b)
	a := policy.AlarmStatus{
		Code: policy.AlarmFailoverImpossible, Severity: policy.Warning, Cause: "failover/" + string(b.Reason), Since: b.Since,
		Title:  "automatic failover is not possible",
		Reason: reason.Text,
		Error:  reason.Error,
		Remedy: cmp.Or(b.Remedy, "it is possible again when "+o.end(b)),
	}
	a.DependsOn, a.Database = o.dependencies(b), o.Database
	switch b.Reason {
	case RunsAlone:
		a.Code, a.Reason = policy.AlarmRunsAlone, b.Detail
		a.Title, _ = o.describe(b)
		a.Remedy = cmp.Or(b.Remedy, "automatic failover is possible again when "+o.end(b))
	case Errant:
		a.Code, a.Severity, a.Title = policy.AlarmLostTransactions, policy.Critical, "both members have acknowledged commits that the other lacks"
	case TooOften:
		a.Code = policy.AlarmFailoverLimit
		a.Remedy = "find the cause of the failures"
		if other := o.other(o.Primary); other != "" {
			a.Remedy += fmt.Sprintf(". If the primary fails again, run pharos databases failover %s --to %s", o.Database, other)
		}
	case Setting:
		a.Cause += "/" + string(b.Site)
	case HeldByRun:
		a.Command = "pharos plan status"
	case UnknownRun: // only the replacement of a primary that is down does not wait for it
		a.Title = "the primary can't be opened or run alone automatically"
		a.Remedy = "make sure that no node executes that run, and that no other member accepts writes. Then end the hold"
		a.Command = replicaset.FailoverCommand(o.Database, o.Primary)
		a.Promotes = o.Primary
		a.Local = true // a node with the record of that run finds nothing to do
	case NoMajority:
		a.Command = "pharos cluster status"
	}
	return a
}
