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

// Question asks an operator for a confirmation.
type Question struct {
	Losses     []policy.Loss   `json:"losses,omitempty"`     // of each database and dataset
	Lost       []policy.SiteID `json:"lost,omitempty"`       // sites that the run declares lost
	Statements []Statement     `json:"statements,omitempty"` // that the run can't check
	// Warnings are shown with the question. A confirmation does not depend on them.
	Warnings []string `json:"warnings,omitempty"`
	// Method is that of the run, and is shown with the question too.
	Method string `json:"method,omitempty"`
	// Group is the ID of the run of a group, whose start needs a confirmation even if the question has no other part.
	Group string `json:"group,omitzero"`
	// Terms is nil if one confirmation is enough.
	Terms *Terms `json:"terms,omitempty"`
}

// Confirmation is an answer to a question.
type Confirmation struct {
	Question
	Author string    `json:"author"`
	At     time.Time `json:"at"`
	// Bypass describes the use of --break-glass approvals; "" if it was not used.
	Bypass string `json:"bypass,omitempty"`
}

// Instance is an object of a plan at one site, such as the server of a database.
type Instance struct {
	Object string        `json:"object"`
	Site   policy.SiteID `json:"site"`
}

func (i Instance) String() string { return fmt.Sprintf("%s at %s", i.Object, i.Site) }

// Statement says that an instance accepts no writes. Its other fields help the operator to find
// out whether that is true; a confirmation does not depend on them.
type Statement struct {
	Instance
	Role  string    `json:"role,omitempty"`  // the last known role; "" if there is none
	Fault string    `json:"fault,omitempty"` // why the state is unknown; "" if no fault was measured
	Since time.Time `json:"since,omitzero"`  // start of the fault
	// Answer has the error of a server that runs, and the way to stop it; "" if there was no answer.
	Answer string `json:"answer,omitempty"`
	// Reopens is the run whose rollback may open the server again; "" if there is none.
	Reopens string `json:"reopens,omitempty"`
}

// String returns a text such as "orders at city-a accepts no writes (primary, unreachable since 03:12:08)".
func (s Statement) String() string {
	var state []string
	if s.Role != "" {
		state = append(state, s.Role)
	}
	if s.Answer != "" {
		state = append(state, "but the server runs and answers: "+s.Answer)
	} else if s.Fault != "" {
		state = append(state, s.Fault+" since "+timeOfDay(s.Since))
	}
	if s.Reopens != "" {
		state = append(state, "the server must be stopped: a node there can lift the fence of "+s.Reopens)
	}
	if len(state) == 0 {
		return fmt.Sprintf("%s accepts no writes", s.Instance)
	}
	return fmt.Sprintf("%s accepts no writes (%s)", s.Instance, words.Join(state, ", "))
}

func timeOfDay(t time.Time) string { return t.UTC().Format(time.TimeOnly) }

// StatementsIntro precedes the statements of a question.
const StatementsIntro = "Pharos cannot check the following. Confirm it by phone or on site:"

// QuestionLines returns a question as operators read it: its consequences, and then its numbered
// statements.
func QuestionLines(consequences []string, statements []Statement) []string {
	lines := slices.Clone(consequences)
	if len(statements) > 0 {
		lines = append(lines, StatementsIntro)
	}
	for i, s := range statements {
		lines = append(lines, fmt.Sprintf("  %d. %s", i+1, words.OneLine(s.String())))
	}
	return lines
}

// Lines returns the QuestionLines of the question of one run.
func (q Question) Lines() []string { return QuestionLines(q.Consequences(), q.Statements) }

// Consequences returns a sentence for each warning, for each loss of data, and for the sites that are declared lost.
func (q Question) Consequences() []string {
	list := words.Each(q.Warnings, func(w string) string { return "Warning: " + w })
	if q.Method != "" {
		list = append(list, q.Method)
	}
	losses := words.Each(q.lossTexts(), func(text string) string { return "Data loss: " + text })
	return slices.Concat(list, losses, q.timeGaps(), q.effects(), q.membership())
}

// lossTexts describes each loss of data. All restored objects share one text.
func (q Question) lossTexts() (list []string) {
	var restored []string
	for _, l := range q.Losses {
		if after := restoredUntil(l); after != "" {
			restored = append(restored, l.Object+" "+after)
		} else {
			list = append(list, lossText(l))
		}
	}
	if len(restored) > 0 {
		list = append(list, strings.Join(restored, "; ")+". The present data is kept beside the restored one.")
	}
	return list
}

