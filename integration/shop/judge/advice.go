package judge

import (
	"regexp"
	"slices"
	"strings"
	"time"
)

// inError matches a command in the text of an error.
var inError = regexp.MustCompile(`(?:run |see |'|: |→ )(pharos [a-z][^';\n]*?)(?:'|;|\. |\.?\n|$)`)

// Advice returns the commands that the error of a command suggests.
func (c Command) Advice() (commands []string) {
	for _, m := range inError.FindAllStringSubmatch(c.Stderr, -1) {
		commands = append(commands, m[1])
	}
	return commands
}

// judgeAdvice checks that Pharos did not advise an operator to give up a shop that worked. That includes
// the advice that the operator has not followed.
func (v *verdict) judgeAdvice() {
	outages := v.outages()
	judge := func(node, command string, at time.Time, unconditional bool) {
		row, works := v.worksAt(at, outages)
		if !works || command == "" {
			return
		}
		const text = "%s suggested %s, although the primary at %s acknowledged orders"
		v.applied[AdviceLoss]++
		if strings.Contains(command, "--break-glass data-loss") {
			v.report(AdviceLoss, command, at, text, node, command, row)
		}
		if !unconditional {
			return
		}
		v.applied[AdviceRescue]++
		if abandons(command, row) {
			v.report(AdviceRescue, command, at, text, node, command, row)
		}
	}
	for _, c := range v.Commands { // the operator has met the conditions that the status names
		judge(c.Node, c.Text, c.From, true)
	}
	for _, c := range slices.Concat(v.Attempts, v.Commands) {
		for _, command := range c.Advice() {
			judge(c.Node, command, c.To, c.Failed())
		}
	}
	for _, w := range v.Views {
		for _, p := range w.Summary.Problems {
			judge(w.Node, p.Command, w.At, false)
		}
	}
	for _, e := range v.Notifications {
		judge(string(e.Node), e.Command, e.At, false)
	}
}

// destination matches the flags with which a restore leaves the live data alone.
var destination = regexp.MustCompile(` --(to|dsn-file|define)\b`)

// abandons reports whether a command gives up the data or the traffic of a site. An unplanned run to that
// site only makes new replicas.
func abandons(command, site string) bool {
	if strings.Contains(command, "--dry-run") {
		return false
	}
	if site == remote {
		return strings.HasPrefix(command, "pharos failback ") && strings.Contains(command, "--unplanned")
	}
	inPlace := strings.HasPrefix(command, "pharos restore ") && !destination.MatchString(command)
	return inPlace || strings.HasPrefix(command, "pharos failover ") || strings.HasPrefix(command, "pharos redirect ")
}

// worksAt returns the site of the primary if the customer could order at a time, and for so long before
// that Pharos had to notice it.
func (r *Record) worksAt(at time.Time, outages []Period) (row string, works bool) {
	if slices.ContainsFunc(outages, Period{at.Add(-detection), at}.overlaps) {
		return "", false
	}
	for _, o := range slices.Backward(r.Orders) {
		if o.Error == "" && o.Ended.Before(at) {
			return o.Row, at.Sub(o.Ended) < settled
		}
	}
	return "", false
}
