//go:build !race

package failover

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/database/register"
	"github.com/scloudstack/pharos/integration/tier"
	"github.com/scloudstack/pharos/policy"
)

// model tries all sequences of events of two servers, two owners and the register. The owners execute
// the real steps, and the register has the real rules. Any owner can start any procedure at any time, stop
// for any time, and lose any session. So the result holds for all timeouts, cuts and wrong health checks.
//
// It checks that no server acknowledges a commit while it lacks an acknowledged row. That excludes
// both lost rows and two servers that acknowledge. See also checkPending.
type model struct {
	mariadb    bool
	neverAlone bool // without_replica: wait
	// These add events, and many states.
	rejoins  bool // owners replace the data of members
	mishaps  bool // fences, claims that are committed late, and a start without a release
	disks    bool // most voters lose their disks
	operator bool // an operator promotes the replica without a majority

	claim, release, rejoin []step
	without                string           // a rule of the servers or of the environment that is removed
	claimsLate             bool             // owners claim members of a free register after an operator's failover can take effect
	claimsLater            [2]map[bool]bool // the results of claimsWithAllVoters
	mutateChange           func(*register.Register, *register.Change)

	db    database.Config
	turn  turn
	emit  func(w world, event string, x uint8)
	fault string
}

// The rules that are not steps.
const (
	ruleSession = "changes need the session with the lock"
	ruleWritten = "the setting is always written"
	ruleProven  = "waiting is proven to be in effect"
	ruleRestart = "a primary waits after a restart"
	ruleRecord  = "a voter keeps the record of an operator's failover"
	ruleGroup   = "a new group grants nothing"
)

const (
	claiming = iota + 1
	releasing
	rejoining
	reopening
)

func (m *model) steps(procedure uint8) []step {
	return [...][]step{claiming: m.claim, releasing: m.release, rejoining: m.rejoin, reopening: reopenSteps}[procedure]
}

func newModel(m model) *model {
	m.claim, m.release = claimSteps, releaseSteps
	m.rejoin = append(slices.Clone(rejoinSteps), step{name: "replace the data", do: func(t *task, ctx context.Context) error {
		return t.replica.Follow(ctx, t.primary.Address())
	}})
	m.db = database.Config{Failover: &database.Failover{Pair: modelSites, After: 2 * time.Second, NeverAlone: m.neverAlone}}
	m.db.Engine.PromotesLate = !m.mariadb
	m.claimsLate = claimsFromFree(m.db.Failover, database.QuietTime+1)
	for x := range uint8(2) {
		m.claimsLater[x] = map[bool]bool{false: claimsWithAllVoters(m.db.Failover, x, false), true: claimsWithAllVoters(m.db.Failover, x, true)}
	}
	return &m
}

// serverEvents emits all that can happen to server x without an owner.
func (m *model) serverEvents(w world, x uint8) {
	me, other := w.servers[x], w.servers[1-x]
	if !me.replica && !me.closed && (!me.waits || other.replica) {
		m.acknowledge(w, x)
	}
	if me.replica && !other.replica {
		n := w
		n.servers[x].lags, n.servers[x].lacks, n.quiet = false, other.lacks, false
		m.emit(n, "catches up", x)
	}
	if !me.replica && m.mishaps {
		n := w
		n.servers[x].closed = true
		m.emit(n, "is fenced", x)
	}
	if me.promoting {
		n := w
		n.servers[x].promoting, n.servers[x].replica = false, false
		m.emit(n, "completes its promotion", x)
	}
	if !m.mariadb { // a restart also ends sessions, which other events do too
		w.servers[x].waits = me.waitsFile
		m.emit(w, "loads its settings", x)
		return
	}
	w.endSession(x)
	w.servers[x].waits = !me.replica && m.without != ruleRestart
	w.register.started[x].outdate()
	for i := range w.owners {
		w.owners[i].findings.started[x].outdate()
	}
	m.emit(w, "restarts", x)
	if me.replica {
		w.servers[x].lags, w.servers[x].lacks = true, true
		m.emit(w, "restarts and deletes its relay log", x)
	}
}

