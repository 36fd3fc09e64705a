package plan

import (
	"fmt"

	"github.com/scloudstack/pharos/replication"
)

// progress is the history of the work that a run waits for, as far as this owner has seen it. See Condition.progressed.
type progress struct {
	tasks     map[storedAt]taskProgress // a restore has no store
	positions map[Instance]string       // that replicas have applied
}

type taskProgress struct {
	last, most int64 // bytes and steps
	failed     bool
}

// advanced reports whether a task has made progress since the last call. A node that has restarted
// begins again. So does a task that fails, which may never get further than before.
func (p *progress) advanced(task storedAt, done int64, fails bool) bool {
	if p.tasks == nil {
		p.tasks = map[storedAt]taskProgress{}
	}
	before := p.tasks[task]
	p.tasks[task] = taskProgress{done, max(before.most, done), before.failed || fails}
	return done > before.most || done > before.last && !before.failed && !fails
}

// ofCopy adds the progress of a job to the condition that waits for it.
func (p *progress) ofCopy(c Condition, job replication.Status) Condition {
	c.progressed = p.advanced(storedAt{job.Dataset, job.Target}, job.DoneBytes+job.DoneObjects, job.Reason != "")
	if !c.Met && job.Rate > 0 {
		c.Text += " (" + job.Text("done") + ")"
	}
	return c
}

// applies reports whether a member has applied more of its log since the last call.
func (p *progress) applies(m *member) bool {
	if p.positions == nil {
		p.positions = map[Instance]string{}
	}
	before, known := p.positions[m.instance()]
	p.positions[m.instance()] = fmt.Sprint(m.State.Applied)
	return known && m.Err == nil && before != p.positions[m.instance()]
}
