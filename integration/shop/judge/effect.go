package judge

import (
	"regexp"
	"slices"
	"strings"

	"github.com/scloudstack/pharos/plan"
)

// The sentences about the effect of a suggested failover.
var (
	movesHealthy = regexp.MustCompile(`The plan also moves services that are up: ([^.]+)\.`)
	strands      = regexp.MustCompile(`No endpoint in \S+ is healthy for ([^.]+)\.`)
)

// judgeEffects checks the arguments against a failover that the status suggests.
func (v *verdict) judgeEffects() {
	for _, w := range v.Views {
		for _, p := range w.Summary.Problems {
			if !strings.HasPrefix(p.Command, "pharos failover ") || v.disturbed(Period{w.Asked.Add(-detection), w.At}) {
				continue
			}
			v.applied[AdviceEffect]++
			if m := movesHealthy.FindStringSubmatch(p.Advice); m != nil && !v.cityResponded(Period{w.Asked.Add(-detection), w.At}) {
				v.report(AdviceEffect, "up", w.At, "%s says that %s is up, but no server of the city has responded", w.Node, m[1])
			}
			rescued := func(r plan.Run) bool {
				verify, passed := completed(r, plan.StepVerify)
				return passed && verify.Ended.After(w.At) && !slices.ContainsFunc(v.Steps, func(s Step) bool { return s.Fault && Period{w.Asked, verify.Ended}.contains(s.At) })
			}
			if m := strands.FindStringSubmatch(p.Advice); m != nil && slices.ContainsFunc(v.Runs, rescued) {
				v.report(AdviceEffect, "stranded", w.At, "%s says that no endpoint is healthy for %s, but the failover worked without a repair", w.Node, m[1])
			}
		}
	}
}

// cityResponded reports whether a database server outside the remote site was inspected in a period.
func (v *verdict) cityResponded(p Period) bool {
	for site, rows := range v.Rows {
		if i, found := rows.after(p.From); site != remote && found && p.contains(i.Began) {
			return true
		}
	}
	return false
}
