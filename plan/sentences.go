package plan

import (
	"fmt"
	"slices"
	"time"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

// This file has the sentences that the command line and the dashboard both show.

// Verb returns the kind of the run as operators know it: a failover in place is a restore.
func (r *Run) Verb() string { return verb(r.Request, r.From, r.To) }

// Verb is like Run.Verb.
func (f Forecast) Verb() string { return verb(f.Request, f.From, f.To) }

// Verb is like Run.Verb. A group is a restore only if all its runs are.
func (g GroupRun) Verb() string {
	return commonVerb(g.Request, words.Each(g.Runs, func(r Run) string { return r.Verb() }))
}

// Verb is like GroupRun.Verb.
func (g GroupForecast) Verb() string {
	return commonVerb(g.Request, words.Each(g.Plans, Forecast.Verb))
}

func commonVerb(q Request, verbs []string) string {
	if verbs = words.Unique(verbs); len(verbs) == 1 && verbs[0] != "" {
		return verbs[0]
	}
	return q.Verb()
}

func verb(q Request, from []policy.SiteID, to policy.SiteID) string {
	if slices.Contains(from, to) {
		return "restore"
	}
	return q.Verb()
}

// Notes are the facts, warnings and questions that precede a run, beside its obstacles.
type Notes struct {
	Facts     []string // sentences about the method and its time
	Warnings  []string // without the warnings of Questions
	Questions []Question
}

// Notes returns each fact, warning and question of a dry run once.
func (f Forecast) Notes() (n Notes) {
	var asked []string
	for _, s := range f.Steps {
		n.Warnings = append(n.Warnings, s.Now.Warnings...)
		q := s.Now.Question
		if q != nil && !slices.ContainsFunc(n.Questions, func(o Question) bool { return slices.Equal(o.Lines(), q.Lines()) }) {
			asked, n.Questions = append(asked, q.Warnings...), append(n.Questions, *q)
		}
	}
	n.Warnings = slices.DeleteFunc(words.Unique(n.Warnings), func(w string) bool { return slices.Contains(asked, w) })
	if f.Method != "" && len(n.Questions) == 0 { // a question has it too
		n.Facts = append(n.Facts, f.Method)
	}
	if f.Estimate != nil {
		n.Facts = append(n.Facts, f.Estimate.String())
	}
	return n
}

// Verdict returns the sentences that end a dry run: the outage to expect unless there are
// obstacles, and the need for approvals.
func (f Forecast) Verdict() (sentences []string) {
	if len(f.Obstacles) == 0 {
		text := "No obstacles." + words.Prefix(" ", f.Expectation())
		if f.RTO > 0 {
			text += " RTO goal: " + words.Exact(f.RTO) + "."
		}
		sentences = append(sentences, text)
	}
	if len(f.Obstacles) == 0 && len(f.Untried) > 0 {
		sentences = append(sentences, untriedText(f.Untried))
	}
	if f.Approvals > 0 {
		sentences = append(sentences, fmt.Sprintf("The run starts only after %d operators have confirmed it.", f.Approvals))
	}
	return sentences
}

// untriedText names the limit of a dry run for the datasets in Forecast.Untried; "" if there are none.
func untriedText(datasets []string) string {
	if len(datasets) == 0 {
		return ""
	}
	return "Not tested: whether stop and start of " + words.Some(datasets) + " work. They exist, but only a run executes them."
}

// Expectation describes the outage so far, or the outage that the run would cause. It is "" if
// neither is known.
func (f Forecast) Expectation() string {
	ttl, limit := fmt.Sprintf("up to %s of DNS TTL", words.Exact(f.TTL)), words.Exact(f.Outage)
	switch {
	case f.Database != "" && f.Kind == Failover:
		return ""
	case f.Database != "" && f.LastRun == "":
		return fmt.Sprintf("Writes are blocked until the promotion, or until a rollback after %s.", limit)
	case f.Database != "":
		return fmt.Sprintf("Writes were blocked for %s in %s.", OutageText(f.Outage), f.LastRun)
	case !f.Failed.IsZero():
		return fmt.Sprintf("Outage so far: %s.", OutageText(f.At.Sub(f.Failed)))
	case f.Dataset != "":
		return "" // only its users know whether the present data works
	case f.Kind == Failover, f.Unplanned:
		return fmt.Sprintf("Outage so far: unknown. An outage lasts until the end of the run, plus %s.", ttl)
	case f.Outage == 0:
		return "No outage expected."
	case f.LastRun == "" && f.Method != "": // rollback_after ends at the promotion, and the step start follows it
		return fmt.Sprintf("Expected outage: unknown before the first run, at most %s plus the step start and %s.", limit, ttl)
	case f.LastRun == "":
		return fmt.Sprintf("Expected outage: unknown before the first run, at most %s plus %s.", limit, ttl)
	}
	return fmt.Sprintf("Expected outage: %s as in %s, plus %s.", OutageText(f.Outage), f.LastRun, ttl)
}

// OutageText returns a duration with tenths of a second below one minute.
func OutageText(d time.Duration) string {
	if d < time.Minute {
		return d.Round(100 * time.Millisecond).String()
	}
	return words.Duration(d)
}

// AbortCaution returns the sentences that an operator must confirm before an abort; nil if that is
// a rollback.
func (r *Run) AbortCaution() []string {
	if r.Step != StepProtect || r.State.Final() {
		return nil
	}
	done := fmt.Sprintf("moved %s to %s", r.Objects(), r.To)
	if len(r.Elsewhere) > 0 { // a service is at another site
		done = fmt.Sprintf("put the data at %s in service", r.To)
	}
	list := []string{
		fmt.Sprintf("%s %s has %s, and can't be rolled back.", r.Verb(), r.ID, done),
		fmt.Sprintf("An abort ends it without the missing copies: data without a copy is lost if %s fails.", r.To),
	}
	if r.Planned() && !r.Compared() {
		list = append(list, "The former primary was not searched for writes that have passed the fence. A later promotion can replace its data.")
	}
	return list
}

// BlocksLater reports whether the run is yet to block the writes of a source that works.
func (r *Run) BlocksLater() bool {
	beforeFence := r.Blocked.IsZero() && r.position(r.Step) <= r.position(StepFence) && r.State != RollingBack
	sourceWorks := r.Planned() || r.inPlace()
	return beforeFence && len(r.Databases) > 0 && sourceWorks
}
