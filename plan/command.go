package plan

import (
	"fmt"
	"regexp"
	"time"
)

// Messages get every command line that starts a run from this file, so that it works as printed.

// command returns the command line of a request.
func (q Request) command() string {
	line := q.invocation() + " --reason " + q.quotedReason()
	if q.DataLoss && q.Database == "" {
		line += " --break-glass data-loss"
	}
	return line
}

// dryRun returns the command line that checks a request.
func (q Request) dryRun() string { return q.invocation() + " --dry-run" }

func (q Request) invocation() string {
	if q.Database != "" {
		return fmt.Sprintf("pharos databases %s %s --to %s", q.Kind, q.Database, q.Site)
	}
	return q.planInvocation(q.earlier())
}

// requested returns the command line that has started the run.
func (r *Run) requested() string {
	if r.inPlace() && r.Database == "" {
		return r.planInvocation(true) + " --reason " + r.quotedReason()
	}
	return r.command()
}

// planInvocation returns the invocation for a plan or a dataset. With restores, it names the
// command restore.
func (q Request) planInvocation(restores bool) string {
	line := fmt.Sprintf("pharos %s %s", q.Kind, q.Plan)
	if q.Dataset != "" {
		line = "pharos restore " + q.Dataset
	} else if restores {
		line = "pharos restore --plan " + q.Plan
	}
	if q.Unplanned {
		line += " --unplanned"
	}
	if !q.At.IsZero() {
		line += ` --at "` + q.At.UTC().Format(time.DateTime+".999999999") + `"`
	}
	if !q.AsOf.IsZero() {
		line += ` --as-of "` + q.AsOf.UTC().Format(time.DateTime+".999999999") + `"`
	}
	return line
}

// plainText matches texts that a shell leaves as they are, between double quotes.
var plainText = regexp.MustCompile(`^[\pL\pN :,./#()_-]+$`)

// quotedReason returns the reason as one word of a shell. A dry run may have none.
func (q Request) quotedReason() string {
	if plainText.MatchString(q.Reason) {
		return `"` + q.Reason + `"`
	}
	if q.Database != "" {
		return `"database ` + q.Database + `"`
	}
	return `"plan ` + q.Plan + `"`
}

// withoutSource returns the command that completes the move although the source is lost.
func (q Request) withoutSource() string { return q.unplanned().command() }

// costWithoutSource returns the command that states the loss of that move. The obstacles of a planned
// run suggest only this command: the source may still work, and an operator may paste it unread.
func (q Request) costWithoutSource() string { return q.unplanned().dryRun() }

func (q Request) unplanned() Request {
	q.Unplanned = q.Kind == Failback
	if !q.Unplanned {
		q.Kind = Failover
	}
	return q
}

// forReplicas returns the command that repeats only the step protect of a move. With a time, it would restore again.
func (q Request) forReplicas() string {
	q.At, q.AsOf = time.Time{}, time.Time{}
	return q.withoutSource()
}

// reverse returns the planned request that moves the services back. After a restore in place, only
// another restore returns to the state before.
func (r *Run) reverse() Request {
	if r.inPlace() {
		return Request{Kind: Failover, Plan: r.Plan, Dataset: r.Dataset, Reason: "return", At: r.lastWrite()}
	}
	if r.Database != "" {
		return Request{Kind: Switchover, Database: r.Database, Site: r.From[0], Reason: "return"}
	}
	return Request{Kind: r.opposite(), Plan: r.Plan, Reason: "return"}
}

// lastWrite returns a whole second after all writes that a restore in place has replaced, or its start if it has not
// passed the fence. Applications write while it waits for its confirmation.
func (r *Run) lastWrite() time.Time {
	if fence := r.record(StepFence); fence != nil && !fence.Ended.IsZero() {
		return fence.Ended.Truncate(time.Second).Add(time.Second)
	}
	return r.Started.Truncate(time.Second)
}

// back returns the command that moves the services back. Databases can return without loss only after the step protect,
// which makes the former primary a replica.
func (r *Run) back() string {
	if len(r.Databases)+len(r.Restores) > 0 && r.Step != StepProtect {
		return r.reverse().withoutSource()
	}
	return r.reverse().command()
}
