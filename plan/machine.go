package plan

import (
	"fmt"
	"reflect"
	"slices"
	"time"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

const (
	revertTimeout = 5 * time.Minute // of one attempt to revert a step
	firstPause    = 20 * time.Millisecond
	maxPause      = time.Second     // between two checks
	copyPause     = 5 * time.Second // the same while the target already works
)

// Task is the next duty of a run's owner.
type Task struct {
	Do   TaskKind
	Step Step
	// Until is the time at which the task must end: the owner then calls Next again. It is zero if
	// only a command can change the run.
	Until time.Time
}

// TaskKind is the kind of a task.
type TaskKind string

// The kinds of tasks.
const (
	Wait   TaskKind = "wait"
	Check  TaskKind = "check"  // then call Checked
	Apply  TaskKind = "apply"  // then call Applied
	Revert TaskKind = "revert" // then call Reverted
	End    TaskKind = "end"
)

// Machine decides the next task of a run. It has no clock and no side effects: the owner stores Run
// after each change, before it executes the next task.
type Machine struct {
	Run
	rollbackAfter, timeout time.Duration
	plan                   Plan
	handsOver              bool // the target belongs to the pair of a database

	// The other fields are not stored. Another owner begins with their zero values.
	apply     bool      // the change of the current step is next
	deferred  bool      // the last check has found that other runs come first
	failure   string    // error of the last change; "" if it succeeded
	next      time.Time // earliest time of the next task
	pause     time.Duration
	deadline  time.Time // of the current step; zero before its first check
	undo      int       // index of the step that is reverted next, in a rollback
	announced bool      // the other nodes were told of that rollback

	stored   Run // the record at the last call of saved
	storedAt time.Time
}

// evidenceInterval is the time between two records that differ only in the reason of an unmet
// condition.
const evidenceInterval = 5 * time.Second

// changed reports whether the record must be stored again.
func (m *Machine) changed(now time.Time) bool {
	return !reflect.DeepEqual(m.Run, m.stored) &&
		(now.Sub(m.storedAt) >= evidenceInterval || !reflect.DeepEqual(withoutReasons(m.Run), withoutReasons(m.stored)))
}

func (m *Machine) saved(now time.Time) {
	m.stored, m.storedAt = m.Run, now
	m.stored.Steps, m.stored.Confirmed = slices.Clone(m.Steps), slices.Clone(m.Confirmed)
}

// withoutReasons returns a record without the texts that change while a condition is not met.
func withoutReasons(r Run) Run {
	r.Version, r.Steps = 0, slices.Clone(r.Steps)
	r.setProblem()
	for i := range r.Steps {
		if r.Steps[i].Result == "" {
			r.Steps[i].Evidence = ""
		}
	}
	return r
}

func newMachine(r Run, p Plan) *Machine {
	r.Steps, r.Confirmed, r.Restores = slices.Clone(r.Steps), slices.Clone(r.Confirmed), slices.Clone(r.Restores) // readers share them
	m := &Machine{Run: r, plan: p, rollbackAfter: p.RollbackAfter, timeout: p.Timeout}
	m.handsOver = slices.ContainsFunc(p.Databases, func(d Database) bool { return d.Paired(r.To) })
	m.undo = m.lastStep()
	return m
}

// lastStep returns the index of the last step that may need a rollback. After a takeover, the current
// step can be an earlier step.
func (m *Machine) lastStep() int {
	last := m.position(m.Step)
	if m.mayBeFenced() {
		last = max(last, m.position(StepFence))
	}
	return last
}

// TakeOver makes another node the owner. It repeats the steps since the last step that can't be
// reverted, because their conditions may have changed. After the step redirect, that could undo an
// automatic failover.
func (m *Machine) TakeOver(node policy.NodeID) {
	if node != m.Owner {
		m.Term = m.ownersTerm()
	}
	m.Owner, m.Term, m.Version = node, m.Term+1, 0
	first := 1 // the first step changes nothing
	if !m.Promoting.IsZero() {
		first = max(first, m.position(StepPromote))
	}
	handedOver := m.handsOver && !m.Moved.IsZero()
	if m.State == Running && m.position(m.Step) > first && !handedOver {
		m.Step, m.Awaits = m.Sequence[first], nil
	}
}

// PromotionStarted records that an earlier owner or run has started the promotion at the target. It
// can take effect at any time, so a rollback turns into its opposite.
func (m *Machine) PromotionStarted(now time.Time) {
	m.Promoting = now
	if m.State == RollingBack {
		m.State, m.Question = Running, nil
		m.setProblem()
		m.begins(StepFence)
	}
}

// Withdrawn records that the source of a switchover is claimed, so that the promotion can't take effect.
func (m *Machine) Withdrawn(now time.Time) {
	m.Promoting = time.Time{}
	m.overtaken(preceded(string(m.To)+" could not be claimed", m.Messages()), now)
}

// Collides records that another run moves the same services. This happens if two runs were started at the
// same time, or one on each side of a partition. Call it for the run that started later.
func (m *Machine) Collides(other *Run, now time.Time) {
	reason := words.Message{Text: fmt.Sprintf("run %s moves the same services and started earlier", other.ID)}
	sameRescue := !other.Planned() && other.To == m.To && other.State == Running
	dispensable := m.Planned() || sameRescue
	switch {
	case m.State != Running:
	case dispensable && m.changedNothing(): // a paused run would keep its locks, and outlast the other run
		reason.Remedy = "see pharos plan status " + other.ID
		m.reject([]words.Message{reason}, now)
	default: // a rollback may undo what the other run needs, so an operator chooses
		reason.Remedy = fmt.Sprintf("run pharos plan abort %s, or abort the other", m.ID)
		m.pauseFor(reason)
	}
}

// changedNothing reports whether the run can end without a rollback. The check of a fence counts as a
// change, because a rescue takes the hold of a pair in it.
func (m *Machine) changedNothing() bool {
	changes := func(s StepRecord) bool { return s.Changed || s.Step == StepFence }
	return !m.mayBeFenced() && m.Promoting.IsZero() && !slices.ContainsFunc(m.Steps, changes)
}

// Overtaken records that a database has got another primary since the start of the run. Its checks
// and confirmations no longer hold, so it is rolled back if that is still possible.
func (m *Machine) Overtaken(reason string, now time.Time) { m.overtaken(only(reason), now) }

// pauseFor makes the run wait for an operator.
func (m *Machine) pauseFor(reasons ...words.Message) {
	m.State = Paused
	m.setProblem(reasons...)
}

func (m *Machine) overtaken(reasons []words.Message, now time.Time) {
	awaitsOperator := m.State == Paused && m.targetMayBeOpen() // see reject
	active := m.State == Running || m.State == Paused
	if m.Promoting.IsZero() && active && !awaitsOperator {
		m.rollBack(reasons, now)
	}
}

// Next returns the next task.
func (m *Machine) Next(now time.Time) Task {
	m.limitOutage(now)
	task := Task{Do: Wait, Step: m.Step, Until: m.rollbackAt()}
	switch {
	case m.State.Final():
		task.Do = End
	case m.State == Paused:
	case now.Before(m.next):
		if task.Until.IsZero() || m.next.Before(task.Until) {
			task.Until = m.next
		}
	case m.State == RollingBack:
		task = Task{Do: Revert, Step: m.Sequence[m.undo], Until: now.Add(revertTimeout)}
	case m.apply:
		task.Do, m.next = Apply, now
		m.pause = 0 // the first check after a change comes soon, because writes may be blocked
		m.begin(now)
		task.Until = m.rollbackAt()
		m.record(m.Step).Changed = true
	default:
		task.Do = Check
	}
	return task
}

// begin records the points after which a run can't be canceled without consequences.
func (m *Machine) begin(now time.Time) {
	if m.Step == StepFence && m.Blocked.IsZero() {
		m.Blocked = now
	}
	if m.Step == StepPromote && m.Promoting.IsZero() {
		m.Promoting = now
	}
}

// rollbackAt returns the time of the automatic rollback, or zero if there will be none.
func (m *Machine) rollbackAt() time.Time {
	blocking := !m.Blocked.IsZero() && m.Promoting.IsZero()
	limited := m.Planned() && m.rollbackAfter > 0
	active := m.State == Running || m.State == Paused
	if !active || !blocking || !limited {
		return time.Time{}
	}
	return m.Blocked.Add(m.rollbackAfter)
}

func (m *Machine) limitOutage(now time.Time) {
	if at := m.rollbackAt(); !at.IsZero() && !now.Before(at) {
		m.rollBack(m.blockedTooLong(), now)
	}
}

// Checked records the result of a check.
func (m *Machine) Checked(c Condition, now time.Time) {
	r := m.current(now)
	if len(m.Awaits) > 0 && len(c.awaits) == 0 {
		r.Started, m.deadline, m.pause = now, time.Time{}, 0
	}
	m.Awaits, m.deferred = c.awaits, c.deferred
	if m.deadline.IsZero() || c.progressed {
		m.deadline = now.Add(m.timeout)
		if m.Step == StepPrepare {
			m.deadline = m.deadline.Add(max(0, m.oldTTL(now)))
		}
	}
	reasons := slices.Clone(c.messages())
	if !c.Met && m.failure != "" {
		last := &reasons[len(reasons)-1]
		last.Error = words.Clauses(": ", last.Error, m.failure)
		c.Text = words.Line(reasons)
	}
	r.Evidence, r.Rebuild, m.Question, m.Unfenced = c.Text, c.Rebuild, c.Question, c.Unfenced
	if m.needsApprovals(m.plan) {
		m.Question = m.withTerms(c.Question, m.plan, false)
	}
	m.keepFindings(c)
	switch {
	case c.Met && c.Partial:
		m.finish("partial", now)
	case c.Met:
		m.finish("ok", now)
	case c.futile:
		m.rollBack(reasons, now)
	case c.Question != nil:
		m.setProblem()
		m.next, m.deadline = now.Add(maxPause), time.Time{}
	case m.Step == StepCheck && len(c.Obstacles) > 0 && m.Blocked.IsZero():
		m.reject(reasons, now)
	case m.Step != StepProtect && !now.Before(m.deadline):
		m.pauseFor(reasons...)
	case c.deferred:
		m.setProblem(reasons...)
		m.next = now.Add(awaitPause)
	default:
		m.setProblem(reasons...)
		m.apply = c.Change != ""
		if !m.apply {
			m.wait(now)
		}
	}
}

// keepFindings adds the facts that a check has found to the record.
func (m *Machine) keepFindings(c Condition) {
	if c.restores != nil {
		m.Restores = c.restores
	}
	if len(c.Errant) > 0 {
		m.Errant = c.Errant
	}
	if len(c.Searched) > 0 {
		m.Searched = c.Searched
	}
	if len(c.CaughtUp) > 0 {
		m.CaughtUp = c.CaughtUp
	}
	for _, loss := range c.RealLosses {
		m.RealLosses = withLoss(m.RealLosses, loss)
	}
	if m.Step == StepRedirect {
		m.Elsewhere, m.Diverted = c.Elsewhere, c.Diverted
	}
	if !m.Outage.found() {
		m.Outage.Failed, m.Outage.Detected = c.Failed, c.Detected
	}
}

// reject ends a run whose first step has found obstacles. After a takeover, they can be the effect of
// an earlier owner that could not send its records. Its changes must then be undone, or completed.
func (m *Machine) reject(reasons []words.Message, now time.Time) {
	if m.targetMayBeOpen() { // only an operator can rule that out
		m.pauseFor(reasons...)
		return
	}
	m.rollBack(reasons, now)
	if !m.mayBeFenced() {
		m.end(Rejected, reasons, now)
	} else if !m.Promoting.IsZero() {
		m.PromotionStarted(m.Promoting)
	}
}

// current returns the record of the current step. It begins a new record if the step is repeated.
func (m *Machine) current(now time.Time) *StepRecord {
	r := m.record(m.Step)
	if r == nil {
		began := now
		if n := len(m.Steps); n > 0 {
			began = m.Steps[n-1].Ended // the first check is a part of the step
		}
		m.Steps = append(m.Steps, StepRecord{Step: m.Step, Started: began})
		return &m.Steps[len(m.Steps)-1]
	}
	if r.Result != "" && m.State == Running {
		*r = StepRecord{Step: m.Step, Started: now, Changed: r.Changed}
	}
	return r
}

// wait delays the next task, each time by twice as much. While a run waits for data, the pause grows
// slowly, because it adds to the outage: it is then a thirty-second of a restore, or an eighth of a copy.
func (m *Machine) wait(now time.Time) {
	longest := maxPause
	if m.Step == StepProtect {
		longest = copyPause
	}
	growth := m.pause
	awaitsRestores := (m.Step == StepSync || m.Step == StepPromote) && len(m.Restores) > 0
	awaitsMachines := (m.Step == StepFence || m.Step == StepStart) && len(m.RestoredMachines()) > 0
	if awaitsRestores || awaitsMachines {
		growth /= 32
	} else if m.Planned() && (m.Step == StepPrepare || m.Step == StepSync) {
		growth /= 8
	}
	m.pause = min(max(m.pause+growth, firstPause), longest)
	m.next = now.Add(m.pause)
}

// finish ends the current step and begins the next step.
func (m *Machine) finish(result string, now time.Time) {
	r := m.current(now)
	r.Result, r.Ended = result, now
	if m.Step == StepRedirect && m.Moved.IsZero() {
		m.Moved = now
	}
	i := m.position(m.Step) + 1
	if i < len(m.Sequence) {
		m.State, m.Question = Running, nil
		m.setProblem()
		m.begins(m.Sequence[i])
		return
	}
	state := Done
	if slices.ContainsFunc(m.Steps, func(r StepRecord) bool { return r.Result != "ok" }) {
		state = Partial
	}
	m.end(state, nil, now)
}

// begins resets the state that belongs to one step.
func (m *Machine) begins(s Step) {
	m.Step, m.apply, m.failure, m.next, m.pause, m.deadline = s, false, "", time.Time{}, 0, time.Time{}
}

func (m *Machine) end(s State, reasons []words.Message, now time.Time) {
	m.State, m.Question, m.Ended, m.LowTTL = s, nil, now, false
	m.setProblem(reasons...)
	m.Awaits = nil
}

// Applied records the end of a change. Only the next check decides whether it had the effect.
func (m *Machine) Applied(err error, now time.Time) {
	m.apply, m.failure = false, ""
	if err != nil {
		m.failure = words.OneLine(err.Error())
	} else {
		m.deadline = m.deadline.Add(now.Sub(m.next)) // a program has a timeout of its own
	}
	m.wait(now)
}

// blockedTooLong returns the reasons of a rollback after rollback_after.
func (m *Machine) blockedTooLong() []words.Message {
	text := "writes were blocked for " + m.rollbackAfter.String()
	if m.Question != nil {
		statements := words.Each(m.Question.Statements, Statement.String)
		text += ": the run waited for a confirmation" + words.Prefix(" that ", words.Join(statements, ", and that "))
	}
	return preceded(text, m.Messages())
}

// rollBack reverts all steps.
func (m *Machine) rollBack(reasons []words.Message, now time.Time) {
	if r := m.current(now); r.Result == "" {
		r.Result, r.Ended = "failed", now
	}
	m.State, m.Question, m.Awaits = RollingBack, nil, nil
	m.setProblem(reasons...)
	m.undo, m.announced = m.lastStep(), false
	m.next, m.pause = time.Time{}, 0
}

// Reverted records the attempt to revert a step. It is repeated until it succeeds.
func (m *Machine) Reverted(c Condition, now time.Time) {
	if c.restores != nil {
		m.Restores = c.restores
	}
	m.Question = c.Question
	if !c.Met {
		m.current(now).Evidence = c.Text
		m.wait(now)
		return
	}
	if c.Text != "" {
		m.Steps = append(m.Steps, StepRecord{Step: "rollback", Result: "ok", Evidence: c.Text, Started: now, Ended: now})
	}
	m.next, m.pause = time.Time{}, 0
	m.Reopened = m.Reopened || m.Planned() && m.Sequence[m.undo] == StepFence
	m.undo--
	if m.undo <= 0 {
		m.end(RolledBack, m.Messages(), now)
	}
}

// Permits returns an error if a command has no effect on the run in its current state.
func (r *Run) Permits(c Command) error {
	optionalWait := r.Step == StepStart || r.Step == StepVerify || len(r.Awaits) > 0
	skippable := r.State != RollingBack && optionalWait
	tooLateToAbort := !r.Promoting.IsZero() && r.Step != StepProtect
	answers := r.Question != nil && c.Question != nil && c.Question.answers(*r.Question)
	switch {
	case r.State.Final():
		return fmt.Errorf("run %s has ended: %s", r.ID, r.State)
	case !slices.Contains([]string{"resume", "skip", "abort", "confirm"}, c.Action):
		return fmt.Errorf("found the command %q, expected resume, skip, abort or confirm", c.Action)
	case c.Action == "skip" && c.Step != "" && c.Step != r.Step:
		return fmt.Errorf("run %s has left step %s", r.ID, c.Step)
	case c.Action == "skip" && c.Awaiting && len(r.Awaits) == 0:
		return fmt.Errorf("run %s waits for no other plan by now", r.ID)
	case (c.Action == "confirm" || c.Question != nil) && !answers:
		return fmt.Errorf("run %s asks for another confirmation by now", r.ID)
	case c.Action == "resume" && r.State != Paused:
		return fmt.Errorf("run %s is %s, not paused", r.ID, r.State)
	case c.Action == "skip" && !skippable:
		return fmt.Errorf("run %s is %s in step %s: only the steps start and verify can be skipped", r.ID, r.State, r.Step)
	case c.Action == "abort" && c.Step != "" && (c.Step == StepProtect) != (r.Step == StepProtect):
		// In the step protect, an abort gives up the copies. In all others, it asks for a rollback.
		return fmt.Errorf("run %s has left step %s, so an abort has another effect by now", r.ID, c.Step)
	case c.Action == "abort" && r.State == RollingBack:
		return fmt.Errorf("run %s is already being rolled back", r.ID)
	case c.Action == "abort" && tooLateToAbort && !answers:
		return fmt.Errorf("run %s can't be rolled back, because the promotion at %s has started: to return, run %s", r.ID, r.To, r.back())
	}
	return nil
}

// Approved confirms the question if these approvals are enough. It rejects a run that a node without the
// rule has started.
func (m *Machine) Approved(approvals []Approval, now time.Time) {
	justStarted := m.State == Running && m.Step == StepCheck && len(m.Steps)+len(m.Confirmed) == 0
	if justStarted && m.needsApprovals(m.plan) {
		m.reject(only("it was started without the approvals that its plan needs: install the same file on all nodes"), now)
	}
	if m.accept(approvals) {
		m.next = time.Time{}
	}
}

// Obey carries out a command. It ignores commands that have no effect.
func (m *Machine) Obey(c Command, stamp policy.Stamp, now time.Time) {
	m.Command = stamp
	if m.Permits(c) != nil {
		return
	}
	switch {
	case c.Action == "confirm" && m.Question.Terms != nil: // only approvals count: see Approved
	case c.Action == "confirm":
		m.Confirmed = append(m.Confirmed, Confirmation{Question: *m.Question, Author: c.Author, At: now})
		m.Question, m.next = nil, time.Time{}
	case c.Action == "resume":
		m.State = Running
		m.begins(m.Step)
	case c.Action == "skip" && len(m.Awaits) > 0:
		m.State, m.NotAwaited = Running, slices.Concat(m.NotAwaited, m.Awaits)
		m.begins(m.Step)
	case c.Action == "skip":
		m.finish("skipped", now)
	case m.Step == StepProtect: // abort: the services run at the target already
		m.current(now).Result = "skipped"
		m.end(Partial, preceded("the data is not protected", m.Messages()), now)
	case !m.Promoting.IsZero(): // a question is declined. The run stays open, so that its successor inherits the fence
		m.Question = nil
		m.pauseFor(words.Plainf("not confirmed by %s. The promotion at %s has started, so resume this run or start another", c.Author, m.To))
	default:
		m.rollBack(only("aborted by "+c.Author+words.Prefix(": ", c.Reason)), now)
	}
}
