package node

import (
	"context"
	"time"

	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/safeguard/supervise"
)

const (
	panicAlarmTime = supervise.SeriesGap // how long the alarm lasts after the last panic of a part
	stallingPanics = 3                   // a series of this length shows that restarts do not help
)

// stalledWork has the next step for each part whose repeated panics can stop work in the whole cluster.
// No other node takes over a run or a copy while this node runs. Stopping a voter would not help: the
// others take over anyway, unless the same state makes them panic too.
var stalledWork = map[string]string{
	"plan":      "if a run of a plan makes no progress, stop this node so that another node continues it",
	"replicate": "if a copy makes no progress, stop this node so that another node continues it",
	"promotion": "databases fail over only while a majority of the nodes with the role plan works: check pharos databases on the others",
}

var descPanics = desc("panics_total", "Panics that did not end the process, by part.", "part")

// supervised returns a part that is restarted after a panic, with the alarm and the metric for that.
// A panic while it is asked for its state omits the answer, and leaves the part running.
func (n *Node) supervised(p part) part {
	s, out := supervise.New(n.log.With("part", p.name)), p
	ask := func(f func()) { s.Call(context.Background(), func(context.Context) { f() }) }
	if p.run != nil {
		out.run = func(ctx context.Context) error { return s.Run(ctx, p.run) }
	}
	if p.status != nil {
		out.status = func(status *api.Status) { ask(func() { p.status(status) }) }
	}
	if p.report != nil {
		out.report = func() (section any) {
			ask(func() { section = p.report() })
			return section
		}
	}
	out.alarms = func() (all []policy.AlarmStatus) {
		if p.alarms != nil {
			ask(func() { all = p.alarms() })
		}
		return append(all, panicAlarm(p.name, s.Panics())...)
	}
	out.metrics = func(to scrape) {
		if p.metrics != nil {
			ask(func() { p.metrics(to) })
		}
		to.counter(descPanics, s.Panics().Count, p.name)
	}
	return out
}

// panicAlarm returns the alarm of a part with a recent panic, nil if there was none.
func panicAlarm(part string, p supervise.Panics) []policy.AlarmStatus {
	if p.Count == 0 || time.Since(p.Last) >= panicAlarmTime {
		return nil
	}
	a := policy.AlarmStatus{
		Code: policy.AlarmPanic, Severity: policy.Warning, Cause: "panic/" + part, Since: withSkew(p.Last),
		Title:  "the part " + part + " had an internal error (panic)",
		Error:  p.Value,
		Remedy: "the node recovers by itself; report this bug with the stack trace in the node's log",
	}
	if advice := stalledWork[part]; advice != "" && p.Series >= stallingPanics {
		a.Severity, a.Title = policy.Critical, "the part "+part+" has repeated internal errors (panics)"
		a.Remedy = advice + "; report this bug with the stack trace in the node's log"
	}
	return []policy.AlarmStatus{a}
}
