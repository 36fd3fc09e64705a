package failover

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/database/register"
	"github.com/scloudstack/pharos/database/replicaset"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/safeguard/supervise"
)

const (
	roundInterval = 100 * time.Millisecond
	factsInterval = 500 * time.Millisecond
	// repeatInterval sends a sighting without news in every third round. Two of them can be lost before it is stale.
	repeatInterval = 5 * roundInterval / 2
	// turnTime is the time that each voter has to start an action, before the next one does.
	turnTime = time.Second
	// listenTime lets the sightings of the others arrive after a start or a pause. Without them, each voter would go first.
	listenTime = checkInterval + 2*roundInterval
	// rejoinTurn is turnTime for a rejoin, of which the other voters see only the result.
	rejoinTurn = 5 * time.Second
	// announceTimeout keeps an owner that was frozen from announcing a primary that has been replaced since.
	announceTimeout = 5 * time.Second
	// maxBackoff limits the pause after an action has failed. A release that fails can block commits for a moment.
	maxBackoff = 5 * time.Second
)

// owner executes the decisions of one voter for one database. It keeps no progress: each round looks at
// the servers and the register, so another owner can continue at any step.
type owner struct {
	db      database.Config
	self    Voter
	voters  []Voter
	observe bool
	cluster Cluster
	log     *slog.Logger
	watcher *watcher
	pair    *pair
	limits  limits
	stop    context.CancelFunc

	status atomic.Pointer[Status] // nil at first
	facts  atomic.Pointer[facts]
	ended  chan *attempt
	work   supervise.WaitGroup

	mayLackRecord atomic.Bool // of the view of the last round

	// Only the goroutine of run uses the fields below.
	attempts  map[action]*attempt // of the actions that are necessary or running
	running   *attempt            // the action that has locks; nil if there is none. Rejoins run beside it.
	token     register.Token
	changed   time.Time     // of the register, or of the servers by this node
	released  policy.SiteID // see view
	promoted  time.Time     // see facts
	promoting time.Time     // last time at which the promotion in the record may not have ended
	swapped   bool          // the roles were swapped by hand since that promotion, so the next claim is another one
	report    Report        // of the promotion, if the last claim was one
	sent      sighting      // the last one
	sentAt    time.Time

	outageSeen, outageBegan time.Time // outageSeen is zero while the primary serves writes
	contested               error     // the last sign of an unrecorded failover during the outage; nil if there is none
}

// attempt is the progress of an action.
type attempt struct {
	action
	due     time.Time          // for the voter that goes first
	cancel  context.CancelFunc // nil unless it runs
	leave   func()             // frees its place in a limit; nil if it needs none
	backoff time.Duration
	err     error // of the last execution
	result  error // passed through ended
}

func newOwner(cfg Config, db database.Config, c Cluster, l limits, log *slog.Logger) *owner {
	o := &owner{
		db: db, voters: cfg.Voters, observe: cfg.Observe, cluster: c, log: log.With("database", db.Name), pair: newPair(db, c, log),
		limits: l, ended: make(chan *attempt), attempts: map[action]*attempt{},
	}
	o.watcher, o.self.Name = newWatcher(cfg, o.pair, l.redials), cfg.Node
	if i := slices.IndexFunc(cfg.Voters, func(v Voter) bool { return v.Name == cfg.Node }); i >= 0 {
		o.self = cfg.Voters[i]
	}
	o.facts.Store(&facts{})
	return o
}

func (o *owner) run(ctx context.Context) {
	defer o.work.Wait()
	defer o.stop()
	o.work.Go(ctx, func() { o.watcher.run(ctx) })
	for _, site := range o.db.Failover.Pair {
		if !o.observe {
			o.work.Go(ctx, func() { o.pair.keepSpare(ctx, site) })
		}
	}
	o.readFacts(ctx)
	for _, m := range o.watcher.outsideReplicas() {
		o.work.Go(ctx, func() { o.watchForRival(ctx, m) })
	}
	o.work.Go(ctx, func() {
		for supervise.Sleep(ctx, factsInterval) {
			o.readFacts(ctx)
		}
	})
	rounds := time.NewTicker(roundInterval)
	defer rounds.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case a := <-o.ended:
			o.finish(a)
		case <-rounds.C:
			o.round(ctx, time.Now())
		}
	}
}

