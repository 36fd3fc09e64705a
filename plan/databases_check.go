package plan

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/database/lag"
	"github.com/scloudstack/pharos/database/register"
	"github.com/scloudstack/pharos/database/replicaset"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

// longestLoss is the loss above which replication must have stopped before the primary failed. It
// is the time of a few measurements of the lag.
const longestLoss = 5 * time.Second

func (r *databases) assess(ctx context.Context, status policy.Status) (assessment, error) {
	if err := r.members.inspectObstacles(ctx); err != nil {
		return assessment{}, err
	}
	all, err := readRecords(ctx, r.cluster)
	if err != nil {
		return assessment{}, err
	}
	r.markSpares(ctx, all)
	a := assessment{needed: true, obstacles: r.sharedServers(), question: Question{Statements: r.statements(all)}}
	if r.run.Planned() && len(a.question.Statements) > 0 { // step fence would wait with blocked writes
		a.delay = r.sessionsRemain()
	}
	if r.run.Planned() {
		a.obstacles = append(a.obstacles, r.rebuildObstacles(all)...)
	}
	for _, s := range r.sets {
		a.obstacles = append(a.obstacles, r.unusable("databases."+s.Name+".rebuild", s.Rebuild)...)
		if s.Failover != nil {
			r.assessHold(ctx, s, all, &a)
		}
		if s.restored {
			r.assessRestored(ctx, s, all, &a)
			continue
		}
		a.elsewhere = a.elsewhere || !s.target.Open() || slices.ContainsFunc(s.others, (*member).writablePrimary)
		if s.paired() {
			r.assessPair(ctx, s, all, &a)
		}
		if reverted := all.primaries[s.Name].Reverted; reverted != nil && reverted.Overwritten && s.target.Is(database.Replica) {
			cause := fmt.Sprintf("%s has overwritten the log of %s, whose promotion would crash it", reverted.Site, s.target)
			a.obstacles = append(a.obstacles, words.NewObstacle(cause, "see pharos databases "+s.Name).VitalIf(true))
		}
		loss, unused := r.expectCatchUp(ctx, s, all, r.loss(s.target, all))
		a.question.Losses, a.warnings = append(a.question.Losses, loss), append(a.warnings, unused...)
		if r.run.Planned() {
			a.obstacles = append(a.obstacles, r.sourceObstacles(s, all)...)
			a.obstacles = append(a.obstacles, r.errantObstacles(ctx, s)...)
		} else {
			a.warnings = append(a.warnings, s.fenceWarnings()...)
		}
		a.obstacles = append(a.obstacles, r.targetObstacles(ctx, s, loss)...)
		obstacles, warnings := r.review(ctx, s)
		a.obstacles, a.warnings = append(a.obstacles, obstacles...), append(a.warnings, warnings...)
	}
	if r.run.Planned() {
		a.warnings = append(a.warnings, r.roleWarnings(all)...)
	} else {
		a.warnings = append(a.warnings, r.failoverWarnings(ctx, status, all)...)
	}
	return a, nil
}

// sharedServers returns the databases with the same server. A run locks and moves whole servers.
func (r *databases) sharedServers() []words.Obstacle {
	var list []words.Obstacle
	byAddress := map[string]*member{}
	for _, m := range r.members.list {
		if m.Err != nil {
			continue
		}
		address := m.Session.Address()
		if first := byAddress[address]; first != nil {
			list = append(list, words.NewObstacle(fmt.Sprintf("%s and %s have the same server %s, which moves as a whole", first, m, address),
				"keep one of the two databases in the configuration").VitalIf(true))
		}
		byAddress[address] = m
	}
	return list
}

