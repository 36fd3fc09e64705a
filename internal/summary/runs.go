package summary

import (
	"cmp"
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

	Step     string          `json:"step"`               // "step 3 of 8, fence"
	Problems []words.Message `json:"problems,omitempty"` // for which the step waits
	Asks     bool            `json:"asks,omitempty"`     // it waits for a confirmation
	Paused   bool            `json:"paused,omitempty"`
	Rescues  bool            `json:"rescues,omitempty"`  // it leaves a source that has failed
	Fenced   bool            `json:"fenced,omitempty"`   // it has begun to block writes
	Restores bool            `json:"restores,omitempty"` // it restores data from backups
	Undoes   bool            `json:"undoes,omitempty"`   // it is rolling back

	// Left is the time that the remaining steps took in the run Like, scaled to the size of the
	// restores. Like is "" if there was no such run.
	Left time.Duration `json:"left_ns,omitzero"`
	Like string        `json:"like,omitempty"`
}

// RunCause returns the cause of the alarms about a run.
func RunCause(id string) string { return "plan/run/" + id }

// raises reports whether a cause is that of the alarms about the run, or about a run of its group.
func (r ActiveRun) raises(cause string) bool {
	return cause == RunCause(r.ID) || slices.ContainsFunc(r.Members, func(id string) bool { return cause == RunCause(id) })
}

// moves reports whether the run moves a service, or a database that the service lacks or names.
func (r ActiveRun) moves(s Service) bool {
	uses := func(d *policy.DatabaseStatus) bool { return slices.Contains(r.Databases, d.Database) }
	names := s.follows != nil && slices.Contains(r.Databases, s.follows.Database)
	return slices.Contains(r.Services, s.Service) || slices.ContainsFunc(s.unwritable, uses) || names
}

// abandoned reports whether no node continues a run.
func (v *view) abandoned(r ActiveRun) bool { return slices.Contains(v.stopped, RunCause(r.ID)) }

// runCard returns the card of a run.
func (s *screen) runCard(r ActiveRun) Card {
	c := Card{Cause: RunCause(r.ID), Run: r.ID, Level: policy.Warning, Since: r.Started, Title: r.Title + ": " + r.Step}
	covered := s.cover(&c)
	problem, remedy := stepProblem(r.Problems)
	problem = after(either(r.Paused || r.Undoes || s.abandoned(r), "Reason: ", "Waiting: "), problem, ".")
	resume := "pharos plan resume " + r.ID
	var state string
	switch {
	case r.Asks:
		c.Title, c.Command, problem = r.Title+" waits for a confirmation", resume, ""
		state = "It does not continue until an operator answers. The command asks; Ctrl-C there means no."
	case s.abandoned(r):
		c.Title, c.Command = r.Title+" has stopped in "+r.Step, resume
		state = "No node at its target can continue it. The command continues it on this node."
	case r.Paused:
		c.Title, c.Command = r.Title+" is paused in "+r.Step, resume
		state = words.Sentence(cmp.Or(remedy, "repair that")) + " The command continues the run, or shows how to undo it."
	case remedy != "": // it matters more than the progress
		state = words.Sentence(remedy)
	default:
		c.Command, state = "pharos plan status "+r.ID+" --watch", r.timeLeft()
	}
	if r.Undoes && !r.Asks && !s.abandoned(r) {
		c.Title = r.Title + " is being undone"
	}
	if i := slices.IndexFunc(covered, func(p Problem) bool { return p.Code == policy.AlarmRunStuck }); i >= 0 {
		c.Title, c.Command = r.Title+" can't be undone", covered[i].Command
		state, remedy = covered[i].Advice, covered[i].Advice
	}
	effect := s.runEffect(&c, r, covered)
	c.Lines = fit(c, sentence{effect, true}, sentence{problem, true}, sentence{state, c.Command == resume || remedy != ""})
	return c
}

// stepProblem returns the reasons for which a step waits as one line, without raw errors, and
// the first remedy.
func stepProblem(reasons []words.Message) (problem, remedy string) {
	const most = 3
	var texts []string
	for _, m := range reasons {
		texts, remedy = append(texts, cmp.Or(m.Text, "the step has an error")), cmp.Or(remedy, m.Remedy)
	}
	if texts = words.Unique(texts); len(texts) > most {
		texts = append(texts[:most], fmt.Sprintf("%d more", len(texts)-most))
	}
	return strings.Join(texts, "; "), remedy
}

// timeLeft returns the estimate of the run as a sentence, with its basis.
func (r ActiveRun) timeLeft() string {
	left := words.Duration(max(r.Left, time.Second))
	switch {
	case r.Undoes:
		return ""
	case r.Like == "":
		return "Time left: unknown, because no run like it has ended before."
	case r.Left == 0:
		return fmt.Sprintf("Time left: unknown. It is slower than %s was.", r.Like)
	case r.Restores:
		return fmt.Sprintf("Time left: about %s for this amount of data, at the speed of %s.", left, r.Like)
	}
	return fmt.Sprintf("Time left: about %s, if it has no more changes to copy than %s had.", left, r.Like)
}

// runEffect returns the state of the services that a run moves. covered are the problems that its
// card stands for.
func (s *screen) runEffect(c *Card, r ActiveRun, covered []Problem) string {
	if i := slices.IndexFunc(covered, s.isOutage); i >= 0 {
		return covered[i].Title + words.Prefix(" since ", s.clock(covered[i].Since)) + "."
	}
	var blocked []string
	for _, v := range s.services {
		if v.BlockedBy != "" && r.raises(RunCause(v.BlockedBy)) {
			blocked = append(blocked, string(v.Service))
		}
	}
	if len(blocked) == 0 {
		return ""
	}
	c.Level = policy.Critical
	return fmt.Sprintf("It blocks the writes of %s.", shorten(blocked))
}

// runCommand returns the command for the problems that the card of a run stands for. The card
// itself has none while it shows a remedy.
func (c Card) runCommand() string { return cmp.Or(c.Command, "pharos plan status "+c.Run) }
