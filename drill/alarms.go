package drill

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/scloudstack/pharos/plan"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

// cleanAlarmDelay is the time after which a step clean that has not ended, or the unreachable node of an open drill, raises an alarm.
const cleanAlarmDelay = 10 * time.Minute

// Status is the state of the drills of a plan.
type Status struct {
	Plan    string        `json:"plan"`
	Node    policy.NodeID `json:"node"`
	RTO     time.Duration `json:"rto_ns,omitempty"`
	Next    time.Time     `json:"next,omitzero"`    // zero without a schedule
	Overdue time.Time     `json:"overdue,omitzero"` // the time for which a drill was scheduled; zero unless its result is late
}

// Status returns the state of each plan that has a drill. drills are those of Drills.
func (m *Manager) Status(drills []plan.Run, now time.Time) (list []Status) {
	cfg, since := m.config()
	for _, p := range cfg.Plans {
		list = append(list, Status{p.Name, p.Node, p.RTO, p.next(drills, since[p.Name]), p.overdue(drills, since[p.Name], now)})
	}
	return list
}

// overdue returns the scheduled time of a drill that should have a result by now, or zero. Canceled
// drills do not count.
func (p *Plan) overdue(drills []plan.Run, since, now time.Time) time.Time {
	if p.Schedule == nil {
		return time.Time{}
	}
	if last := plan.LastDrill(drills, p.Name); last != nil {
		since = last.Started
	} else if i := slices.IndexFunc(drills, func(r plan.Run) bool { return r.Rehearses(p.Name) }); i >= 0 && drills[i].Started.Before(since) {
		since = drills[i].Started
	}
	due, takes := p.Schedule.Next(since.Local()), p.RTO
	if passed := plan.LastPassed(drills, p.Name); passed != nil {
		takes = max(takes, 2*passed.Drill.Decided.Sub(passed.Started))
	}
	if now.Sub(due) <= takes+min(time.Hour, p.Schedule.Next(due).Sub(due)) {
		return time.Time{}
	}
	return due
}

// Alarms returns the drills that have failed, were too slow, are overdue, or can't be removed. gone returns the time since
// which a node is unreachable, which is zero if it is not known.
func (m *Manager) Alarms(ctx context.Context, gone func(policy.NodeID) (time.Time, bool)) []policy.AlarmStatus {
	drills, err := m.Drills(ctx)
	if err != nil {
		return nil
	}
	return alarms(m.Status(drills, time.Now()), drills, gone, time.Now())
}

func alarms(plans []Status, drills []plan.Run, gone func(policy.NodeID) (time.Time, bool), now time.Time) (list []policy.AlarmStatus) {
	add := func(code policy.AlarmCode, cause string, since time.Time, fault policy.Fault, command string) {
		list = append(list, policy.AlarmStatus{
			Code: code, Severity: policy.Warning, Cause: "drill/" + cause, Shared: true, Since: since, Fault: fault, Command: command,
		})
	}
	for _, p := range plans {
		switch last := plan.LastDrill(drills, p.Plan); {
		case last == nil:
		case !last.Passed():
			fault := policy.Fault{Title: "the last drill of plan " + p.Plan + " has failed", Error: last.Problem}
			if i := slices.IndexFunc(last.Steps, func(s plan.StepRecord) bool { return s.Result == "failed" }); i >= 0 {
				fault.Reason = fmt.Sprintf("its step %s has failed", last.Steps[i].Step)
			}
			add(policy.AlarmDrillFailed, p.Plan, last.Drill.Decided, fault, "pharos plan report "+last.ID)
		case p.RTO > 0 && last.Drill.Recovery > p.RTO:
			fault := policy.Fault{
				Title:  "the last drill of plan " + p.Plan + " has missed its RTO",
				Reason: fmt.Sprintf("the recovery took %s, and the goal is %s", words.Lag(last.Drill.Recovery), words.Exact(p.RTO)),
			}
			add(policy.AlarmDrillSlow, p.Plan, last.Drill.Decided, fault, "pharos plan report "+last.ID)
		}
		if !p.Overdue.IsZero() {
			fault := policy.Fault{
				Title:  "the drill of plan " + p.Plan + " is overdue",
				Reason: fmt.Sprintf("it was due on %s at %s", p.Node, p.Overdue.UTC().Format("2006-01-02 15:04 MST")),
			}
			add(policy.AlarmDrillOverdue, p.Plan+"/overdue", p.Overdue, fault, "pharos drill "+p.Plan)
		}
	}
	for _, r := range drills {
		if r.State.Final() || len(r.Steps) == 0 {
			continue
		}
		s := lastStep(r)
		since, stuck := s.Started, s.Step == plan.StepClean
		fault := policy.Fault{Title: fmt.Sprintf("drill %s is not removed from %s", r.ID, r.Owner), Error: s.Evidence}
		if from, away := gone(r.Owner); away && !stuck {
			since, stuck = cmp.Or(from, s.Started), true
			fault.Reason, fault.Error = "the node is unreachable, and has restored data in "+Folder(r), ""
		}
		if stuck && now.Sub(since) > cleanAlarmDelay {
			add(policy.AlarmDrillLeft, r.Plan+"/"+r.ID, since, fault, "pharos plan status "+r.ID)
		}
	}
	return list
}

// lastStep returns the record of the last step that has begun, or the zero value.
func lastStep(r plan.Run) (s plan.StepRecord) {
	if len(r.Steps) > 0 {
		s = r.Steps[len(r.Steps)-1]
	}
	return s
}
