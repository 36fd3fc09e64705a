package plan

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

const (
	// MaxApprovals is the highest value of Plan.Approvals.
	MaxApprovals = 5

	approvalLife = time.Hour
	// approvalSkew is the time by which an approval may be ahead of this node's clock. Without a limit,
	// a wrong clock would extend its life.
	approvalSkew = 5 * time.Minute
	bypassAlarm  = 24 * time.Hour // length of the alarm after --break-glass approvals
)

// Terms are the conditions for the confirmation of a question in a plan with approvals.
type Terms struct {
	Operators int    `json:"operators"` // number of users who must confirm
	Digest    string `json:"digest"`    // of the plan, the request and the number of earlier confirmations
}

// Approval is the confirmation of a question by one user. It is an entry of its own, so that it replaces no other.
type Approval struct {
	Run        string      `json:"run"`
	User       policy.User `json:"user"`
	Author     string      `json:"author"`
	Question   Question    `json:"question"`
	At         time.Time   `json:"at"`
	BreakGlass bool        `json:"break_glass,omitempty"` // it counts for all operators

	node policy.NodeID // that has written it
}

func (a Approval) key() string { return a.Run + "/" + a.User.Name }

// withTerms returns a question of a run as the operators of a plan must confirm it. q may be nil.
// healthy reports that an unplanned run leaves endpoints that have not failed: an approval from an outage must not outlast it.
func (r *Run) withTerms(q *Question, p Plan, healthy bool) *Question {
	if q == nil {
		return nil
	}
	request := r.Request
	request.Reason = ""
	parts := []any{p.Digest, request, r.From, r.To, r.Services, r.Databases, r.Datasets, r.restoredNames(), len(r.Confirmed), healthy}
	if r.Group != nil {
		parts = append(parts, r.Group.Name, r.Group.Plans)
	}
	subject, _ := json.Marshal(parts) // it has only plain values
	digest := sha256.Sum256(subject)
	asked := *q
	asked.Terms = &Terms{Operators: max(p.Approvals, r.Operators), Digest: hex.EncodeToString(digest[:16])}
	move := fmt.Sprintf("It moves %s from %s to %s.", NameServices(r.Services), words.And(r.From), r.To)
	if r.inPlace() {
		move = fmt.Sprintf("It replaces the data of %s at %s.", cmp.Or(r.Dataset, NameServices(r.Services)), r.To)
	}
	if healthy {
		move += " Some endpoints of the services may still work at the source: see pharos status."
	}
	asked.Method, asked.Group = move+words.Prefix(" ", q.Method), r.groupID()
	if r.Group == nil {
		asked.Method = fmt.Sprintf("%s has requested: %s. %s", r.Author, r.requested(), asked.Method)
	}
	return &asked
}

// needsApprovals reports whether several operators must confirm the questions of a run.
func (r *Run) needsApprovals(p Plan) bool {
	return max(p.Approvals, r.Operators) > 1 && !r.SkipApprovals
}

// answers reports whether the confirmation of q is valid for the present question of a run.
func (q Question) answers(present Question) bool {
	sameTerms := present.Terms == nil || q.Terms != nil && *q.Terms == *present.Terms
	return sameTerms && q.covers(present)
}

// approvalsOf returns the approvals that count for the question of a run: one for each user, the oldest first.
func (r records) approvalsOf(run *Run, cfg Config, now time.Time) (valid []Approval) {
	if run.Question == nil || run.Question.Terms == nil {
		return nil
	}
	all := slices.Clone(r.approvals[run.ID])
	// Two operators may have requested the same on two nodes. The digest tells; only the older request counts both.
	if i := slices.IndexFunc(r.requested, func(o Run) bool { return o.ID == run.ID }); i >= 0 {
		for _, twin := range r.requested[i+1:] {
			all = append(all, r.approvals[twin.ID]...)
		}
	}
	slices.SortFunc(all, func(a, b Approval) int { return cmp.Or(a.At.Compare(b.At), cmp.Compare(a.key(), b.key())) })
	for _, a := range all {
		current := a.At.Before(now.Add(approvalSkew)) && now.Before(a.At.Add(approvalLife))
		// A node can have lost its role since.
		if !current || !cfg.executes(a.node) || !a.Question.answers(*run.Question) {
			continue
		}
		valid = append(slices.DeleteFunc(valid, func(o Approval) bool { return o.User.Is(a.User) }), a)
	}
	return valid
}

// MissingApprovals returns the number of approvals that the question still needs; 0 if it has no Terms.
func (r *Run) MissingApprovals() int {
	if r.Question == nil || r.Question.Terms == nil || slices.ContainsFunc(r.Approvals, func(a Approval) bool { return a.BreakGlass }) {
		return 0
	}
	return max(r.Question.Terms.Operators-len(r.Approvals), 0)
}

// AwaitsOwner reports whether the owner must still ask the question of a requested run, or count enough approvals.
func (r *Run) AwaitsOwner() bool {
	if r.Question == nil {
		return r.State == Requested
	}
	return r.Question.Terms != nil && r.MissingApprovals() == 0
}

// ApprovalText describes the state of a question with Terms, such as "Confirmed by ann. 1 more operator must
// confirm until 05:02 UTC". It returns "" if no approval is missing.
func (r *Run) ApprovalText() string {
	missing := r.MissingApprovals()
	switch {
	case missing == 0:
		return ""
	case len(r.Approvals) == 0:
		return words.Count(missing, "operator") + " must confirm"
	}
	authors := words.Each(r.Approvals, func(a Approval) string { return a.Author })
	return fmt.Sprintf("Confirmed by %s. %s must confirm until %s UTC",
		words.And(authors), words.Count(missing, "more operator"), r.Approvals[0].At.Add(approvalLife).UTC().Format("15:04"))
}

