package plan

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/database/databasetest"
	"github.com/scloudstack/pharos/integration/tier"
	"github.com/scloudstack/pharos/policy"
)

// schedule is one simulated night: a run to the remote site and a failback, with faults.
type schedule struct {
	seed      int
	engine    database.Engine
	kind      Kind            // of the first run
	lost      []policy.SiteID // sites that lose their power before a failover
	pair      bool            // the database has automatic failover in the city
	approvals int             // operators who must confirm each run
	faults    []fault
	without   protection // that this world lacks; "" if it has all
}

// protection is a rule on which runs depend.
type protection string

const (
	withoutFence         protection = "fence"          // a fenced server accepts writes
	withoutDurableFence  protection = "durable fence"  // a restart ends the fence
	withoutLock          protection = "lock"           // any session can change a server
	withoutPrimaryRecord protection = "primary record" // other nodes do not learn of a promotion
)

// fault starts just before a node makes a call to its surroundings.
type fault struct {
	call   string
	number int // of the call
	effect string
	length time.Duration
	site   policy.SiteID // for an effect on a site or a server
	node   policy.NodeID // that is cut off; "" for the node that makes the call
	used   bool
}

var (
	// faultCalls has the kinds of calls, and how many of each kind a night has at least.
	faultCalls = []fault{
		{call: "store run", number: 30},
		{call: "store run", number: 12},
		{call: "store primary", number: 2},
		{call: "lock", number: 6},
		{call: "start", number: 1},
		{call: "pause", number: 3},
		{call: "fence", number: 2},
		{call: "fence", number: 1},
		{call: "copy", number: 6},
		{call: "promote", number: 2},
		{call: "open", number: 2},
		{call: "follow", number: 4},
		{call: "reverse", number: 2},
		{call: "verify", number: 2},
		{call: "redirect", number: 2},
		{call: "rebuild", number: 2},
	}
	faultEffects = []string{"freeze", "crash", "cut", "blind", "slow", "pending", "isolate", "restart", "stall", "abort", "abort"}
)

func randomSchedule(seed int) schedule {
	r := rand.New(rand.NewPCG(uint64(seed), 27))
	s := schedule{seed: seed, engine: database.Engines()[r.IntN(len(database.Engines()))], kind: Switchover}
	if r.IntN(3) == 0 {
		s.kind, s.lost = Failover, allSites[:r.IntN(3)]
	}
	if r.IntN(2) == 0 {
		s.faults = twoOwners(r)
	}
	for range r.IntN(3) {
		at := faultCalls[r.IntN(len(faultCalls))]
		at.number = 1 + r.IntN(at.number)
		for range 1 + r.IntN(3) { // faults that begin together are the worst
			at.effect, at.site = faultEffects[r.IntN(len(faultEffects))], allSites[r.IntN(len(allSites))]
			at.length = time.Duration(r.Int64N(int64([]time.Duration{5 * time.Second, 30 * time.Second, 50 * time.Second}[r.IntN(3)])))
			s.faults = append(s.faults, at)
		}
	}
	return s
}

// TestSchedulesWithApprovals has two operators. No run may begin before both have confirmed it.
func TestSchedulesWithApprovals(t *testing.T) {
	tier.Soak(t, 30*time.Second, tier.AlsoTest, tier.Seeded)
	first := tier.Seed(t)
	for seed := first; seed < first+tier.Size(3, 100); seed++ {
		s := randomSchedule(seed)
		s.approvals = 2
		if w := simulate(t, s, nil, thereAndBack); len(w.violations) > 0 {
			t.Error(w.report())
		}
	}
}

// twoOwners returns faults that let another node continue a run while its owner is about to change a
// server. The operator cancels the run meanwhile.
func twoOwners(r *rand.Rand) (faults []fault) {
	call := []string{"fence", "fence", "store primary", "promote", "open"}[r.IntN(5)]
	length := ownerTimeout + voteExpiry + time.Duration(r.Int64N(int64(20*time.Second)))
	for _, effect := range [][]string{{"freeze"}, {"cut", "slow"}, {"cut", "pending"}, {"crash"}}[r.IntN(4)] {
		faults = append(faults, fault{call: call, number: 1, effect: effect, length: length})
	}
	return append(faults, fault{call: call, number: 1, effect: "abort", length: time.Duration(r.Int64N(int64(length)))})
}

