package replicaset

import (
	"context"

	"github.com/scloudstack/pharos/database/register"
)

// The record of a run spreads by gossip, so a voter can lack it when the run fences the primary. The hold
// is a register with the ID of the last run that has begun to fence. It is never released: it counts
// until the record of that run says otherwise. See ADR 69.

// HoldName returns the name of the register with the hold of a database.
func HoldName(database string) string { return database + ":hold" }

// RefreshHold reads the hold of a database through Raft, so that the next Read has its current value.
// Its error wraps ErrNoMajority.
func (c Cluster) RefreshHold(ctx context.Context, database string) error {
	_, err := c.ReadRegister(ctx, HoldName(database))
	return err
}

// Hold gives the hold of a database to a run. permitted is called after the hold was read, and any
// change since then makes the call fail. So a request that is late can't replace the hold of a later run.
func (c Cluster) Hold(ctx context.Context, database, run string, permitted func(holder string) error) error {
	now, err := c.ReadRegister(ctx, HoldName(database))
	if err != nil || now.Holder == run {
		return err
	}
	if err := permitted(now.Holder); err != nil {
		return err
	}
	_, err = c.ChangeRegister(ctx, register.Change{Database: HoldName(database), Kind: register.CompareAndSet, Holder: run, Token: now.Token})
	return err
}
