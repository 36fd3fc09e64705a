package notify

import (
	"testing"
	"time"

	"github.com/scloudstack/pharos/internal/summary"
	"github.com/scloudstack/pharos/policy"
)

// The node that sends notifications has returned with its site, and sends no end for 30 s.
func TestSecondOutageBeforeTheEndOfTheFirstIsSent(t *testing.T) {
	site := summary.Problem{Code: policy.AlarmSiteDown, Cause: "site/city-a", Severity: policy.Warning}
	for name, tc := range map[string]struct {
		problem  summary.Problem
		restarts bool // this node is the one that has returned; otherwise it takes over again
	}{
		"service, on that node":    {outage("shop"), true},
		"service, on another node": {outage("shop"), false},
		"site, on another node":    {site, false},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(w *world) {
				raised := "raised " + tc.problem.Cause
				w.has(tc.problem)
				first := w.expect(time.Minute, raised)[0]
				w.has()
				w.role.Sends = tc.restarts
				if tc.restarts {
					w.stop()
					w.start()
				}
				w.expect(20*time.Second + roundInterval/4)
				w.has(tc.problem)
				w.role.Sends = true
				if second := w.expect(time.Hour, raised)[0]; second.ID == first.ID {
					t.Error("both outages have the same ID")
				}
				w.has()
				w.expect(time.Minute, "cleared "+tc.problem.Cause)
			})
		})
	}
}