func (m *model) acknowledge(w world, x uint8) {
	me := w.servers[x]
	switch {
	case me.lacks:
		m.fault = fmt.Sprintf("%s acknowledges a commit, but lacks an acknowledged row", modelSites[x])
	case m.neverAlone && !me.waits:
		m.fault = fmt.Sprintf("%s acknowledges a commit that only it has", modelSites[x])
	}
	w.servers[1-x].lags, w.servers[1-x].lacks = !me.waits, !me.waits
	for i := range w.owners {
		if !me.waits {
			w.owners[i].findings.position.outdate()
		}
	}
	m.emit(w, "acknowledges a commit", x)
}

// registerEvents emits the changes of the register that no running task causes.
func (m *model) registerEvents(w world, x uint8) {
	late := register.Change{Kind: register.Claim, Site: modelSites[x], Started: w.register.started.text()}
	if n := w; m.mishaps && !w.quiet && m.apply(&n, late) == nil {
		m.emit(n, "is claimed by a delayed request", x)
	}
	if n := w; m.disks && x == 0 {
		n.setRegister(modelRegister{})
		if m.without == ruleGroup {
			n.register.state = register.Free
		}
		m.emit(n, "and the other voters form a new group", x)
	}
	if n := w; w.decided == 1+x && m.apply(&n, register.Change{Kind: register.Force, Site: modelSites[x]}) == nil {
		m.emit(n, "gets the register after the operator's failover", x)
	}
}

// operatorEvents emits an operator's failover to server x. The operator has confirmed that the other
// sites are down, so their tasks have ended. Those sites return without the entry of the failover.
func (m *model) operatorEvents(w world, x uint8) {
	switch {
	case !w.servers[x].replica:
	case !w.quiet:
		w.quiet = true
		m.emit(w, "confirms no commit for a minute", x)
	case w.register.state == register.Free:
		w.owners, w.decided = [2]modelOwner{}, 1+x
		w.servers[x] = modelServer{}
		m.emit(w, "is promoted by an operator", x)
	}
}

// claimsFromFree reports whether the program would claim either member of a free register, if the pair
// was last in sync this long ago, and a voter is missing.
func claimsFromFree(failover *database.Failover, inSync time.Duration) bool {
	v := view{failover: failover, register: register.Register{State: register.Free, Site: modelSites[0]}, inSync: inSync, voters: []Voter{{Name: "missing"}}}
	expired := func(o Obstacle) bool { return o.Reason == NotInSyncLately }
	return v.mayRunAlone(modelSites[0]) || !slices.ContainsFunc(v.obstacles(modelSites[0]), expired)
}

// claimsWithAllVoters reports whether the program would claim the member x of a free register long after the pair
// was in sync, if all voters answer. recorded is true if one of them has the record of an operator's failover.
func claimsWithAllVoters(failover *database.Failover, x uint8, recorded bool) bool {
	v := view{failover: failover, register: register.Register{State: register.Free, Site: modelSites[0]}, inSync: never, voters: []Voter{{Name: "1"}, {Name: "2"}}}
	v.sightings = map[policy.NodeID]sighting{"1": {Unmoved: true}, "2": {Unmoved: !recorded}}
	return v.mayRunAlone(modelSites[x])
}

// mayClaim reports whether an owner can start a claim of server x.
func (m *model) mayClaim(w world, x uint8) bool {
	recorded := w.decided != 0 && m.without != ruleRecord
	return w.register.state != register.Free || !w.quiet || m.claimsLate || m.claimsLater[x^w.register.site][recorded]
}

// advance returns the world after the next step of an owner, and whether the step has found its session ended.
func (m *model) advance(w world, i int) (next world, lost bool) {
	t, o := &m.turn, w.owners[i]
	t.model, t.world, t.owner, t.requests = m, w, i, 0
	t.sessions = [2]modelSession{{t, o.server}, {t, 1 - o.server}}
	t.task = task{db: &m.db, registers: t, site: modelSites[o.server], primary: &t.sessions[0], replica: &t.sessions[1], findings: o.findings.real()}
	steps := m.steps(o.procedure)
	err := steps[o.step].do(&t.task, context.Background())
	if t.requests > 1 {
		panic("more than one request in the step: " + steps[o.step].name)
	}
	switch after := &t.owners[i]; {
	case errors.Is(err, errNotYet):
	case err != nil, int(o.step)+1 == len(steps):
		*after = modelOwner{}
	default:
		after.step++
		after.findings = shorten(t.task.findings)
	}
	if t.requests == 0 && err == nil && t.owners[i].procedure != 0 && t.owners[i].findings.token == o.findings.token {
		return m.advance(t.world, i) // no other event can tell when this step ran
	}
	return t.world, errors.Is(err, errSessionLost)
}