func (o *owner) readFacts(ctx context.Context) {
	record, err := o.cluster.Members.Read(ctx, o.db.Name)
	f := facts{held: err != nil || record.Held(&o.db), recorded: record.Site, replaced: record.MissingReplicas(&o.db), drained: o.facts.Load().drained}
	f.yields, f.unknownRun = err == nil && record.Runs.Yields, record.Runs.Unknown
	f.refences = err == nil && record.Runs.FencesReverted()
	f.switching = record.Unclaimed && record.Runs.WithinPair && record.Runs.Promoting
	f.sameData = record.Run == "" || record.Runs.WithinPair
	f.reverted, f.diverged, f.promoted = record.Reverted, record.Diverged, record.Promoted()
	if state, err := o.cluster.State(ctx); err == nil {
		f.drained = nil
		for _, s := range state.Sites {
			if s.Drained {
				f.drained = append(f.drained, s.Site)
			}
		}
	}
	for _, r := range o.cluster.Reports(ctx, o.db.Name) {
		if r.openedSince(time.Now().Add(-time.Hour)) {
			f.promotions++
		}
	}
	if ctx.Err() == nil {
		o.facts.Store(&f)
	}
}

// round decides once, starts the actions for which it is the turn of this voter, and tells the others.
func (o *owner) round(ctx context.Context, now time.Time) {
	if o.watcher.tick(now) && o.running != nil {
		o.running.cancel() // it was decided before the pause
	}
	v := o.view(now)
	if time.Since(now) > stale { // the pause began meanwhile, so the view mixes two times
		return
	}
	d := decide(v)
	o.followRegister(v, d, now)
	o.mayLackRecord.Store(v.mayLackRecord(d.primary))
	maps.DeleteFunc(o.attempts, func(a action, at *attempt) bool {
		waits := at.err != nil && now.Sub(at.due) < maxBackoff // keeps its backoff
		return at.cancel == nil && !waits && !slices.Contains(d.actions, a)
	})
	for _, a := range d.actions {
		o.consider(ctx, a, v, d, now)
	}
	if o.running != nil {
		v.own.Action = o.running.action
	}
	o.sendSighting(v, now)
	if v.awake >= stale {
		o.status.Store(o.nextStatus(v, d, now))
	}
}

// sendSighting sends the sighting of this voter to the others. While it has no news, that happens only in some rounds.
func (o *owner) sendSighting(v view, now time.Time) {
	allFresh := len(v.sightings) == len(v.voters) // otherwise, messages may get lost
	if allFresh && v.own.repeats(o.sent, v.failover.After) && now.Sub(o.sentAt) < repeatInterval {
		return
	}
	o.sent, o.sentAt = v.own, now
	for _, n := range o.voters {
		if n != o.self {
			o.cluster.Send(n.Name, o.watcher.message(n.Name, v.own))
		}
	}
}