// trigger starts the faults that are due at a call of a process.
func (w *world) trigger(p *process, call string) {
	if call == "" || p.process != p {
		return
	}
	w.calls[call]++
	if call == "store run" && w.calls["fence"] > 0 { // the owner records its fence
		w.trigger(p, "fenced")
	}
	if a := w.sites["city-a"]; call == "promote" && w.engine.PromotesLate && w.has("revert") {
		w.revertedLate = w.revertedLate || a.Writable() && time.Since(a.StartsAt) < 2*tick && w.ReplicationFault("city-b") == ""
	}
	for _, f := range w.faults {
		if f.call != call || f.number != w.calls[call] {
			continue
		}
		w.logf("FAULT before %s by %s: %s for %.1fs (%s)", call, p.Name, f.effect, f.length.Seconds(), f.site)
		until, at := time.Now().Add(f.length), w.sites[f.site]
		if until.After(w.quietFrom) {
			w.quietFrom = until
		}
		switch f.effect {
		case "freeze":
			p.frozenUntil = until
		case "crash":
			p.downUntil = until
			p.crash()
		case "panic":
			panic("bug")
		case "cut":
			w.node(cmp.Or(f.node, p.Name)).cutUntil = until
		case "blind":
			p.blindUntil = until
		case "miss":
			w.node(f.node).misses = map[policy.SiteID]time.Time{f.site: until}
		case "isolate":
			at.cutUntil = until
		case "restart":
			if at.Up() {
				at.ShutDown(until)
			}
		case "switch off":
			w.switchOff(at.id)
		case "stall":
			at.StallsUntil = until
		case "revert", "empty", "empty with a long log":
			only := w.Lacks(allSites[(1+slices.Index(allSites, at.id))%2])
			for _, number := range only { // no program can keep the rows that were only on that server
				w.Written[number].Acknowledged = false
			}
			former := len(at.Log)
			at.Revert(at.snapshot)
			if f.effect != "revert" { // it has the accounts of Pharos, but no tables
				at.Revert(databasetest.Server{Foreign: true, Unfenced: true})
			}
			if f.effect == "empty with a long log" { // so its position has not gone back
				for range 2 * former {
					w.Commit(at.id, false)
				}
			}
			at.ShutDown(until)
			if at.id == "city-a" {
				w.reverted = until
			}
		case "write to the replica":
			if b := w.sites["city-b"]; w.engine.WritableReplicas && b.Up() && b.Source != "" {
				b.Fenced = false
				w.Commit(b.id, true)
			}
		case "delete log":
			w.sites["remote"].CutOff = w.sites["remote"].Source != ""
		case "pass the fence":
			if at.Up() && at.Source == "" && at.Fenced && w.lastRun.State == Running && !w.lastRun.Promoting.IsZero() && w.lastRun.Moved.IsZero() {
				w.Commit(at.id, true)
			}
		case "abort":
			w.running.Go(func() { w.abortAfter(f.length) })
		}
	}
}

// delay returns the time that a command takes, or that a promotion stays pending.
func (w *world) delay(call string) time.Duration {
	effect := "slow"
	if call == "pending" {
		call, effect = "promote", "pending"
	}
	for i, f := range w.faults {
		if due := f.call == call && f.number <= w.calls[call]; due && f.effect == effect && !f.used {
			w.faults[i].used = true
			return f.length
		}
	}
	if call == "" {
		return w.latency
	}
	return 0
}

// noteRecord adds a stored record to the history. Only a promotion stores the record of a primary everywhere.
func (w *world) noteRecord(p *process, e policy.Entry, everywhere bool) {
	by, r := p.Name, Run{}
	if e.Kind == policy.KindRun && json.Unmarshal(e.Value, &r) == nil {
		if r.ID != w.lastRun.ID || r.rank() >= w.lastRun.rank() {
			w.lastRun = r
		}
		w.logf("%s: %s %s, term %d: %s at %s: %s", by, r.Kind, r.ID, r.Term, r.State, r.Step, r.Problem)
	} else {
		w.logf("%s: %s %s", by, e.Kind, e.Value)
	}
	if begun := r.ID != "" && r.State != Requested && !r.State.Final(); begun && w.approvals > 1 && !(strings.Contains(r.Approvers(), "ann") && strings.Contains(r.Approvers(), "bob")) {
		w.violate("%s is %s with the approval of %q", r.ID, r.State, r.Approvers())
	}
	promotes := everywhere && e.Kind == policy.KindPrimary
	w.promotedAlone = w.promotedAlone || promotes && w.kind == Failover && !past(p.cutUntil)
	w.undoneByNext = w.undoneByNext || r.Kind == Failover && r.Term > 1 && r.State == RollingBack
}

// locked runs f with the lock of the world.
func (w *world) locked(f func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	f()
}

func (w *world) console() *Runner { return w.operated().runner }