// checkPending requires that the register shows each promotion that can still take effect. A run relies on that
// when it moves the database out of the pair. A new group and an operator's failover replace the register.
func (m *model) checkPending(w world) {
	for x := range uint8(2) {
		shown := w.register.pending && w.register.site == x
		if w.servers[x].promoting && !shown && !m.disks && !m.operator {
			m.fault = fmt.Sprintf("the register does not show the pending promotion of %s", modelSites[x])
		}
	}
}

func (m *model) successors(w world) {
	if w.servers[0].lacks && w.servers[1].lacks {
		m.fault = "no server has all acknowledged rows"
	}
	m.checkPending(w)
	for i, o := range w.owners {
		if o.procedure == 0 {
			continue
		}
		n, lost := m.advance(w, i)
		m.emit(n, m.steps(o.procedure)[o.step].name, o.server)
		if lost {
			return // this owner can only fail, so nothing is missed if it does so first
		}
		n = w
		n.owners[i] = modelOwner{}
		m.emit(n, "loses an owner", o.server)
	}
	idle := slices.IndexFunc(w.owners[:], func(o modelOwner) bool { return o.procedure == 0 })
	for x := range uint8(2) {
		m.serverEvents(w, x)
		m.registerEvents(w, x)
		if m.operator {
			m.operatorEvents(w, x)
		}
		for procedure, starts := range [...]bool{claiming: m.mayClaim(w, x), releasing: true, rejoining: m.rejoins, reopening: m.mishaps} {
			if starts && idle >= 0 {
				n := w
				n.owners[idle] = modelOwner{procedure: uint8(procedure), server: x}
				n, _ = m.advance(n, idle)
				m.emit(n, m.steps(uint8(procedure))[0].name, x)
			}
		}
	}
}

// sorted is equal for most worlds that differ only in the names of the owners.
func (w world) sorted() world {
	rank := func(o modelOwner) int { return int(o.procedure)<<16 | int(o.server)<<8 | int(o.step) }
	if rank(w.owners[0]) < rank(w.owners[1]) {
		w.owners[0], w.owners[1] = w.owners[1], w.owners[0]
	}
	return w
}

func (m *model) start() (w world) {
	if m.mishaps && !m.neverAlone {
		w.servers[1] = modelServer{replica: true, closed: m.mariadb, lags: true, lacks: true}
		return w
	}
	w.servers = [2]modelServer{{waits: true, waitsFile: !m.mariadb}, {replica: true, closed: m.mariadb, waits: !m.mariadb, waitsFile: !m.mariadb}}
	w.register.state = register.Free
	if m.mariadb {
		w.register.started = currentStart(1)
	}
	return w
}

// check returns the number of states, and the shortest sequence that leads to a fault, or "".
func (m *model) check() (states int, sequence string) {
	worlds, parents, seen := []world{m.start()}, []int32{0}, map[world]struct{}{m.start(): {}}
	at := 0
	m.emit = func(w world, _ string, _ uint8) {
		if w = w.sorted(); w == worlds[at] {
			return
		}
		seen[w] = struct{}{}
		if len(seen) > len(worlds) {
			worlds, parents = append(worlds, w), append(parents, int32(at))
		}
	}
	for ; m.fault == ""; at++ {
		if at == len(worlds) {
			return at, ""
		}
		m.successors(worlds[at])
	}
	events := []string{m.fault}
	for at--; at > 0; at = int(parents[at]) {
		text := ""
		m.emit = func(w world, event string, x uint8) {
			if text == "" && w.sorted() == worlds[at] {
				text = fmt.Sprintf("%s: %s", modelSites[x], event)
			}
		}
		m.successors(worlds[parents[at]])
		events = append(events, text)
	}
	slices.Reverse(events)
	return len(worlds), strings.Join(events, "\n")
}

func TestModelLosesNoRow(t *testing.T) {
	tier.Soak(t, 5*time.Minute, tier.AlsoTest)
	models := map[string]model{"operator": {operator: true}, "wait": {rejoins: true, neverAlone: true}}
	if tier.Long() {
		models = map[string]model{
			"all":     {rejoins: true, mishaps: true, disks: true, operator: true},
			"wait":    {rejoins: true, mishaps: true, disks: true, neverAlone: true},
			"pending": {rejoins: true, mishaps: true},
		}
	}
	for name, m := range models {
		for _, engine := range database.Engines() {
			t.Run(name+"/"+engine.Name, func(t *testing.T) {
				m.mariadb = engine.Name == database.MariaDB.Name
				states, sequence := newModel(m).check()
				t.Logf("%d states", states)
				if sequence != "" {
					t.Errorf("found a fault:\n%s", sequence)
				}
			})
		}
	}
}

