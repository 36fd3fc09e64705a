package failover

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/database/register"
	"github.com/scloudstack/pharos/policy"
)

// releaseSteps make both members wait for each other, and prove that both have all acknowledged commits.
// The token comes first: any claim that could undo a later step then makes the last step fail.
var releaseSteps = []step{
	{"read the token", (*task).readToken, quick},
	{"lock the primary", (*task).lockPrimary, quick},
	{"lock the replica", (*task).lockReplica, quick},
	{"check the record", (*task).checkRecord, quick},
	{"check the replica", (*task).checkReplica, quick},
	{"check the primary", (*task).checkPrimary, quick},
	{"check the other members", (*task).checkOthers, quick},
	{"prepare the replica", (*task).prepareReplica, slow},
	{"make the primary wait", (*task).waitForReplica, slow},
	{"read the position", (*task).readPosition, quick},
	{"wait for the replica", (*task).awaitPosition, quick},
	{"open the primary", (*task).open, quick},
	{"free the register", (*task).commitRelease, quick},
}

// catchUpSteps change nothing. They end when the replica has the log that the primary had at their start.
var catchUpSteps = []step{
	{"read the position", (*task).readPosition, quick},
	{"wait for the replica", (*task).awaitPosition, quick},
}

// catchUpTime limits catchUpSteps before a release. A replica that is further behind would block all commits.
const catchUpTime = time.Second

// release makes the primary at a site wait for its replica, opens it, and frees the register. It changes
// nothing unless the replica is connected and close behind. It holds both locks: cancel it before a claim.
func (p *pair) release(ctx context.Context, site policy.SiteID, o options) error {
	other := p.db.Failover.Other(site)
	if p.rebuilding(other) {
		return fmt.Errorf("the rebuild of %s has not ended", other)
	}
	replica, err := p.connect(ctx, other)
	if err != nil {
		return err
	}
	defer replica.Close()
	primary, err := p.connect(ctx, site)
	if err != nil {
		return err
	}
	defer primary.Close()
	t := p.newTask(site, primary, replica)
	t.options = o
	soon, cancel := context.WithTimeout(ctx, catchUpTime)
	defer cancel()
	if err := t.run(soon, catchUpSteps); err != nil {
		return fmt.Errorf("the replica has not caught up: %w", err)
	}
	return t.run(ctx, releaseSteps)
}

func (t *task) readToken(context.Context) error {
	t.token = t.registers.Get(t.db.Name).Token
	return nil
}

func (t *task) lockReplica(ctx context.Context) error { return t.replica.Lock(ctx) }

// connectedReplica returns the condition of the replica, or an error if it receives nothing.
func (t *task) connectedReplica(ctx context.Context) (database.Condition, error) {
	c, err := t.replica.InspectRole(ctx)
	switch {
	case err != nil:
	case c.Role != database.Replica:
		err = errors.New("the other member is not a replica")
	case c.Stopped != "":
		err = errors.New(c.Stop().String())
	}
	return c, err
}

func (t *task) checkReplica(ctx context.Context) error {
	c, err := t.connectedReplica(ctx)
	t.names.replica = c.Name
	return err
}

// inspectPrimary returns the condition of the primary, or an error if it has another role.
func (t *task) inspectPrimary(ctx context.Context) (database.Condition, error) {
	c, err := t.primary.InspectRole(ctx)
	if err == nil && c.Role != database.Primary {
		err = fmt.Errorf("%s is not a primary", t.site)
	}
	return c, err
}

func (t *task) checkPrimary(ctx context.Context) error {
	c, err := t.inspectPrimary(ctx)
	t.closed, t.names.primary = c.ReadOnly, c.Name
	return err
}

func (t *task) prepareReplica(ctx context.Context) (err error) {
	t.started, err = t.replica.PrepareReplica(ctx, t.names.primary)
	return err
}

func (t *task) waitForReplica(ctx context.Context) error {
	return t.primary.WaitFor(ctx, database.State{Role: database.Replica, Name: t.names.replica, Confirms: true})
}

func (t *task) readPosition(ctx context.Context) error {
	c, err := t.inspectPrimary(ctx)
	t.position = c.Written
	return err
}

func (t *task) awaitPosition(ctx context.Context) error {
	c, err := t.connectedReplica(ctx)
	if err != nil {
		return err
	}
	if !database.Continues(c.Received, t.position) {
		return errNotYet
	}
	t.position = nil
	return nil
}

func (t *task) commitRelease(ctx context.Context) error {
	return t.commit(ctx, register.Change{Kind: register.Release, Token: t.token, Started: t.started})
}
