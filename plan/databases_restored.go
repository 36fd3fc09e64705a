package plan

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/database/lag"
	"github.com/scloudstack/pharos/database/register"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

// The target of a database that a run restores can be in any state: stopped, a broken replica or the primary.
// The resource restores replaces its data, and starts it as a fenced primary. This file opens that primary.

// assessRestored adds the state of a database that the run restores. The resource restores states its loss.
func (r *databases) assessRestored(ctx context.Context, s replicaSet, all records, a *assessment) {
	a.elsewhere = true
	if r.run.Planned() {
		a.obstacles = append(a.obstacles, r.sourceObstacles(s, all)...)
	} else {
		a.warnings = append(a.warnings, s.fenceWarnings()...)
	}
	if r.run.inPlace() && s.target.Err == nil { // the backup is of this server
		a.obstacles = append(a.obstacles, s.target.obstacles()...)
	}
	if r.run.earlier() {
		a.warnings = append(a.warnings, s.Name+" gets the accounts and passwords of that time: step promote waits until the account admin can log in")
	}
	replicas := slices.DeleteFunc(slices.Clone(s.others), func(m *member) bool { return m.RestoreOnly })
	if len(replicas) > 0 && len(s.Rebuild) == 0 {
		a.warnings = append(a.warnings, fmt.Sprintf("step protect will wait until you have set up %s as a new replica: set databases.%s.rebuild, or replica: false for such a member",
			words.And(words.Each(replicas, (*member).String)), s.Name))
	}
	if !s.paired() {
		return
	}
	if s.Failover.NeverAlone {
		a.warnings = append(a.warnings, fmt.Sprintf("commits at %s will not wait until %s is rebuilt, despite without_replica: wait", r.run.To, s.partner().Site))
	}
	if _, err := r.cluster.Members.ReadRegister(ctx, s.Name); err != nil {
		// Voters that do not learn of the run would promote the other member as soon as the restore stops the target.
		a.obstacles = append(a.obstacles, words.NewObstacle(fmt.Sprintf("%s has automatic failover, but %v", s.Name, err),
			"start the nodes with the role plan, see pharos cluster status").VitalIf(s.partner().Err == nil))
	}
}

// awaitsRestore reports whether a member at the target serves data that the run is going to replace. A member that
// does not answer needs no confirmation: the node that restores stops it before any other server is opened.
func (r *databases) awaitsRestore(m *member) bool {
	nonReplica := m.Err == nil && m.State.Role != database.Replica
	mayServe := m.Refuses() && r.run.inPlace()
	serves := nonReplica || mayServe
	return r.run.restoresDatabase(m.Database.Name) && !r.run.installs() && serves
}

// noteInstalled must precede an inspection: the state that was read before the installation is that of the former data.
func (r *databases) noteInstalled() {
	for i, s := range r.sets {
		r.sets[i].installed = s.restored && r.latest(r.run.restoreOf(s.Name)).Installed
	}
}

// checkFenceStep is checkFenced for the step fence. A planned run records the positions of the fenced sources
// before it chooses a state, so the restored data has them, whichever node continues the run.
func (r *databases) checkFenceStep(ctx context.Context) Condition {
	held := r.checkHolds(ctx)
	c := r.checkFenced(ctx)
	if claims := r.checkClaims(); !claims.Met {
		return claims
	}
	if own := r.checkOwnFence(ctx); c.Met && !own.Met {
		return own
	}
	if c.Met && !held.Met {
		return held
	}
	if !c.Met || len(r.run.Restores) == 0 {
		return c
	}
	c.restores = slices.Clone(r.run.Restores)
	for _, s := range r.sets {
		i := slices.IndexFunc(c.restores, func(x Restore) bool { return x.Database == s.Name })
		targetUnreachable := s.target.Err != nil && !s.target.Refuses()
		if i >= 0 && r.run.inPlace() && targetUnreachable {
			c.remarks = append(c.remarks, fmt.Sprintf("%s is unreachable, so it is not checked: step promote stops it", s.target))
		}
		if i < 0 || !r.run.Planned() || c.restores[i].chosen() {
			continue
		}
		source, err := s.source()
		if err != nil {
			return failing(s.noSource(err), "")
		}
		c.restores[i].Reached = source.State.Written.String()
	}
	return c
}

// passedFence returns the reason why a planned run must not install its restores, or "". A search that fails
// does not prolong the outage: the step protect repeats it, before the data of the source is replaced.
func (r *databases) passedFence(ctx context.Context) string {
	ctx, cancel := context.WithTimeout(ctx, database.LockExpiry/2)
	defer cancel()
	for _, s := range r.sets {
		source, err := s.source()
		awaitsInstall := s.restored && r.run.Planned() && r.run.Promoting.IsZero()
		searchable := err == nil && source.Session != nil
		if !awaitsInstall || !searchable {
			continue
		}
		if found, err := source.Session.ErrantSince(ctx, r.run.restoreOf(s.Name).Reached); err != nil {
			r.log.Warn("can't look for transactions that have passed the fence", "database", s.Name, "error", err)
		} else if found != "" {
			return fmt.Sprintf("transactions have passed the fence of %s (%s), and the restored data may lack them: stop the client that wrote them", source, found)
		}
	}
	return ""
}

