package judge

import (
	"regexp"
	"slices"
	"strconv"
	"time"

	"github.com/scloudstack/pharos/plan"
)

const (
	// settled is the time after a step in which observations must agree with it. Later ones may show
	// the next failure.
	settled = 2 * time.Second
	// understated and overstated are the errors that the outage in a report may have. Resolvers round
	// TTLs to seconds and retry dead name servers. Some clients get the new answer before all nodes confirm it.
	understated, overstated = 4 * time.Second, 10 * time.Second
)

// completed returns the record of a step whose condition was met.
func completed(r plan.Run, step plan.Step) (s plan.StepRecord, found bool) {
	i := slices.IndexFunc(r.Steps, func(s plan.StepRecord) bool { return s.Step == step && (s.Result == "ok" || s.Result == "partial") })
	if i < 0 {
		return s, false
	}
	return r.Steps[i], true
}

// judgeEvidence compares the steps and the outage of each run with the servers, the DNS answers and
// the customer. judgeRunLoss checks the step sync.
func (v *verdict) judgeEvidence() {
	for _, r := range v.Runs {
		if s, found := completed(r, plan.StepFence); found && !r.Promoting.IsZero() {
			v.judgeFence(r, s)
		}
		if s, found := completed(r, plan.StepPromote); found {
			v.judgeWritable(r, s, string(r.To), true)
		}
		if s, found := completed(r, plan.StepRedirect); found && r.Database == "" { // views lack the answers for the database
			v.judgeAnswers(r, s)
		}
		if s, found := completed(r, plan.StepProtect); found {
			v.judgeProtection(r, s)
		}
		v.judgeOutage(r)
	}
}

func (v *verdict) contradict(rule Rule, r plan.Run, s plan.StepRecord, fact string) {
	v.report(rule, r.ID+string(s.Step), s.Ended, "step %s of %s says %q, but %s", s.Step, r.ID, s.Evidence, fact)
}

// judgeFence checks that no server outside the target acknowledged an order from the fence until the
// next run.
func (v *verdict) judgeFence(r plan.Run, s plan.StepRecord) {
	v.applied[EvidenceServers]++
	written := v.acknowledged(func(o Order) bool {
		return o.Began.After(s.Ended) && o.Row != string(r.To) && !v.promotedBetween(o.Row, s.Ended, o.Ended)
	})
	if len(written) > 0 {
		v.contradict(EvidenceServers, r, s, written[0].Row+" acknowledged "+describe(written))
	}
}

// promotedBetween reports whether a run or an automatic failover began to promote the server at a site
// between two times.
func (r *Record) promotedBetween(site string, from, to time.Time) bool {
	_, found := r.promotionIn(Period{from, to}, site)
	return found
}

// promotionIn returns the time within a period at which the server at a site was promoted.
func (r *Record) promotionIn(p Period, site string) (at time.Time, found bool) {
	for _, run := range r.Runs {
		if string(run.To) == site && p.contains(run.Promoting) {
			return run.Promoting, true
		}
	}
	for _, a := range r.promotions() {
		if string(a.To) == site && p.overlaps(Period{a.Claimed, a.Opened}) {
			return slices.MinFunc([]time.Time{a.Opened, p.To}, time.Time.Compare), true
		}
	}
	return time.Time{}, false
}

// judgeWritable checks whether the server at a site accepted writes just after a step.
func (v *verdict) judgeWritable(r plan.Run, s plan.StepRecord, site string, expected bool) {
	i, found := v.Rows[site].after(s.Ended)
	if !found || i.Began.Sub(s.Ended) >= settled {
		return
	}
	v.applied[EvidenceServers]++
	if i.Writable != expected {
		v.contradict(EvidenceServers, r, s, "the server at "+site+" has writable = "+strconv.FormatBool(i.Writable))
	}
}

// judgeProtection checks that all other servers are replicas, and that they and the stores have the
// orders from before the run.
func (v *verdict) judgeProtection(r plan.Run, s plan.StepRecord) {
	for site := range v.Rows {
		if site == string(r.To) {
			continue
		}
		v.judgeWritable(r, s, site, false)
		if r.Database != "" && site == remote {
			continue // a run within the pair waits only for the other member, and names it
		}
		copies := []map[string]*History{v.Rows}
		if len(r.RestoredFiles()) == 0 && r.Dataset == "" && r.Database == "" { // the restore or the run of a database says nothing about files
			copies = append(copies, v.Files)
		}
		for _, places := range copies {
			if lost := v.missing(places, site, r.Started, s.Ended.Add(detection)); len(lost) > 0 {
				v.contradict(EvidenceServers, r, s, site+" lacks "+describe(lost))
			}
		}
	}
}

