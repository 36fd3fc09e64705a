package plan

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

// Step is one condition of a run.
type Step string

// The steps of runs.
const (
	StepCheck    Step = "check"    // both sides are ready
	StepStart    Step = "start"    // the load balancers at the target accept connections
	StepPrepare  Step = "prepare"  // the target has caught up, and the old TTL has passed
	StepFence    Step = "fence"    // no database outside the target accepts writes
	StepSync     Step = "sync"     // the target has all data
	StepPromote  Step = "promote"  // the databases at the target accept writes
	StepVerify   Step = "verify"   // the services are healthy at the target
	StepRedirect Step = "redirect" // DNS answers with the target
	StepProtect  Step = "protect"  // the data is copied from the target to the other sites
)

// preparedSequence has all steps. It is that of a planned run that has data to copy or writes to block.
var preparedSequence = slices.Insert(slices.Clone(moveSequence), slices.Index(moveSequence, StepFence), StepPrepare)

// moveSequence has the steps of all other runs.
var moveSequence = []Step{StepCheck, StepStart, StepFence, StepSync, StepPromote, StepVerify, StepRedirect, StepProtect}

// Kind is the kind of a run.
type Kind string

// The kinds of runs.
const (
	Switchover Kind = "switchover" // planned, from the sites of Plan.From to Plan.To
	Failover   Kind = "failover"   // the same after the loss of the source
	Failback   Kind = "failback"   // from Plan.To to the first site of Plan.From that is in sync
)

// State is the state of a run.
type State string

// The states of a run. The last five are final.
const (
	Requested   State = "requested" // waits for its approvals; nothing has begun
	Running     State = "running"
	Paused      State = "paused" // waits for an operator
	RollingBack State = "rolling back"
	Done        State = "done"
	Partial     State = "partially done" // some nodes or members were unreachable, or steps were skipped
	RolledBack  State = "rolled back"
	Rejected    State = "rejected" // the check found obstacles, or another run came first; nothing was changed
	Replaced    State = "replaced" // a later run continues with the same services
)

// Final reports whether a run in this state has ended.
func (s State) Final() bool {
	return slices.Contains([]State{Done, Partial, RolledBack, Rejected, Replaced, DrillFailed, DrillCanceled}, s)
}

// Request starts a run.
type Request struct {
	Plan string `json:"plan,omitempty"`
	// Database is set instead of Plan for a run that moves only this database, within its pair, to Site.
	Database string        `json:"database,omitempty"`
	Site     policy.SiteID `json:"site,omitempty" maxLength:"63" doc:"for a database: the site of the member that becomes the primary"`
	// Dataset is set for a restore in place. The node then chooses Plan, Site and Kind.
	Dataset string `json:"dataset,omitzero" readOnly:"true" doc:"for a restore in place: the dataset"`

	Kind          Kind   `json:"kind" enum:"switchover,failover,failback"`
	Unplanned     bool   `json:"unplanned,omitempty" doc:"failback only: the target is lost, so it is not needed"`
	Author        string `json:"-"`
	Reason        string `json:"reason" maxLength:"500" doc:"reason for the run"`
	DataLoss      bool   `json:"data_loss,omitempty" doc:"accept a loss of data that is unknown or misses the RPO (--break-glass data-loss)"`
	SkipApprovals bool   `json:"skip_approvals,omitzero" doc:"decide alone in a plan with approvals; needs the role admin (--break-glass approvals)"`

	// At is the time whose state a failover restores; zero for the latest state.
	At time.Time `json:"restore_at,omitzero" doc:"failover only: restore all datasets with recovery points to this time"`
	// AsOf is the time whose versions a failover reads from the stores; zero for the current versions.
	AsOf time.Time `json:"as_of,omitzero" doc:"failover only: restore all datasets with recovery points from the versions that their buckets had at this time"`
}

// earlier reports whether the operator has named the state to restore.
func (q Request) earlier() bool { return !q.At.IsZero() || !q.AsOf.IsZero() }

// Name returns the name of the plan, the database or the dataset.
func (q Request) Name() string { return cmp.Or(q.Database, q.Dataset, q.Plan) }

// sameObject reports whether two requests name the same plan or the same database.
func (q Request) sameObject(o Request) bool {
	return q.Plan == o.Plan && q.Database == o.Database && q.Dataset == o.Dataset
}

