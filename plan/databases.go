package plan

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

type (
	// Database is a database that a plan moves. Its members are in the order of their sites' names.
	Database = database.Config
	// Member is the server of a database at one site.
	Member = database.Member
)

func (p *Plan) databaseNames() []string {
	return words.Each(p.Databases, func(d Database) string { return d.Name })
}

// databases is the resource of all databases of a plan. They are one resource, because the locks of
// all their servers are taken in one order.
type databases struct {
	*execution
	members  *members
	sets     []replicaSet
	began    time.Time // of this owner's work
	backlog  backlog
	errant   []Errant            // that this owner or an earlier owner has found
	searched []string            // see Run.Searched
	losses   []RealLoss          // that this owner has measured
	catchUps map[string]*catchUp // by database, from the first check of step sync
	far      *members            // outside the pair of a switchover, which does not depend on them
	quiet    quietPeriod         // of a failover within a pair
	holds    holds

	fenceChecked time.Time // start of the last recheckFence
	leasesFailed time.Time // of the last change of a lease that has failed
}

// replicaSet has the members of one database.
type replicaSet struct {
	*Database
	target *member // at the site to which the run moves
	others []*member
	// restored reports that the run replaces the data of the target, instead of promoting it.
	restored bool
	// installed reports that the restored data was in its place before the last inspection of the step promote.
	installed bool
}

func newDatabases(x *execution) resource {
	if len(x.plan.Databases) == 0 {
		return nil
	}
	r := &databases{execution: x, members: newMembers(x.plan.Databases, x.cluster.Members, x.log, x.owns), errant: slices.Clone(x.run.Errant), searched: slices.Clone(x.run.Searched)}
	r.backlog = backlog{r, map[string]database.Position{}}
	r.catchUps, r.began = map[string]*catchUp{}, time.Now()
	r.members.needsLock, r.far = r.needsLock, newMembers(nil, x.cluster.Members, x.log, x.owns)
	if x.run.switchesPair() {
		r.far.list = r.members.remove(func(m *member) bool { return !m.Database.Paired(m.Site) })
	}
	for i := range x.plan.Databases {
		set := replicaSet{Database: &x.plan.Databases[i], restored: x.run.restoresDatabase(x.plan.Databases[i].Name)}
		for _, m := range r.members.list {
			if m.Database == set.Database && m.Site == x.run.To {
				set.target = m
			} else if m.Database == set.Database {
				set.others = append(set.others, m)
			}
		}
		r.sets = append(r.sets, set)
	}
	if earlier := x.run.record(StepProtect); earlier != nil {
		for _, m := range r.members.list { // an earlier owner may have left the server stopped
			m.needsRebuild = slices.Contains(earlier.Rebuild, m.instance())
		}
	}
	return r
}

func (r *databases) action(s Step) *action {
	names := r.plan.databaseNames()
	switch s {
	case StepPrepare:
		return &action{check: r.backlog.checkApplied, apply: r.backlog.mark}
	case StepFence:
		return &action{names, r.checkFenceStep, r.fence, r.reopen}
	case StepSync:
		return &action{check: r.checkSynced, apply: r.catchUp}
	case StepPromote:
		return &action{objects: names, check: r.checkOpen, apply: r.promote}
	case StepRedirect:
		return &action{check: r.checkHandOver, apply: r.publish}
	case StepProtect:
		return &action{objects: names, check: r.checkReplicas, apply: r.protect}
	}
	return nil
}

func (r *databases) close() {
	r.members.close()
	r.far.close()
	r.holds.close()
}

// inspect reads the state of all members, and then the stored records. With the locks, no other
// owner can start a promotion after that.
func (r *databases) inspect(ctx context.Context) (records, error) {
	if err := r.members.inspect(ctx); err != nil {
		return records{}, err
	}
	all, err := readRecords(ctx, r.cluster)
	r.markSpares(ctx, all)
	for _, m := range r.members.list {
		m.differs = slices.Contains(all.primaries[m.Database.Name].Diverged, m.Site)
		m.claimed = r.claimedByVoters(m, all)
		m.superseded = r.supersededByVoters(m)
		if r.run.Planned() && !r.run.promoted() { // a failover can choose that data
			m.followRecord(all.primaries[m.Database.Name])
		}
	}
	return all, err
}

