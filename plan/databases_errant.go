package plan

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/database/replicaset"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/safeguard/supervise"
)

// An errant transaction was committed on a replica. Replication continues without an error, but the
// promotion of that replica sends the transaction to all members.

const errantInterval = 30 * time.Second // between two searches outside runs

// errant returns the errant transactions of the working replicas of a primary. Stopped replicas have
// their own obstacle and alarm.
func errant(ctx context.Context, list []*member, primary *member) ([]Stray, error) {
	ctx, cancel := context.WithTimeout(ctx, 2*replicaset.RequestTimeout)
	defer cancel()
	var all []Stray
	for _, m := range list {
		if !m.Database.Engine.WritableReplicas || !m.Is(database.Replica) || m.State.Stopped != "" {
			continue
		}
		found, err := m.stray(ctx, primary)
		if err != nil {
			return nil, fmt.Errorf("can't look for errant transactions of %s: %w", m, err)
		}
		if found != nil {
			all = append(all, *found)
		}
	}
	return all, nil
}

// errantObstacles returns an obstacle of a planned run for each replica with errant transactions.
func (r *databases) errantObstacles(ctx context.Context, s replicaSet) []words.Obstacle {
	primary, err := s.source()
	if err != nil {
		return nil // that is an obstacle already
	}
	list := append([]*member{s.target}, s.others...)
	found, err := errant(ctx, list, primary)
	if err != nil {
		return []words.Obstacle{words.NewObstacle(err.Error(), "repair that, then run "+r.run.dryRun())}
	}
	return words.Each(found, func(e Stray) words.Obstacle {
		repair := "set it up as a new replica"
		if len(s.Rebuild) > 0 {
			m := list[slices.IndexFunc(list, func(m *member) bool { return m.Site == e.Site })]
			repair = fmt.Sprintf("run %s, and start its replication", r.rebuildCommand(m, primary))
		}
		return words.NewObstacle(e.String()+". A promotion of this replica would send these errant transactions to all members", repair)
	})
}

// watchErrant keeps the alarms about errant transactions and the notes of scheduled events up to
// date, until ctx ends.
func (r *Runner) watchErrant(ctx context.Context) {
	for supervise.Sleep(ctx, errantInterval) {
		next := map[string][]policy.AlarmStatus{}
		for _, db := range r.config().Databases() {
			if all, err := readRecords(ctx, r.cluster); err == nil && db.Engine.WritableReplicas && !all.move(db.Name).Blocks {
				next[db.Name] = r.findErrant(ctx, db)
			}
		}
		r.mu.Lock()
		r.errant = next
		r.mu.Unlock()
	}
}

// findErrant returns the alarms about a database. The last alarms stay if it has no single primary.
func (r *Runner) findErrant(ctx context.Context, db Database) []policy.AlarmStatus {
	r.mu.Lock()
	last := r.errant[db.Name]
	r.mu.Unlock()
	all := newMembers([]Database{db}, r.cluster.Members, r.log, nil)
	defer all.close()
	_ = all.inspect(ctx) // fails only for locks
	open := slices.DeleteFunc(slices.Clone(all.list), func(m *member) bool { return !m.Open() })
	if len(open) != 1 {
		return last
	}
	found, err := errant(ctx, all.list, open[0])
	if err := noteEvents(ctx, all.list, open[0]); err != nil {
		r.log.Warn("a failover may leave scheduled events disabled", "database", db.Name, "error", err)
	}
	if err != nil {
		return last
	}
	var list []policy.AlarmStatus
	for _, e := range found {
		a := policy.AlarmStatus{
			Code: policy.AlarmErrantTransactions, Severity: policy.Warning, Cause: fmt.Sprintf("plan/errant/%s/%s", e.Object, e.Site), Shared: true, Since: time.Now(),
			Title: e.String(), Separator: ". ", Command: "pharos databases",
			Detail: "They were committed on this replica, and its promotion would send them to all members. Read them with mariadb-binlog, then set it up as a new replica",
		}
		if i := slices.IndexFunc(last, func(l policy.AlarmStatus) bool { return l.Cause == a.Cause }); i >= 0 {
			a.Since = last[i].Since
		}
		list = append(list, a)
	}
	return list
}

// errantAlarms returns the result of the last search. The caller must hold mu.
func (r *Runner) errantAlarms() (list []policy.AlarmStatus) {
	for _, name := range slices.Sorted(maps.Keys(r.errant)) {
		list = append(list, r.errant[name]...)
	}
	return list
}