// Run is the record of one execution of a plan.
type Run struct {
	ID string `json:"id"`
	Request
	policy.RunEffect
	Author string          `json:"author"`
	From   []policy.SiteID `json:"from"` // sites that the services leave
	To     policy.SiteID   `json:"to"`
	// Databases and Datasets name the data that the run moves.
	Databases []string `json:"databases,omitempty"`
	Datasets  []string `json:"datasets,omitempty"`
	// CrashUnsafe is that of the engine of one of these databases; "" if none has such tables.
	CrashUnsafe string `json:"crash_unsafe,omitempty"`
	// Restores has the data that the run restores from recovery points.
	Restores []Restore `json:"restores,omitempty"`

	// Group is nil unless the run was started with those of the other plans of its group.
	Group *Membership `json:"group,omitzero"`
	// Awaits has the plans for whose runs the current step waits, and NotAwaited those for which an operator has ended the wait.
	Awaits     []string `json:"awaits,omitempty"`
	NotAwaited []string `json:"not_awaited,omitempty"`

	// Replaces are the IDs of the unfinished runs that this run has ended. Other nodes may not know their end yet.
	Replaces []string `json:"replaces,omitempty"`

	// Precedence replaces Started in the records of primaries, if the run found a record with a
	// later time. A wrong clock or a hostile node wrote that record.
	Precedence time.Time `json:"precedence,omitzero"`

	Owner policy.NodeID `json:"owner"`
	// Term increases when another node continues the run. The record with the highest term wins.
	Term    uint32       `json:"term"`
	Version uint32       `json:"version"`          // orders the records of a term
	Command policy.Stamp `json:"command,omitzero"` // newest command that was carried out

	// Sequence has all steps of the run, in order. The first step only checks, and changes nothing.
	Sequence []Step          `json:"sequence"`
	State    State           `json:"state"`
	Step     Step            `json:"step"`              // the current step, or the last step
	Problem  string          `json:"problem,omitempty"` // reason why the current condition is not met, or the run ended early
	Reasons  []words.Message `json:"reasons,omitempty"` // the parts of Problem: see Messages
	Steps    []StepRecord    `json:"steps"`             // steps that have begun, in order
	// Question is set while the run waits for a confirmation.
	Question  *Question      `json:"question,omitempty"`
	Confirmed []Confirmation `json:"confirmed,omitempty"`
	// Operators is Plan.Approvals at the time of the request; 0 if it needed none. An owner with another file can't lower it.
	Operators int `json:"operators,omitzero"`
	// LastStart is the latest Started of the runs before a request. Unlike its own Started, it depends on no other clock.
	LastStart time.Time `json:"last_start,omitzero"`
	// Approvals count for Question now. Only RunsAndRequests sets them: they are stored as entries of their own.
	Approvals []Approval `json:"approvals,omitempty"`
	// Errant has the writes that passed the fence of a planned run, and that the target lacks.
	Errant []Errant `json:"stray,omitempty"`
	// Searched has the databases whose former primary was searched for such writes.
	Searched []string `json:"searched,omitempty"`
	// CaughtUp has the donors of confirmed losses whose data the target has: see Losses.
	CaughtUp []Instance `json:"caught_up,omitempty"`
	// RealLosses has an entry for each former primary that has returned after an unplanned run.
	RealLosses []RealLoss `json:"real_losses,omitempty"`
	// Unfenced has the members whose fence had failed at the last check.
	Unfenced []Unfenced `json:"unfenced,omitempty"`
	// Elsewhere has the sites of each service that the step redirect left beside the target, in its metro.
	Elsewhere map[policy.ServiceID][]policy.SiteID `json:"elsewhere,omitempty"`
	// Diverted reports that an override or a reachable node still gave other answers after the step redirect.
	Diverted bool `json:"diverted,omitempty"`
	// Reopened reports that the rollback of a planned run has lifted the fence. A record of a promotion that
	// arrives after that was not stored by a quorum, so the promotion has not started.
	Reopened bool `json:"reopened,omitempty"`
	// Drill is nil unless Kind is Drill.
	Drill *DrillRecord `json:"drill,omitempty"`
	// PreviousDrill is the last drill of the plan before this run, or "". With it, a report shows if a drill was left out.
	PreviousDrill string `json:"previous_drill,omitempty"`

	Started   time.Time `json:"started"`
	Ended     time.Time `json:"ended,omitzero"`
	Blocked   time.Time `json:"blocked,omitzero"`   // start of the fence
	Promoting time.Time `json:"promoting,omitzero"` // start of the promotion; from then on there is no rollback, but see Withdrawn
	Moved     time.Time `json:"moved,omitzero"`     // all nodes answer with the target
	Outage    Outage    `json:"outage"`
}

// StepRecord is the result of one step.
type StepRecord struct {
	Step     Step       `json:"step"`
	Result   string     `json:"result"`            // "", "ok", "partial", "failed" or "skipped"
	Evidence string     `json:"evidence"`          // the last check
	Changed  bool       `json:"changed,omitempty"` // the run made a change, or tried to
	Rebuild  []Instance `json:"rebuild,omitempty"` // another owner repeats these rebuilds
	Started  time.Time  `json:"started"`
	Ended    time.Time  `json:"ended,omitzero"`
}

