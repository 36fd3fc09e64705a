package judge

import (
	"slices"
	"time"

	"github.com/scloudstack/pharos/internal/alert"
	"github.com/scloudstack/pharos/plan"
	"github.com/scloudstack/pharos/policy"
)

const (
	// detection is the time that Pharos has to notice an outage: failed health checks, votes, and the TTL.
	detection = 10 * time.Second
	// delivery is the time after which the webhook must have received a critical alarm.
	delivery = 15 * time.Second
)

// judgeUp checks that the customer could order while a node said that the shop is up.
func (v *verdict) judgeUp() {
	backoffs := v.resolverBackoffs()
	for _, outage := range v.outages() {
		if slices.ContainsFunc(v.Mistakes, func(m Mistake) bool { return m.overlaps(outage) }) {
			continue
		}
		views := slices.DeleteFunc(slices.Clone(v.Views), func(w View) bool { return !outage.contains(w.Asked) || !outage.contains(w.At) })
		views = slices.DeleteFunc(views, func(w View) bool { return w.Summary.Verdict.Up && v.waitsForResolver(w, backoffs) })
		rule := UpInOutage
		if slices.ContainsFunc(v.Runs, func(r plan.Run) bool { return r.Planned() && blocked(r).overlaps(outage) }) {
			rule = UpInRun
		}
		if rule == UpInRun && len(views) > 0 || long(views) {
			v.applied[rule]++
		}
		v.judgeVerdicts(rule, outage, views)
		v.judgeAlarm(rule, outage, views)
	}
}

// resolverBackoffs returns the times after a period in which no node responded. The resolver doubles its pause
// after each timeout, so it may ask again only when as much time has passed once more.
func (r *Record) resolverBackoffs() (list []Period) {
	var times []time.Time
	for _, w := range r.Views {
		times = append(times, w.At)
	}
	slices.SortFunc(times, time.Time.Compare)
	for i := 1; i < len(times); i++ {
		if silence := times[i].Sub(times[i-1]); silence >= detection {
			list = append(list, Period{times[i], times[i].Add(silence)})
		}
	}
	return list
}

// waitsForResolver reports whether a node answered in DNS again, while the newest order failed in a backoff of the resolver.
func (r *Record) waitsForResolver(w View, backoffs []Period) bool {
	if w.Answer == "" || !slices.ContainsFunc(backoffs, func(p Period) bool { return p.contains(w.At) }) {
		return false
	}
	for _, o := range slices.Backward(r.Orders) {
		if !o.Began.After(w.Asked) {
			return o.Unresolved || o.Error == "" // the latter ends the outage
		}
	}
	return false
}

// long reports whether nodes have shown their status for longer than they need to detect an outage.
func long(views []View) bool {
	return len(views) > 0 && views[len(views)-1].At.Sub(views[0].At) >= detection
}

// blocked returns the time in which a run may have blocked writes.
func blocked(r plan.Run) Period {
	switch {
	case r.Blocked.IsZero():
		return Period{}
	case !r.Moved.IsZero():
		return Period{r.Blocked, r.Moved}
	case !r.Ended.IsZero():
		return Period{r.Blocked, r.Ended}
	}
	return Period{r.Blocked, r.Blocked.Add(time.Hour)}
}

// judgeVerdicts checks the views during an outage. A node needs no time to detect the fence of a run
// that it shows itself.
func (v *verdict) judgeVerdicts(rule Rule, outage Period, views []View) {
	upSince := map[string]time.Time{}
	for _, w := range views {
		if !w.Summary.Verdict.Up {
			delete(upSince, w.Node)
			continue
		}
		if upSince[w.Node].IsZero() {
			upSince[w.Node] = w.At
		}
		fenced := slices.ContainsFunc(w.Runs, func(r plan.Run) bool {
			return r.Planned() && (r.Step == plan.StepSync || r.Step == plan.StepPromote) && r.State == plan.Running
		})
		const text = "%s says %q, but all orders failed %s"
		switch up := (Period{upSince[w.Node], w.Asked}); {
		case fenced && rule == UpInRun:
			v.report(rule, outage.String(), w.At, text, w.Node, w.Summary.Verdict.Title, outage)
		case up.length() >= detection:
			v.reportDelay(rule, outage.String(), w.At, Delay{up, detection}, text, w.Node, w.Summary.Verdict.Title, outage)
		}
	}
}

// judgeAlarm checks that a long outage had a critical alarm, and that the webhook received it.
func (v *verdict) judgeAlarm(rule Rule, outage Period, views []View) {
	if !long(views) {
		return // it was short, or no node was running
	}
	critical := slices.DeleteFunc(slices.Clone(views), func(w View) bool { return w.Summary.Verdict.Level != policy.Critical })
	if len(critical) == 0 {
		shown := Period{views[0].At, views[len(views)-1].At}
		v.reportDelay(rule, outage.String(), outage.To, Delay{shown, detection}, "no node had a critical alarm, but all orders failed %s", outage)
		return
	}
	first, last := critical[0], critical[len(critical)-1]
	due := first.At.Add(delivery)
	if first.Summary.Verdict.Cause == "" { // a planned run is shown at once, but becomes an alarm only if it lasts
		due = due.Add(detection)
	}
	sent := slices.ContainsFunc(v.Notifications, func(e alert.Event) bool {
		shown := slices.ContainsFunc(critical, func(w View) bool { return w.Summary.Verdict.Cause == e.Cause })
		// An alarm can precede the outage: on a full disk, the last page of a table still has room for some orders.
		inForce := e.At.After(outage.From) || !v.clearedBefore(e, due)
		return e.State == alert.Raised && shown && inForce
	})
	if !sent && !last.At.Before(due) {
		waited := Delay{Period{first.At, last.At}, due.Sub(first.At)}
		v.reportDelay(rule, outage.String(), last.At, waited, "the webhook did not receive %q, and all orders failed %s", first.Summary.Verdict.Title, outage)
	}
}

// clearedBefore reports whether the webhook was told before a time that a raised alarm had ended.
func (r *Record) clearedBefore(raised alert.Event, t time.Time) bool {
	return slices.ContainsFunc(r.Notifications, func(e alert.Event) bool {
		return e.State == alert.Cleared && e.Cause == raised.Cause && e.At.After(raised.At) && e.At.Before(t)
	})
}
