package judge

import (
	"fmt"
	"slices"
	"strings"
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

	AdviceRescue Rule = "advice/rescue" // an unplanned run was suggested while the shop worked
	AdviceLoss   Rule = "advice/loss"   // so was --break-glass data-loss
	AdviceEffect Rule = "advice/effect" // an argument against a suggested failover was false

	NotifiedLate Rule = "notified/late" // the webhook got a new alarm long after the repair
	NotifiedLag  Rule = "notified/lag"  // it got a missed RPO of a replica that had caught up

	RestMissing Rule = "rest/missing" // the night ended with a run, an alarm or an outage

	SilentRow     Rule = "silent/row"     // an acknowledged row disappeared
	SilentFile    Rule = "silent/file"    // an acknowledged file disappeared
	SilentWriters Rule = "silent/writers" // two servers acknowledged writes
	SilentAlarm   Rule = "silent/alarm"   // a healthy deployment had an alarm
)

// Rules lists all rules.
var Rules = []Rule{
	UpInOutage, UpInRun, LossLag, LossCopy, LossRun, LossPromotion, FailoverMissing, RestoreFailed, RestoreContent,
	EvidenceServers, EvidenceDNS, EvidenceOutage, CommandFailed, CommandWorse, AdviceRescue, AdviceLoss, AdviceEffect,
	NotifiedLate, NotifiedLag, RestMissing, SilentRow, SilentFile, SilentWriters, SilentAlarm,
}

// Violation is a false statement.
type Violation struct {
	Rule  Rule
	At    time.Time
	Text  string
	Delay Delay // zero unless the violation is only a missed time limit
}

// Delay is the time that something took, and its limit. A stall of the machine can explain it.
type Delay struct {
	Period
	Limit time.Duration
}

func (v Violation) String() string { return fmt.Sprintf("%s at %s: %s", v.Rule, clock(v.At), v.Text) }

// Counts has the number of times that each rule applied: the record had its situation, so that it could be violated.
type Counts map[Rule]int

// String returns all rules, also those that never applied: "up/outage=3 up/run=0 ...".
func (c Counts) String() string {
	var list []string
	for _, rule := range Rules {
		list = append(list, fmt.Sprintf("%s=%d", rule, c[rule]))
	}
	return strings.Join(list, " ")
}

// Judge returns the false statements of a night, in the order of time, and the number of checks. Of equal
// statements, it returns the first.
func (r *Record) Judge() ([]Violation, Counts) {
	v := verdict{Record: r, reported: map[[2]string]int{}, applied: Counts{}}
	for _, rules := range []func(){
		v.judgeUp, v.judgeLoss, v.judgeFailovers, v.judgeRestores, v.judgeRestoringRuns, v.judgeEvidence,
		v.judgeCommands, v.judgeAdvice, v.judgeEffects, v.judgeNotifications, v.judgeRest, v.judgeSilence,
	} {
		rules()
	}
	slices.SortStableFunc(v.violations, func(a, b Violation) int { return a.At.Compare(b.At) })
	return v.violations, v.applied
}

// Violations returns the false statements of Judge.
func (r *Record) Violations() []Violation {
	violations, _ := r.Judge()
	return violations
}

// verdict collects the violations of a record.
type verdict struct {
	*Record
	violations []Violation
	reported   map[[2]string]int // index in violations, by rule and subject
	applied    Counts
}

// report adds a violation, unless the rule already has one with the same subject.
func (v *verdict) report(rule Rule, subject string, at time.Time, format string, args ...any) {
	v.reportDelay(rule, subject, at, Delay{}, format, args...)
}

// reportDelay is report for a missed time limit. A violation keeps the worst delay of its subject, and
// has none if any report had none.
func (v *verdict) reportDelay(rule Rule, subject string, at time.Time, d Delay, format string, args ...any) {
	key := [2]string{string(rule), subject}
	i, known := v.reported[key]
	if !known {
		v.reported[key] = len(v.violations)
		v.violations = append(v.violations, Violation{rule, at, fmt.Sprintf(format, args...), d})
		return
	}
	if first := &v.violations[i].Delay; first.Limit > 0 && (d.Limit == 0 || d.length()-d.Limit > first.length()-first.Limit) {
		*first = d
	}
}