// operated returns the node with the most contacts, at which the operator works.
func (w *world) operated() *process {
	for {
		var best *process
		w.locked(func() {
			most := 0
			for _, n := range w.nodes {
				contacts := len(slices.DeleteFunc(slices.Clone(w.nodes), func(other *node) bool { return !n.reaches(other) }))
				if n.awake() && contacts > most {
					best, most = n.process, contacts
				}
			}
		})
		if best != nil {
			return best
		}
		time.Sleep(time.Second)
	}
}

func (w *world) abortAfter(d time.Duration) {
	time.Sleep(d)
	r := w.console()
	if runs, err := r.RunsAndRequests(context.Background()); err == nil && len(runs) > 0 {
		_ = r.Command(context.Background(), Command{Run: runs[len(runs)-1].ID, Action: "abort", Author: "ann"}) // it may be too late
	}
}

// execute starts a run as soon as that is possible, and attends it to its end.
func (w *world) execute(ctx context.Context, q Request) Run {
	q.Author, q.Reason = "ann", "a drill"
	if q.Database == "" {
		q.Plan = "p"
	}
	for end := time.Now().Add(10 * time.Minute); ; time.Sleep(time.Second) {
		run, err := w.start(ctx, w.console(), q)
		if err == nil {
			return w.attendToEnd(ctx, run)
		}
		if past(end) || w.failed() {
			w.locked(func() { w.violate("%s does not start: %v", q.Kind, err) })
			return Run{}
		}
	}
}

// attendToEnd returns the last record of a run.
func (w *world) attendToEnd(ctx context.Context, run Run) Run {
	for end := time.Now().Add(10 * time.Minute); !past(end) && !w.failed(); {
		time.Sleep(time.Second)
		r := w.console()
		var repeat bool
		if runs, _ := r.RunsAndRequests(ctx); slices.ContainsFunc(runs, func(x Run) bool { return x.ID == run.ID }) {
			run, _ = records{runs: runs}.find(run.ID)
			w.attend(ctx, r, run)
			repeat = w.asksToAcceptLoss(run)
		} else {
			repeat = w.switchedOffWith(run) // no node can continue it
		}
		if repeat {
			run = w.repeat(ctx, r, run)
		}
		if (run.State.Final() || w.needsChoice(ctx)) && w.quiet() {
			return run
		}
	}
	w.locked(func() { w.violate("%s does not end: %s at %s: %s", run.Kind, run.State, run.Step, run.Problem) })
	return run
}

// repeat starts the request of a run again, and returns the run to attend. The voters may have promoted its target, so
// that nothing is left to repeat. The operator then switches the sites on, and the first run must end.
func (w *world) repeat(ctx context.Context, r *Runner, run Run) Run {
	again, err := w.start(ctx, r, run.Request)
	if err == nil {
		return again
	}
	arrived := strings.Contains(err.Error(), "already runs at "+string(run.To))
	w.locked(func() {
		if arrived && w.sites[run.To].Writable() {
			w.repair()
		}
	})
	return run
}

// asksToAcceptLoss reports whether a paused run advises its own command with --break-glass data-loss.
// That is right only if the voters have promoted city-b, and no lag behind it is known. Any other such pause fails the night.
func (w *world) asksToAcceptLoss(run Run) bool {
	accepting := run.Request
	accepting.DataLoss = true
	if run.State != Paused || run.DataLoss || !strings.Contains(run.Problem, accepting.command()) {
		return false
	}
	var promoted bool
	w.locked(func() { promoted = w.sites["city-b"].Source == "" })
	return promoted && strings.Contains(run.Problem, "its lag behind city-b was never measured")
}

// switchedOffWith reports whether the operator has switched off all nodes that have the record of a run.
// It reports false if no node has the record: such a run was lost, and must fail the night.
func (w *world) switchedOffWith(run Run) (off bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, n := range w.nodes {
		if _, has := n.entries[policy.EntryKey{Kind: policy.KindRun, Key: run.ID}]; !has {
			continue
		}
		if w.sites[n.Site].off.IsZero() {
			return false
		}
		off = true
	}
	return off
}

// start starts a run if its dry run has no obstacles. The operator accepts any loss of data.
func (w *world) start(ctx context.Context, r *Runner, q Request) (Run, error) {
	f, err := r.DryRun(ctx, q)
	if err == nil && len(f.Obstacles) > 0 && !q.DataLoss {
		q.DataLoss = true
		f, err = r.DryRun(ctx, q)
	}
	if err != nil || len(f.Obstacles) > 0 {
		return Run{}, fmt.Errorf("obstacles %q, %v", f.Obstacles, err)
	}
	return r.Start(ctx, q)
}

