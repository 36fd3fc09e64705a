package plan

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/probe/lag"
)

// longestLoss is the loss above which replication must have stopped before the primary failed. It
// is the time of a few measurements of the lag.
const longestLoss = 5 * time.Second

func (r *databases) assess(ctx context.Context, _ policy.Status) (assessment, error) {
	all, err := r.inspect(ctx)
	if err != nil {
		return assessment{}, err
	}
	a := assessment{needed: true, obstacles: r.sharedServers(), question: Question{Statements: r.statements()}}
	for _, s := range r.sets {
		a.elsewhere = a.elsewhere || !s.target.open() || slices.ContainsFunc(s.others, (*member).writablePrimary)
		loss := r.loss(s.target, all)
		a.question.Losses = append(a.question.Losses, loss)
		if r.run.Planned() {
			a.obstacles = append(a.obstacles, s.sourceObstacles()...)
			a.obstacles = append(a.obstacles, r.errantObstacles(ctx, s)...)
		}
		a.obstacles = append(a.obstacles, r.targetObstacles(ctx, s, loss)...)
		obstacles, warnings := r.review(ctx, s)
		a.obstacles, a.warnings = append(a.obstacles, obstacles...), append(a.warnings, warnings...)
	}
	return a, nil
}

// sharedServers returns the databases with the same server. A run locks and moves whole servers.
func (r *databases) sharedServers() []string {
	var list []string
	byAddress := map[string]*member{}
	for _, m := range r.members.list {
		if m.err != nil {
			continue
		}
		address := m.control.Address()
		if first := byAddress[address]; first != nil {
			list = append(list, fmt.Sprintf("%s and %s have the same server %s, which moves as a whole: keep one of the two databases in the configuration", first, m, address))
		}
		byAddress[address] = m
	}
	return list
}

// sourceObstacles returns the obstacles of a planned run outside the target.
func (s replicaSet) sourceObstacles() []string {
	var list []string
	for _, m := range s.others {
		if m.err != nil {
			list = append(list, m.problem())
		}
		if !m.is(database.Primary) {
			continue
		}
		list = append(list, m.obstacles()...)
		if m.state.Required > 0 && !s.Synchronous { // the promotion ends the setting of the server
			list = append(list, fmt.Sprintf("%s has synchronous replication, which would end: found databases.%s.synchronous: false, expected true", m, s.Name))
		}
	}
	if _, err := s.source(); err != nil {
		list = append(list, s.wrongPrimaries(err))
	}
	return list
}

func (m *member) obstacles() []string {
	return words.Each(m.state.Obstacles, func(o string) string { return fmt.Sprintf("%s: %s", m, o) })
}

// targetObstacles returns the obstacles of the member at the target.
func (r *databases) targetObstacles(ctx context.Context, s replicaSet, loss policy.Loss) []string {
	var list []string
	m := s.target
	switch {
	case m.err != nil:
		return []string{m.problem()}
	case !r.run.Planned():
		if !tolerable(loss) && !r.run.DataLoss {
			return append(m.obstacles(), lossObstacle(loss))
		}
	case m.state.Role != database.Replica:
		list = append(list, fmt.Sprintf("%s is a %s, expected a replica", m, m.state.Role))
	case m.state.Stopped != "":
		list = append(list, fmt.Sprintf("%s: %s%s", m, m.state.Stopped, r.remedy(ctx, s)))
	default: // writes would be blocked until a replica has caught up
		measured := findLag(r.cluster.Lag(), s.Name)
		if reason := lagObstacle(measured, measured.Member(string(m.Site)), time.Now()); reason != "" {
			list = append(list, fmt.Sprintf("%s: %s: see pharos databases", m, reason))
		}
	}
	return append(list, m.obstacles()...)
}

// remedy returns how to repair a target that can't continue from its primary. It returns "" if the
// replica may continue by itself.
func (r *databases) remedy(ctx context.Context, s replicaSet) string {
	primary, err := s.source()
	if err != nil {
		return ""
	}
	ctx, cancel := context.WithTimeout(ctx, connectTimeout)
	defer cancel()
	if needed, err := primary.control.NeedsRebuild(ctx, s.target.state.State); err != nil || !needed {
		return ""
	}
	repair := "set it up as a new replica"
	if len(s.Rebuild) > 0 {
		repair = "run " + strings.Join(r.rebuildProgram(s.target, primary), " ")
	}
	return fmt.Sprintf(". It can't catch up from the log of %s: %s", primary.Site, repair)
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

// loss returns the changes that an unplanned run to the site of a member loses.
func (r *databases) loss(m *member, all records) policy.Loss {
	last := all.primaries[m.database.Name]
	run, err := all.find(last.Run)
	if err != nil || !m.replaced(all) {
		return r.newestLag(m.database.Name).Loss(string(m.Site), time.Now())
	}
	loss := policy.Loss{Object: m.database.Name, Condition: policy.LossMoved, Sites: []policy.SiteID{last.Site}, Since: run.Promoting.UTC().Truncate(time.Second)}
	if run.Moved.IsZero() {
		loss.Condition = policy.LossPromoted
	}
	return loss
}

// tolerable reports whether a confirmation is enough for the loss of a database. Otherwise, the rule
// data-loss rejects the run: the loss misses the RPO, or may be more than the lag of a working replica.
func tolerable(l policy.Loss) bool {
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
func (r *databases) statements() []Statement {
	var list []Statement
	for _, m := range r.outside() {
		if m.err == nil {
			continue
		}
		s := Statement{Instance: m.instance()}
		last := r.newestLag(m.database.Name).Member(string(m.Site))
		if last.Role != database.Unknown {
			s.Role = string(last.Role)
		}
		if !last.Known() && !last.Since.IsZero() {
			s.Fault, s.Since = string(last.Reason), last.Since.UTC()
		}
		if m.refuses() {
			s.Answer = fmt.Sprintf("%v. To stop it, run %s on its host", m.err, m.database.Engine.StopCommand)
		}
		list = append(list, s)
	}
	return list
}
