package failover

import (
	"context"
	"errors"
	"fmt"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/database/register"
	"github.com/scloudstack/pharos/policy"
)

// findings has all that the steps of a task pass on to later steps.
type findings struct {
	promotes bool   // the member that is claimed is a replica
	closed   bool   // the primary must be opened
	fenced   bool   // this task has begun to fence an open primary
	alone    bool   // the primary is open, and waits for no replica
	writable bool   // the member that rejoins accepts writes
	started  string // identifies the start of the replica
	names    memberNames
	token    register.Token    // of the register, before the servers were checked
	position database.Position // that the replica must reach
}

// memberNames are the names under which the members connect as replicas.
type memberNames struct{ primary, replica string }

// options change a procedure.
type options struct {
	endHolder bool // the session that has the lock is ended
	// applied is the position that a replica must still have for its promotion; may be nil.
	applied database.Position
	// permitted is called with the lock, and may be nil. A run takes the hold before its fence, and stores its record on all
	// nodes before it checks the members for the last time. So either this finds them, or the run finds that it has lost the lock.
	permitted func(context.Context) error
	// mayLift is called with the lock if the procedure would lift a fence, before it changes anything; may be nil.
	mayLift func(context.Context) error
	// mayServe is called after a promotion, while the member still waits; may be nil.
	mayServe func(context.Context) error
	// committed is called when the register names the member, before the member is changed; may be nil.
	committed func()
}

// claimSteps let a member acknowledge commits alone. The lock comes first: a release needs it too, so
// none can free the register between the commit and a change through this session.
var claimSteps = []step{
	{"lock the member", (*task).lockPrimary, quick},
	{"check the record", (*task).checkRecord, quick},
	{"read the role", (*task).readRole, quick},
	{"check the other members", (*task).checkOthers, quick},
	{"read the start time", (*task).readStart, quick},
	{"commit the claim", (*task).commitClaim, quick},
	{"promote the member", (*task).promote, slow},
	{"check the former primary", (*task).checkFormer, quick},
	{"stop waiting", (*task).stopWaiting, slow},
	{"open the primary", (*task).open, quick},
}

// claim makes the member at a site a primary that runs alone. It can be repeated after any failure.
// The error may wrap database.ErrLocked or register.ErrRefused.
func (p *pair) claim(ctx context.Context, site policy.SiteID, o options) error {
	_, err := p.change(ctx, site, claimSteps, o)
	return err
}

// fenceSteps end the commits that wait, before their clients cancel them and get a success.
var fenceSteps = []step{
	{"lock the primary", (*task).lockPrimary, quick},
	{"check the record", (*task).checkRecord, quick},
	{"read the role", (*task).readRole, quick},
	{"fence the primary", func(t *task, ctx context.Context) error {
		t.fenced = !t.closed
		_, err := t.primary.Fence(ctx)
		return err
	}, slow},
}

// fence blocks the writes to the member at a site. It reports whether it has begun to fence an open
// primary, which can take effect despite an error.
func (p *pair) fence(ctx context.Context, site policy.SiteID, o options) (fenced bool, err error) {
	found, err := p.change(ctx, site, fenceSteps, o)
	return found.fenced, err
}

// reopenSteps need no claim: a primary that waits acknowledges nothing that the other member lacks.
var reopenSteps = []step{
	{"lock the primary", (*task).lockPrimary, quick},
	{"check the record", (*task).checkRecord, quick},
	{"check that the primary waits", (*task).checkWaits, quick},
	{"check the other members", (*task).checkOthers, quick},
	{"open the primary", (*task).open, quick},
}

// reopen ends the fence of a primary that waits for its replica.
func (p *pair) reopen(ctx context.Context, site policy.SiteID, o options) error {
	_, err := p.change(ctx, site, reopenSteps, o)
	return err
}

// change executes steps that need only the member at a site.
func (p *pair) change(ctx context.Context, site policy.SiteID, steps []step, o options) (findings, error) {
	member, err := p.connect(ctx, site)
	if err != nil {
		return findings{}, err
	}
	defer member.Close()
	t := p.newTask(site, member, nil)
	t.options = o
	err = t.run(ctx, steps)
	return t.findings, err
}

func (t *task) lockPrimary(ctx context.Context) error {
	err := t.primary.Lock(ctx)
	if !t.options.endHolder || !errors.Is(err, database.ErrLocked) {
		return err
	}
	if err := t.primary.EndHolder(ctx); err != nil {
		return err
	}
	t.options.endHolder = false // the next holder may be another owner that works
	return errNotYet
}

func (t *task) checkRecord(ctx context.Context) error {
	if t.options.permitted == nil {
		return nil
	}
	return t.options.permitted(ctx)
}

func (t *task) readRole(ctx context.Context) error {
	c, err := t.primary.InspectRole(ctx)
	t.promotes = c.Role == database.Replica
	t.closed = c.ReadOnly || t.promotes
	if err != nil || t.options.applied == nil {
		return err
	}
	return checkKept(c, t.options.applied)
}

// checkKept returns an error if a member lacks log that it had applied as a replica. It can have returned from a
// snapshot since the check on which the decision rests.
func checkKept(c database.Condition, applied database.Position) error {
	switch {
	case c.Role == database.Replica && database.ReplicaWentBack(c.Received, applied):
		return fmt.Errorf("its position went back from %s to %s", applied, c.Received)
	case c.Role == database.Primary && database.WentBack(c.Written, applied):
		return fmt.Errorf("it has become a primary at %s, and had %s as a replica", c.Written, applied)
	}
	return nil
}

func (t *task) checkOthers(ctx context.Context) error {
	if !t.closed || t.options.mayLift == nil {
		return nil
	}
	return t.options.mayLift(ctx)
}

// readStart lets the register refuse a replica that has restarted. A restart of a primary loses nothing.
func (t *task) readStart(ctx context.Context) error {
	if !t.promotes {
		return nil
	}
	state, err := t.primary.Pair(ctx)
	t.started = state.Started
	return err
}

func (t *task) commitClaim(ctx context.Context) error {
	pending := t.promotes && t.db.Engine.PromotesLate
	err := t.commit(ctx, register.Change{Kind: register.Claim, Started: t.started, Pending: pending})
	if err == nil && t.options.committed != nil {
		t.options.committed()
	}
	return err
}

func (t *task) commit(ctx context.Context, c register.Change) error {
	c.Database, c.Site = t.db.Name, t.site
	_, err := t.registers.Commit(ctx, c)
	return err
}

func (t *task) promote(ctx context.Context) error {
	if !t.promotes {
		return nil
	}
	return t.primary.PromoteWaiting(ctx)
}

func (t *task) checkFormer(ctx context.Context) error {
	if !t.promotes || t.options.mayServe == nil {
		return nil
	}
	return t.options.mayServe(ctx)
}

func (t *task) stopWaiting(ctx context.Context) error {
	if t.db.Failover.NeverAlone {
		return nil
	}
	return t.primary.StopWaiting(ctx)
}

func (t *task) open(ctx context.Context) error {
	if !t.closed {
		return nil
	}
	return t.primary.Open(ctx)
}

func (t *task) checkWaits(ctx context.Context) error {
	c, err := t.inspectPrimary(ctx)
	t.closed = c.ReadOnly
	if err == nil && c.Required == 0 {
		return errors.New("it would acknowledge commits alone")
	}
	return err
}