// sourceObstacles returns the obstacles of a planned run outside the target.
func (r *databases) sourceObstacles(s replicaSet, all records) []words.Obstacle {
	var list []words.Obstacle
	for _, m := range s.others {
		if m.Err != nil && !r.dispensable(s, m, all) {
			list = append(list, m.outage())
		}
		if !m.Is(database.Primary) || m.spare && !m.State.Writable {
			continue
		}
		list = append(list, m.obstacles()...)
		if m.State.Required > 0 && !s.Synchronous { // the promotion ends the setting of the server
			list = append(list, words.NewObstacle(m.String()+" has synchronous replication, which would end", fmt.Sprintf("set databases.%s.synchronous: true", s.Name)))
		}
	}
	if last := all.primaries[s.Name]; last.Differs(r.run.To) {
		list = append(list, words.NewObstacle(fmt.Sprintf("the members of %s may differ, because the position of a primary went back", s.Name), "see pharos databases "+s.Name))
	}
	if _, err := s.source(); err != nil {
		list = append(list, words.NewObstacle(s.wrongPrimaries(err), r.primaryRemedy(s, err)))
	}
	return list
}

// fenceWarnings returns the obstacles of the members that an unplanned run must fence. They do not
// stop it: the hook fence or an operator can stop these servers.
func (s replicaSet) fenceWarnings() (list []string) {
	for _, m := range s.others {
		if m.Err == nil && m.State.Writable {
			list = append(list, words.Each(m.obstacles(), words.Obstacle.String)...)
		}
	}
	return list
}

// primaryRemedy returns the next step after an error of source.
func (r *databases) primaryRemedy(s replicaSet, err error) string {
	if primaries(err) > 0 {
		return fmt.Sprintf("find the current primary with pharos databases, and run %s on the hosts of the others", s.Engine.StopCommand)
	}
	return "if the primary is lost, see " + r.run.costWithoutSource()
}

func (m *member) obstacles() []words.Obstacle { return m.own(m.State.Obstacles) }

// own returns obstacles with the name of the member.
func (m *member) own(list []words.Obstacle) []words.Obstacle {
	return words.Each(list, func(o words.Obstacle) words.Obstacle { return o.Of(m.String()) })
}

// outage returns the obstacle that the state of the member is not known.
func (m *member) outage() words.Obstacle {
	if database.FaultOf(m.Err) == database.Unreachable {
		return m.problem().Until(fmt.Sprintf("run %s on its host, or repair the network to it", m.Database.Engine.StartCommand))
	}
	return m.problem().Until(fmt.Sprintf("check that server, and the account in %s", cmp.Or(m.Admin.File, "its admin_dsn_file")))
}

// targetObstacles returns the obstacles of the member at the target.
func (r *databases) targetObstacles(ctx context.Context, s replicaSet, loss policy.Loss) []words.Obstacle {
	var list []words.Obstacle
	m := s.target
	switch {
	case m.Err != nil:
		return []words.Obstacle{m.outage().VitalIf(true)}
	case !r.run.Planned():
		if !tolerable(loss) && !r.run.DataLoss {
			return append(m.obstacles(), r.run.lossObstacle(loss, slices.ContainsFunc(s.others, (*member).writablePrimary)))
		}
	case m.State.Role == database.Unknown && len(m.State.Obstacles) > 0: // they name the missing privilege
	case m.State.Role != database.Replica:
		list = append(list, words.NewObstacle(fmt.Sprintf("%s is a %s, expected a replica", m, m.State.Role),
			fmt.Sprintf("to keep its data, see %s. To discard it, %s", r.run.costWithoutSource(), r.rebuildAdvice(s))))
	case m.State.Stopped != "":
		list = append(list, r.stopped(ctx, s))
	case r.run.Database != "": // the register proves that it is in sync
	default: // writes would be blocked until a replica has caught up
		measured := findLag(r.cluster.Lag(), s.Name)
		if reason := lagObstacle(measured, measured.Member(string(m.Site)), time.Now()); reason != "" {
			list = append(list, words.NewObstacle(reason, "wait until it has caught up, see pharos databases").Of(m.String()))
		}
	}
	return append(list, m.obstacles()...)
}