// downBeforeFence reports whether a restored target has been down since before the fence, so that a rollback has
// nothing to open there.
func (r *databases) downBeforeFence(s replicaSet) bool {
	restoredInPlace := s.restored && r.run.inPlace()
	return restoredInPlace && s.target.Down() && r.downBefore(s.target, r.run.Blocked)
}

// downBefore reports whether the measurements show that a member has been down since before a time.
func (r *databases) downBefore(m *member, t time.Time) bool {
	last := r.lastState(m)
	down := last.Reason == lag.Reason(database.Unreachable) || last.Reason == lag.Reason(database.Restarting)
	return down && last.Since.Before(t)
}

// claimRestored makes the register of a pair name the target while the restore stops it. From then on, no voter can
// promote the other member, even if it has missed the run. The promotion repeats a claim that has failed.
func (r *databases) claimRestored(ctx context.Context, s replicaSet) {
	if !s.paired() {
		return
	}
	if err := r.cluster.Members.Force(ctx, s.Name, s.target.Site, func(register.Register) error { return r.owns(ctx) }); err != nil {
		r.log.Warn("the register does not name the restored member yet", "database", s.Name, "error", err)
	}
}

// adopt returns an error unless the target runs with the restored data.
func (r *databases) adopt(ctx context.Context, s replicaSet) error {
	m, restore := s.target, r.latest(r.run.restoreOf(s.Name))
	all, err := readRecords(ctx, r.cluster)
	if err != nil || all.primaries[s.Name].Run == r.run.ID { // only an adopted member is recorded
		return err
	}
	if !m.Is(database.Primary) || m.State.Open {
		err = fmt.Errorf("%s is a %s that the restore has not fenced", m, m.State.Role)
	} else {
		err = m.Session.Adopt(ctx, restore.Swapped, restore.Reached)
	}
	if err != nil {
		place, _ := r.plan.restorable(restore.Dataset).PlaceAt(string(r.run.To))
		return fmt.Errorf("%w. That server must run with %s on the host of %s: check stop and start of that place, and the address of the member", err, place.Path, place.Node)
	}
	return nil
}

// markSpares marks the members that never replicate, while another member is known to be the primary. If they are down,
// they need no confirmation. Their site must be reachable: otherwise, a run there may have restored them.
func (r *databases) markSpares(ctx context.Context, all records) {
	spares := slices.DeleteFunc(slices.Clone(r.members.list), func(m *member) bool { return !m.RestoreOnly })
	if len(spares) == 0 {
		return
	}
	status, _ := r.cluster.State(ctx) // after an error, no node is reachable
	for _, m := range spares {
		primary := all.primaries[m.Database.Name].Site
		for _, o := range findLag(r.cluster.Lag(), m.Database.Name).Members {
			if all.primaries[m.Database.Name].Site == "" && o.Role == database.Primary && primary != m.Site {
				primary = policy.SiteID(o.Site)
			}
		}
		seen := slices.ContainsFunc(status.Members, func(n policy.MemberStatus) bool { return n.Site == m.Site && n.Reachable })
		siteReachable := seen && !siteLost(status, m.Site)
		primaryElsewhere := primary != "" && primary != m.Site
		m.spare = siteReachable && primaryElsewhere && m.Site != r.run.To
		// From the step promote on, the record names the target in place of the source.
		mayBeSource := primary == r.run.To && slices.Contains(r.run.From, m.Site) && !m.leftBehind
		m.leftBehind = primaryElsewhere && !mayBeSource && m.Site != r.run.To
	}
}

// checkIdle returns the reason why the step protect must wait for a member that never replicates, if there is any.
// That member keeps its data and its fence until a restore replaces them.
func (r *databases) checkIdle(ctx context.Context, s replicaSet, m *member) []words.Message {
	if m.Err == nil && m.State.Writable {
		return only(m.String() + " accepts writes")
	}
	source := r.run.Planned() && m.Is(database.Primary) && slices.Contains(r.run.From, m.Site)
	unsearched := source && !slices.Contains(r.searched, s.Name)
	if unsearched && !r.mayReplace(ctx, m, s.target) && !r.kept(m) {
		return []words.Message{{Text: m.String() + " can't be searched", Error: fmt.Sprint(m.rejoin.Err)}}
	}
	return nil
}

// restoreOnly reports whether the member of a database at a site never replicates.
func (p *Plan) restoreOnly(name string, site policy.SiteID) bool {
	d := database.Find(p.Databases, name)
	return d != nil && d.Member(site).RestoreOnly
}
