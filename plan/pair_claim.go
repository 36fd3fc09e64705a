package plan

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/database/register"
)

// The register of a database names each member that a run promotes.

// registerTimeout is enough for an election and a commit.
const registerTimeout = 2 * time.Second

var errNoMajority = errors.New("this node reaches no majority of the voters")

// commit is Commit with a timeout. Its error wraps register.ErrRefused or errNoMajority.
func (c Cluster) commit(ctx context.Context, change register.Change) (register.Register, error) {
	ctx, cancel := context.WithTimeout(ctx, registerTimeout)
	defer cancel()
	now, err := c.Commit(ctx, change)
	switch {
	case errors.Is(err, context.DeadlineExceeded):
		err = errNoMajority
	case err != nil && !errors.Is(err, register.ErrRefused):
		err = fmt.Errorf("%w: %w", errNoMajority, err)
	}
	return now, err
}

// force makes the register name a member, whatever it names now. permitted is called after the register
// was read, and any change since then prevents the claim. So a request that is late can't undo a later failover.
func (c Cluster) force(ctx context.Context, m Instance, permitted func(register.Register) error) error {
	now, err := c.commit(ctx, register.Change{Database: m.Object, Kind: register.Read})
	if err != nil || now.State == register.Claimed && now.Site == m.Site {
		return err
	}
	if err := permitted(now); err != nil {
		return err
	}
	_, err = c.commit(ctx, register.Change{Database: m.Object, Kind: register.Lease, Site: m.Site, Token: now.Token})
	return err
}

// claim returns the ordinary claim of a reachable member.
func (m *member) claim(ctx context.Context) (register.Change, error) {
	change := register.Change{Database: m.database.Name, Kind: register.Claim, Site: m.Site}
	if !m.is(database.Replica) {
		return change, nil
	}
	ctx, cancel := context.WithTimeout(ctx, connectTimeout)
	defer cancel()
	state, err := m.control.Pair(ctx)
	change.Started = state.Started
	return change, err
}

// claimTarget lets the target run alone. The run holds its lock, and has proven that no other member
// accepts writes. A rescue continues without a majority: completeClaims makes up for that.
func (r *databases) claimTarget(ctx context.Context, m *member) error {
	claim, err := m.claim(ctx)
	if err != nil {
		return err
	}
	if _, err = r.cluster.commit(ctx, claim); err != nil && r.quiet.needless {
		r.quiet.needless = false // the next attempt waits
		return err
	}
	if errors.Is(err, register.ErrRefused) {
		err = r.cluster.force(ctx, m.instance(), func(now register.Register) error {
			if r.run.switchesPair() && now.State == register.Claimed { // withdraw relies on this
				return fmt.Errorf("%s runs alone", now.Site)
			}
			_, lost := m.control.InspectRole(ctx) // the lock lasts as long as the session
			return errors.Join(lost, r.owns(ctx))
		})
	}
	if !errors.Is(err, errNoMajority) || r.run.Planned() {
		return err
	}
	if r.run.Database != "" {
		if reason := r.awaitQuiet(r.sets[0]); reason != "" {
			return fmt.Errorf("%w: %s", err, reason)
		}
	}
	r.log.Warn("promoting without a claim, which follows as soon as the voters have a majority", "database", m.database.Name, "site", m.Site)
	return nil
}

