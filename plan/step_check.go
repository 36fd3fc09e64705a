package plan

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

// checkStep finds everything that would stop the run later. It changes nothing.
type checkStep struct {
	*execution
	unchangeable
}

func (s checkStep) condition() string {
	if s.run.Planned() {
		return "both sides are ready"
	}
	return fmt.Sprintf("%s is ready", s.run.To)
}

func (s checkStep) check(ctx context.Context) Condition {
	status, err := s.cluster.State(ctx)
	if err != nil {
		return Condition{Text: err.Error()}
	}
	if err := s.members.inspect(ctx); err != nil {
		return Condition{Text: err.Error()}
	}
	all, err := readRecords(ctx, s.cluster)
	if err != nil {
		return Condition{Text: err.Error()}
	}
	if s.arrived(ctx, status) && !s.unprotected(ctx, all) {
		text := fmt.Sprintf("%s already runs at %s: to return, run pharos %s %s", words.Join(s.plan.Services, ", "), s.run.To, s.run.opposite(), s.run.Plan)
		return Condition{Text: text, Obstacles: []string{text}}
	}
	obstacles := s.sharedServers()
	if s.run.Planned() {
		if !status.HasQuorum {
			obstacles = append(obstacles, status.Quorum)
		}
		obstacles = slices.Concat(obstacles, s.sourceObstacles(), s.datasetObstacles(ctx), s.serviceObstacles(status))
	}
	if i := slices.IndexFunc(status.Sites, func(site policy.SiteStatus) bool { return site.Site == s.run.To }); i >= 0 && status.Sites[i].Lost {
		obstacles = append(obstacles, fmt.Sprintf("%s is declared lost: run pharos site readmit %s", s.run.To, s.run.To))
	}
	obstacles = append(obstacles, s.targetObstacles(ctx, all)...)
	question := s.losses(status, all)
	if s.answeredElsewhere(status) {
		if _, err := s.cluster.Failover(ctx, s.redirection(status, true)); err != nil {
			obstacles = append(obstacles, strings.TrimPrefix(err.Error(), "invalid: "))
		}
	}
	if len(obstacles) > 0 {
		return Condition{Text: strings.Join(obstacles, "; "), Obstacles: obstacles, Question: nil}
	}
	if !s.run.Planned() {
		if c := s.ask(question); c != nil {
			return *c
		}
	}
	failed, detected := failedSince(status, s.plan.Services, s.run.From)
	return Condition{Met: true, Text: "no obstacles", Failed: failed, Detected: detected}
}

// unprotected reports whether an unplanned run can turn reachable members into replicas again, and no other run does.
func (s checkStep) unprotected(ctx context.Context, all records) bool {
	return !s.run.Planned() && protectStep{execution: s.execution}.check(ctx).Change != "" &&
		!slices.ContainsFunc(all.runs, func(r Run) bool { return r.ID != s.run.ID && r.Plan == s.run.Plan && !r.State.Final() })
}

func (s checkStep) answeredElsewhere(status policy.Status) bool {
	return slices.ContainsFunc(s.plan.Services, func(id policy.ServiceID) bool { return answeredElsewhere(status, id, s.run.To) != "" })
}

// arrived reports whether all services are answered with the target, all databases accept writes only there, and
// all datasets are copied from there.
func (s checkStep) arrived(ctx context.Context, status policy.Status) bool {
	if s.answeredElsewhere(status) {
		return false
	}
	for i := range s.plan.Databases {
		there, others := s.members.of(&s.plan.Databases[i], s.run.To)
		promoted := slices.ContainsFunc(others, func(m *member) bool { return m.err == nil && m.state.Role == database.Primary && m.state.Writable })
		if there.err != nil || !there.state.Open || promoted {
			return false
		}
	}
	return !slices.ContainsFunc(s.plan.Datasets, func(d string) bool {
		source, err := s.cluster.DatasetSource(ctx, d)
		return err != nil || source != s.run.To
	})
}

// serviceObstacles returns the services that do not work at the target although the run changes
// nothing there that would repair them.
func (s checkStep) serviceObstacles(status policy.Status) []string {
	if len(s.plan.Databases)+len(s.plan.Start.Exec) > 0 {
		return nil
	}
	var list []string
	for _, id := range s.plan.Services {
		if since, _ := failedSince(status, []policy.ServiceID{id}, []policy.SiteID{s.run.To}); !since.IsZero() {
			list = append(list, fmt.Sprintf("%s is unhealthy at %s since %s: see pharos status %s", id, s.run.To, since.UTC().Format(time.TimeOnly), id))
		}
	}
	return list
}

