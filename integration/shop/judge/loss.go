package judge

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/database/failover"
	"github.com/scloudstack/pharos/database/lag"
	"github.com/scloudstack/pharos/plan"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/replication"
)

const (
	// measurementAge is the age that a displayed lag may have: it is measured and reported every second.
	measurementAge = 3 * time.Second
	// applyTime is the time that a replica has to apply the changes that it has received. An inspection
	// sees only applied changes.
	applyTime = 3 * time.Second
)

// judgeLoss checks that no place lacked more orders than Pharos stated.
func (v *verdict) judgeLoss() {
	for _, w := range v.Views {
		for _, d := range w.Databases {
			for _, m := range d.Members {
				v.judgeLag(w, m)
			}
		}
		for _, d := range w.Datasets {
			if d.Dataset != "uploads" { // the backups are judged by restores
				continue
			}
			if !d.CompleteTo.IsZero() {
				v.applied[LossCopy]++
			}
			lost := v.lacked(v.Files[v.StoreSites[d.Target]], d.CompleteTo, w.At)
			excused := func(o Order) bool { return awaited(d, o) || o.File != d.SourceSite && v.unknowable(w, o) }
			if lost = slices.DeleteFunc(lost, excused); len(lost) > 0 {
				v.report(LossCopy, d.Target, w.At, "%s says that %s is complete to %s, but it lacks the files of %s", w.Node, d.Target, clock(d.CompleteTo), describe(lost))
			}
		}
	}
	for _, r := range v.Runs {
		if !r.Moved.IsZero() {
			v.judgeRunLoss(r, databaseOfOrders, v.Rows)
		}
		if !r.Moved.IsZero() && r.Database == "" { // the run of a database moves no files
			v.judgeRunLoss(r, cmp.Or(append(r.RestoredFiles(), "uploads")...), v.Files)
		}
	}
}

// awaited reports whether the status of a copy says that the file of an order may still be at a former site.
func awaited(d replication.Status, o Order) bool {
	return slices.ContainsFunc(d.Awaited, func(a replication.Awaited) bool { return a.Site == o.File && !o.Ended.Before(a.After) })
}

func (v *verdict) judgeLag(w View, m lag.Member) {
	// The inspection for a statement is up to two times applyTime later, when a mistake may have deleted rows.
	copiedBack := func(m Mistake) bool { return Period{m.From.Add(-2 * applyTime), m.To.Add(detection)}.contains(w.At) }
	if m.Role != database.Replica || slices.ContainsFunc(v.Mistakes, copiedBack) {
		return
	}
	check := func(statement string, completeTo, at time.Time) {
		if _, inspected := v.Rows[m.Site].after(at); inspected && !completeTo.IsZero() {
			v.applied[LossLag]++
		}
		lost := v.missing(v.Rows, m.Site, completeTo, at)
		if lost = slices.DeleteFunc(lost, func(o Order) bool { return v.unknowable(w, o) }); len(lost) > 0 {
			v.report(LossLag, w.Node+m.Site, w.At, "%s says that %s %s, but it lacks the rows of %s", w.Node, m.Site, statement, describe(lost))
		}
	}
	// The dashboard then says that a failover would lose none of the database.
	lossless := slices.ContainsFunc(w.Failovers, func(o failover.Overview) bool { return o.Lossless(policy.SiteID(m.Site), w.Summary.Now) })
	if lossless && !v.disturbed(Period{w.Asked.Add(-detection), w.At.Add(2 * applyTime)}) {
		check("would lose nothing in a failover", w.Asked, w.At.Add(applyTime))
	}
	if newest := v.lastAcknowledged(w.Asked); m.Applied != nil && !newest.IsZero() { // the loss does not grow while the primary is idle or dead
		check("has a lag of "+m.Applied.String(), newest.Add(-*m.Applied-measurementAge), w.At)
	}
	if m.Received != nil && m.Applied != nil && *m.Applied-*m.Received > time.Second {
		return // it has received changes that no inspection can see
	}
	next, _ := v.Rows[m.Site].after(w.At)
	check("is complete to "+clock(m.CompleteTo), m.CompleteTo, next.Began.Add(applyTime))
}

// unknowable reports whether a node can't know of an order. After a failover to the remote site, a city can return
// before it reaches that site. Its node then measures against the former primary.
func (r *Record) unknowable(w View, o Order) bool {
	unreachable := func(m lag.Member) bool { return m.Site == o.Row && m.Error != "" }
	formerPrimary := func(m lag.Member) bool {
		return m.Site != o.Row && m.Role == database.Primary && !r.promotedBetween(m.Site, o.Began, w.At)
	}
	unheardOf := func(run plan.Run) bool {
		promoted := !run.Planned() && !run.Promoting.IsZero() && run.Promoting.Before(o.Ended)
		return promoted && run.To == remote && o.Row == remote && !r.heardOf(w, run)
	}
	return w.shows(unreachable) && w.shows(formerPrimary) && slices.ContainsFunc(r.Runs, unheardOf)
}

