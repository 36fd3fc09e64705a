package probe

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/scloudstack/pharos/policy"
)

// Alarms reports targets that can't be checked because of a fault of this host, and certificate
// files that could not be read after a restart, or expire soon.
func (p *Prober) Alarms() []policy.AlarmStatus {
	list := append(blindAlarms(p.Blind()), p.expiryAlarms(time.Now())...)
	if errs, since := p.StaleFiles(); len(errs) > 0 {
		list = append(list, policy.AlarmStatus{
			Code: policy.AlarmCheckFilesStale, Severity: policy.Warning, Cause: "check-files", Since: since,
			Title:  "health checks use old certificates, and can't run after a restart",
			Error:  strings.Join(errs[:min(len(errs), maxNamed)], "; "),
			Remedy: "make these files valid, and readable for the user of the service (no reload needed)",
		})
	}
	return list
}

// maxNamed limits the targets or files that an alarm names.
const maxNamed = 3

// blindAlarms returns one alarm for all targets in the list. all reports that there are no others.
func blindAlarms(list []Blindness, all bool) []policy.AlarmStatus {
	if len(list) == 0 {
		return nil
	}
	a := policy.AlarmStatus{
		Code: policy.AlarmChecksNotRunning, Severity: policy.Warning, Cause: "probes",
		Title: "this host can't run some of its health checks",
	}
	if all {
		a.Title = "this host can't run any of its health checks"
	}
	var named, advice []string
	for i, b := range list {
		if b.Since.After(a.Since) {
			a.Since = b.Since
		}
		if i < maxNamed {
			named = append(named, b.Target+": "+b.Reason)
		}
		if !slices.Contains(advice, b.Remedy) {
			advice = append(advice, b.Remedy)
		}
	}
	if more := len(list) - maxNamed; more > 0 {
		named = append(named, fmt.Sprintf("and %d more", more))
	}
	a.Effect, a.Detail = "the state of their targets is frozen", strings.Join(named, "; ")
	a.Remedy = strings.Join(advice, "; ")
	return []policy.AlarmStatus{a}
}
