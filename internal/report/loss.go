package report

import (
	"cmp"
	"fmt"

	"github.com/scloudstack/pharos/plan"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

// The questions of a run advise an operator in that minute. A report is read later, so it has the same facts in the past
// tense, and each time with its date.

// restoredEnds describes the end of restored data, by the condition of its loss.
var restoredEnds = map[policy.LossCondition]string{
	policy.LossEarlierTime: "the chosen time", policy.LossEarlierPoint: "the last recovery point before the chosen time",
	policy.LossEndOfLog: "the end of the stored log", policy.LossLastPoint: "the last recovery point",
}

// lossResult compares a confirmed loss with its goal.
func lossResult(l policy.Loss) []Cell {
	objective, measured := "Data loss (RPO) of "+l.Object, unknown
	switch l.Condition {
	case policy.LossEarlierTime, policy.LossEarlierPoint:
		return chosenResult(objective, describeLoss(l))
	case policy.LossSourceFailed, policy.LossIsPrimary, policy.LossPrimaryWorks, policy.LossServicesWork:
		measured = l.Measured()
	case policy.LossEndOfLog, policy.LossLastPoint:
		if !l.Failed.IsZero() { // otherwise, the source may have accepted writes for any time
			measured = l.Measured()
		}
	}
	return result(objective, l.Goal, measured, describeLoss(l))
}

func describeLoss(l policy.Loss) string {
	all, sites := "all changes since "+utc(l.Since), list(l.Sites)
	bound := fmt.Sprintf(". If the source accepted no writes after %s, that is %s", utc(l.Failed), cmp.Or(when(l.AtMost > 0, "at most "+words.Exact(l.AtMost)), "none"))
	if end, restored := restoredEnds[l.Condition]; restored {
		return all + ", " + end + when(!l.Failed.IsZero(), bound)
	}
	switch l.Condition {
	case policy.LossSourceFailed:
		return all + bound
	case policy.LossIsPrimary:
		return "none: the target was the primary"
	case policy.LossNeverMeasured:
		return "not known: its lag was never measured"
	case policy.LossNeverCopied:
		return "not known: it was never copied completely"
	case policy.LossNoPrimary:
		return all + ". The time at which the primary failed is not known"
	case policy.LossPrimaryWorks:
		return fmt.Sprintf("up to %s. The primary at %s still worked, and the replica was %s behind", all, sites, words.Exact(l.Lag))
	case policy.LossPrimaryAnswers:
		return fmt.Sprintf("up to %s. The primary at %s answered with an error, and may have accepted writes", all, sites)
	case policy.LossServicesWork:
		return fmt.Sprintf("up to %s. The services still worked, and the copy was %s behind", all, words.Exact(l.Lag))
	case policy.LossDiverged:
		return "the changes that only " + sites + " had accepted"
	case policy.LossPromoted, policy.LossMoved:
		return "all changes made at " + sites + " since " + utc(l.Since)
	}
	return fmt.Sprintf("%s (%s)", cmp.Or(when(!l.Since.IsZero(), "up to "+all), "not known"), l.Condition)
}

func (r run) confirmations() Section {
	s := Section{Title: "Confirmations", Columns: []string{"Time", "Operator", "Confirmed"}}
	for _, c := range r.Confirmed {
		sentences := plan.Question{Warnings: c.Warnings, Method: c.Method, Lost: c.Lost, Group: c.Group}.Consequences()
		for _, l := range c.Losses {
			sentences = append(sentences, "Data loss of "+l.Object+": "+describeLoss(l)+when(l.Rest != nil, ". Less if the target catches up from "+string(l.Donor)))
		}
		for _, sentence := range append(sentences, words.Each(c.Statements, describeStatement)...) {
			s.add(short(utc(c.At)), text(c.Author), text(sentence))
		}
	}
	return s
}

func describeStatement(s plan.Statement) string {
	return s.Instance.String() + " accepts no writes (Pharos could not check this)" +
		words.Prefix(". Last known role: ", s.Role) +
		when(s.Fault != "", ". Fault: "+s.Fault+words.Prefix(" since ", utc(s.Since))) +
		words.Prefix(". But the server ran, and answered: ", s.Answer) +
		words.Prefix(". The server had to be stopped, because a node there could lift the fence of ", s.Reopens)
}