// stopped returns the obstacle of a target whose replication has stopped.
func (r *databases) stopped(ctx context.Context, s replicaSet) words.Obstacle {
	cause := s.target.State.Stop().Of(s.target.String())
	primary, err := s.source()
	if err != nil {
		return cause.Until(r.primaryRemedy(s, err))
	}
	ctx, cancel := context.WithTimeout(ctx, replicaset.RequestTimeout)
	defer cancel()
	if needed, err := primary.Session.NeedsRebuild(ctx, s.target.State.State); err != nil || !needed {
		return cause.Until(s.Engine.Resume(s.target.State.State))
	}
	cause.Text += fmt.Sprintf(". It can't catch up from the log of %s", primary.Site)
	return cause.Until(r.rebuildAdvice(s))
}

// rebuildAdvice returns how to make the target a new replica.
func (r *databases) rebuildAdvice(s replicaSet) string {
	if primary, err := s.source(); err == nil && len(s.Rebuild) > 0 {
		return "run " + r.rebuildCommand(s.target, primary)
	}
	return "set it up as a new replica"
}

// lagObstacle returns the reason why a replica is further behind than the RPO, or "". A lag that has
// just become unknown is still limited by the last measurement.
func lagObstacle(s lag.Status, m lag.Member, now time.Time) string {
	switch {
	case !m.Known() && now.Sub(m.CompleteTo) > cmp.Or(s.RPO, lag.MaxReportAge):
		return fmt.Sprintf("its lag is unknown: %s", m.Reason)
	case s.Missed(m):
		return fmt.Sprintf("%s behind, the RPO is %s", words.Lag(*m.Received), words.Exact(s.RPO))
	case s.RPO > 0 && m.Applied != nil && *m.Applied > s.RPO:
		return fmt.Sprintf("applies changes %s late, the RPO is %s", words.Lag(*m.Applied), words.Exact(s.RPO))
	}
	return ""
}

// findLag returns the state of a database. It has no members if the database is not in the list.
func findLag(all []lag.Status, name string) lag.Status {
	if i := slices.IndexFunc(all, func(s lag.Status) bool { return s.Database == name }); i >= 0 {
		return all[i]
	}
	return lag.Status{Database: name}
}

// newestLag returns the state of a database, preferably as this node measures it.
func (r *databases) newestLag(name string) lag.Status {
	own := findLag(r.cluster.OwnLag(), name)
	if slices.ContainsFunc(own.Members, func(m lag.Member) bool { return m.Reason != lag.NotMeasured }) {
		return own
	}
	return findLag(r.cluster.Lag(), name)
}

// lastState returns the last state of a member that any node has measured.
func (r *databases) lastState(m *member) lag.Member {
	return findLag(r.cluster.Lag(), m.Database.Name).Member(string(m.Site))
}

// loss returns the changes that an unplanned run to the site of a member loses.
func (r *databases) loss(m *member, all records) policy.Loss {
	last := all.primaries[m.Database.Name]
	if last.Differs(m.Site) && m.Database.Failover != nil { // no position tells the loss
		others := slices.DeleteFunc(slices.Clone(m.Database.Failover.Pair[:]), func(s policy.SiteID) bool { return s == m.Site })
		return policy.Loss{Object: m.Database.Name, Condition: policy.LossDiverged, Sites: others}
	}
	run, err := all.find(last.Run)
	measured := r.newestLag(m.Database.Name).Loss(string(m.Site), time.Now())
	// Until a replica follows the promoted member, its lag may be that behind the former primary.
	missedPromotion := slices.Contains(last.Replaced, m.Site) && !m.Database.Paired(m.Site) && measured.Since.After(last.Since)
	if !last.Since.IsZero() && (m.replaced(all) || missedPromotion) {
		return policy.Loss{Object: m.Database.Name, Condition: policy.LossMoved, Sites: []policy.SiteID{last.Site}, Since: last.Since.Truncate(time.Second)}
	}
	if site := r.unrecordedPrimary(m, last); site != "" { // the lag behind that one is unknown
		return policy.Loss{Object: m.Database.Name, Condition: policy.LossNeverMeasured, Sites: []policy.SiteID{site}}
	}
	if err != nil || !m.replaced(all) {
		measured = r.withoutBound(measured)
		if sites := r.absentPrimaries(m, last); measured.Condition == policy.LossIsPrimary && len(sites) > 0 {
			return policy.Loss{Object: m.Database.Name, Condition: policy.LossDiverged, Sites: sites}
		}
		return measured
	}
	loss := policy.Loss{Object: m.Database.Name, Condition: policy.LossMoved, Sites: []policy.SiteID{last.Site}, Since: run.Promoting.UTC().Truncate(time.Second)}
	if run.Moved.IsZero() {
		loss.Condition = policy.LossPromoted
	}
	return loss
}

