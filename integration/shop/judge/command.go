package judge

import (
	"cmp"
	"slices"
	"strings"
)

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
		if c.Failed() {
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
