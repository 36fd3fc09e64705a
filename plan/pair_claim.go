package plan

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/database/register"
	"github.com/scloudstack/pharos/database/replicaset"
)

// claim returns the ordinary claim of a reachable member.
func (m *member) claim(ctx context.Context) (register.Change, error) {
	change := register.Change{Database: m.Database.Name, Kind: register.Claim, Site: m.Site}
	if !m.Is(database.Replica) {
		return change, nil
	}
	ctx, cancel := context.WithTimeout(ctx, replicaset.RequestTimeout)
	defer cancel()
	state, err := m.Session.Pair(ctx)
	change.Started, change.Pending = state.Started, m.Database.Engine.PromotesLate
	return change, err
}

// claimTarget lets the target run alone. The run holds its lock, and has proven that no other member
// accepts writes. A rescue continues without a majority: replicaset.Guard makes up for that.
func (r *databases) claimTarget(ctx context.Context, m *member) error {
	claim, err := m.claim(ctx)
	if err != nil {
		return err
	}
	if _, err = r.cluster.Members.ChangeRegister(ctx, claim); err != nil && r.quiet.needless {
		r.quiet.needless = false // the next attempt waits
		return err
	}
	if errors.Is(err, register.ErrRefused) {
		err = r.cluster.Members.Force(ctx, m.Database.Name, m.Site, func(now register.Register) error {
			if r.run.switchesPair() && now.State == register.Claimed { // withdraw relies on this
				return fmt.Errorf("%s runs alone", now.Site)
			}
			_, lost := m.Session.InspectRole(ctx) // the lock lasts as long as the session
			return errors.Join(lost, r.owns(ctx))
		})
	}
	if !errors.Is(err, replicaset.ErrNoMajority) || r.run.Planned() {
		return err
	}
	if r.run.Database != "" {
		if reason := r.awaitQuiet(r.sets[0]); reason != "" {
			return fmt.Errorf("%w: %s", err, reason)
		}
	}
	r.log.Warn("promoting without a claim, which follows as soon as the voters have a majority", "database", m.Database.Name, "site", m.Site)
	return nil
}

// withdraw gives up the promotion of a switchover whose target is lost or can't be claimed. The register decides
// between that and a late owner: it takes the claim of only one member. The record that names the source
// again then starts the rollback. It does nothing if the target may have been promoted.
func (r *databases) withdraw(ctx context.Context, s replicaSet) error {
	all, err := r.inspect(ctx)
	if err != nil {
		return err
	}
	source, last := s.partner(), all.primaries[s.Name]
	rolesUnchanged := source.Is(database.Primary) && !s.target.Is(database.Primary)
	overtakenByRun := last.Run != "" && r.run.overtaken(s.Database, last)
	if !rolesUnchanged || overtakenByRun {
		return nil
	}
	if source.reverted { // only the target has all acknowledged commits
		return nil
	}
	now, err := r.cluster.Members.ReadRegister(ctx, s.Name)
	// After QuietTime, a failover at an isolated target may have promoted it without a claim.
	lost := s.target.Err != nil && time.Since(r.run.Blocked) < database.QuietTime-2*replicaset.RegisterTimeout
	namesSource := err == nil && now.Site == source.Site
	mayWithdraw := namesSource && (now.State == register.Claimed || lost)
	if !mayWithdraw {
		return err
	}
	if err := r.mayChange(ctx); err != nil {
		return err
	}
	if _, err := r.cluster.Members.ChangeRegister(ctx, register.Change{Database: s.Name, Kind: register.Claim, Site: source.Site}); err != nil {
		return err
	}
	started := slices.MaxFunc([]time.Time{r.run.Precedence, r.run.Started}, time.Time.Compare).Add(time.Millisecond)
	return r.cluster.Members.RecordPromotion(ctx, s.Database, replicaset.Primary{Site: source.Site, Started: started}, r.run.Author)
}

// withdrawn reports whether the record of the primary is the one that withdraw has stored for a run.
func (r records) withdrawn(run *Run, p Plan) bool {
	last := r.primaries[run.Database]
	byWithdraw := last.Run == "" && last.Since.IsZero() // neither a run nor the voters have stored it
	unfinished := run.switchesPair() && run.Moved.IsZero()
	namesOtherSite := byWithdraw && last.Site != run.To
	return unfinished && namesOtherSite && run.overtaken(&p.Databases[0], last)
}
