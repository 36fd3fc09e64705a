package plan

import (
	"fmt"

	"github.com/scloudstack/pharos/policy/words"
)

// Option is a command that changes a run in its current state.
type Option struct {
	Command string
	Effect  string
}

// Options returns the commands that an operator can give now. The first command continues the run.
func (r *Run) Options() []Option {
	if r.Drill != nil {
		return r.drillOptions()
	}
	var list []Option
	add := func(c Command, command, effect string) {
		if r.Permits(c) == nil {
			list = append(list, Option{command, effect})
		}
	}
	if r.Question != nil {
		list = append(list, Option{"pharos plan resume " + r.ID, "answer the question"})
	}
	add(Command{Action: "resume"}, "pharos plan resume "+r.ID, "check again, after a repair")
	if r.Problem == "" && r.Question == nil {
		return list // the run makes progress
	}
	if r.State == RollingBack {
		return append(list, Option{r.withoutSource(), "complete the move instead, if the source is lost"})
	}
	without := "this condition"
	if len(r.Awaits) > 0 {
		without = "waiting for " + NamePlans(r.Awaits)
	}
	add(Command{Action: "skip"}, "pharos plan resume "+r.ID+" --skip", "continue without "+without)
	if r.Step == StepProtect {
		add(Command{Action: "abort"}, "pharos plan abort "+r.ID, "end the run without these copies")
		return list
	}
	add(Command{Action: "abort"}, "pharos plan abort "+r.ID, "undo all steps")
	hasData := len(r.Databases)+len(r.Restores) > 0
	haltedInPromote := r.Step == StepPromote && (r.State == Paused || r.Database != "")
	halfPromoted := haltedInPromote && hasData
	startsAfterPromotion := r.Step == StepStart && r.promoted()
	pastPromotion := startsAfterPromotion || r.Step == StepVerify || r.Step == StepRedirect
	moved := pastPromotion || halfPromoted
	if moved && !r.State.Final() {
		effect := "move everything back"
		if hasData {
			effect = fmt.Sprintf("return, without the changes made at %s since the promotion", r.To)
		}
		list = append(list, Option{r.back(), effect})
	}
	if len(list) == 0 && !r.State.Final() { // the promotion can be neither undone nor skipped
		list = append(list, Option{"pharos status", "show the failures that delay the run"})
	}
	return list
}

// alternatives returns the end of the message that refuses a command.
func (r *Run) alternatives() string {
	if text := r.optionsText(); text != "" {
		return ". " + text
	}
	return ". To see its steps: pharos plan status " + r.ID
}

// optionsText returns a sentence for each option, without the last period.
func (r *Run) optionsText() string {
	return words.Clauses(". ", words.Each(r.Options(), func(o Option) string { return fmt.Sprintf("To %s: %s", o.Effect, o.Command) })...)
}