// attend gives the commands that alarms ask for. Before the operator confirms that a server
// accepts no writes, it is switched off. A rollback without quorum is never confirmed.
func (w *world) attend(ctx context.Context, r *Runner, run Run) {
	if !run.Moved.IsZero() || run.State != Running && run.State != Paused && run.State != Requested {
		w.locked(func() {
			// The guide asks to check the target first: no program can fence a server in the moment of its start.
			undecided := run.State == RollingBack && w.sites[run.To].Writable()
			if !undecided {
				w.repair()
			}
		})
	}
	for _, a := range r.Alarms(ctx) {
		c := Command{Run: run.ID, Action: "resume", Author: "ann"}
		switch {
		case a.Code == policy.AlarmRunWaiting && run.Question != nil && run.State == Running, a.Code == policy.AlarmRunNeedsApproval && run.Question != nil:
			if slices.ContainsFunc(run.Approvals, func(a Approval) bool { return a.Author == "ann" }) {
				c.Author = "bob"
			}
			c.User.Name = c.Author
			c.Action, c.Question = "confirm", run.Question
			w.locked(func() {
				w.accepted = append(w.accepted, run.Question.Losses...)
				for _, s := range run.Question.Statements {
					w.switchOff(s.Site)
				}
			})
		case a.Code == policy.AlarmRunPaused && run.Step == StepPrepare && strings.Contains(run.Problem, "has deleted log"):
			c.Action = "abort" // the voters then rebuild the target
		case a.Code == policy.AlarmRunPaused && run.Step == StepPrepare && w.filesAreOff():
			c.Action = "abort" // a planned run would lose their last changes
		case a.Code != policy.AlarmRunPaused && a.Code != policy.AlarmRunAbandoned:
			continue
		}
		_ = r.Command(ctx, c) // the run may have changed
	}
}

// filesAreOff reports whether the operator has switched off the source of the files.
func (w *world) filesAreOff() (off bool) {
	w.locked(func() { off = !w.sites[w.files.source].off.IsZero() })
	return off
}

func (w *world) switchOff(id policy.SiteID) {
	s := w.sites[id]
	if !s.off.IsZero() {
		return
	}
	w.logf("%s is switched off", id)
	s.off, s.Unfenced = time.Now(), s.Source == "" && !s.Fenced
	s.ShutDown(time.Now())
	for _, n := range w.nodes {
		if n.Site == id {
			n.crash()
		}
	}
}

// repair switches all sites on, and readmits those that are back.
func (w *world) repair() {
	for _, s := range w.sites {
		s.declaredLost = s.declaredLost && !s.off.IsZero()
		if !s.off.IsZero() {
			w.logf("%s is switched on", s.id)
			s.off, w.quietFrom = time.Time{}, slices.MaxFunc([]time.Time{w.quietFrom, time.Now()}, time.Time.Compare)
		}
	}
}

// quiet reports whether all faults have ended, and their late effects have had time to appear.
func (w *world) quiet() (quiet bool) {
	w.locked(func() { quiet = past(w.quietFrom.Add(8 * time.Second)) })
	return quiet
}

func (w *world) failed() (failed bool) {
	w.locked(func() { failed = len(w.violations) > 0 })
	return failed
}

// judge compares the end of a run with the servers. It reports whether all members are replicas.
func (w *world) judge(run Run, before policy.SiteID) (protected bool) {
	expected := before
	if run.State == Done || run.State == Partial {
		expected = run.To
	}
	if len(w.faults) == 0 && expected != run.To {
		w.violate("the %s is %s without any fault: %s", run.Kind, run.State, run.Problem)
	}
	protected = true
	for _, id := range allSites {
		s := w.sites[id]
		if s.Writable() != (id == expected) {
			w.violate("the %s is %s, but %s accepts writes: %t", run.Kind, run.State, id, s.Writable())
		}
		protected = protected && (id == expected || s.Source == expected && w.ReplicationFault(id) == "")
	}
	if w.answer != expected || w.files.source != expected {
		w.violate("the %s is %s, but DNS answers with %s, and files are copied from %s", run.Kind, run.State, w.answer, w.files.source)
	}
	if run.State == Done && !protected {
		w.violate("the %s is done, but not all members are replicas of %s", run.Kind, expected)
	}
	for id, x := range w.Written {
		_, has := slices.BinarySearch(w.sites[expected].Log, id)
		stated := slices.ContainsFunc(w.accepted, func(l policy.Loss) bool {
			if l.Rest != nil && slices.Contains(run.CaughtUp, Instance{l.Object, l.Donor}) {
				l = *l.Rest
			}
			return l.Object == "orders" && !x.At.Before(l.Since) && (!l.Known || l.AtMost > 0)
		})
		if x.Acknowledged && !has && !stated {
			w.violate("the %s is %s, but %s lacks the write at %s", run.Kind, run.State, expected, x.At.Sub(w.began))
		}
	}
	return protected
}

