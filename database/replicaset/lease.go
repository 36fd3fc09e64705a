package replicaset

import (
	"context"
	"fmt"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/database/register"
	"github.com/scloudstack/pharos/policy"
)

// ErrUnfinished is the reason for the rebuild of a member whose lease is claimed. It wraps database.ErrRebuild.
var ErrUnfinished = fmt.Errorf("%w: the last one has not ended", database.ErrRebuild)

// LeaseName returns the name of the register with the lease of a member. A voter or a run claims it before the rebuild
// program, and ends it when the member needs no rebuild. A stopped server whose lease is free is left alone.
// Only databases with a pair have leases.
func LeaseName(database string, member policy.SiteID) string { return database + "/" + string(member) }

// Leased reports whether a rebuild of the member has begun, and is not known to have ended. This node's copy of the
// lease may be stale.
func (j *Rejoin) Leased() bool {
	return j.db.Failover != nil && j.cluster.Get(LeaseName(j.db.Name, j.site)).State == register.Claimed
}

// ReadLease returns the current lease of the member. Its error wraps ErrNoMajority.
func (j *Rejoin) ReadLease(ctx context.Context) (register.Register, error) {
	return j.cluster.ReadRegister(ctx, LeaseName(j.db.Name, j.site))
}

// ClaimLease records that a rebuild of the member begins, whoever has the lease. Its error wraps ErrNoMajority.
func (j *Rejoin) ClaimLease(ctx context.Context) error {
	if j.db.Failover == nil {
		return nil
	}
	_, err := j.cluster.ChangeRegister(ctx, register.Change{Database: LeaseName(j.db.Name, j.site), Kind: register.Force, Site: j.site})
	return err
}

// EndLease records that the member needs no rebuild any more. Its error wraps register.ErrRefused or ErrNoMajority.
func (j *Rejoin) EndLease(ctx context.Context) error {
	now, err := j.ReadLease(ctx)
	if err != nil || now.State != register.Claimed {
		return err
	}
	_, err = j.cluster.ChangeRegister(ctx, register.Change{Database: LeaseName(j.db.Name, j.site), Kind: register.Release, Site: j.site, Token: now.Token})
	return err
}