func (o *owner) view(now time.Time) view {
	v := view{failover: o.db.Failover, self: o.self, voters: o.voters, facts: *o.facts.Load(), released: o.released}
	v.register = o.cluster.Get(o.db.Name)
	if v.register.Token != o.token {
		o.token, o.changed = v.register.Token, now
		for _, site := range o.db.Failover.Pair {
			o.watcher.update(site, func(m *watched) {
				m.ahead, m.alone = nil, false
				if !v.claimed(site) { // otherwise, its promotion may not have ended
					m.applied, m.lacks = nil, false
				}
			})
		}
	}
	v.own = sighting{Database: o.db.Name, Register: v.register, Leader: o.cluster.Leader() != "", Observe: o.observe}
	v.own.Unmoved = !v.held && (v.recorded == "" || v.recorded == v.register.Site)
	if o.running != nil {
		v.own.Action = o.running.action
	}
	for _, site := range o.db.Failover.Pair {
		if v.held { // the run may rely on the fence
			o.watcher.update(site, func(m *watched) { m.fencedHere = time.Time{} })
		}
	}
	o.watcher.fill(&v, now, o.changed)
	v.sightings[o.self.Name] = v.own
	for _, n := range o.voters {
		// Behind a cut link, the register of this node is old. It can't commit anything then.
		if s := v.sightings[n.Name]; s.Leader && !v.own.Leader {
			v.register = s.Register
		}
	}
	for _, site := range o.db.Failover.Pair {
		if v.register.Token == o.token && v.ranAlone(site) {
			o.watcher.update(site, func(m *watched) { m.alone = true })
		}
	}
	for _, m := range o.db.Members {
		if o.pair.rebuilding(m.Site) || slices.Contains(v.diverged, m.Site) && !m.RestoreOnly {
			v.rebuilding = append(v.rebuilding, m.Site)
		}
	}
	o.followRecord(&v)
	return v
}

// followRegister prepares the report of a promotion. Each voter does, because any may have to finish it.
func (o *owner) followRegister(v view, d decision, now time.Time) {
	id := v.register.Token.String()
	if v.register.State == register.Claimed {
		if o.report.To != "" && o.report.To != v.register.Site { // this node has missed a release
			o.report, o.released = Report{}, ""
		}
		o.report.ID, o.report.To, o.report.Claimed = cmp.Or(o.report.ID, id), v.register.Site, cmp.Or(o.report.Claimed, now)
		return
	}
	o.released = v.register.Site
	if d.cause != o.report.Cause || d.cause == "" || id != o.report.ID {
		o.report = Report{ID: id, Cause: d.cause, Failed: v.inSyncAt}
		if unflushed := v.own.Members[d.primary].Unflushed; d.cause == NoFlush && unflushed > 0 {
			o.report.Failed = now.Add(-unflushed)
		}
	}
}

// consider starts an action if it is due.
func (o *owner) consider(ctx context.Context, a action, v view, d decision, now time.Time) {
	at := o.attempts[a]
	if at == nil {
		at = &attempt{action: a, due: now}
		if v.awaitsRecord(a) {
			at.due = now.Add(turnTime)
		}
		o.attempts[a] = at
	}
	before, ok := v.turn(a, d.primary)
	turn := turnTime
	if a.Verb == toRejoin {
		turn = rejoinTurn
	}
	switch {
	case v.awake < listenTime:
	case a.Verb == toRejoin && v.members[d.primary].justReturned: // it may be a snapshot, as a further check or another voter will tell
	case at.cancel != nil, !ok, now.Before(at.due.Add(time.Duration(before) * turn)):
	case a.Verb == toRejoin, a.Verb == toRecord: // they take no lock that another action needs
		o.start(ctx, at, v, d)
	case o.running == nil:
		if o.findsRoom(at) {
			o.running = at
			o.start(ctx, at, v, d)
		}
	default:
		fencingSameMember := o.running.Verb == toFence && o.running.Site == a.Site
		claimPreempts := a.Verb == toClaim && !fencingSameMember
		fencePreempts := a.Verb == toFence && o.running.Verb == toRelease
		if claimPreempts || fencePreempts {
			o.running.cancel() // it may wait for a lost server
		}
	}
}

// findsRoom reports whether the limits of the node allow an attempt, and then takes its place.
func (o *owner) findsRoom(at *attempt) (ok bool) {
	if at.Verb != toRelease {
		return true
	}
	at.leave, ok = o.limits.releases.take()
	return ok
}

var errKept = errors.New("a run still needs the data of the former primary: see pharos plan status")

func (o *owner) start(ctx context.Context, at *attempt, v view, d decision) {
	limited, cancel := context.WithCancel(ctx)
	at.cancel = cancel
	if at.err == nil && at.Verb != toRejoin {
		o.log.Info("changing the pair", "action", at.Verb, "site", at.Site, "cause", d.cause)
	}
	report := o.report
	o.work.Go(ctx, func() {
		defer cancel()
		at.result = o.execute(limited, at.action, v, d, report)
		select {
		case o.ended <- at:
		case <-ctx.Done():
		}
	})
}