// simulate runs nodes while night acts as the operator. It returns the world for its violations.
func simulate(t *testing.T, s schedule, prepare func(*world), night func(context.Context, *world)) (w *world) {
	synctest.Test(t, func(t *testing.T) {
		w = newWorld(s)
		if prepare != nil {
			prepare(w)
		}
		ctx, stop := context.WithCancel(t.Context())
		w.running.Go(func() { w.run(ctx) })
		if s.pair {
			time.Sleep(time.Second) // until the voters have seen the pair in sync
		}
		time.Sleep(time.Second + tick/2) // the operator acts between two writes
		night(ctx, w)
		stop()
		w.running.Wait()
	})
	return w
}

// thereAndBack moves the shop to the remote site and back, unless a run is canceled.
func thereAndBack(ctx context.Context, w *world) {
	w.locked(func() {
		for _, id := range w.lost {
			w.switchOff(id)
		}
	})
	time.Sleep(voteExpiry + tick)
	before := policy.SiteID("city-a")
	for _, kind := range []Kind{w.kind, Failback} {
		run, protected := w.execute(ctx, Request{Kind: kind}), false
		w.locked(func() { protected = w.judge(run, before) })
		if run.Moved.IsZero() || !protected {
			return
		}
		before = run.To
	}
}

func (w *world) report() string {
	return fmt.Sprintf("seed %d, %s: %s\n%s", w.seed, w.engine, w.violations[0], strings.Join(w.history, "\n"))
}

// TestSchedules runs the real steps under random faults. No two servers may accept writes, no write
// may be lost that an operator has not given up, and each run must end with a true result.
// PHAROS_SEED=N begins with the faults of that night.
func TestSchedules(t *testing.T) {
	tier.Soak(t, time.Minute, tier.AlsoTest, tier.Seeded)
	first := tier.Seed(t)
	count := tier.Size(50, 300)
	if testing.Short() {
		count = 8
	}
	for seed := first; seed < first+count; seed++ {
		if w := simulate(t, randomSchedule(seed), nil, thereAndBack); len(w.violations) > 0 {
			t.Error(w.report())
		}
	}
}

// TestIsolatedFailoverIsNotRolledBack lets a node at the source take over a failover that its isolated target has completed.
func TestIsolatedFailoverIsNotRolledBack(t *testing.T) {
	if w := simulate(t, randomSchedule(218841785), nil, thereAndBack); len(w.violations) > 0 {
		t.Error(w.report())
	}
}

// TestRollbackBesideAPromotedTarget lets a returning first owner obey an abort, while the second one has promoted the target.
func TestRollbackBesideAPromotedTarget(t *testing.T) {
	if w := simulate(t, randomSchedule(431725452), nil, thereAndBack); len(w.violations) > 0 {
		t.Error(w.report())
	}
}

// TestRollbackWaitsForASourceThatMayBeFenced lets the first owner of a failover fence its source without a record.
// The next owner obeys an abort while it can't reach that source.
func TestRollbackWaitsForASourceThatMayBeFenced(t *testing.T) {
	for _, engine := range database.Engines() {
		s := randomSchedule(645598582)
		s.engine, s.approvals = engine, 2
		if w := simulate(t, s, nil, thereAndBack); len(w.violations) > 0 {
			t.Error(w.report())
		}
	}
}

// TestProtectionsAreNeeded proves that the random schedules find the removal of each protection.
func TestProtectionsAreNeeded(t *testing.T) {
	if testing.Short() {
		t.Skip("takes seconds")
	}
	needs := map[protection]string{withoutDurableFence: "restart", withoutLock: "freeze"} // other nights only take time
	for _, without := range []protection{withoutFence, withoutDurableFence, withoutLock, withoutPrimaryRecord} {
		t.Run(string(without), func(t *testing.T) {
			for seed := 1; seed <= 1000; seed++ {
				s := randomSchedule(seed)
				s.without = without
				if effect := needs[without]; effect != "" && !slices.ContainsFunc(s.faults, func(f fault) bool { return f.effect == effect }) {
					continue
				}
				if w := simulate(t, s, nil, thereAndBack); len(w.violations) > 0 {
					t.Logf("seed %d: %s", seed, w.violations[0])
					return
				}
			}
			t.Error("found no violation")
		})
	}
}
