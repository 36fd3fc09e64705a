package failover

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/database/register"
	"github.com/scloudstack/pharos/database/replicaset"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/safeguard/supervise"
)

// errFollows ends the steps for a member that needs no change.
var errFollows = errors.New("the member follows the primary")

// rejoinSteps allow to replace the data of the other member of the pair. Even a replica needs them:
// MariaDB deletes the transactions that it has not applied when it gets another primary.
var rejoinSteps = slices.Concat([]step{
	{"lock the member", (*task).lockReplica, quick},
	{"check the member", (*task).checkMember, quick},
}, aloneSteps, []step{
	{"fence the member", (*task).fenceMember, slow},
})

// aloneSteps prove that the primary has all acknowledged commits.
var aloneSteps = []step{
	{"read the token", (*task).readToken, quick},
	{"check the primary", (*task).checkSource, quick},
	{"prove that the primary runs alone", (*task).proveAlone, quick},
}

// outsideSteps are rejoinSteps for a member outside the pair, which confirms no commits.
var outsideSteps = []step{
	{"lock the member", (*task).lockReplica, quick},
	{"check the member", (*task).checkOutsider, quick},
	{"check the primary", (*task).checkCurrent, quick},
}

// rejoinTarget is a member that must become a replica.
type rejoinTarget struct {
	site     policy.SiteID
	diverged bool // see facts.diverged: it needs a rebuild even if it follows the primary
	givenUp  bool // see view.givenUp
	spared   bool // see replicaset.Record.Spares
	// unsearched reports that a planned run has replaced it, and has ended without a search for writes that passed its fence.
	unsearched  bool
	checkedBoot string // PairState.Boot at its last check; "" if there is none
}

// rejoin has the past attempts of this node for one member.
type rejoin struct {
	*replicaset.Rejoin
	rejoinTarget
	source check          // the last check of the primary before this attempt
	token  register.Token // of the lease of the rebuild
	since  time.Time      // when that token was first seen; zero if it is that of this node

	uncheckedSince time.Time // since when its rebuild awaits a check; zero if it does not
}

// rejoin makes a member a replica of the primary: with SQL, or else with the rebuild program. It can take
// hours, but blocks no claim. Repeat it while the member does not follow, or is rebuilding. It must not be
// called concurrently for one member.
func (p *pair) rejoin(ctx context.Context, primary policy.SiteID, member rejoinTarget, source check) error {
	j := p.rejoins[member.site]
	j.rejoinTarget, j.source = member, source
	if j.Due() {
		j.Postpone(p.attemptRejoin(ctx, primary, member.site))
	}
	return j.Err
}

func (p *pair) attemptRejoin(ctx context.Context, primary, member policy.SiteID) error {
	j, lease := p.rejoins[member], p.lease(member)
	if j.leased(lease.Register, time.Now()) {
		return fmt.Errorf("another node rebuilds %s", member)
	}
	address, err := p.follow(ctx, primary, member, lease.State == register.Claimed)
	if err == nil {
		return lease.end(ctx)
	}
	if !errors.Is(err, database.ErrRebuild) {
		return err
	}
	if !errors.Is(j.Err, replicaset.ErrWasted) {
		j.Err = err
	}
	if err := j.rebuild(ctx, lease, replicaset.Source{Site: primary, Former: p.db.Failover.Other(primary), Address: address}); err != nil {
		return err
	}
	j.diverged, j.checkedBoot, j.uncheckedSince = false, "", time.Time{} // these describe its former data
	for range 5 {                                                        // the server can take some seconds to start and to connect
		_, err = p.follow(ctx, primary, member, false)
		if err == nil || errors.Is(err, database.ErrRebuild) || !supervise.Sleep(ctx, replicaset.RejoinDelay) {
			break
		}
	}
	return err
}

// follow makes a member a replica with SQL. If the error is ErrRebuild, the data of the member may be
// replaced by that of the server at the address. halfDone means that only a rebuild can repair the member.
func (p *pair) follow(ctx context.Context, site, member policy.SiteID, halfDone bool) (address string, err error) {
	replica, unreachable := p.connect(ctx, member)
	if unreachable == nil {
		defer replica.Close()
	} else if !halfDone {
		return "", unreachable
	}
	primary, err := p.connect(ctx, site)
	if err != nil {
		return "", err
	}
	defer primary.Close()
	if err := p.rejoins[member].source.recognize(ctx, primary); err != nil {
		return "", fmt.Errorf("%s: %w", site, err)
	}
	steps, withoutMember := rejoinSteps, aloneSteps
	if member != p.db.Failover.Other(site) {
		steps, withoutMember = outsideSteps, outsideSteps[len(outsideSteps)-1:]
	}
	if unreachable != nil { // the program has stopped the server
		steps = withoutMember
	}
	t := p.newTask(site, primary, replica)
	t.diverged = p.rejoins[member].diverged
	err = t.run(ctx, steps)
	switch {
	case errors.Is(err, errFollows):
		p.rejoins[member].Done()
		return "", nil
	case err != nil:
		return "", err
	case halfDone:
		err = replicaset.ErrUnfinished
	default:
		err = p.rejoins[member].repoint(ctx, t, primary, replica)
	}
	if errors.Is(err, database.ErrRebuild) {
		if unreachable == nil && p.rejoins[member].awaitsCheck(ctx, replica) {
			return "", errors.New("it has restarted since its last check")
		}
		// A run of a plan keeps this lock while it rebuilds members itself.
		ctx, cancel := context.WithTimeout(ctx, quick)
		defer cancel()
		if err := primary.Lock(ctx); err != nil {
			return "", fmt.Errorf("can't lock the primary: %w", err)
		}
	}
	return primary.Address(), err
}