// Outage has the figures of the report.
type Outage struct {
	// Failed is the time of the first failed check of the service in an unplanned run, and Detected the time at which the
	// service counted as failed. Only Failed is zero if the node of the run has not seen the failure begin.
	Failed   time.Time     `json:"failed,omitzero"`
	Detected time.Time     `json:"detected,omitzero"`
	TTL      time.Duration `json:"ttl_ns"`            // of the answers during the run
	OldTTL   time.Duration `json:"old_ttl_ns"`        // of the answers before it
	Goal     time.Duration `json:"goal_ns,omitempty"` // RTO of the plan when the run started; 0 if it has none
	// Waits reports that the new primary of a pair acknowledges no commit until the other member is its replica.
	Waits bool `json:"waits,omitempty"`
}

// found reports whether the run has found its services failed at the source.
func (o Outage) found() bool { return !o.Failed.IsZero() || !o.Detected.IsZero() }

// Command changes a run.
type Command struct {
	Run    string `json:"run"`
	Action string `json:"action" enum:"resume,skip,abort,confirm"`
	Author string `json:"author"`
	Reason string `json:"reason,omitempty"`
	Step   Step   `json:"step,omitempty" readOnly:"true"` // of the run at that time: a late skip or abort must not have another effect
	// Awaiting reports that the run waited for other plans at that time. A skip then ends only that wait.
	Awaiting bool `json:"awaiting,omitzero" readOnly:"true"`
	// Question is the question that Action answers: it confirms the question, or aborts the run.
	// The command has no effect if the run asks for more by now.
	Question *Question `json:"question,omitempty"`

	User          policy.User `json:"-"` // who Author is
	SkipApprovals bool        `json:"skip_approvals,omitzero" doc:"confirm alone in a plan with approvals; needs the role admin"`
}

// Objects returns the names of the services of a run, or that of its only database or dataset.
func (r *Run) Objects() string { return cmp.Or(r.Database, r.Dataset, words.Join(r.Services, ", ")) }

// Planned reports whether the run needs both sides and loses no data.
func (q Request) Planned() bool { return q.Kind != Failover && !q.Unplanned }

// opposite returns the planned run that moves the services back.
func (q Request) opposite() Kind {
	if q.Kind == Failback {
		return Switchover
	}
	return Failback
}

// oldTTL returns the time for which resolvers may still have answers with the TTL from before the
// run.
func (r *Run) oldTTL(now time.Time) time.Duration {
	if !r.Planned() {
		return 0
	}
	return r.Started.Add(r.Outage.OldTTL).Sub(now)
}

// OutageParts describes the parts of an unplanned outage, such as ": 6s to detect, 11m2s to decide, 8s to execute, 2s of DNS
// TTL".
func (r *Run) OutageParts() string {
	if r.Planned() {
		return fmt.Sprintf(", including a DNS TTL of %s", r.Outage.TTL)
	}
	decided := r.Started
	for _, c := range r.Confirmed {
		decided = c.At
	}
	detected := r.Outage.Detected
	if detected.After(decided) { // an operator was faster
		detected = decided
	}
	seconds := func(from, to time.Time) time.Duration { return max(0, to.Sub(from)).Round(time.Second) }
	return fmt.Sprintf(": %s to detect, %s to decide, %s to execute, %s of DNS TTL",
		seconds(r.Outage.Failed, detected), seconds(detected, decided), seconds(decided, r.Moved), r.Outage.TTL)
}

// WithoutDuplicates returns a copy of runs without those that were rejected while another run of the same
// plan was under way. They are newer than that run, and would hide it where only the last run is shown.
func WithoutDuplicates(runs []Run) []Run {
	return slices.DeleteFunc(slices.Clone(runs), func(r Run) bool {
		underWay := func(o Run) bool {
			outlasts := !o.State.Final() || o.Ended.After(r.Ended)
			return o.State != Rejected && o.sameObject(r.Request) && !o.Started.After(r.Started) && outlasts
		}
		return r.State == Rejected && slices.ContainsFunc(runs, underWay)
	})
}

// mayBeFenced reports whether a rollback must lift a fence. An earlier owner may have fenced the source
// while it could not send its records to other nodes.
func (r *Run) mayBeFenced() bool { return !r.Blocked.IsZero() || r.Term > 1 }

// targetMayBeOpen reports whether an earlier owner may have opened the target without a record. A failover needs no quorum.
func (r *Run) targetMayBeOpen() bool { return !r.Planned() && r.Term > 1 && r.Promoting.IsZero() }

// ownersTerm returns the term that another node must exceed. The first owner may have begun, and sent no record of that.
func (r *Run) ownersTerm() uint32 { return max(r.Term, 1) }

// rank orders the records of a run.
func (r *Run) rank() uint64 { return uint64(r.Term)<<32 | uint64(r.Version) }