// outside returns the members that must accept no writes, of all databases that the run still changes: those
// that are not at the target, and a target whose data a restore is going to replace.
func (r *databases) outside() []*member {
	return slices.DeleteFunc(slices.Clone(r.members.list), func(m *member) bool {
		keptTarget := m.Site == r.run.To && !r.awaitsRestore(m)
		downSpare := m.spare && m.Down() // see markSpares
		return keptTarget || r.handedOver(m.Database) || downSpare
	})
}

// at returns the member at a site, which must have one.
func (s replicaSet) at(site policy.SiteID) *member {
	if i := slices.IndexFunc(s.others, func(m *member) bool { return m.Site == site }); i >= 0 {
		return s.others[i]
	}
	return s.target
}

// source returns the only primary outside the target, without the members at some sites. The error
// is that of database.CurrentPrimary.
func (s replicaSet) source(without ...policy.SiteID) (*member, error) {
	var observed []database.Observed
	for _, m := range s.others {
		idle := m.leftBehind && !m.State.Writable // it has stayed a primary with old data
		if !idle && !slices.Contains(without, m.Site) {
			observed = append(observed, database.Observed{Name: string(m.Site), Err: m.Err, Primary: m.Is(database.Primary)})
		}
	}
	primary, err := database.CurrentPrimary(observed)
	if primaries(err) > 1 { // these former primaries stay fenced
		primary, err = database.CurrentPrimary(slices.DeleteFunc(observed, func(o database.Observed) bool {
			m := s.at(policy.SiteID(o.Name))
			return (m.RestoreOnly || m.superseded) && !m.State.Writable
		}))
	}
	if err != nil {
		return nil, err
	}
	return s.others[slices.IndexFunc(s.others, func(m *member) bool { return string(m.Site) == primary.Name })], nil
}

// noSource returns the reason for an error of source.
func (s replicaSet) noSource(err error) words.Message {
	if primaries(err) > 0 {
		return words.Plain(s.wrongPrimaries(err))
	}
	return words.Message{Text: "the primary of " + s.Name + " is unreachable", Remedy: "see pharos databases"}
}

func (s replicaSet) wrongPrimaries(err error) string {
	return fmt.Sprintf("%s has %d primaries outside %s, expected 1", s.Name, primaries(err), s.target.Site)
}

// primaries returns the number of primaries after an error of database.CurrentPrimary.
func primaries(err error) int {
	if several, is := errors.AsType[*database.AmbiguousError](err); is {
		return len(several.Primaries)
	}
	return 0
}

// prefer returns the sites at which all members are reachable. The best sites accept writes, because
// their members were promoted by hand. Then follow the former primaries, if no clients were sent to
// the current site yet, then the replicas of the current site, and then the sites that lose little.
func (r *databases) prefer(ctx context.Context, sites []policy.SiteID) []policy.SiteID {
	all, _ := r.inspect(ctx) // it takes no locks, so it fails only while the node stops
	losesLittle := func(m *member) bool { return tolerable(r.loss(m, all)) }
	qualities := []func(*member) bool{
		func(m *member) bool { return m.State.Open },
		func(m *member) bool { return m.replaced(all) && losesLittle(m) },
		func(m *member) bool {
			return slices.ContainsFunc(r.sets, func(s replicaSet) bool { return s.Database == m.Database && m.follows(s.target) })
		},
		losesLittle,
		func(*member) bool { return true },
	}
	rank := func(site policy.SiteID) int {
		return slices.IndexFunc(qualities, func(has func(*member) bool) bool {
			return !slices.ContainsFunc(r.members.list, func(m *member) bool { return m.Site == site && (m.Err != nil || !has(m)) })
		})
	}
	sites = slices.DeleteFunc(sites, func(site policy.SiteID) bool { return rank(site) < 0 })
	slices.SortStableFunc(sites, func(a, b policy.SiteID) int { return cmp.Compare(rank(a), rank(b)) })
	return sites
}
