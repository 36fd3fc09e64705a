package plan

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/database/failover"
	"github.com/scloudstack/pharos/database/register"
	"github.com/scloudstack/pharos/database/replicaset"
	"github.com/scloudstack/pharos/integration/tier"
	"github.com/scloudstack/pharos/policy"
)

// The joint simulation lets runs and automatic failovers meet at one database, under random faults.

const (
	withoutHolds    protection = "holds"    // the voters do not learn that a run moves the database
	withoutKeeps    protection = "keeps"    // nor that it needs the data of a former primary
	withoutDiverged protection = "diverged" // the record lacks the members that need a full copy
	withoutSearch   protection = "search"   // no transactions of a replica's own are found
	withoutIdentity protection = "identity" // all servers look the same
	withoutGuard    protection = "guard"    // no node fences a replaced primary

	withoutHoldRegister     protection = "hold register"      // the voters learn of a run only from its record
	withoutMajorityToOpen   protection = "majority to open"   // a voter that is cut off reads its own copy of the hold
	withoutPendingClaims    protection = "pending claims"     // the claim of a PostgreSQL replica can be abandoned
	withoutSettledQuorum    protection = "settled quorum"     // any node takes over a planned run
	withoutFenceOfReverted  protection = "fence of reverted"  // a reverted primary stays open while its replica is claimed
	withoutSearchOfReplaced protection = "search of replaced" // any record of a primary ends the search for errant transactions
)

// The faults of the joint simulation begin at a tick of the world, or at a call of a run or a voter.
var (
	jointCalls = []fault{
		{call: "store run", number: 8},
		{call: "store primary", number: 2},
		{call: "lock", number: 6},
		{call: "fence", number: 2},
		{call: "claim", number: 2},
		{call: "promote", number: 1},
		{call: "protect", number: 2},
		{call: "open", number: 1},
		{call: "follow", number: 3},
		{call: "rebuild", number: 1},
	}
	jointEffects = []string{"freeze", "crash", "cut", "blind", "slow", "pending", "isolate", "restart", "restart", "stall", "abort"}
	// mistakes are the faults that an operator causes on a server of the pair. A night has at most one.
	mistakes = []string{"revert", "revert", "empty", "empty with a long log", "write to the replica", "delete log"}
)

func (p *process) connect(ctx context.Context, db *Database, m Member) (replicaset.Session, error) {
	time.Sleep(p.w.latency)
	session, err := p.client.Connect(ctx, db, m)
	if err == nil && p.w.without != "" {
		session = ruleless{session, p.w, m.Site}
	}
	return session, err
}

// jointNight is a schedule, and the run that the operator starts in it.
type jointNight struct {
	schedule
	request    Request       // without Kind if there is no run
	after      time.Duration // until the request
	sourceLost bool          // before the request, after it has run alone
}

func randomJointNight(seed int) jointNight {
	r := rand.New(rand.NewPCG(uint64(seed), 48))
	n := jointNight{seed: seed, engine: database.Engines()[r.IntN(2)], pair: true, after: time.Duration(r.Int64N(int64(4 * time.Second)))}
	switch choice := r.IntN(20); {
	case choice < 9:
		n.request = within(Switchover, "city-b")
	case choice < 12:
		n.request = toRemote
	case choice < 13:
		n.request, n.sourceLost = within(Failover, "city-b"), true
	case choice < 14:
		n.request = within(Failover, "city-b")
	case choice < 16:
		n.request = failoverToRemote
	}
	for range 1 + r.IntN(3) {
		at := jointCalls[r.IntN(len(jointCalls))]
		at.number = 1 + r.IntN(at.number)
		if r.IntN(2) == 0 || n.faults == nil && n.request.Kind == "" {
			at = fault{call: "tick", number: 10 + r.IntN(24)}
		}
		for range 1 + r.IntN(2) {
			at.effect, at.site = jointEffects[r.IntN(len(jointEffects))], allSites[r.IntN(5)/2]
			at.length = time.Duration(r.Int64N(int64([]time.Duration{3 * time.Second, 8 * time.Second, 25 * time.Second}[r.IntN(3)])))
			n.faults = append(n.faults, at)
		}
	}
	if n.request.Kind != "" && r.IntN(6) == 0 {
		n.faults = append(n.faults[:r.IntN(2)], cutVoterAndOwner(r)...)
	} else if n.request.Kind != Failover && r.IntN(4) == 0 {
		n.faults = n.faults[:r.IntN(2)]
		n.faults = append(n.faults, fault{
			call: "tick", number: 24 + r.IntN(10), effect: mistakes[r.IntN(len(mistakes))], site: allSites[r.IntN(4)/3], length: time.Duration(r.Int64N(int64(4 * time.Second))),
		})
	} else if n.request.Kind == Switchover && r.IntN(8) == 0 {
		n.faults = append(n.faults, fault{call: "open", number: 1, effect: "pass the fence", site: "city-a"})
	}
	return n
}