// Approvers names the operators whose approvals the run has used, and --break-glass; "" if there are none.
func (r *Run) Approvers() string {
	var list []string
	for _, c := range r.Confirmed {
		if c.Bypass != "" {
			list = append(list, c.Author+" with --break-glass approvals")
		} else if c.Terms != nil {
			list = append(list, c.Author)
		}
	}
	return words.And(list)
}

// accept records the confirmation of the question if it has enough approvals, and reports whether it has.
func (r *Run) accept(approvals []Approval) bool {
	counted := Run{Question: r.Question, Approvals: approvals}
	if len(approvals) == 0 || counted.MissingApprovals() > 0 {
		return false
	}
	for _, a := range approvals {
		c := Confirmation{Question: *r.Question, Author: a.Author, At: a.At}
		if a.BreakGlass {
			c = c.bypassing(r.Question.Terms.Operators)
		}
		r.Confirmed = append(r.Confirmed, c)
	}
	r.Question = nil
	return true
}

// bypassing marks a confirmation that replaces those of several operators. The report shows its warning.
func (c Confirmation) bypassing(operators int) Confirmation {
	c.Bypass = fmt.Sprintf("--break-glass approvals: one operator has decided instead of %d", operators)
	c.Warnings = append([]string{c.Bypass}, c.Warnings...)
	return c
}

// approve stores the confirmation of a question with Terms.
func (r *Runner) approve(ctx context.Context, cfg Config, status policy.Status, run Run, c Command) error {
	if !cfg.executes(cfg.Node) {
		return refuse(ErrInvalid, "node %s does not have the role plan, so it accepts no approvals: run the command on %s",
			cfg.Node, words.Or(words.Each(cfg.Nodes, func(n Node) policy.NodeID { return n.Name })))
	}
	if status.ClockDoubt == policy.ClockDiffers && run.Owner != cfg.Node && !unreachable(status, run.Owner) { // the approval would count at another time
		return refuse(ErrInvalid, "the clock of node %s differs from the others: run the command on %s", cfg.Node, run.Owner)
	}
	if c.SkipApprovals {
		if err := r.recordBypassOnce(ctx, c, fmt.Sprintf("%s %s", run.Verb(), cmp.Or(run.groupID(), run.ID))); err != nil {
			return err
		}
	}
	a := Approval{Run: run.ID, User: c.User, Author: c.Author, Question: *run.Question, At: time.Now().UTC(), BreakGlass: c.SkipApprovals}
	return storeRecord(ctx, r.cluster, policy.KindApproval, a.key(), a, 0, c.Author, c.Reason, false)
}

// approvalAlarm returns the alarm that calls the next operator.
func (r *Run) approvalAlarm(a policy.AlarmStatus) policy.AlarmStatus {
	a.Code, a.Title = policy.AlarmRunNeedsApproval, fmt.Sprintf("%s %s needs an approval", r.Verb(), r.ID)
	a.Effect, a.Command = r.Question.Method+words.Prefix(" ", r.ApprovalText()), "pharos plan resume "+r.ID
	a.Stage = len(r.Confirmed) + len(r.Approvals) // receivers are notified again
	if !r.Planned() {
		a.Severity = policy.Critical
	}
	return a
}

// Bypass records a use of --break-glass approvals. The order itself can be replaced, which must not end the alarm.
type Bypass struct {
	Subject string    `json:"subject"` // the order or the run
	At      time.Time `json:"at"`

	entry policy.Entry
}

// RecordBypass raises the alarm about --break-glass approvals. Call it before the order or the run takes effect.
func (r *Runner) RecordBypass(ctx context.Context, author, reason, subject string) error {
	b := Bypass{Subject: subject, At: time.Now().UTC()}
	return storeRecord(ctx, r.cluster, policy.KindBypass, fmt.Sprintf("%s/%d", r.config().Node, b.At.UnixMilli()), b, 0, author, reason, false)
}

// recordBypassOnce is RecordBypass, unless the same command has just recorded it for another run of a group.
func (r *Runner) recordBypassOnce(ctx context.Context, c Command, subject string) error {
	all, err := readRecords(ctx, r.cluster)
	same := func(b Bypass) bool {
		if b.Subject != subject {
			return false
		}
		sameOrigin := b.entry.Author == c.Author && b.entry.Stamp.Node == r.config().Node
		return sameOrigin && time.Since(b.At) < time.Minute
	}
	if err != nil || slices.ContainsFunc(all.bypasses, same) {
		return err
	}
	return r.RecordBypass(ctx, c.Author, c.Reason, subject)
}

func (r records) bypassAlarms(now time.Time) (list []policy.AlarmStatus) {
	for _, b := range r.bypasses {
		if now.Sub(b.At) < bypassAlarm {
			list = append(list, policy.AlarmStatus{
				Code: policy.AlarmApprovalsBypassed, Severity: policy.Critical, Cause: "plan/bypass/" + b.entry.Key, Shared: true, Since: b.At,
				Title:   "an operator has used --break-glass approvals",
				Reason:  fmt.Sprintf("%s, by %s%s", b.Subject, b.entry.Author, words.Prefix(": ", b.entry.Reason)),
				Remedy:  "ask that operator, then acknowledge this alarm",
				Command: "pharos audit list",
			})
		}
	}
	return list
}
