package plan

import (
	"slices"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/replication"
)

// progress is the history of the work that a run waits for, as far as this owner has seen it. See Condition.progressed.
type progress struct {
	tasks    map[taskID]taskProgress
	replicas map[replay]replayProgress
}

// taskID names an ordered copy, or a restore, which has no store and no order.
type taskID struct {
	storedAt
	order uint64
}

type taskProgress struct {
	last, most int64 // bytes and steps
	failed     bool
}

// advanced reports whether a task has made progress since the last call. A node that has restarted
// begins again. So does a task that fails, which may never get further than before.
func (p *progress) advanced(t taskID, done int64, fails bool) bool {
	if p.tasks == nil {
		p.tasks = map[taskID]taskProgress{}
	}
	before := p.tasks[t]
	p.tasks[t] = taskProgress{done, max(before.most, done), before.failed || fails}
	neverFailed := !before.failed && !fails
	return done > before.most || done > before.last && neverFailed
}

// ofCopy adds the progress of a job to the condition that waits for an order.
func (p *progress) ofCopy(c Condition, job replication.Status, order uint64) Condition {
	fails := job.Condition == replication.Failing || job.Previous == replication.Failing
	c.progressed = p.advanced(taskID{storedAt{job.Dataset, job.Target}, order}, job.DoneBytes+job.DoneObjects, fails)
	if !c.Met && job.Rate > 0 {
		c.reasons = slices.Clone(c.messages())
		c.reasons[0].Text += " (" + job.Text("done") + ")"
		c.Text = words.Line(c.reasons)
	}
	return c
}

// replay is the wait of a step for a replica.
type replay struct {
	Instance
	step Step
}

type replayProgress struct{ applied, goal database.Position }

// applies reports whether a member has applied more of its log since the last call. It counts only up to the first goal of the
// step, unless that is nil: a source that still accepts writes moves the goal for ever.
func (p *progress) applies(m *member, step Step, goal database.Position) bool {
	if m.Err != nil || m.State.Applied == nil {
		return false
	}
	if p.replicas == nil {
		p.replicas = map[replay]replayProgress{}
	}
	before, known := p.replicas[replay{m.instance(), step}]
	if known {
		goal = before.goal
	}
	p.replicas[replay{m.instance(), step}] = replayProgress{m.State.Applied, goal}
	if !known {
		return false
	}
	appliedMore := !before.applied.Covers(m.State.Applied)
	return appliedMore && (goal == nil || !before.applied.Covers(goal))
}
