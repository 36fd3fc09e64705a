package plan

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

// GroupRun has the runs that an operator follows, confirms and aborts together: those that one command has started for
// a group, or a single run as a group of one. It is not stored: it follows from their records.
type GroupRun struct {
	ID string `json:"id"`
	// Request is that of the single run, or that of the group, whose name is in Plan.
	Request
	Author  string    `json:"author"`
	State   State     `json:"state"`
	Started time.Time `json:"started"`
	Ended   time.Time `json:"ended,omitzero"`
	Runs    []Run     `json:"runs"`              // each follows the plans in its key after
	Missing []string  `json:"missing,omitempty"` // plans whose record this node lacks
	// Settled reports that no run continues without an operator, or without a site that is lost. Only FindGroupRun sets it.
	Settled bool `json:"settled,omitzero"`
}

// GroupRuns returns the runs of groups among runs, in the order of their first run.
func GroupRuns(runs []Run) (list []GroupRun) {
	index := map[string]int{}
	for _, r := range runs {
		if r.Group == nil {
			continue
		}
		if _, known := index[r.Group.ID]; !known {
			index[r.Group.ID], list = len(list), append(list, GroupRun{ID: r.Group.ID, Request: r.Request, Author: r.Author, Started: r.Started})
		}
		g := &list[index[r.Group.ID]]
		g.Runs = append(g.Runs, r)
	}
	for i := range list {
		list[i].complete()
	}
	return list
}

// FindGroupRun returns the run of a group with this ID, or the last run of a group with this name. For the ID of any
// other run, also of one in a group, it returns a group of one.
func FindGroupRun(runs []Run, name string) (GroupRun, bool) {
	for _, g := range slices.Backward(append(words.Each(runs, GroupOf), GroupRuns(runs)...)) {
		if g.ID == name || g.Single() == nil && g.Plan == name {
			g.Settled = g.settled(runs)
			return g, true
		}
	}
	return GroupRun{}, false
}

// GroupOf returns a run as a group of one.
func GroupOf(r Run) GroupRun {
	return GroupRun{ID: r.ID, Request: r.Request, Author: r.Author, State: r.State, Started: r.Started, Ended: r.Ended, Runs: []Run{r}}
}

// Single returns the run of a group of one; nil if the runs are those of a group of plans.
func (g GroupRun) Single() *Run {
	if len(g.Runs) != 1 || g.Runs[0].ID != g.ID {
		return nil
	}
	return &g.Runs[0]
}

// complete derives the other fields from Runs.
func (g *GroupRun) complete() {
	group := g.Runs[0].Group
	g.Plan, g.Missing = group.Name, slices.Clone(group.Plans)
	slices.SortStableFunc(g.Runs, func(a, b Run) int { return slices.Index(group.Plans, a.Plan) - slices.Index(group.Plans, b.Plan) })
	var states []State
	for _, r := range g.Runs {
		g.Missing = slices.DeleteFunc(g.Missing, func(name string) bool { return name == r.Plan })
		g.At, g.AsOf, states = cmp.Or(g.At, r.At), cmp.Or(g.AsOf, r.AsOf), append(states, r.State)
		if r.Ended.After(g.Ended) {
			g.Ended = r.Ended
		}
	}
	has := func(s State) bool { return slices.Contains(states, s) }
	open := []State{Paused, RollingBack, Running, Requested}
	switch i := slices.IndexFunc(open, has); {
	case i >= 0:
		g.State, g.Ended = open[i], time.Time{}
	case len(words.Unique(states)) == 1 && len(g.Missing) == 0:
		g.State = states[0]
	case slices.ContainsFunc(g.Runs, func(r Run) bool { return !r.Promoting.IsZero() || r.promoted() }):
		g.State = Partial
	case has(Replaced):
		g.State = Replaced
	case has(Rejected):
		g.State = Rejected
	default:
		g.State = RolledBack
	}
}

// Size returns the number of its plans.
func (g GroupRun) Size() int { return len(g.Runs) + len(g.Missing) }

// Count returns the number of runs that match.
func (g GroupRun) Count(match func(*Run) bool) (n int) {
	for i := range g.Runs {
		if match(&g.Runs[i]) {
			n++
		}
	}
	return n
}

// Route returns a text such as "from city-a, city-b to remote".
func (g GroupRun) Route() string {
	var from, to []policy.SiteID
	for _, r := range g.Runs {
		from, to = append(from, r.From...), append(to, r.To)
	}
	return fmt.Sprintf("from %s to %s", words.Join(words.Unique(from), ", "), words.Join(words.Unique(to), ", "))
}

// Progress returns a text such as "12 of 50 plans have moved".
func (g GroupRun) Progress() string {
	moved := g.Count(func(r *Run) bool { return !r.Moved.IsZero() })
	return fmt.Sprintf("%d of %s %s moved", moved, words.Count(g.Size(), "plan"), words.Plural(moved, "has", "have"))
}

