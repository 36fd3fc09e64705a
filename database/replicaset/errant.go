package replicaset

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/safeguard/supervise"
)

// After an errant transaction on a replica, replication continues without an error. But the
// promotion of that replica sends the transaction to all members.

// ErrantInterval is the time between two searches for errant transactions.
const ErrantInterval = 30 * time.Second

// watchErrant keeps the alarms about errant transactions and the notes of scheduled events up to
// date, until ctx ends.
func (g *Guard) watchErrant(ctx context.Context) {
	for supervise.Sleep(ctx, ErrantInterval) {
		for _, db := range g.Databases() {
			r, err := g.Cluster.Read(ctx, db.Name)
			possible := db.Engine.WritableReplicas || len(r.Runs.Unsearched) > 0
			if err != nil || !possible || r.Runs.Blocks {
				g.errant.Delete(db.Name)
			} else {
				g.errant.Store(db.Name, g.findErrant(ctx, &db, r))
			}
		}
	}
}

// findErrant returns the alarms about a database. The last alarms stay if it has no single primary, or a search fails.
func (g *Guard) findErrant(ctx context.Context, db *database.Config, r Record) (list []policy.AlarmStatus) {
	last := g.errantAlarms(db.Name)
	all, done := g.Cluster.inspectOnce(ctx, db, func(policy.SiteID) bool { return true })
	defer done()
	open := slices.DeleteFunc(slices.Clone(all), func(m *Member) bool { return !m.Open() })
	if len(open) != 1 {
		return last
	}
	primary, replicas := open[0], slices.DeleteFunc(slices.Clone(all), func(m *Member) bool { return !m.Is(database.Replica) })
	if err := noteEvents(ctx, replicas, primary); err != nil {
		g.Log.Warn("a failover may leave scheduled events disabled", "database", db.Name, "error", err)
	}
	ctx, cancel := context.WithTimeout(ctx, 2*RequestTimeout)
	defer cancel()
	suspect := func(m *Member) bool {
		if m.Is(database.Primary) {
			return slices.Contains(r.Runs.Unsearched, m.Site)
		}
		return m.Is(database.Replica) && db.Engine.WritableReplicas
	}
	for _, m := range all {
		if !suspect(m) {
			continue
		}
		// The voters search the replica of a pair.
		pairReplica := db.Paired(m.Site) && db.Paired(primary.Site) && m.Is(database.Replica)
		// The transactions of a former primary stop it until its rebuild.
		rejoins := slices.Contains(r.MissingReplicas(db), m.Site) && (r.Runs.Run != "" || db.Paired(r.Site))
		awaitsRebuild := rejoins && m.State.Stopped != "" && !r.Spares(db, m.Site)
		if pairReplica || awaitsRebuild {
			continue
		}
		found, err := Errant(ctx, m.Session, primary.Session)
		if err != nil {
			return last
		}
		if found == "" {
			continue
		}
		a := policy.AlarmStatus{
			Code: policy.AlarmErrantTransactions, Severity: policy.Critical, Cause: fmt.Sprintf("plan/errant/%s/%s", db.Name, m.Site), Shared: true, Since: time.Now(),
			Title:   fmt.Sprintf("database %s at %s has transactions that %s lacks", db.Name, m.Site, primary.Site),
			Reason:  found,
			Effect:  "they were committed on this replica, and its promotion would send them to all members",
			Remedy:  "read them with mariadb-binlog, copy them to the primary, then set it up as a new replica",
			Command: "pharos databases",
		}
		if m.Is(database.Primary) {
			a.Effect = "they were committed on this former primary, whose data a later promotion can replace"
			a.Remedy = "copy them to the new primary before you make this server a replica"
		}
		if m.Is(database.Primary) && db.Paired(primary.Site) { // the voters do that once a failover has given these transactions up
			a.Remedy += " with " + FailoverCommand(db.Name, primary.Site)
		}
		if i := slices.IndexFunc(last, func(l policy.AlarmStatus) bool { return l.Cause == a.Cause }); i >= 0 {
			a.Since = last[i].Since
		}
		list = append(list, a)
	}
	return list
}

// errantAlarms returns the result of the last search.
func (g *Guard) errantAlarms(database string) []policy.AlarmStatus {
	stored, _ := g.errant.Load(database)
	list, _ := stored.([]policy.AlarmStatus)
	return list
}

// noteEvents stores the states of a primary's scheduled events on its replicas, for a failover without that primary.
func noteEvents(ctx context.Context, replicas []*Member, primary *Member) error {
	ctx, cancel := context.WithTimeout(ctx, 2*RequestTimeout)
	defer cancel()
	events, err := primary.Session.Events(ctx)
	if err != nil || len(events.Versions) == 0 {
		return err
	}
	for _, m := range replicas {
		err = errors.Join(err, m.Session.NoteEvents(ctx, events.States()))
	}
	return err
}