// absentPrimaries returns the unreachable members that may be primaries, and that no promotion has
// replaced. They may have accepted writes after the target, even if that is still a primary.
func (r *databases) absentPrimaries(target *member, last replicaset.Primary) (sites []policy.SiteID) {
	for _, m := range r.outside() {
		absent := m.Database == target.Database && m.Err != nil
		mayBePrimary := !m.RestoreOnly && r.lastState(m).Role != database.Replica // a restart of the nodes forgets the role
		if absent && mayBePrimary && !slices.Contains(last.Replaced, m.Site) {
			sites = append(sites, m.Site)
		}
	}
	return sites
}

// unrecordedPrimary returns the member of a pair that the register lets run alone, if a target has the data of the other
// primary; otherwise "". The record of that promotion may not have left its site.
func (r *databases) unrecordedPrimary(m *member, last replicaset.Primary) policy.SiteID {
	now := r.cluster.Members.Get(m.Database.Name)
	if now.State != register.Claimed || !m.Database.Paired(now.Site) || now.Site == m.Site {
		return ""
	}
	s := r.sets[slices.IndexFunc(r.sets, func(s replicaSet) bool { return s.Name == m.Database.Name })]
	former := s.at(s.Failover.Other(now.Site))
	isFormer := m.Site == former.Site && r.run.Database == "" // for a run within the pair, see withoutBound
	hasFormerData := former.Is(database.Primary) && (isFormer || m.follows(former))
	if former.Err != nil && last.Site != now.Site { // the lag may have been measured after that primary had returned
		hasFormerData = r.newestLag(s.Name).Member(string(former.Site)).Role == database.Primary
	}
	if !hasFormerData || s.at(now.Site).Is(database.Replica) {
		return ""
	}
	return now.Site
}

// tolerable reports whether a confirmation is enough for the loss of a database. Otherwise, the rule
// data-loss rejects the run: the loss misses the RPO, or may be more than the lag of a working replica.
func tolerable(l policy.Loss) bool {
	if l.Rest != nil && tolerable(*l.Rest) {
		return true
	}
	switch l.Condition {
	case policy.LossDiverged, policy.LossPromoted:
		return true
	case policy.LossSourceFailed: // the bound includes the time between measurements, which can exceed a short RPO
		return l.AtMost <= longestLoss
	case policy.LossPrimaryWorks:
		return l.Measured() <= longestLoss && !l.Missed()
	}
	return l.Known && l.AtMost <= longestLoss
}

// statements returns a statement for each member outside the target that can't be checked.
func (r *databases) statements(all records) []Statement {
	var list []Statement
	for _, m := range r.outside() {
		if m.Err == nil {
			continue
		}
		s := Statement{Instance: m.instance()}
		if !r.run.Planned() {
			s.Reopens = all.reopener(s.Instance)
		}
		last := r.newestLag(m.Database.Name).Member(string(m.Site))
		if last.Role != database.Unknown {
			s.Role = string(last.Role)
		} else if last.WasPrimary {
			s.Role = string(database.Primary)
		}
		if !last.Known() && !last.Since.IsZero() {
			s.Fault, s.Since = string(last.Reason), last.Since.UTC()
		}
		if m.Refuses() {
			s.Answer = fmt.Sprintf("%v. To stop it, run %s on its host", m.Err, m.Database.Engine.StopCommand)
		}
		list = append(list, s)
	}
	return list
}
