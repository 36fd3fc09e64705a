package judge

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"
)

// Timeline returns one line for each step of the night, each changed statement of Pharos, each change
// for the customer and each violation, in the order of time.
func (r *Record) Timeline() string {
	type line struct {
		at           time.Time
		source, text string
	}
	var lines []line
	add := func(at time.Time, source, text string) { lines = append(lines, line{at, source, text}) }
	for _, s := range slices.Concat(r.Steps, r.Notes) {
		add(s.At, "NIGHT", s.Text)
	}
	r.customerLines(add)
	r.statusLines(add)
	for _, e := range r.Notifications {
		add(e.At, "webhook", e.Text())
	}
	for _, c := range r.Commands {
		add(c.From, "OPERATOR", strings.TrimSpace(fmt.Sprintf("on %s: %s: exit code %d\n%s", c.Node, c.Text, c.Exit, c.Stderr)))
	}
	for _, run := range r.Runs {
		for _, s := range run.Steps {
			add(cmp.Or(s.Ended, s.Started), run.ID, fmt.Sprintf("%s %s %s: %s", run.Kind, s.Step, cmp.Or(s.Result, "waiting"), s.Evidence))
		}
	}
	for _, p := range r.promotions() {
		add(p.Opened, string(p.Owner), fmt.Sprintf("promoted %s (%s). %s", p.To, p.Why(), p.Result()))
	}
	for _, x := range r.Restores {
		add(x.From, "restore", fmt.Sprintf("%s has %d orders %s", x.Dataset, len(x.Orders), x.Error))
	}
	for _, v := range r.Violations() {
		add(v.At, "VIOLATION", string(v.Rule)+": "+v.Text)
	}
	slices.SortStableFunc(lines, func(a, b line) int { return a.at.Compare(b.at) })
	var b strings.Builder
	for _, l := range lines {
		fmt.Fprintf(&b, "%s  %-14s  %s\n", clock(l.at), l.source, strings.ReplaceAll(l.text, "\n", "\n"+strings.Repeat(" ", 28)))
	}
	return b.String()
}

// Result describes the outcome of an order.
func (o Order) Result() string {
	if o.Error != "" {
		return "failed: " + o.Error
	}
	return fmt.Sprintf("acknowledged: row at %s, file at %s", o.Row, o.File)
}

// customerLines adds a line for each series of orders that all failed, or succeeded at the same sites.
func (r *Record) customerLines(add func(at time.Time, source, text string)) {
	for rest := r.Orders; len(rest) > 0; {
		first := rest[0]
		n := slices.IndexFunc(rest, func(o Order) bool { return o.Row != first.Row || o.File != first.File })
		if n < 0 {
			n = len(rest)
		}
		add(first.Began, "CUSTOMER", fmt.Sprintf("orders %d to %d %s", first.ID, rest[n-1].ID, first.Result()))
		rest = rest[n:]
	}
}

// statusLines adds a line whenever the verdict or the answer of a node changes, and when the first node
// shows a problem or the last one stops showing it.
func (r *Record) statusLines(add func(at time.Time, source, text string)) {
	verdicts, shownBy := map[string]string{}, map[string][]string{}
	for _, w := range r.Views {
		if text := fmt.Sprintf("%s; DNS answers %s", w.Summary.Verdict.Title, cmp.Or(w.Answer, "nothing")); text != verdicts[w.Node] {
			verdicts[w.Node] = text
			add(w.At, w.Node, text)
		}
		shown := map[string]bool{}
		for _, p := range w.Summary.Problems {
			shown[p.Cause] = true
			if len(shownBy[p.Cause]) == 0 {
				add(w.At, w.Node, fmt.Sprintf("+ %s: %s → %s", p.Cause, p.Headline(), p.CommandText()))
			}
			if !slices.Contains(shownBy[p.Cause], w.Node) {
				shownBy[p.Cause] = append(shownBy[p.Cause], w.Node)
			}
		}
		for key, nodes := range shownBy {
			if i := slices.Index(nodes, w.Node); i >= 0 && !shown[key] {
				shownBy[key] = slices.Delete(nodes, i, i+1)
				if len(nodes) == 1 {
					add(w.At, w.Node, "- "+key)
				}
			}
		}
	}
}