// timeGaps compares the restored files with the first restored database. All databases get the same time.
func (q Question) timeGaps() (list []string) {
	i := slices.IndexFunc(q.Losses, func(l policy.Loss) bool {
		return l.Condition == policy.LossEarlierTime || l.Condition == policy.LossEndOfLog
	})
	for _, files := range q.Losses {
		if i < 0 || files.Condition != policy.LossEarlierPoint && files.Condition != policy.LossLastPoint {
			continue
		}
		switch gap := q.Losses[i].Since.Sub(files.Since).Round(time.Second); {
		case gap > 0:
			list = append(list, fmt.Sprintf("%s is %s older than %s, whose rows can name files that are missing.", files.Object, words.Exact(gap), q.Losses[i].Object))
		case gap < 0:
			list = append(list, fmt.Sprintf("%s is %s newer than %s.", files.Object, words.Exact(-gap), q.Losses[i].Object))
		}
	}
	return list
}

// restoredUntil describes the end of restored data, such as "after 09:55:00"; "" for the loss of a copy.
func restoredUntil(l policy.Loss) string {
	reason, restored := map[policy.LossCondition]string{
		policy.LossEarlierTime:  "",
		policy.LossEarlierPoint: " (its last recovery point before that time)",
		policy.LossEndOfLog:     " (the end of the stored log)",
		policy.LossLastPoint:    " (its last recovery point)",
	}[l.Condition]
	if !restored {
		return ""
	}
	end := timeOfDay(l.Since)
	if l.OtherDay {
		end = l.Since.UTC().Format(time.DateTime)
	}
	if l.Hours > 0 {
		reason += ", which gives up about " + words.Count(l.Hours, "hour")
	}
	if !l.Failed.IsZero() {
		reason += fmt.Sprintf(", at most %s if the source accepted no writes after %s%s", l.AtMost, timeOfDay(l.Failed), GoalText("RPO", l.AtMost, l.Goal))
	}
	return "after " + end + reason
}

// Sentences returns all parts of the question, for a record of its confirmation.
func (q Question) Sentences() []string {
	var request []string
	if q.Terms != nil {
		request = []string{q.Method}
	}
	return slices.Concat(request, words.Each(q.Losses, lossText), q.effects(), words.Each(q.Statements, Statement.String), q.membership())
}

func (q Question) membership() []string {
	if q.Group == "" {
		return nil
	}
	return []string{"The plan moves as a part of " + q.Group}
}

func (q Question) effects() []string {
	if len(q.Lost) == 0 {
		return nil
	}
	return []string{"There is no quorum, so the run declares " + words.Join(q.Lost, ", ") + " lost"}
}

// lossText describes a loss, such as "orders: all changes since 03:12:06. If the source …".
func lossText(l policy.Loss) string { return l.Object + ": " + lostChanges(l) }

func lostChanges(l policy.Loss) string {
	if l.Rest != nil {
		return fmt.Sprintf("%s. The target first catches up from the replica at %s. If that fails: %s", lostChanges(*l.Rest), l.Donor, lostChanges(l.Worst()))
	}
	if after := restoredUntil(l); after != "" {
		return "all changes " + after
	}
	since := timeOfDay(l.Since)
	if l.OtherDay {
		since = l.Since.UTC().Format(time.DateTime)
	}
	all, sites := "all changes since "+since, words.And(l.Sites)
	goal := GoalText("RPO", l.Measured(), l.Goal)
	switch l.Condition {
	case policy.LossSourceFailed:
		bound := "none"
		if l.AtMost > 0 {
			bound = "at most " + l.AtMost.String()
		}
		if l.Synchronous {
			goal += ". If the replica stayed synchronous, no confirmed commit is lost" + policy.UnlessCrashed(l.CrashUnsafe)
		}
		return fmt.Sprintf("%s. If the source accepted no writes after %s, that is %s%s", all, timeOfDay(l.Failed), bound, goal)
	case policy.LossIsPrimary:
		return "none: it is the primary"
	case policy.LossNeverMeasured:
		if sites != "" {
			return fmt.Sprintf("unknown: its lag behind %s was never measured", sites)
		}
		return "unknown: its lag was never measured"
	case policy.LossNeverCopied:
		return "unknown: it was never copied completely"
	case policy.LossNoPrimary:
		return all + ". The time at which the primary failed is unknown"
	case policy.LossPrimaryWorks:
		planned := "A planned run loses nothing" + policy.UnlessCrashed(l.CrashUnsafe)
		return fmt.Sprintf("up to %s. The primary at %s still works, and the replica is %s behind%s. %s", all, sites, l.Lag, goal, planned)
	case policy.LossPrimaryAnswers:
		return fmt.Sprintf("up to %s. The primary at %s answers with an error, and may still accept writes", all, sites)
	case policy.LossServicesWork:
		return fmt.Sprintf("up to %s. The services still work, and the copy is %s behind%s. A planned run copies these changes first", all, l.Lag, goal)
	case policy.LossDiverged:
		return fmt.Sprintf("the changes that only %s has accepted", sites)
	case policy.LossPromoted, policy.LossMoved:
		return fmt.Sprintf("all changes made at %s since %s UTC", sites, l.Since.UTC().Format(time.DateTime))
	}
	return "unknown"
}