// heardOf reports whether a node has shown a run, or its target as the primary or in DNS, from the promotion up to a view.
func (r *Record) heardOf(w View, run plan.Run) bool {
	isRun := func(open plan.Run) bool { return open.ID == run.ID }
	isPromoted := func(m lag.Member) bool { return m.Site == string(run.To) && m.Role == database.Primary }
	return slices.ContainsFunc(r.Views, func(earlier View) bool {
		if earlier.Node != w.Node || !(Period{run.Promoting, w.At}).contains(earlier.At) {
			return false
		}
		answered := earlier.Answer == string(run.To) && earlier.At.Before(w.At) // a view asks DNS after the status
		return answered || slices.ContainsFunc(earlier.Runs, isRun) || earlier.shows(isPromoted)
	})
}

// shows reports whether a view has a database server that meets a condition.
func (w View) shows(condition func(lag.Member) bool) bool {
	return slices.ContainsFunc(w.Databases, func(d lag.Status) bool { return slices.ContainsFunc(d.Members, condition) })
}

// missing is lacked without the orders that were given up.
func (r *Record) missing(places map[string]*History, site string, completeTo, at time.Time) []Order {
	return slices.DeleteFunc(r.lacked(places[site], completeTo, at), func(o Order) bool { return r.givenUp(places, o, at) })
}

// lacked returns the orders that were acknowledged before completeTo, and that a place lacked at a time.
func (r *Record) lacked(place *History, completeTo, at time.Time) []Order {
	if at.Before(completeTo) {
		return nil
	}
	lacks := place.lacking(at)
	return r.acknowledged(func(o Order) bool { return o.Ended.Before(completeTo) && lacks(o.ID) })
}

// givenUp reports whether an operator had accepted the loss of an order at a time. judgeRunLoss checks
// that the run stated this loss.
func (r *Record) givenUp(places map[string]*History, o Order, at time.Time) bool {
	return slices.ContainsFunc(r.Runs, func(run plan.Run) bool {
		promoted := !run.Planned() && !run.Promoting.IsZero() && run.Promoting.Before(at)
		return promoted && o.Began.Before(run.Promoting) && lackingAfter(run, places)(o.ID)
	}) || slices.ContainsFunc(r.Mistakes, func(m Mistake) bool {
		return m.From.Before(at) && o.Began.Before(m.From) && o.Ended.After(m.RestoredTo)
	})
}

// lackingAfter returns a function that reports whether the target of a run lacked an order after its promotion.
func lackingAfter(r plan.Run, places map[string]*History) func(id int) bool {
	target, at := places[string(r.To)], promotedAt(r)
	if first, found := target.after(at); found && len(r.Restores) > 0 {
		at = first.Began.Add(time.Nanosecond) // the inspection before it can be one of the former data
	}
	return target.lacking(at)
}

// promotedAt returns the time from which the target of a run has all data that it will get.
func promotedAt(r plan.Run) time.Time {
	if s, found := completed(r, plan.StepPromote); found {
		return s.Ended
	}
	return r.Promoting
}

// judgeRunLoss compares the stated loss of a database or dataset with the orders that the target of a
// run lacked. A planned run states that it loses none.
func (v *verdict) judgeRunLoss(r plan.Run, object string, places map[string]*History) {
	v.applied[LossRun]++
	stated, statement := policy.Loss{Known: true}, "none"
	for _, loss := range r.Losses() {
		if loss.Object == object {
			stated, statement = loss, plan.Question{Losses: []policy.Loss{loss}}.Sentences()[0]
		}
	}
	sync, _ := completed(r, plan.StepSync)
	lost := v.acknowledged(func(o Order) bool {
		if object == "uploads" && strings.Contains(sync.Evidence, "may still lack the files written at "+o.File) {
			return false // judgeMorning checks that they follow
		}
		return o.Began.Before(r.Promoting) && lackingAfter(r, places)(o.ID) && !v.givenUp(places, o, r.Started)
	})
	if len(lost) > 0 && !covers(stated, lost) {
		v.report(LossRun, r.ID+object, r.Moved, "%s %s states the loss of %s as %q, but %s lacks %s", r.Kind, r.ID, object, statement, r.To, describe(lost))
	}
}

// covers reports whether a stated loss includes some lost orders.
func covers(stated policy.Loss, lost []Order) bool {
	first, last := lost[0], lost[len(lost)-1]
	if stated.Known && (stated.AtMost == 0 || last.Began.Sub(first.Ended) > stated.AtMost) {
		return false
	}
	bounded := !stated.Failed.IsZero() && !last.Began.After(stated.Failed) // its condition holds
	if bounded && last.Began.Sub(first.Ended) > stated.AtMost {
		return false
	}
	return !first.Ended.Before(stated.Since)
}