// sharedServers returns the databases with the same server. A run locks and moves whole servers.
func (s checkStep) sharedServers() []string {
	var list []string
	byAddress := map[string]*member{}
	for _, m := range s.members.list {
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

// sourceObstacles returns the obstacles of the databases outside the target.
func (s checkStep) sourceObstacles() []string {
	var list []string
	for i := range s.plan.Databases {
		db := &s.plan.Databases[i]
		_, others := s.members.of(db, s.run.To)
		primaries := 0
		for _, m := range others {
			if m.err != nil {
				list = append(list, m.problem())
				continue
			}
			if m.state.Role != database.Primary {
				continue
			}
			primaries++
			list = append(list, obstaclesOf(m)...)
			if m.state.Required > 0 && !db.Synchronous { // the promotion ends the setting of the server
				list = append(list, fmt.Sprintf("%s has synchronous replication, which would end: found databases.%s.synchronous: false, expected true", m, db.Name))
			}
		}
		if primaries != 1 {
			list = append(list, fmt.Sprintf("%s has %d primaries outside %s, expected 1", db.Name, primaries, s.run.To))
		}
	}
	return list
}

func obstaclesOf(m *member) []string {
	var list []string
	for _, o := range m.state.Obstacles {
		list = append(list, fmt.Sprintf("%s: %s", m, o))
	}
	return list
}

// targetObstacles returns the obstacles of the databases at the target.
func (s checkStep) targetObstacles(ctx context.Context, all records) []string {
	var list []string
	for i := range s.plan.Databases {
		db := &s.plan.Databases[i]
		m, others := s.members.of(db, s.run.To)
		switch {
		case m.err != nil:
			list = append(list, m.problem())
			continue
		case s.run.Planned() && m.state.Role != database.Replica:
			list = append(list, fmt.Sprintf("%s is a %s, expected a replica", m, m.state.Role))
		case s.run.Planned() && m.state.Stopped != "":
			list = append(list, fmt.Sprintf("%s: %s%s", m, m.state.Stopped, s.remedy(ctx, m, others)))
		case s.run.Planned(): // otherwise, writes would be blocked until it has caught up
			if reason := s.cluster.Lag(db.Name, s.run.To); reason != "" {
				list = append(list, fmt.Sprintf("%s: %s: see pharos databases", m, reason))
			}
		}
		list = append(list, obstaclesOf(m)...)
		if loss, known := s.loss(m, all); !s.run.Planned() && !known && !s.run.DataLoss {
			list = append(list, fmt.Sprintf("data loss of %s: %s (rule data-loss)", db.Name, loss))
		}
	}
	return list
}

// remedy returns how to repair a replica that can't continue from its primary. It returns "" if the replica may continue
// by itself.
func (s checkStep) remedy(ctx context.Context, m *member, others []*member) string {
	i := slices.IndexFunc(others, func(o *member) bool { return o.err == nil && o.state.Role == database.Primary })
	if i < 0 {
		return ""
	}
	ctx, cancel := context.WithTimeout(ctx, connectTimeout)
	defer cancel()
	if needed, err := others[i].control.NeedsRebuild(ctx, m.state.State); err != nil || !needed {
		return ""
	}
	repair := "set it up as a new replica"
	if len(m.database.Rebuild) > 0 {
		repair = "run " + strings.Join(append(s.arguments(m.database.Rebuild, s.run.From[0], m.Site), others[i].control.Address()), " ")
	}
	return fmt.Sprintf(". It can't catch up from the log of %s: %s", others[i].Site, repair)
}

func (s checkStep) datasetObstacles(ctx context.Context) []string {
	var list []string
	for _, d := range s.plan.Datasets {
		source, err := s.cluster.DatasetSource(ctx, d)
		switch text, inSync := s.cluster.DatasetStatus(d, s.run.To); {
		case err != nil:
			list = append(list, fmt.Sprintf("%s: %v", d, err))
		case source == s.run.To:
			list = append(list, fmt.Sprintf("%s is already copied from %s: first run pharos %s %s", d, s.run.To, s.run.opposite(), s.run.Plan))
		case !inSync:
			list = append(list, fmt.Sprintf("%s at %s: %s", d, s.run.To, text))
		}
	}
	return list
}

// losses returns the consequences of an unplanned run, and the statements that it can't check.
func (s checkStep) losses(status policy.Status, all records) Question {
	var q Question
	for i := range s.plan.Databases {
		there, _ := s.members.of(&s.plan.Databases[i], s.run.To)
		text, _ := s.loss(there, all)
		q.Losses = append(q.Losses, there.database.Name+": "+text)
	}
	failed, _ := failedSince(status, s.plan.Services, s.run.From)
	for _, d := range s.plan.Datasets {
		q.Losses = append(q.Losses, d+": "+s.cluster.DatasetLoss(d, s.run.To, failed))
	}
	if lost := unreachableSites(status); !status.HasQuorum && len(lost) > 0 {
		q.Effects = append(q.Effects, "There is no quorum, so the run declares "+words.Join(lost, ", ")+" lost")
	}
	q.Statements = s.unreachable()
	return q
}

// loss describes the changes of a database that an unplanned run to the site of a member loses. known is false if they are
// more than the lag of a working replica, or can't be measured.
func (x *execution) loss(m *member, all records) (text string, known bool) {
	last := all.primaries[m.database.Name]
	run, err := all.find(last.Run)
	if err != nil || m != x.members.former(m.database.Name, all) {
		return x.cluster.Loss(m.database.Name, m.Site)
	}
	return fmt.Sprintf("all changes made at %s since %s UTC", last.Site, run.Promoting.UTC().Format(time.DateTime)), run.Moved.IsZero()
}

// unreachable returns a statement for each member outside the target that can't be checked. One that was confirmed stays
// the same, although another owner may have noticed the failure at another time.
func (x *execution) unreachable() []string {
	var list []string
	for _, m := range x.members.outside(x.run.To) {
		if m.err == nil {
			continue
		}
		statement := fmt.Sprintf("%s accepts no writes", m)
		if i := slices.IndexFunc(x.run.statements(), func(s string) bool { return strings.HasPrefix(s, statement) }); i >= 0 {
			statement = x.run.statements()[i]
		} else if state := x.cluster.Member(m.database.Name, m.Site); state != "" {
			statement += " (" + state + ")"
		}
		list = append(list, statement)
	}
	return list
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