// awaitsCheck reports whether the rebuild of a member is postponed, so that the voters can compare its log with its past.
// It may have returned from a snapshot. The rebuild program would stop it, and reuse that data.
func (r *rejoin) awaitsCheck(ctx context.Context, member replicaset.Session) bool {
	if r.diverged || r.checkedBoot == "" { // it gets a full copy anyway, or has no known past
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, quick)
	defer cancel()
	if state, err := member.Pair(ctx); err == nil && state.Boot == r.checkedBoot {
		r.uncheckedSince = time.Time{}
		return false
	}
	if r.uncheckedSince.IsZero() {
		r.uncheckedSince = time.Now()
	}
	return time.Since(r.uncheckedSince) < firstCheckLimit // a server that fails each check must be rebuilt all the same
}

// repoint makes a member follow the primary, unless it has acknowledged commits of its own.
func (r *rejoin) repoint(ctx context.Context, t *task, primary, member replicaset.Session) error {
	ctx, cancel := context.WithTimeout(ctx, slow)
	defer cancel()
	c, err := member.InspectRole(ctx)
	if err == nil && r.mayBeErrant(t.db.Engine, c.Role) {
		err = checkErrant(ctx, member, primary, t.site)
	}
	if errors.Is(err, errKeepsData) && c.Role == database.Primary { // the record of that failover asks for no search
		err = fmt.Errorf("%w. To replace it, run %s", err, replicaset.FailoverCommand(t.db.Name, t.site))
	}
	if err != nil {
		return err
	}
	err = r.Follow(ctx, member, primary, t.site)
	// A replica that follows keeps its own transactions, so only its rebuild needs the search.
	mayHaveOwn := r.spared && c.Role == database.Replica && t.db.Engine.WritableReplicas
	if mayHaveOwn && errors.Is(err, database.ErrRebuild) {
		return cmp.Or(checkErrant(ctx, member, primary, t.site), err)
	}
	return err
}

// mayBeErrant reports whether a member must be searched for transactions of its own before its data is replaced.
func (m rejoinTarget) mayBeErrant(engine database.Engine, role database.Role) bool {
	switch {
	case m.diverged: // its log can't be compared
		return false
	case role == database.Primary: // a write may have passed its fence
		return m.unsearched
	}
	return engine.WritableReplicas && !m.givenUp
}

var errKeepsData = errors.New("so Pharos keeps its data")

// checkErrant returns an error that wraps errKeepsData, unless the primary at a site has all transactions of a member.
func checkErrant(ctx context.Context, member, primary replicaset.Session, site policy.SiteID) error {
	found, err := replicaset.Errant(ctx, member, primary)
	switch {
	case err != nil:
		return fmt.Errorf("can't look for transactions that %s lacks (%w), %w", site, err, errKeepsData)
	case found != "":
		return fmt.Errorf("it has transactions that %s lacks (%s), %w", site, found, errKeepsData)
	}
	return nil
}

// inspectMember returns the condition of the member that rejoins, or errFollows.
func (t *task) inspectMember(ctx context.Context) (database.Condition, error) {
	c, err := t.replica.InspectRole(ctx)
	follows := c.Role == database.Replica && c.Stopped == "" && c.Follows == t.primary.Address()
	if err == nil && follows && !t.diverged {
		err = errFollows
	}
	return c, err
}

// checkMember leaves a member that runs alone too: an operator may have promoted it without a majority.
// The guard of the plans fences a member that an operator has replaced.
func (t *task) checkMember(ctx context.Context) error {
	c, err := t.inspectMember(ctx)
	t.writable = c.Writable
	if err == nil && acknowledgesAlone(c) {
		return errors.New("it acknowledges commits too. Stop the server whose data may be replaced, and rebuild it")
	}
	return err
}

func acknowledgesAlone(c database.Condition) bool {
	return c.Role == database.Primary && !c.ReadOnly && c.Required == 0
}

func (t *task) checkSource(ctx context.Context) error {
	c, err := t.inspectPrimary(ctx)
	t.alone = acknowledgesAlone(c)
	return err
}

// proveAlone renews the claim, so that no earlier release can free the register. A new group has no
// claims. There, the primary itself is the proof: it has stopped waiting after a claim.
func (t *task) proveAlone(ctx context.Context) error {
	switch r := t.registers.Get(t.db.Name); {
	case r.State == register.Unknown && t.alone:
		return nil
	case r.State == register.Claimed && r.Site == t.site:
		return t.commit(ctx, register.Change{Kind: register.CompareAndSet, Token: t.token})
	}
	return errors.New("the register does not name it")
}

func (t *task) fenceMember(ctx context.Context) error {
	if !t.writable {
		return nil
	}
	_, err := t.replica.Fence(ctx)
	return err
}

// checkOutsider leaves an open primary alone: an operator may have promoted it while the pair was cut off.
func (t *task) checkOutsider(ctx context.Context) error {
	c, err := t.inspectMember(ctx)
	if err == nil && c.Role == database.Primary && c.Writable {
		return errors.New("it is a primary that accepts writes, and only a run of a plan replaces that")
	}
	return err
}

func (t *task) checkCurrent(ctx context.Context) error {
	c, err := t.inspectPrimary(ctx)
	switch r := t.registers.Get(t.db.Name); {
	case err != nil:
	case c.ReadOnly:
		err = fmt.Errorf("%s accepts no writes", t.site)
	case r.State != register.Unknown && r.Site != t.site:
		err = fmt.Errorf("the register names %s", r.Site)
	}
	return err
}
