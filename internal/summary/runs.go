package summary

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

// ActiveRun is a run of a plan, or of a group, that has not moved its services yet.
type ActiveRun struct {
	ID        string             `json:"id"`
	Members   []string           `json:"members,omitempty"` // IDs of the runs of a group
	Title     string             `json:"title"`             // "Failover of shop to remote"
	Services  []policy.ServiceID `json:"services,omitempty"`
	Databases []string           `json:"databases,omitempty"`
	To        policy.SiteID      `json:"to"`
	Started   time.Time          `json:"started"`

	Step    string `json:"step"`              // "step 3 of 8, fence"
	Problem string `json:"problem,omitempty"` // for which the step waits; "" if there is none
	Asks    bool   `json:"asks,omitempty"`    // it waits for a confirmation
	Paused  bool   `json:"paused,omitempty"`
	Rescues bool   `json:"rescues,omitempty"` // it leaves a source that has failed
	Fenced  bool   `json:"fenced,omitempty"`  // it has begun to block writes
	Undoes  bool   `json:"undoes,omitempty"`  // it is rolling back

	// Left is the time that the remaining steps took in the run Like. Like is "" if there was no such run.
	Left time.Duration `json:"left_ns,omitzero"`
	Like string        `json:"like,omitempty"`
}

// RunCause returns the cause of the alarms about a run.
func RunCause(id string) string { return "plan/run/" + id }

// runCard returns the card of a run. It stands for the alarms of the run, and for the outage that the
// run ends: the command that starts a run must not be suggested again.
func (s *screen) runCard(r ActiveRun) Card {
	c := Card{Cause: RunCause(r.ID), Run: r.ID, Level: policy.Warning, Since: r.Started, Command: "pharos plan status " + r.ID + " --watch"}
	c.Title = r.Title + ": " + r.Step
	var state string
	abandoned := s.hasAlarm(policy.AlarmRunAbandoned, c.Cause)
	switch {
	case r.Asks:
		c.Title, c.Command = r.Title+" waits for a confirmation", "pharos plan resume "+r.ID
		state = "It does not continue until an operator answers. The command shows the question."
	case abandoned:
		c.Title, c.Command = r.Title+" has stopped in "+r.Step, "pharos plan resume "+r.ID
		state = "No node at its target can continue it. The command continues it on this node."
	case r.Paused:
		c.Title, c.Command = r.Title+" is paused in "+r.Step, "pharos plan status "+r.ID
		state = "Repair that. The command shows how to continue or to undo the run."
	case r.Undoes:
		c.Title = r.Title + " is being undone"
	case r.Like == "":
		state = "Time left: unknown, because no run like it has ended before."
	case r.Left > 0:
		state = fmt.Sprintf("Time left: about %s, as in %s.", words.Duration(max(r.Left, time.Second)), r.Like)
	default:
		state = fmt.Sprintf("Time left: unknown. It takes longer than %s did.", r.Like)
	}
	// Only then does the run cause or end the trouble of its services. Its fence can fail their health checks.
	goesOn := !abandoned && !r.Undoes && s.siteState(*s.site(r.To)) != Unreachable
	explains := goesOn && (r.Rescues || r.Fenced && s.decides())
	s.cover(&c, func(p Problem) bool {
		own := p.Cause == c.Cause || slices.ContainsFunc(r.Members, func(id string) bool { return p.Cause == RunCause(id) })
		ofData := slices.ContainsFunc(r.Databases, p.isAbout) && (p.Severity != policy.Critical || explains && p.Code == policy.AlarmPrimaryDown)
		stays := func(i Item) bool { return !slices.Contains(r.Services, policy.ServiceID(i.Name)) }
		return own || goesOn && (ofData || p.Code == policy.AlarmNoRedundancy && !slices.ContainsFunc(p.Items, stays))
	})
	effect := s.runEffect(&c, r, explains)
	if r.Asks {
		r.Problem = ""
	}
	c.Lines = fit(c, sentence{effect, true}, sentence{firstClause(r.Problem), true}, sentence{state, true})
	return c
}

// runEffect returns the state of the services that a run moves. If they are all that is down, the card stands for their outage,
// unless the run does not explain it: an operator then needs the command of the outage.
func (s *screen) runEffect(c *Card, r ActiveRun, explains bool) string {
	moves := func(v Service) bool {
		uses := func(d *policy.DatabaseStatus) bool { return slices.Contains(r.Databases, d.Database) }
		return slices.Contains(r.Services, v.Service) || slices.ContainsFunc(v.unwritable, uses) || v.follows != nil && slices.Contains(r.Databases, v.follows.Database)
	}
	var blocked []string
	for _, v := range s.services {
		if v.BlockedBy != "" && (v.BlockedBy == r.ID || slices.Contains(r.Members, v.BlockedBy)) {
			blocked = append(blocked, string(v.Service))
		}
	}
	if p := s.find(policy.AlarmServiceDown); p != nil && explains && !slices.ContainsFunc(s.down, func(v Service) bool { return !moves(v) }) {
		s.cover(c, func(o Problem) bool { return o.Cause == p.Cause || s.partOfOutage(o, r.Databases) })
		return p.Title + words.Prefix(" since ", clockTime(p.Since)) + "."
	}
	if len(blocked) > 0 {
		c.Level = policy.Critical
		return fmt.Sprintf("It blocks the writes of %s.", shorten(blocked))
	}
	return ""
}

// hasAlarm reports whether a problem, or an effect of a problem, has a code and a cause.
func (s *screen) hasAlarm(code policy.AlarmCode, cause string) bool {
	return slices.ContainsFunc(s.Problems, func(p Problem) bool {
		return p.Code == code && p.Cause == cause || slices.ContainsFunc(p.Effects, func(e Effect) bool { return e.Code == code && e.Cause == cause })
	})
}

// firstClause returns the first statement of a text as a sentence, without raw errors and commands; "" if there is none.
// It only affects the layout: the details have the whole text.
func firstClause(text string) string {
	own, _ := policy.CutError(text, "")
	for _, end := range []string{"; ", ". ", ": see pharos ", ": run ", ": repair ", ", then run "} {
		own, _, _ = strings.Cut(own, end)
	}
	return after("", strings.TrimSuffix(own, "."), ".")
}