// Two nodes that are cut off from each other can take a run over in the same term. The record of the one that
// opens a server must win, so the version jumps with a rollback, and further after a promotion.
const (
	rollbackVersion = 1 << 28
	promotedVersion = 2 << 28
)

// nextVersion returns the version of the next record.
func (r *Run) nextVersion() uint32 {
	switch {
	case r.promoted():
		return max(r.Version+1, promotedVersion)
	case r.Planned() && r.State == RollingBack && len(r.Databases) > 0: // only these reveal a promotion that has begun
		return max(r.Version+1, rollbackVersion)
	}
	return r.Version + 1
}

// supersedes reports whether a stored record ends the work of an owner in a term.
func (r *Run) supersedes(owner policy.NodeID, term uint32) bool {
	return r.Term > term || r.Term == term && r.Owner != owner
}

// promoted reports whether the step promote is complete.
func (r *Run) promoted() bool {
	s := r.record(StepPromote)
	return s != nil && (s.Result == "ok" || s.Result == "partial")
}

// Restored reports whether a run has done its job: the services work at the target, the source can't harm their data, and a
// planned run is known to have lost none. Unreachable nodes and missing copies do not count, because they have alarms.
func (r *Run) Restored() bool {
	ended := func(step Step, result string) bool { s := r.record(step); return s != nil && s.Result == result }
	unsafe := ended(StepFence, "partial") || ended(StepPromote, "partial") // applications or copies may still write
	lossless := len(r.Errant) == 0 && (!r.Planned() || r.Compared())
	moved := slices.Contains([]State{Done, Partial, Running}, r.State) && !r.Moved.IsZero()
	servesAtTarget := moved && !r.Diverted && !ended(StepVerify, "skipped")
	return servesAtTarget && !unsafe && lossless
}

// Compared reports whether a planned run has looked for lost transactions in the former primary of each database.
func (r *Run) Compared() bool {
	return subset(r.Databases, r.Searched)
}

// position returns the index of a step in Sequence, or -1 if the run does not have it.
func (r *Run) position(s Step) int { return slices.Index(r.Sequence, s) }

// record returns the record of a step, or nil if it has not begun.
func (r *Run) record(s Step) *StepRecord {
	if i := slices.IndexFunc(r.Steps, func(x StepRecord) bool { return x.Step == s }); i >= 0 {
		return &r.Steps[i]
	}
	return nil
}

// Waiting returns the current step if its condition has not been met for some seconds, or if its
// rollback does not end. Otherwise, it returns nil.
func (r *Run) Waiting(now time.Time) *StepRecord {
	s := r.record(r.Step)
	if r.stuck(now) {
		return s
	}
	drillWaits := r.Kind == Drill && s != nil && s.Evidence != ""
	unmet := r.State == Running && (r.Problem != "" || drillWaits)
	begun := s != nil && s.Result == ""
	if !unmet || !begun || now.Sub(s.Started) < 3*time.Second {
		return nil
	}
	return s
}

// BlockedSince returns the start of the fence, or that of the promotion if a dead source needed no fence.
func (r *Run) BlockedSince() time.Time { return cmp.Or(r.Blocked, r.Promoting) }

// BlockedFor returns the time from the start of the fence until the target accepted writes, or 0.
func (r *Run) BlockedFor() time.Duration {
	if r.Blocked.IsZero() || !r.promoted() {
		return 0
	}
	return r.record(StepPromote).Ended.Sub(r.Blocked)
}

// Duration returns the time without service: from the first failed check, or from the fence in a
// planned run, until all nodes answer with the target and the TTL has passed. It is 0 if the
// services were always available.
func (r *Run) Duration() time.Duration {
	from := r.Outage.Failed
	if r.Planned() {
		from = r.Blocked
	}
	if from.IsZero() || r.Moved.IsZero() {
		return 0
	}
	return r.Moved.Sub(from) + r.Outage.TTL
}

// Interrupts reports whether an unplanned run has replaced the data of services that had not failed. No check
// notices ransomware or a dropped table, so its outage counts from the fence.
func (r *Run) Interrupts() bool { return !r.Planned() && !r.Outage.found() && len(r.Restores) > 0 }

// Messages returns the parts of Problem, nil if there is none.
func (r *Run) Messages() []words.Message {
	if r.Reasons == nil && r.Problem != "" {
		return []words.Message{words.Plain(r.Problem)}
	}
	return r.Reasons
}

// setProblem replaces the problem of the run. Without reasons, the run has none.
func (r *Run) setProblem(reasons ...words.Message) {
	r.Problem, r.Reasons = words.Line(reasons), reasons
	if len(reasons) == 0 || len(reasons) == 1 && reasons[0] == words.Plain(r.Problem) { // the record need not have it twice
		r.Reasons = nil
	}
}