// settled returns the value of Settled. all has the runs of all plans.
func (g GroupRun) settled(all []Run) bool {
	settled := map[string]bool{}
	var is func(r *Run) bool
	is = func(r *Run) bool {
		if s, known := settled[r.ID]; known {
			return s
		}
		settled[r.ID] = false // records with a cycle must not hang the caller
		blocked := slices.ContainsFunc(r.Awaits, func(name string) bool {
			o, _ := r.predecessor(name, all)
			if o == nil || o.verified() {
				return false
			}
			rollsBack := r.Planned() && o.State.Final()
			return o.State == Paused || !rollsBack && is(o)
		})
		rests := r.State.Final() || r.State == Paused || r.AwaitsReturn()
		// One such run must not hold back the result of a whole group. A single run is followed further.
		heldUp := g.Single() == nil && (blocked || r.stuck(time.Now()))
		settled[r.ID] = rests || heldUp
		return settled[r.ID]
	}
	return g.Count(is) == len(g.Runs)
}

// WaitsInVain reports whether a run waits for another run of the group that has ended.
func (g GroupRun) WaitsInVain(r Run) bool {
	return slices.ContainsFunc(g.Runs, func(o Run) bool { return slices.Contains(r.Awaits, o.Plan) && o.State.Final() && !o.verified() })
}

// unconfirmed reports whether a run of a group has not ended, and no operator has confirmed its start.
func (r *Run) unconfirmed() bool {
	open := r.State == Running || r.State == Requested
	return r.Group != nil && open && r.Accepted().Group == ""
}

// Checking returns the plans whose first question is still to come. The question of the group is complete without them.
func (g GroupRun) Checking() []string {
	list := slices.Clone(g.Missing)
	for _, r := range g.Runs {
		if r.unconfirmed() && r.Question == nil {
			list = append(list, r.Plan)
		}
	}
	return list
}

// PlanQuestion is the question of one run of a group.
type PlanQuestion struct {
	Run      string   `json:"run"`
	Plan     string   `json:"plan"`
	Question Question `json:"question"`
}

// Questions are asked and answered together.
type Questions []PlanQuestion

// Questions returns those that wait for an operator.
func (g GroupRun) Questions() (list Questions) {
	for _, r := range g.Runs {
		if r.Question != nil && !r.AwaitsOwner() {
			list = append(list, PlanQuestion{r.ID, r.Plan, *r.Question})
		}
	}
	return list
}

// Statements returns those of all questions.
func (all Questions) Statements() (list []Statement) {
	for _, q := range all {
		list = append(list, q.Question.Statements...)
	}
	return list
}

// Consequences is that of Question for all plans. Sentences that several plans have are not repeated.
func (all Questions) Consequences() []string {
	var others, losses Sentences
	var lost []policy.SiteID
	for _, q := range all {
		others.Add(q.Plan, Question{Warnings: q.Question.Warnings, Method: q.Question.Method}.Consequences()...)
		losses.Add(q.Plan, append(q.Question.lossTexts(), q.Question.timeGaps()...)...)
		lost = append(lost, q.Question.Lost...)
	}
	list := others.List(len(all))
	if n := len(losses.all); n > 0 {
		list = slices.Concat(list, []string{"Data loss of " + words.Count(n, "plan") + ":"}, losses.List(0))
	}
	return append(list, Question{Lost: words.Unique(lost)}.effects()...)
}

// Consequences returns the text of the group's question, without its statements; nil if no run asks.
func (g GroupRun) Consequences() (list []string) {
	asked := g.Questions()
	if len(asked) == 0 {
		return nil
	}
	if r := g.Single(); r != nil {
		return r.Question.Consequences()
	}
	var obstacles Sentences
	var starting []string
	for _, r := range g.Runs {
		i := slices.IndexFunc(asked, func(q PlanQuestion) bool { return q.Run == r.ID })
		if i >= 0 && r.unconfirmed() {
			starting = append(starting, r.Plan)
			asked[i].Question.Warnings = slices.Concat(asked[i].Question.Warnings, g.ignoredBy(r.Request))
		}
		if r.State == Rejected {
			obstacles.Add(r.Plan, "Left out: "+r.Problem)
		} else if r.State == Requested && r.Problem != "" {
			obstacles.Add(r.Plan, "Obstacle: "+r.Problem)
		}
	}
	if len(starting) > 0 {
		list = append([]string{fmt.Sprintf("%s It moves %s %s: %s.", g.requestText(), words.Count(len(starting), "plan"), g.Route(), strings.Join(starting, ", "))}, obstacles.List(0)...)
		list = append(list, Question{Warnings: g.Runs[0].Group.Warnings}.Consequences()...)
	}
	return append(list, asked.Consequences()...)
}

// QuestionLines returns the whole question as operators read it, with the state of its approvals.
func (g GroupRun) QuestionLines() []string {
	return append(QuestionLines(g.Consequences(), g.Questions().Statements()), g.Prompt()...)
}