// execute runs the procedure of an action.
func (o *owner) execute(ctx context.Context, a action, v view, d decision, report Report) error {
	record, err := o.readRecord(ctx, a, v, d)
	if err != nil {
		return err
	}
	with := options{
		permitted: func(ctx context.Context) error { return o.permit(ctx, a, v, d) },
		mayLift:   func(ctx context.Context) error { return o.mayLiftFence(ctx, a.Site, v, d) },
	}
	switch a.Verb {
	case toRelease:
		err := o.pair.release(ctx, a.Site, with)
		if err == nil {
			o.watcher.released()
		}
		return err
	case toFence:
		// The owner of a run can have the lock, and lack the quorum to repeat its fence.
		with.endHolder = v.held && v.own.Leader
		fenced, err := o.pair.fence(ctx, a.Site, with)
		if fenced {
			o.watcher.update(a.Site, func(m *watched) { m.fencedHere = time.Now() })
		}
		return err
	case toOpen:
		err := o.pair.reopen(ctx, a.Site, with)
		// A run can fence it again before the next check. And the node that has the lock may have done both.
		if err == nil || errors.Is(err, database.ErrLocked) {
			o.watcher.update(a.Site, func(m *watched) { m.fencedHere = time.Time{} })
		}
		return err
	case toRejoin:
		if v.members[a.Site].Role != database.Replica && slices.Contains(record.Runs.Keeps, a.Site) {
			return errKept
		}
		member := rejoinTarget{site: a.Site, diverged: slices.Contains(record.Diverged, a.Site), givenUp: v.givenUp(a.Site)}
		member.unsearched = slices.Contains(record.Runs.Unsearched, a.Site)
		member.spared = record.Spares(&o.db, a.Site)
		member.checkedBoot = v.members[a.Site].pair.Boot
		return o.pair.rejoin(ctx, d.primary, member, v.members[d.primary].check)
	case toRecord:
		return o.recordHistory(ctx, v, a.Site, d.primary)
	case toReport:
		return o.announce(ctx, a.Site, report)
	}
	with.endHolder, with.applied = v.urgent(d), v.members[a.Site].applied
	with.mayServe = func(ctx context.Context) error { return o.mayServe(ctx, a.Site) }
	with.committed = func() { report.Claimed = cmp.Or(report.Claimed, time.Now()) }
	if err := o.pair.claim(ctx, a.Site, with); err != nil {
		return err
	}
	if v.members[a.Site].Role == database.Replica || v.unreported(a.Site) {
		return o.announce(ctx, a.Site, report)
	}
	return nil
}

// announce completes the report of a promotion, and passes it to the cluster.
func (o *owner) announce(ctx context.Context, site policy.SiteID, r Report) error {
	r.Database, r.From, r.To, r.Owner = o.db.Name, o.db.Failover.Other(site), site, o.self.Name
	r.CrashUnsafe = o.db.Engine.CrashUnsafe
	r.Cause, r.Failed, r.Opened = cmp.Or(r.Cause, NoReply), cmp.Or(r.Failed, r.Claimed), time.Now()
	if stored := o.cluster.Reports(ctx, o.db.Name); len(stored) > 0 {
		if last := stored[len(stored)-1]; last.To == site && last.openedSince(r.Failed) {
			r = last // its owner has stopped before the record of the primary
		}
	}
	o.log.Warn("promoted the replica", "site", site, "former", r.From, "cause", r.Cause)
	ctx, cancel := context.WithTimeout(ctx, announceTimeout)
	defer cancel()
	// Clients wait for the new answer, so it comes first. If this node stops before the record, another voter repeats both.
	published := o.cluster.Promoted(ctx, r)
	next := replicaset.Primary{Site: site, Started: time.Now(), Since: r.Claimed.UTC()}
	if err := errors.Join(published, o.cluster.Members.RecordPromotion(ctx, &o.db, next, "machine")); err != nil {
		return err
	}
	o.readFacts(ctx)
	return nil
}

