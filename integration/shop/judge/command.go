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
	for _, c := range v.Commands {
		if c.Failed() && !v.disturbed(Period{c.From.Add(-detection), c.To}) {
			v.report(CommandFailed, c.Text, c.From, "%s suggested %s, which failed: %s", c.Node, c.Text, strings.TrimSpace(cmp.Or(c.Stderr, c.Stdout)))
		}
		effect := Period{c.From, c.To.Add(settled)}
		i := slices.IndexFunc(v.outages(), func(p Period) bool { return effect.contains(p.From) && p.To.Sub(c.To) > detection })
		if i >= 0 && !v.disturbed(Period{c.From.Add(-detection), c.To.Add(detection)}) {
			v.report(CommandWorse, c.Text, c.From, "%s suggested %s, and then all orders failed %s", c.Node, c.Text, v.outages()[i])
		}
	}
}
