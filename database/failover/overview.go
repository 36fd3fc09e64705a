package failover

import (
	"cmp"
	"slices"
	"time"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/database/lag"
	"github.com/scloudstack/pharos/database/register"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

const (
	// obstacleDelay is longer than an election or a switchover, which need no operator.
	obstacleDelay = 5 * time.Second
	// recoveryTime is enough for a promotion, and for the health checks of services to notice it.
	recoveryTime = 15 * time.Second
	// maxSyncAge is enough for a check of the pair, and for the report of its voter.
	maxSyncAge   = 5 * time.Second
	shownReports = 10
)

// NoVoter is the obstacle of a database about which no voter reports to this node.
const NoVoter Reason = "no-voter"

// Overview is the state of the automatic failover of a database, as operators see it.
type Overview struct {
	Status
	Pair  []policy.SiteID `json:"pair"`
	Waits bool            `json:"waits,omitempty" doc:"a member never acknowledges commits alone (without_replica: wait)"`
	// Complete is set while the primary is down.
	Complete time.Time `json:"complete_to,omitzero" doc:"the other member has all changes before this time; absent: unknown"`

	Promotions int      `json:"promotions" doc:"number of all automatic promotions"`
	Reports    []Report `json:"reports,omitempty" doc:"the last automatic promotions, the newest first"`
	Promoted   bool     `json:"promoted,omitempty" doc:"the newest report is that of the current primary"`

	awaited time.Time // end of the time in which a primary that does not answer is being replaced
}

// VoterReport has the pairs as another voter sees them.
type VoterReport struct {
	Statuses []Status
	Received time.Time
}

// WithGroup returns the pairs with the voters for which a new Raft group waits.
func WithGroup(pairs []Status, group register.Status) []Status {
	if group.Generation != 0 || len(group.Missing) == 0 {
		return pairs
	}
	return words.Each(pairs, func(s Status) Status {
		s.Obstacles = slices.Clone(s.Obstacles)
		if b := s.obstacle(NoMajority); b != nil {
			b.Detail = "a new group needs all nodes with the role plan, with the same configuration, and waits for " + words.And(group.Missing)
		}
		return s
	})
}

// Overviews returns the state of the databases with failover. own is nil if this node is no voter.
// It then shows the newest report of a voter, and prefers voters that have a majority.
func Overviews(databases []database.Config, own []Status, others []VoterReport, lags []lag.Status, now time.Time) []Overview {
	others = slices.DeleteFunc(slices.Clone(others), func(r VoterReport) bool { return now.Sub(r.Received) > lag.MaxReportAge })
	slices.SortFunc(others, func(a, b VoterReport) int { return b.Received.Compare(a.Received) })
	var withMajority, without []Status
	for _, r := range others {
		for _, s := range r.Statuses {
			if s.obstacle(NoMajority) == nil {
				withMajority = append(withMajority, s)
			} else {
				without = append(without, s)
			}
		}
	}
	views := slices.Concat(own, withMajority, without)
	var list []Overview
	for _, d := range databases {
		o := Overview{Database: d.Name, Obstacles: []Obstacle{{Reason: NoVoter}}, Pair: d.Failover.Pair[:], Waits: d.Failover.NeverAlone}
		if i := slices.IndexFunc(views, func(s Status) bool { return s.Database == d.Name }); i >= 0 {
			o.Status = views[i]
		}
		if !o.blocked(now) && now.Sub(o.Down) < d.Failover.After+obstacleDelay {
			o.Down, o.Outage, o.Target, o.Error = time.Time{}, "", "", "" // the claim follows the election
		}
		if i := slices.IndexFunc(lags, func(s lag.Status) bool { return s.Database == d.Name }); i >= 0 {
			o.addLag(lags[i], d.Failover.After)
		}
		list = append(list, o)
	}
	return list
}

// addLag adds the measurements of the members. Of two bounds for a loss, it takes the larger loss.
func (o *Overview) addLag(s lag.Status, after time.Duration) {
	if m := s.Member(string(o.Primary)); !m.Known() && !m.Since.IsZero() {
		o.awaited = m.Since.Add(after + recoveryTime)
	}
	if o.Down.IsZero() {
		return
	}
	o.Complete = o.InSync
	if measured := s.Member(string(o.target())).CompleteTo; !measured.IsZero() && (o.InSync.IsZero() || measured.Before(o.InSync)) {
		o.Complete = measured
	}
}

// SetReports adds the reports of a database, which has the oldest first. movedAfter reports whether
// a run has moved the database after a time.
func (o *Overview) SetReports(all []Report, movedAfter func(time.Time) bool) {
	o.Promotions, o.Reports = len(all), slices.Clone(all[max(0, len(all)-shownReports):])
	slices.Reverse(o.Reports)
	o.Promoted = len(all) > 0 && o.Reports[0].To == o.Primary && !movedAfter(o.Reports[0].Opened)
}

// Complement adds the findings of the voters to the state of their database. They have more
// privileges than the measurements of the lag, and can make a primary write.
func (o Overview) Complement(d *policy.DatabaseStatus) {
	if d.Database != o.Database {
		return
	}
	if o.Promoted {
		last := o.Reports[0]
		d.Failover = policy.DatabaseFailover{From: last.From, Failed: last.Failed, Opened: last.Opened, CrashUnsafe: last.CrashUnsafe}
	}
	primary := []policy.SiteID{o.Primary}
	switch unknown := d.Writes.State == policy.WritesUnknown; {
	case d.Writes.Fail(), !unknown && !slices.Equal(d.Writes.Sites, primary):
	case !o.Stuck.IsZero():
		d.Writes = policy.Writes{State: policy.CommitsHang, Sites: primary, Since: o.Stuck}
	case unknown && !o.Down.IsZero() && o.Outage != Unreachable:
		state := map[Outage]policy.WriteState{Failed: policy.PrimarySilent, NotPromoted: policy.NoPrimary}[o.Outage]
		d.Writes = policy.Writes{State: cmp.Or(state, policy.PrimaryReadOnly), Sites: primary, Since: o.Down}
	}
}

// Possible reports whether the replica would be promoted if the primary failed now.
func (o Overview) Possible() bool { return len(o.Obstacles) == 0 && o.Primary != "" && o.Down.IsZero() }

// Lossless reports whether the replica at a site has each acknowledged commit at the time now, whatever its lag.
func (o Overview) Lossless(site policy.SiteID, now time.Time) bool {
	if now.Sub(o.InSync) > maxSyncAge { // a node that was frozen still has its state from before, without an obstacle
		return false
	}
	aboutData := func(b Obstacle) bool { return b.Reason != FewVoters && b.Reason != TooOften }
	primaryUp := o.Primary != "" && o.Down.IsZero()
	return primaryUp && site == o.other(o.Primary) && !slices.ContainsFunc(o.Obstacles, aboutData)
}

// UnderWay reports whether the primary has just failed and can be replaced, or a member has just
// been claimed. Services that need the database then recover without an operator.
func (o Overview) UnderWay(now time.Time) bool {
	if !o.Down.IsZero() || o.obstacle(HeldByRun) != nil {
		return false
	}
	if alone := o.obstacle(RunsAlone); alone != nil {
		return !o.Waits && now.Sub(alone.Since) < recoveryTime
	}
	return now.Before(o.awaited) && !o.blocked(now)
}

// Absent returns the member that the alarms report as down or behind, "" if there is none.
func (o Overview) Absent() policy.SiteID {
	switch {
	case !o.Down.IsZero() && o.Target != o.Primary:
		return o.Primary
	case o.obstacle(RunsAlone) != nil, o.obstacle(ReplicaDown) != nil:
		return o.other(cmp.Or(o.Alone, o.Primary))
	}
	return ""
}

// Opens reports whether the voters decide when a fenced primary is opened.
func (o Overview) Opens() bool { return o.other(o.Primary) != "" && o.obstacle(Observing) == nil }

// other returns the other member of the pair, "" if site is not in the pair.
func (o Overview) other(site policy.SiteID) policy.SiteID {
	if i := slices.Index(o.Pair, site); i >= 0 {
		return o.Pair[len(o.Pair)-1-i]
	}
	return ""
}

// target returns the member that an operator should promote while the primary is down.
func (o Overview) target() policy.SiteID { return cmp.Or(o.Target, o.other(o.Primary)) }

// causes returns the obstacles without those that follow from another.
func (o Overview) causes() []Obstacle {
	return slices.DeleteFunc(slices.Clone(o.Obstacles), func(b Obstacle) bool {
		if o.Outage == NotPromoted && (b.Reason == RunsAlone || b.Reason == ReplicaDown) {
			return true // only the register has swapped the roles
		}
		switch b.Reason {
		case NotInSyncLately, NeverInSync:
			dataDiffers := o.obstacle(Diverged) != nil || o.obstacle(RunsAlone) != nil
			noReplication := o.obstacle(ReplicaDown) != nil || o.obstacle(OtherMetro) != nil
			return dataDiffers || noReplication
		case FewVoters:
			return o.obstacle(RunsAlone) != nil || o.obstacle(ReplicaDown) != nil || o.obstacle(NoMajority) != nil
		case RunsAlone: // a plan has claimed a site outside the pair
			return o.other(b.Site) == "" && o.obstacle(OtherMetro) != nil
		case ReplicaDown, Restarted, Incomplete:
			return o.obstacle(RunsAlone) != nil && o.Down.IsZero() || o.obstacle(OtherMetro) != nil
		}
		return false
	})
}

// obstacle returns the first obstacle with a reason, nil if there is none.
func (s Status) obstacle(reason Reason) *Obstacle {
	if i := slices.IndexFunc(s.Obstacles, func(b Obstacle) bool { return b.Reason == reason }); i >= 0 {
		return &s.Obstacles[i]
	}
	return nil
}

// blocked reports whether an obstacle lasts. With few voters, the failure of only the server is still handled.
func (s Status) blocked(now time.Time) bool {
	return slices.ContainsFunc(s.Obstacles, func(b Obstacle) bool { return b.Reason != FewVoters && b.lasts(now) })
}

// lasts reports whether an obstacle is more than a passing state of an election or a procedure.
func (b Obstacle) lasts(now time.Time) bool {
	return slices.Contains([]Reason{RunsAlone, TooOften, Diverged, Errant}, b.Reason) || now.Sub(b.Since) >= obstacleDelay
}
