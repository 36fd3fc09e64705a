package judge

import (
	"slices"
	"time"

	"github.com/scloudstack/pharos/database/failover"
)

// failoverTime is the time in which a replica must replace its failed primary, also on a busy machine.
const failoverTime = 15 * time.Second

// promotions returns the reports of all automatic promotions that a node has shown.
func (r *Record) promotions() (all []failover.Report) {
	for _, w := range r.Views {
		for _, f := range w.Failovers {
			for _, report := range f.Reports {
				if !slices.ContainsFunc(all, func(known failover.Report) bool { return known.Opened.Equal(report.Opened) }) {
					all = append(all, report)
				}
			}
		}
	}
	return all
}

// judgeFailovers checks the statements about the automatic failover of the database.
func (v *verdict) judgeFailovers() {
	for _, p := range v.promotions() {
		v.judgePromotion(p)
	}
	for _, h := range v.Healthy {
		v.judgePossible(h.Period)
	}
}

// judgePromotion checks "Data loss: none", and that the new primary was open at the reported time.
func (v *verdict) judgePromotion(p failover.Report) {
	v.applied[LossPromotion]++
	rows := v.Rows[string(p.To)]
	lacks := rows.lacking(p.Opened)
	if lost := v.acknowledged(func(o Order) bool {
		return o.Began.Before(p.Opened) && o.Row != string(p.To) && lacks(o.ID) && !v.givenUp(v.Rows, o, p.Opened)
	}); len(lost) > 0 {
		v.report(LossPromotion, clock(p.Opened), p.Opened, "the promotion of %s states %q, but it lacks %s", p.To, p.Result(), describe(lost))
	}
	i, found := rows.after(p.Opened)
	if !found || i.Began.Sub(p.Opened) >= settled {
		return
	}
	v.applied[EvidenceServers]++
	if !i.Writable {
		v.report(EvidenceServers, clock(p.Opened), p.Opened, "%s was promoted at %s, but accepts no writes", p.To, clock(p.Opened))
	}
}

// judgePossible checks "automatic failover is possible" at the end of a healthy period. If one fault
// then stops the primary and spares the replica, the replica must accept writes in time.
func (v *verdict) judgePossible(healthy Period) {
	due := healthy.To.Add(failoverTime)
	if slices.ContainsFunc(v.Steps, func(s Step) bool { return s.At.After(healthy.To) && s.At.Before(due) }) {
		return
	}
	// Without its table, a primary that works can't be inspected, and looks stopped.
	if slices.ContainsFunc(v.Mistakes, func(m Mistake) bool { return m.From.Before(due) && (m.To.IsZero() || m.To.After(healthy.To)) }) {
		return
	}
	applies := false
	for _, w := range v.Views {
		if !healthy.contains(w.At) || healthy.To.Sub(w.At) > settled {
			continue
		}
		for _, f := range w.Failovers {
			if !f.Possible() {
				continue
			}
			replica := f.Pair[1-slices.Index(f.Pair, f.Primary)]
			returned, found := v.Rows[string(f.Primary)].after(healthy.To.Add(settled))
			stopped := !found || returned.Began.After(due)
			i, found := v.Rows[string(replica)].after(due)
			if !stopped || !found || i.Began.Sub(due) >= settled {
				continue
			}
			if applies = true; !i.Writable {
				v.reportDelay(FailoverMissing, clock(due), due, v.untilWritable(string(replica), healthy.To),
					"%s says %q, but %s accepts no writes %s after the failure of %s", w.Node, f.FailoverText(), replica, failoverTime, f.Primary)
			}
		}
	}
	if applies {
		v.applied[FailoverMissing]++
	}
}

// untilWritable returns the delay of a late promotion, or zero if the server never accepted writes.
func (r *Record) untilWritable(site string, failure time.Time) Delay {
	rows := r.Rows[site]
	for _, i := range rows.Inspections[rows.next(failure.Add(failoverTime)):] {
		if i.Writable {
			return Delay{Period{failure, i.Began}, failoverTime}
		}
	}
	return Delay{}
}