// finish records the end of an execution.
func (o *owner) finish(at *attempt) {
	now := time.Now()
	if at.leave != nil {
		at.leave()
	}
	if at == o.running {
		o.running, o.changed = nil, now
	}
	if at.result != nil && errorText(at.result) != errorText(at.err) {
		o.log.Warn("can't change the pair", "action", at.Verb, "site", at.Site, "error", at.result)
	}
	at.cancel, at.err = nil, at.result
	switch {
	case at.Verb == toRejoin: // it has its own backoff
		at.backoff = turnTime
	case at.err == nil && at.Verb != toRecord:
		at.backoff = 0
	case at.Verb != toRelease || errors.Is(at.err, database.ErrLocked):
		at.backoff = checkInterval
	default:
		at.backoff = min(maxBackoff, 2*at.backoff+checkInterval)
	}
	at.due = now.Add(at.backoff)
}

func (o *owner) nextStatus(v view, d decision, now time.Time) *Status {
	last := cmp.Or(o.status.Load(), &Status{})
	s := &Status{Database: o.db.Name, Primary: d.primary, InSync: last.InSync, Obstacles: d.obstacles}
	if v.register.State == register.Free { // otherwise, a replica that confirms may still lack older commits
		s.InSync = v.inSyncAt
	}
	o.addOutage(s, v, d, now)
	if v.stuck(d.primary) {
		s.Stuck = cmp.Or(last.Stuck, now)
	}
	if v.register.State == register.Claimed {
		s.Claimed = v.register.Site
	}
	for i := range s.Obstacles {
		next := &s.Obstacles[i]
		next.Since = now
		if j := slices.IndexFunc(last.Obstacles, func(b Obstacle) bool { return b.Reason == next.Reason && b.Site == next.Site }); j >= 0 {
			next.Since = last.Obstacles[j].Since
		}
		if next.Reason == Errant {
			next.Remedy = "copy these changes to the primary, then run " + o.rebuildCommand(v, next.Site)
		}
		if next.Reason == RunsAlone {
			s.Alone = next.Site
		}
		if s.Down.IsZero() && (next.Reason == RunsAlone || next.Reason == NeverInSync) {
			failure := cmp.Or(o.repairFailure(d), o.replacementAdvice(v, d.primary))
			next.Detail, next.Error, next.Remedy = failure.Text, cmp.Or(failure.Error, next.Error), failure.Remedy
		}
	}
	return s
}

// replacementAdvice returns the next step if a new server may have taken the place of the replica,
// or the zero value.
func (o *owner) replacementAdvice(v view, primary policy.SiteID) words.Message {
	site := o.db.Failover.Other(primary)
	if err := v.members[site].err; database.FaultOf(err) == database.LoginRejected || errors.Is(err, errStranger) {
		failure := words.Failure(fmt.Sprintf("the server at %s may be a new one", site), err)
		failure.Remedy = "if that server has lost its data, run " + o.rebuildCommand(v, site)
		return failure
	}
	return words.Message{}
}

// rebuildCommand returns the command with which an operator replaces all data of a member of the pair.
func (o *owner) rebuildCommand(v view, site policy.SiteID) string {
	primary := o.db.Failover.Other(site)
	source := replicaset.Source{Site: primary, Former: site, Address: v.members[primary].address, Full: true}
	return strings.Join(replicaset.RebuildProgram(&o.db, site, source), " ")
}

// repairFailure returns the reason why this node has failed to bring the pair in sync, or the zero
// value.
func (o *owner) repairFailure(d decision) words.Message {
	for _, a := range d.actions {
		switch err := o.attempts[a].err; {
		case o.db.Failover.Other(a.Site) == "", err == nil:
		case errors.Is(err, database.ErrBacklog): // it ends by itself
			return words.Message{Text: database.ErrBacklog.Error()}
		default:
			return words.Failure("the pair can't be brought in sync", err)
		}
	}
	return words.Message{}
}