// Prompt returns the sentences that follow the question. The obstacles of a group are among its consequences.
func (g GroupRun) Prompt() (lines []string) {
	if r := g.Single(); r != nil && r.State == Requested && r.Problem != "" {
		lines = append(lines, "Obstacle: "+words.Briefs(r.Messages()))
	}
	if text := g.LeastApproved().ApprovalText(); text != "" {
		lines = append(lines, text+".")
	}
	return lines
}

// Objects names the data or the services of a single run, or counts the plans of a group.
func (g GroupRun) Objects() string {
	if r := g.Single(); r != nil {
		return r.Objects()
	}
	return words.Count(g.Size(), "plan")
}

func (g GroupRun) requestText() string {
	return fmt.Sprintf("%s has requested: %s.", g.Author, g.command())
}

// LeastApproved returns the run that lacks the most approvals, or the first run.
func (g GroupRun) LeastApproved() *Run {
	least := slices.MaxFunc(g.Runs, func(a, b Run) int { return a.MissingApprovals() - b.MissingApprovals() })
	return &least
}

// GroupCommand changes all runs of a group that permit it.
type GroupCommand struct {
	Action string `json:"action" enum:"resume,skip,abort,confirm" doc:"skip is only for a single run"`
	Reason string `json:"reason,omitempty" maxLength:"500"`
	// Questions are those that the operator has seen. Action confirms them, or aborts their runs and those that are not confirmed yet.
	Questions     Questions `json:"questions,omitempty" doc:"the question of each run that the action answers"`
	SkipApprovals bool      `json:"skip_approvals,omitzero" doc:"confirm alone in a plan with approvals; needs the role admin"`
}

// Commands returns a command for each run that c concerns, without its author. A confirmation is refused as a whole if any
// run asks for more by now. Its errors wrap ErrConflict.
func (g GroupRun) Commands(c GroupCommand) (list []Command, err error) {
	if g.Single() == nil && c.Action == "skip" {
		return nil, refuse(ErrConflict, "a skip needs the run of one plan: see pharos plan status %s", g.ID)
	}
	for _, r := range g.Runs {
		one := Command{Run: r.ID, Action: c.Action, Reason: c.Reason}
		if i := slices.IndexFunc(c.Questions, func(q PlanQuestion) bool { return q.Run == r.ID }); i >= 0 {
			one.Question = &c.Questions[i].Question
			one.SkipApprovals = c.SkipApprovals && one.Question.Terms != nil
		}
		if g.Single() != nil && one.Question == nil && len(c.Questions) > 0 { // an answer must not become a plain abort
			return nil, refuse(ErrConflict, "found an answer for run %s, expected one for %s", c.Questions[0].Run, g.ID)
		}
		if g.Single() != nil { // Runner.Command decides: it also continues a run that is not paused, if its owner is lost
			return []Command{one}, nil
		}
		if r.Question == nil { // another operator has answered it
			one.Question, one.SkipApprovals = nil, false
		}
		refused := r.Permits(one)
		switch {
		case one.Question != nil && refused != nil:
			return nil, refuse(ErrConflict, "%v", refused)
		case one.Question == nil && len(c.Questions) > 0 && !r.unconfirmed():
		case c.Action == "abort" && r.Step == StepProtect: // it has moved, and its copies are needed
		case refused == nil:
			list = append(list, one)
		}
	}
	switch {
	case g.State.Final():
		return nil, refuse(ErrConflict, "run %s has ended: %s", g.ID, g.State)
	case len(list) == 0:
		return nil, refuse(ErrConflict, "no run of %s permits the command %s: see pharos plan status %[1]s", g.ID, c.Action)
	}
	return list, nil
}

// Permits returns an error if an action without a question has no effect on any of the runs.
func (g GroupRun) Permits(action string) error {
	commands, err := g.Commands(GroupCommand{Action: action})
	if err != nil || g.Single() == nil {
		return err
	}
	return g.Single().Permits(commands[0])
}

// alarm returns one alarm for the runs that wait for the confirmation of their group, and whether there are any.
func (g GroupRun) alarm() (policy.AlarmStatus, bool) {
	a := policy.AlarmStatus{
		Code: policy.AlarmRunWaiting, Severity: policy.Warning, Cause: "plan/run/" + g.ID, Shared: true, Since: g.Started,
		Title:   fmt.Sprintf("%s %s waits for a confirmation", g.Verb(), g.ID),
		Command: "pharos plan resume " + g.ID,
	}
	if r := g.LeastApproved(); r.MissingApprovals() > 0 {
		r.ID, r.Question = g.ID, &Question{Terms: r.Question.Terms, Method: fmt.Sprintf("%s It moves %s %s.", g.requestText(), words.Count(g.Size(), "plan"), g.Route())}
		a = r.approvalAlarm(a)
	}
	return a, slices.ContainsFunc(g.Runs, func(r Run) bool { return r.unconfirmed() && r.Question != nil })
}