// nodesAnswer reads figures that only the evidence has. Another wording is a violation, so it can't disable the rule.
var nodesAnswer = regexp.MustCompile(`^(\d+) of (\d+) nodes answer shop with ([a-z-]+)`)

// judgeAnswers compares the evidence of the step redirect with the next DNS answer of each node.
func (v *verdict) judgeAnswers(r plan.Run, s plan.StepRecord) {
	m := nodesAnswer.FindStringSubmatch(s.Evidence)
	if m == nil {
		v.contradict(EvidenceDNS, r, s, "the judge can't read this text")
		return
	}
	right, _ := strconv.Atoi(m[1])
	all, _ := strconv.Atoi(m[2])
	answers := map[string]string{}
	wrong := 0
	for _, w := range v.Views {
		if w.Answer == "" || answers[w.Node] != "" || !(Period{s.Ended, s.Ended.Add(settled)}).contains(w.Asked) {
			continue
		}
		v.applied[EvidenceDNS]++
		answers[w.Node] = w.Answer
		if w.Answer == m[3] {
			continue
		}
		if wrong++; wrong > all-right {
			v.contradict(EvidenceDNS, r, s, w.Node+" answers with "+w.Answer)
		}
	}
}

// judgeOutage compares the outage in the report of a run with that of the customer.
func (v *verdict) judgeOutage(r plan.Run) {
	if r.Duration() == 0 || v.disturbed(Period{r.Started, r.Moved.Add(detection)}) {
		return
	}
	var longest Period
	for _, outage := range v.outages() {
		if outage.overlaps(Period{r.Started, r.Moved}) && outage.length() > longest.length() {
			longest = outage
		}
	}
	if slices.ContainsFunc(v.Mistakes, func(m Mistake) bool { return m.overlaps(longest) }) {
		return
	}
	// Orders can be seconds apart, so the last success may be well before the outage.
	if i := slices.IndexFunc(v.Orders, func(o Order) bool { return o.Error != "" && longest.contains(o.Began) }); i >= 0 {
		longest.From = v.Orders[i].Began
	}
	v.applied[EvidenceOutage]++
	// An outage is known to be over only when an order has ended, and some applications need seconds for that.
	proven := longest.length() - v.usualOrder() - v.pauseAfter(longest)
	possible := longest.length()
	if !r.Planned() { // a site that was cut off before can't learn when the services failed
		possible += v.cutOffBefore(string(r.To), longest.From)
	}
	if proven > r.Duration()+understated || possible < r.Duration()-overstated {
		v.report(EvidenceOutage, r.ID, r.Moved, "%s reports an outage of %s, but all orders failed %s", r.ID, r.Duration().Round(100*time.Millisecond), longest)
	}
}

// cutOffBefore returns for how long a site had been cut off at a time, or 0. It needs time to detect the return of a link.
func (r *Record) cutOffBefore(site string, t time.Time) time.Duration {
	var since time.Time
	for _, s := range r.Steps {
		switch cut := slices.Contains(s.CutOff, site); {
		case s.At.After(t):
		case cut && since.IsZero():
			since = s.At
		case !cut && t.Sub(s.At) > detection:
			since = time.Time{}
		}
	}
	if since.IsZero() {
		return 0
	}
	return t.Sub(since)
}

// pauseAfter returns the time between the last order that failed in an outage and the next order, or 0 if
// there is none. The outage may have ended at any moment of it.
func (r *Record) pauseAfter(outage Period) time.Duration {
	for i := len(r.Orders) - 2; i >= 0; i-- {
		if o := r.Orders[i]; o.Error != "" && outage.contains(o.Began) {
			return r.Orders[i+1].Began.Sub(o.Began)
		}
	}
	return 0
}

// disturbed reports whether a fault began during a period.
func (r *Record) disturbed(p Period) bool {
	return slices.ContainsFunc(r.Steps, func(s Step) bool { return s.Fault && p.contains(s.At) })
}