func stepIndex(steps []step, name string) int {
	i := slices.IndexFunc(steps, func(s step) bool { return s.name == name })
	if i < 0 {
		panic("no step " + name)
	}
	return i
}

func withoutStep(steps []step, name string) []step {
	i := stepIndex(steps, name)
	return slices.Delete(slices.Clone(steps), i, i+1)
}

func moveStep(steps []step, name, before string) []step {
	others := withoutStep(steps, name)
	return slices.Insert(others, stepIndex(others, before), steps[stepIndex(steps, name)])
}

func forceClaims(_ *register.Register, c *register.Change) {
	if c.Kind == register.Claim {
		c.Kind = register.Force
	}
}

func TestModelNeedsEachRule(t *testing.T) {
	changes := func(f func(*register.Register, *register.Change)) func(*model) {
		return func(m *model) { m.mutateChange = f }
	}
	for _, c := range []struct {
		rule   string
		model  model
		remove func(*model) // nil if the model has the rule
	}{
		{"the register, not locks alone", model{}, changes(forceClaims)},
		{"compare and swap, not last writer wins", model{}, func(m *model) {
			read := step{name: "find no other claim", do: func(t *task, ctx context.Context) error {
				r, _ := t.registers.Commit(ctx, register.Change{Kind: register.Read})
				_, err := r.Apply(register.Change{Kind: register.Claim, Site: t.site}, r.Token)
				return err
			}}
			m.claim = slices.Insert(slices.Clone(m.claim), stepIndex(m.claim, "commit the claim"), read)
			m.mutateChange = forceClaims
		}},
		{ruleRecord, model{operator: true}, nil},
		{ruleGroup, model{disks: true}, nil},
		{"the lock comes before the claim", model{}, func(m *model) { m.claim = moveStep(m.claim, "commit the claim", "lock the member") }},
		{ruleSession, model{}, nil},
		{"a release needs the current token", model{}, changes(func(r *register.Register, c *register.Change) { c.Token = r.Token })},
		{"the token is read first", model{}, func(m *model) { m.release = moveStep(m.release, "read the token", "free the register") }},
		{ruleWritten, model{}, nil},
		{ruleProven, model{}, nil},
		{"the position is read last", model{}, func(m *model) { m.release = moveStep(m.release, "read the position", "make the primary wait") }},
		{"the replica has caught up", model{}, func(m *model) { m.release = withoutStep(m.release, "wait for the replica") }},
		{"a replica waits until it is promoted", model{disks: true}, func(m *model) {
			m.claim, m.release = moveStep(m.claim, "stop waiting", "promote the member"), withoutStep(m.release, "prepare the replica")
		}},
		{"only a member that runs alone is copied", model{rejoins: true}, func(m *model) { m.rejoin = withoutStep(m.rejoin, "prove that the primary runs alone") }},
		{"the claim of a replica is always finished", model{}, changes(func(r *register.Register, c *register.Change) {
			r.Pending = r.Pending && c.Kind != register.Release
		})},
		{ruleRestart, model{mariadb: true}, nil},
		{"a restarted replica is not claimed", model{mariadb: true}, changes(func(r *register.Register, _ *register.Change) { r.Started = "" })},
		{"nor if it was claimed before the restart", model{mariadb: true}, changes(func(r *register.Register, _ *register.Change) {
			if r.State == register.Claimed {
				r.Started = ""
			}
		})},
		{"no claim long after the pair was in sync", model{operator: true}, func(m *model) {
			m.claimsLate = claimsFromFree(m.db.Failover, database.QuietTime-1) // as if the operator did not wait for that
		}},
	} {
		t.Run(c.rule, func(t *testing.T) {
			m := newModel(c.model)
			m.without = c.rule
			if c.remove != nil {
				c.remove(m)
			}
			states, sequence := m.check()
			t.Logf("%d states\n%s", states, sequence)
			if sequence == "" {
				t.Error("found no fault without this rule")
			}
		})
	}
}