// lossObstacle returns the obstacle of the rule data-loss. While a primary works, the loss can be
// avoided, so the text has no command to paste that accepts it.
func (q Request) lossObstacle(l policy.Loss, primaryWorks bool) words.Obstacle {
	if primaryWorks {
		return words.NewObstacle("data loss of "+lossText(l),
			"repair the replication, see pharos databases "+l.Object+". Only to give up the working primary and these changes, add --break-glass data-loss").VitalIf(true)
	}
	q.DataLoss = true
	return words.NewObstacle("data loss of "+lossText(l), "to accept this loss, run "+q.command()).VitalIf(true)
}

// GoalText compares a result with the goal for an objective: " (RTO goal 15m: met)". It returns ""
// if the goal is 0.
func GoalText(objective string, result, goal time.Duration) string {
	switch {
	case goal == 0:
		return ""
	case result > goal:
		return fmt.Sprintf(" (%s goal %s: missed)", objective, words.Exact(goal))
	}
	return fmt.Sprintf(" (%s goal %s: met)", objective, words.Exact(goal))
}

// covers reports whether the confirmation of q answers a later question too.
func (q Question) covers(later Question) bool {
	sameInstance := func(a, b Statement) bool { return a.Instance == b.Instance }
	groupCovered := later.Group == "" || later.Group == q.Group
	lossesCovered := coverAll(q.Losses, later.Losses, policy.Loss.Covers) && subset(later.Lost, q.Lost)
	return lossesCovered && coverAll(q.Statements, later.Statements, sameInstance) && groupCovered
}

// coverAll reports whether each later value is covered by a confirmed value.
func coverAll[T any](confirmed, later []T, covers func(confirmed, later T) bool) bool {
	return !slices.ContainsFunc(later, func(l T) bool {
		return !slices.ContainsFunc(confirmed, func(c T) bool { return covers(c, l) })
	})
}

func subset[T comparable](list, of []T) bool {
	return coverAll(of, list, func(a, b T) bool { return a == b })
}

// and returns a question with the parts of both questions.
func (q Question) and(o Question) Question {
	return Question{
		Losses: slices.Concat(q.Losses, o.Losses), Lost: slices.Concat(q.Lost, o.Lost), Statements: slices.Concat(q.Statements, o.Statements),
		Group: cmp.Or(q.Group, o.Group),
	}
}

// Accepted returns everything that operators have confirmed, the oldest first.
func (r *Run) Accepted() Question {
	var all Question
	for _, c := range r.Confirmed {
		all = all.and(c.Question)
	}
	return all
}

// disproved reports whether the instance in a new statement has answered since an operator last confirmed that it accepts
// no writes.
func (r *Run) disproved(s Statement) bool {
	for _, c := range slices.Backward(r.Confirmed) {
		if i := slices.IndexFunc(c.Statements, func(confirmed Statement) bool { return confirmed.Instance == s.Instance }); i >= 0 {
			// The second comparison ends the questions if the clock of the measuring node is ahead.
			return s.Since.After(c.At) && s.Since.After(c.Statements[i].Since)
		}
	}
	return false
}

// confirmedLoss returns the last confirmed loss of an object, or the zero value.
func (r *Run) confirmedLoss(object string) (last policy.Loss) {
	for _, l := range r.Accepted().Losses {
		if l.Object == object {
			last = l
		}
	}
	return last
}

// Losses returns the loss of each object after step sync: the last confirmed loss, less the data that
// the target got from a donor.
func (r *Run) Losses() (list []policy.Loss) {
	for _, l := range r.Accepted().Losses {
		if l.Rest != nil && slices.Contains(r.CaughtUp, Instance{l.Object, l.Donor}) {
			l = *l.Rest
		}
		list = append(slices.DeleteFunc(list, func(earlier policy.Loss) bool { return earlier.Object == l.Object }), l.Worst())
	}
	return list
}