// withdraw gives up the promotion of a switchover whose target is lost or can't be claimed. The register decides
// between that and a late owner: it takes the claim of only one member. The record that names the source
// again then starts the rollback. It does nothing if the target may have been promoted.
func (r *databases) withdraw(ctx context.Context, s replicaSet) error {
	all, err := r.inspect(ctx)
	source, last := s.partner(), all.primaries[s.Name]
	if err != nil || !source.is(database.Primary) || s.target.is(database.Primary) || last.Run != "" && r.run.overtaken(s.Database, last) {
		return err
	}
	now, err := r.cluster.commit(ctx, register.Change{Database: s.Name, Kind: register.Read})
	// After QuietTime, a failover at an isolated target may have promoted it without a claim.
	lost := s.target.err != nil && time.Since(r.run.Blocked) < database.QuietTime-2*registerTimeout
	if err != nil || now.Site != source.Site || now.State != register.Claimed && !lost {
		return err
	}
	if err := r.mayChange(ctx); err != nil {
		return err
	}
	if _, err := r.cluster.commit(ctx, register.Change{Database: s.Name, Kind: register.Claim, Site: source.Site}); err != nil {
		return err
	}
	p := Primary{Database: s.Name, Site: source.Site, Replaced: sitesBesides(s.Database, source.Site)}
	p.Started = slices.MaxFunc([]time.Time{last.Started, r.run.Precedence, r.run.Started}, time.Time.Compare).Add(time.Millisecond)
	return p.store(ctx, r.cluster, r.run.Author, false)
}

// withdrawn reports whether the record of the primary is the one that withdraw has stored for a run.
func (r records) withdrawn(run *Run, p Plan) bool {
	last := r.primaries[run.Database]
	return run.switchesPair() && run.Moved.IsZero() && run.overtaken(&p.Databases[0], last) && last.Run == "" && last.Since.IsZero() && last.Site != run.To
}

// completeClaims sets the registers to the members that runs have promoted, until ctx ends.
func (r *Runner) completeClaims(ctx context.Context) {
	var quorum quorumWatch
	for sleep(ctx, guardInterval) {
		for _, d := range r.config().Pairs {
			if err := r.completeClaim(ctx, d, &quorum); err != nil {
				r.log.Debug("the register does not name the promoted member yet", "database", d.Name, "error", err)
			}
		}
	}
}

func (r *Runner) completeClaim(ctx context.Context, d Database, quorum *quorumWatch) error {
	all, err := readRecords(ctx, r.cluster)
	p := all.primaries[d.Name]
	if err != nil || !p.Unclaimed || all.promoting(d.Name, p.Site) {
		return err
	}
	status, err := r.cluster.State(ctx)
	settled := quorum.settled(err == nil && status.HasQuorum, time.Now())
	if err := r.cluster.force(ctx, Instance{d.Name, p.Site}, func(register.Register) error { return r.stillPrimary(ctx, d, p, settled) }); err != nil {
		return err
	}
	all, err = readRecords(ctx, r.cluster)
	if now := all.primaries[d.Name]; err == nil && now.Run == p.Run && now.Unclaimed { // the guard changes it too
		now.Unclaimed = false
		r.storeGuarded(ctx, now)
	}
	return err
}

// stillPrimary returns an error if the record of a primary may be out of date. An open member of the
// pair that waits for no replica is its own proof. Otherwise, this node must have the newest records.
func (r *Runner) stillPrimary(ctx context.Context, d Database, p Primary, settled bool) error {
	all := newMembers([]Database{d}, r.host, nil)
	all.remove(func(m *member) bool { return m.Site != p.Site })
	defer all.close()
	_ = all.inspect(ctx) // fails only for locks
	for _, m := range all.list {
		if m.open() && (settled || paired(&d, m.Site) && m.state.Required == 0) {
			return nil
		}
	}
	return errors.New("the member is not proven to be the primary")
}

// outdated reports whether the register names a member that a record calls replaced. The pair has then
// failed over again, and this node lacks the newer record: a fence would stop the real primary.
// The same holds for a withdrawn switchover, which promotes nothing without a claim.
func (r *Runner) outdated(ctx context.Context, all records, m *member) bool {
	p := all.primaries[m.database.Name]
	if run, _ := all.find(p.Run); p.Unclaimed && !run.switchesPair() || !paired(m.database, p.Site) {
		return false
	}
	now, err := r.cluster.commit(ctx, register.Change{Database: p.Database, Kind: register.Read})
	return err == nil && now.State != register.Unknown && now.Site == m.Site
}