// cutVoterAndOwner returns faults that keep the record of a run from a voter, and then take the owner and its locks away.
func cutVoterAndOwner(r *rand.Rand) []fault {
	length := func() time.Duration { return time.Duration(r.Int64N(int64(25 * time.Second))) }
	cut := fault{call: "store run", number: 1 + r.IntN(4), effect: "cut", node: allNodes[r.IntN(5)/2].Name, length: length()}
	call := []string{"fenced", "store primary", "promote", "open", "reverse"}[r.IntN(5)]
	return []fault{cut, {call: call, number: 1, effect: "crash", length: length()}}
}

// play acts as the operator, and judges the end.
func (n jointNight) play(ctx context.Context, w *world) {
	w.locked(w.takeSnapshots)
	if n.sourceLost {
		w.stopServer("city-b", 4*time.Second)
		time.Sleep(4 * time.Second)
		w.locked(func() { w.switchOff("city-a") })
		time.Sleep(voteExpiry)
	}
	time.Sleep(n.after)
	if n.request.Kind != "" {
		if run, err := w.start(ctx, w.console(), n.request); err == nil { // a fault may be an obstacle
			w.attendToEnd(ctx, run)
		}
	}
	w.locked(w.repair)
	time.Sleep(time.Until(w.began.Add(9 * time.Second))) // until the last tick with a fault
	fault := ""
	for end := time.Now().Add(7 * time.Minute); !w.failed(); time.Sleep(time.Second) {
		if fault = w.unsettled(ctx); fault == "" || past(end) {
			break
		}
	}
	if fault != "" {
		w.locked(func() { w.violate("%s", fault) })
	}
}

// has reports whether a fault of the schedule has an effect.
func (s schedule) has(effect string) bool {
	return slices.ContainsFunc(s.faults, func(f fault) bool { return f.effect == effect })
}

// takeSnapshots copies all servers, for the fault revert.
func (w *world) takeSnapshots() {
	w.Segment = []int{0, 1000}[w.seed%2]
	for _, s := range w.sites {
		s.snapshot = *s.Server
	}
}

// unsettled returns "" if the faults have ended, one server is the primary, and all members have all acknowledged rows.
// Rows may be missing if the operator has accepted that, or if a critical alarm is raised and a server still has them.
func (w *world) unsettled(ctx context.Context) string {
	named := w.needsChoice(ctx)
	w.mu.Lock()
	defer w.mu.Unlock()
	open := slices.DeleteFunc(slices.Clone(allSites), func(id policy.SiteID) bool { return !w.sites[id].Writable() })
	if !past(w.quietFrom.Add(3 * time.Second)) {
		return "the faults do not end"
	}
	if named {
		return ""
	}
	if len(open) != 1 {
		return fmt.Sprintf("%s accept writes", open)
	}
	primary, now := open[0], w.register()
	for _, number := range w.Lacks(primary) {
		if x := w.Written[number]; !w.stated(x) {
			return fmt.Sprintf("%s lacks the write at %s", primary, x.At.Sub(w.began))
		}
	}
	if primary == "remote" { // the operator may have ended the step protect
		return ""
	}
	for _, id := range allSites {
		if s := w.sites[id]; id != primary && (s.Source == "" || w.ReplicationFault(id) != "" || !w.sites[primary].Log.Covers(s.Log)) {
			return fmt.Sprintf("%s is no replica of %s", id, primary)
		}
	}
	if !w.inSync(primary) || now.State != register.Free || now.Site != primary {
		return fmt.Sprintf("the pair is not in sync with the primary %s: %+v", primary, now)
	}
	return ""
}

// needsChoice reports whether a mistake has made the members differ, and a critical alarm leaves them to the
// operator. Each acknowledged row must then be on some server.
func (w *world) needsChoice(ctx context.Context) (needed bool) {
	lost := func(number int) bool {
		return !slices.ContainsFunc(allSites, func(id policy.SiteID) bool { return slices.Contains(w.sites[id].Log, number) })
	}
	w.locked(func() {
		needed = (w.has("pass the fence") || slices.ContainsFunc(mistakes, w.has)) && !slices.ContainsFunc(w.Lacks("city-a"), lost)
	})
	return needed && len(w.criticalAlarms(ctx)) > 0 && !slices.ContainsFunc(w.operated().overviews(), failover.Overview.Possible)
}

// refenceTime is the time that the nodes have to fence a server that has returned from a snapshot without its fence.
const refenceTime = 2 * time.Second

// checkFence is called when city-a has acknowledged a write.
func (w *world) checkFence() {
	run := w.lastRun
	fence := run.record(StepFence)
	leaving := run.Planned() && run.State == Running && run.Moved.IsZero() && run.To != "city-a"
	fenced := fence != nil && fence.Result == "ok"
	if leaving && fenced && past(w.reverted.Add(refenceTime)) {
		w.violate("city-a acknowledges a write, although the step fence has ended")
	}
}

