package judge

import (
	"fmt"
	"slices"
	"time"
)

// Rule names a kind of statement, and after a slash the way in which it was false.
type Rule string

// The rules.
const (
	UpInOutage Rule = "up/outage" // "up", or no critical alarm, although the customer could not order
	UpInRun    Rule = "up/run"    // the same while a run blocked the writes

	LossLag  Rule = "loss/lag"  // a replica lacked more than its lag
	LossCopy Rule = "loss/copy" // a store lacked files from before "complete to"
	LossRun  Rule = "loss/run"  // a run lost more than it stated

	LossPromotion   Rule = "loss/promotion"   // an automatic promotion lost a row
	FailoverMissing Rule = "failover/missing" // an automatic failover was called possible, and did not happen

	RestoreFailed  Rule = "restore/failed"
	RestoreContent Rule = "restore/content" // an order was missing, or too late

	EvidenceServers Rule = "evidence/servers" // the databases or stores contradicted a step
	EvidenceDNS     Rule = "evidence/dns"
	EvidenceOutage  Rule = "evidence/outage"

	CommandFailed Rule = "command/failed"
	CommandWorse  Rule = "command/worse"

	SilentRow     Rule = "silent/row"     // an acknowledged row disappeared
	SilentFile    Rule = "silent/file"    // an acknowledged file disappeared
	SilentWriters Rule = "silent/writers" // two servers acknowledged writes
	SilentAlarm   Rule = "silent/alarm"   // a healthy deployment had an alarm
)

// Violation is a false statement.
type Violation struct {
	Rule Rule
	At   time.Time
	Text string
}

func (v Violation) String() string { return fmt.Sprintf("%s at %s: %s", v.Rule, clock(v.At), v.Text) }

// Violations returns the false statements of a night, in the order of time. Of equal statements, it
// returns the first.
func (r *Record) Violations() []Violation {
	v := verdict{Record: r, reported: map[[2]string]bool{}}
	for _, rules := range []func(){v.judgeUp, v.judgeLoss, v.judgeFailovers, v.judgeRestores, v.judgeRestoringRuns, v.judgeEvidence, v.judgeCommands, v.judgeSilence} {
		rules()
	}
	slices.SortStableFunc(v.violations, func(a, b Violation) int { return a.At.Compare(b.At) })
	return v.violations
}

// verdict collects the violations of a record.
type verdict struct {
	*Record
	violations []Violation
	reported   map[[2]string]bool // by rule and subject
}

// report adds a violation, unless the rule already has one with the same subject.
func (v *verdict) report(rule Rule, subject string, at time.Time, format string, args ...any) {
	if key := [2]string{string(rule), subject}; !v.reported[key] {
		v.reported[key] = true
		v.violations = append(v.violations, Violation{rule, at, fmt.Sprintf(format, args...)})
	}
}
