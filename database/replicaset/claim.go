package replicaset

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/database/register"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/safeguard/supervise"
)

// The register of a database names each member that a run promotes.

// RegisterTimeout is enough for an election and a commit.
const RegisterTimeout = 2 * time.Second

// ErrNoMajority is the error of a request that the voters have not answered.
var ErrNoMajority = errors.New("this node reaches no majority of the voters")

// ChangeRegister is Commit with a timeout. Its error wraps register.ErrRefused or ErrNoMajority.
func (c Cluster) ChangeRegister(ctx context.Context, change register.Change) (register.Register, error) {
	ctx, cancel := context.WithTimeout(ctx, RegisterTimeout)
	defer cancel()
	now, err := c.Commit(ctx, change)
	switch {
	case errors.Is(err, context.DeadlineExceeded):
		err = ErrNoMajority
	case err != nil && !errors.Is(err, register.ErrRefused):
		err = fmt.Errorf("%w: %w", ErrNoMajority, err)
	}
	return now, err
}

// ReadRegister returns the current register of a database. Its error wraps ErrNoMajority.
func (c Cluster) ReadRegister(ctx context.Context, name string) (register.Register, error) {
	return c.ChangeRegister(ctx, register.Change{Database: name, Kind: register.Read})
}

// Force makes the register name a member, whatever it names now. permitted is called after the register
// was read, and any change since then prevents the claim. So a request that is late can't undo a later failover.
func (c Cluster) Force(ctx context.Context, name string, site policy.SiteID, permitted func(register.Register) error) error {
	now, err := c.ReadRegister(ctx, name)
	if err != nil || now.State == register.Claimed && now.Site == site {
		return err
	}
	if err := permitted(now); err != nil {
		return err
	}
	_, err = c.ChangeRegister(ctx, register.Change{Database: name, Kind: register.CompareAndSet, Site: site, Token: now.Token})
	return err
}

// completeClaims sets the registers to the members that runs have promoted without a majority, until ctx ends.
func (g *Guard) completeClaims(ctx context.Context) {
	var quorum QuorumWatch
	failures := supervise.Failures{}
	for supervise.Sleep(ctx, GuardInterval) {
		for _, db := range g.Databases() {
			err := g.completeClaim(ctx, &db, &quorum)
			if failures.Due(db.Name, err != nil, time.Now()) {
				g.Log.Warn("the register does not name the promoted member yet", "database", db.Name, "error", err)
			}
		}
	}
}

func (g *Guard) completeClaim(ctx context.Context, db *database.Config, quorum *QuorumWatch) error {
	r, err := g.Cluster.Read(ctx, db.Name)
	if err != nil {
		return err
	}
	needsClaim := db.Failover != nil && r.Unclaimed
	if !needsClaim || r.Runs.Promoting {
		return nil
	}
	status, err := g.State(ctx)
	settled := quorum.Settled(err == nil && status.HasQuorum, time.Now())
	if err := g.Cluster.Force(ctx, db.Name, r.Site, func(register.Register) error { return g.stillPrimary(ctx, db, r.Site, settled) }); err != nil {
		return err
	}
	g.amend(ctx, r.Primary, func(p *Primary) { p.Unclaimed = false })
	return nil
}

// stillPrimary returns an error if the record of a primary may be out of date. An open member of the
// pair that waits for no replica is its own proof. Otherwise, this node must have the newest records.
func (g *Guard) stillPrimary(ctx context.Context, db *database.Config, site policy.SiteID, settled bool) error {
	c := g.Cluster.Condition(ctx, db, site)
	runsAlone := db.Paired(site) && c.Required == 0
	if c.Open && (settled || runsAlone) {
		return nil
	}
	return errors.New("the member is not proven to be the primary")
}

// SettleTime is the time in which a node with quorum gets the records that were stored while it was cut off.
const SettleTime = 5 * time.Second

// QuorumWatch measures for how long a node has had quorum. The zero value is ready for use.
type QuorumWatch struct{ since, seen time.Time }

// Settled records an observation, and reports whether the node has had quorum for SettleTime.
func (q *QuorumWatch) Settled(quorum bool, now time.Time) bool {
	if !quorum || now.Sub(q.seen) > SettleTime {
		q.since = now
	}
	q.seen = now
	return now.Sub(q.since) >= SettleTime
}
