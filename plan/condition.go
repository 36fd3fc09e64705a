package plan

import (
	"cmp"
	"strings"
	"time"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

// Condition is the result of a check.
type Condition struct {
	Met bool `json:"met"`
	// Text is the evidence, or the reason why the condition is not met.
	Text string `json:"text"`
	// Change describes the change that would meet the condition; "" if it is only a matter of time.
	Change string `json:"change,omitempty"`
	// Partial reports that some nodes or members are unreachable, although the condition is met.
	Partial bool `json:"partial,omitempty"`
	// Rebuild lists the instances whose rebuild is necessary and has not succeeded yet.
	Rebuild []Instance `json:"rebuild,omitempty"`
	// Errant lists the transactions that a planned run has lost.
	Errant []Errant `json:"stray,omitempty"`
	// Searched lists the databases whose former primary was searched for such transactions.
	Searched []string `json:"searched,omitempty"`
	// CaughtUp lists the donors of confirmed losses whose data the target has.
	CaughtUp []Instance `json:"caught_up,omitempty"`
	// RealLosses lists the losses of unplanned runs, from the logs of former primaries.
	RealLosses []RealLoss `json:"real_losses,omitempty"`
	// Unfenced lists the members whose fence has failed.
	Unfenced []Unfenced `json:"unfenced,omitempty"`
	// Elsewhere has the sites in the answers of each service that is not answered with the target.
	Elsewhere map[policy.ServiceID][]policy.SiteID `json:"elsewhere,omitempty"`
	// Diverted reports that an override or a reachable node still gives other answers.
	Diverted bool `json:"-"`
	// Obstacles prevent that the condition can be met.
	Obstacles []words.Message `json:"obstacles,omitempty"`
	// Warnings are consequences of the run that do not prevent it, such as data that stays behind.
	Warnings []string `json:"warnings,omitempty"`
	// Failed is the time of the first failed check after which the services had no healthy endpoint
	// at the source. At Detected, they counted as failed. Both are zero if they are healthy there.
	// Only Failed is zero if the node has not seen their failure begin.
	Failed   time.Time `json:"failed,omitzero"`
	Detected time.Time `json:"detected,omitzero"`
	// Question must be confirmed before the condition can be met; nil if there is none.
	Question *Question `json:"question,omitempty"`

	reasons  []words.Message // the parts of Text; nil if that has neither a raw error nor a remedy
	awaits   []string        // plans whose runs must continue before the condition is checked
	remarks  []string        // sentences that follow the evidence of a step
	restores []Restore       // replace Run.Restores; nil if they are unchanged
	expected []Restore       // see assessment; only in the step check
	// progressed reports that the condition has come closer since the last check, so the timeout begins again.
	progressed bool
	// arrived reports that the only obstacle is that everything is at the target already.
	arrived bool
	// deferred reports that the condition was not checked, because other runs come first.
	deferred bool
	// awaitsOthers reports that the condition may need the changes of the other resources, so it must not hold them up.
	awaitsOthers bool
	// futile reports that the condition can no longer be met without a loss, so the run is rolled back.
	futile bool
}

// maxNamed is the number of services up to which a text names each.
const maxNamed = 5

// NameServices returns the names of a few services, or the number of many.
func NameServices(ids []policy.ServiceID) string {
	if len(ids) > maxNamed {
		return words.Count(len(ids), "service")
	}
	return words.Join(ids, ", ")
}

// abridge returns only the first of many statements, each about one service.
func abridge(statements []words.Message) []words.Message {
	if len(statements) <= maxNamed {
		return statements
	}
	return []words.Message{statements[0], statements[1], words.Plain(words.Count(len(statements)-2, "more service"))}
}

// unmet returns a condition with reasons; it is met if there are none.
func unmet(reasons []words.Message, evidence, change string) Condition {
	if len(reasons) == 0 {
		return Condition{Met: true, Text: evidence}
	}
	return Condition{Text: words.Line(reasons), reasons: words.Unique(reasons), Change: change}
}

// failing returns a condition that is not met for one reason.
func failing(reason words.Message, change string) Condition {
	return unmet([]words.Message{reason}, "", change)
}

// messages returns the reasons why the condition is not met.
func (c Condition) messages() []words.Message {
	if c.reasons == nil {
		return []words.Message{words.Plain(c.Text)}
	}
	return c.reasons
}

// tolerated returns a condition that is met, with a warning if c is not.
func (c Condition) tolerated() Condition {
	if c.Met {
		return c
	}
	return Condition{Met: true, Partial: true, remarks: []string{"Warning: " + c.Text}}
}

// unchecked returns the condition after a check that has failed.
func unchecked(err error) Condition { return failing(words.Failure("", err), "") }

// join returns the state of a step from the states of its parts. If all are met, the text is that
// of the condition, a separator, and the evidence of the parts.
func join(condition, separator string, parts []Condition) Condition {
	var all Condition
	var evidence, remarks []string
	for _, p := range parts {
		if !p.Met {
			all.reasons = append(all.reasons, p.messages()...)
		} else if p.Text != "" {
			evidence = append(evidence, p.Text)
		}
		all.Change, all.Question = cmp.Or(all.Change, p.Change), cmp.Or(all.Question, p.Question)
		all.Partial, all.Errant = all.Partial || p.Partial, append(all.Errant, p.Errant...)
		all.Searched, all.CaughtUp = append(all.Searched, p.Searched...), append(all.CaughtUp, p.CaughtUp...)
		all.RealLosses, all.progressed = append(all.RealLosses, p.RealLosses...), all.progressed || p.progressed
		all.futile = all.futile || p.futile
		if p.restores != nil {
			all.restores = p.restores
		}
		all.Rebuild, remarks = append(all.Rebuild, p.Rebuild...), append(remarks, p.remarks...)
	}
	if len(all.reasons) > 0 {
		all.Text, all.reasons, all.Partial = words.Line(all.reasons), words.Unique(all.reasons), false
		return all
	}
	text := words.Clauses(". ", condition+words.Prefix(separator, strings.Join(evidence, ", ")), strings.Join(remarks, ". "))
	return Condition{Met: true, Text: text, Partial: all.Partial, Errant: all.Errant, Searched: all.Searched, CaughtUp: all.CaughtUp, RealLosses: all.RealLosses, restores: all.restores}
}

// preceded returns reasons after a text, which is the only reason if there are none.
func preceded(text string, reasons []words.Message) []words.Message {
	if len(reasons) == 0 {
		return only(text)
	}
	return append([]words.Message{reasons[0].Of(text)}, reasons[1:]...)
}

// only returns a single reason without a raw error.
func only(reason string) []words.Message { return []words.Message{words.Plain(reason)} }
