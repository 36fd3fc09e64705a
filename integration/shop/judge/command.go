package judge

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/scloudstack/pharos/plan"
)

// confirmableLoss is the largest loss that a run accepts without --break-glass (docs/reference/plans.md).
const confirmableLoss = 5 * time.Second

// partiallyApplied is the exit code of a command that did all that was possible.
const partiallyApplied = 3

// Failed reports whether a command ended with an error. A dry run that lists obstacles has not failed.
func (c Command) Failed() bool {
	listsObstacles := strings.Contains(c.Text, "--dry-run") && c.Stderr == ""
	return c.Exit != 0 && c.Exit != partiallyApplied && !c.Declined && !listsObstacles
}

// judgeCommands checks that each suggested command worked, and caused no lasting outage. Pharos is not
// responsible for a failure that it had no time to detect.
func (v *verdict) judgeCommands() {
	outages := v.outages()
	for _, c := range v.Commands {
		if v.disturbed(Period{c.From.Add(-detection), c.To}) {
			continue
		}
		v.applied[CommandFailed]++
		if c.Failed() && !v.warnsOfLoss(c) {
			v.report(CommandFailed, c.Text, c.From, "%s suggested %s, which failed: %s", c.Node, c.Text, strings.TrimSpace(cmp.Or(c.Stderr, c.Stdout)))
		}
		if v.disturbed(Period{c.To, c.To.Add(detection)}) {
			continue
		}
		v.applied[CommandWorse]++
		effect := Period{c.From, c.To.Add(settled)}
		if i := slices.IndexFunc(outages, func(p Period) bool { return effect.contains(p.From) && p.To.Sub(c.To) > detection }); i >= 0 {
			lasted := Delay{Period{c.To, outages[i].To}, detection}
			v.reportDelay(CommandWorse, c.Text, c.From, lasted, "%s suggested %s, and then all orders failed %s", c.Node, c.Text, outages[i])
		}
	}
}

// warnsOfLoss reports whether the rule data-loss has refused a command, and was right: the run that has accepted the
// loss lacked more than confirmableLoss. The status never suggests --break-glass, so this refusal is the way to it.
func (r *Record) warnsOfLoss(c Command) bool {
	i := slices.IndexFunc(r.Runs, func(run plan.Run) bool { return run.DataLoss && run.Started.After(c.From) && !run.Promoting.IsZero() })
	const accept = "--break-glass data-loss"
	if i < 0 || !strings.Contains(c.Stderr, accept) || strings.Contains(c.Text, accept) {
		return false
	}
	lacks := lackingAfter(r.Runs[i], r.Rows)
	lost := r.acknowledged(func(o Order) bool { return o.Ended.Before(c.From) && lacks(o.ID) && !r.givenUp(r.Rows, o, c.From) })
	return len(lost) > 0 && lost[len(lost)-1].Ended.Sub(lost[0].Began) > confirmableLoss
}