// TestJointSchedules runs the real Runner and the real failover.Manager on each node. PHAROS_SEED=N begins with that night.
func TestJointSchedules(t *testing.T) {
	tier.Soak(t, 20*time.Minute, tier.AlsoTest, tier.Seeded)
	first := tier.Seed(t)
	count := tier.Size(60, 5000)
	if testing.Short() {
		count = 8
	}
	var unjudged []int
	for seed := first; seed < first+count; seed++ {
		n := randomJointNight(seed)
		if w := simulate(t, n.schedule, nil, n.play); len(w.violations) > 0 {
			t.Error(w.report())
		} else if w.revertedLate {
			unjudged = append(unjudged, seed)
		}
	}
	t.Logf("nights in the documented gap: %v", unjudged)
	if len(unjudged) > 1+count/500 {
		t.Errorf("found %d nights that are not judged, expected at most one in 500", len(unjudged))
	}
}

// TestNightsThatOnceFailed repeats each night, because a seed does not replay exactly.
func TestNightsThatOnceFailed(t *testing.T) {
	tier.Soak(t, time.Minute, tier.AlsoTest)
	for name, seed := range map[string]int{
		"an empty server is rebuilt":                             149632776,
		"an empty server replaces a primary without its replica": 149633359,
		"a voter restarts beside an empty new primary":           50027297,
		"an empty replica is the only primary that answers":      390055794,
		"the source is reverted during the promotion":            149633985,
		"a failover without a majority takes the replica":        149634335,
		"a write is lost in the second of the failure":           149634891,
		"voters lack the record of a failover to remote":         149638606,
		"voters lack the record of a failover within the pair":   149700612,
		"no record of the first owner has spread":                149638311,
		"the target follows a former primary":                    201000960,
		"the voters promote the target of a taken-over failover": 149637547,
		"the owner crashes during a withdrawal":                  312003556,
		"a failover fences the successor of its source":          599749080,
		"the source dies while its failover is frozen":           388015577,
		"a voter that is cut off has fenced the source":          240171422,
		"the operator switches off all records of the run":       917278656,
		"an abort misses the promotion of a failover":            723976939,
		"remote connects to a reverted former primary":           507381532,
		"the voters open the target, and then its partner dies":  153104928,
		"a switchover misses an automatic failover":              315000306,
		"a replica with a write of its own returns":              317000976,
		"the voters promote when it is too late for a rollback":  317001504,
		"the source of a withdrawal is reverted":                 317001608,
		"a write passes the fence, and protect is aborted":       322001302,
		"the same, within the pair":                              599748898,
		"the voters promote that target without a record":        331002769,
		"the owner crashes just after a rollback":                351003226,
		"a replica still follows a reverted former primary":      361001901,
		"the replica is reverted just before its claim":          371000056,
		"the same, between two checks":                           371039306,
		"the replica is reverted just after its promotion":       371057533,
		"only a restarted voter misses that revert":              371038915,
		"the source is reverted between two owners":              371082539,
		"the primary is reverted during a slow promotion":        377044299,
		"a reverted former primary writes up to its former end":  371049082,
		"the same, after it has been a replica":                  371040239,
		"the same, with PostgreSQL":                              391086698,
		"the same, at an isolated site":                          331002766,
		"the same, and only one voter can see it":                371053025,
		"the new primary returns as an earlier one":              381009709,
		"the source of a rebuild is reverted":                    203003453,
		"the voters promote before a failover is confirmed":      969259835,
		"a snapshot returns just before its rebuild resumes":     330570173,
		"only the hold tells a new owner of the fence":           248204153,
		"the operator switches off a run whose target serves":    819624919,
	} {
		t.Run(name, func(t *testing.T) {
			for range tier.Size(1, 20) {
				n := randomJointNight(seed)
				if w := simulate(t, n.schedule, nil, n.play); len(w.violations) > 0 {
					t.Fatal(w.report())
				}
			}
		})
	}
}

// TestJointRulesAreNeeded proves that the random nights find the removal of each rule. A night counts only if it passes with the rule.
func TestJointRulesAreNeeded(t *testing.T) {
	tier.Soak(t, time.Minute)
	has := func(effect string) func(jointNight) bool {
		return func(n jointNight) bool { return n.has(effect) }
	}
	for without, promising := range map[protection]func(jointNight) bool{ // other nights only take time
		withoutHolds:    func(n jointNight) bool { return n.request.Kind == Switchover && has("freeze")(n) },
		withoutGuard:    func(n jointNight) bool { return n.request.Kind == Failover },
		withoutDiverged: has("revert"),
		withoutIdentity: has("empty with a long log"),
		withoutSearch:   has("write to the replica"),
		withoutKeeps:    has("pass the fence"),
	} {
		t.Run(string(without), func(t *testing.T) {
			for seed := 1; seed <= 3000; seed++ {
				n := randomJointNight(seed)
				n.without = without
				if !promising(n) {
					continue
				}
				w, complete := simulate(t, n.schedule, nil, n.play), randomJointNight(seed)
				if len(w.violations) > 0 && len(simulate(t, complete.schedule, nil, complete.play).violations) == 0 {
					t.Logf("seed %d: %s", seed, w.violations[0])
					return
				}
			}
			t.Error("found no violation")
		})
	}
}
