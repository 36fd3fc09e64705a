package notify

import (
	"testing"
	"time"

	"github.com/scloudstack/pharos/internal/summary"
	"github.com/scloudstack/pharos/policy"
)

// A replica catches up after the return of its site. Its alarm stays for a minute, in case the lag returns.
func TestEndingProblemIsNotRaised(t *testing.T) {
	inWorld(t, func(w *world) {
		behind := summary.Problem{Code: policy.AlarmRPOMissed, Severity: policy.Warning, Cause: "database/orders/b", Provisional: true}
		ending := behind
		ending.Ending = true
		w.has(behind)
		w.expect(2 * time.Second)
		w.has(ending)
		w.expect(50 * time.Second)
		w.has(behind)
		w.expect(2*time.Second, "raised database/orders/b")
		w.has(ending)
		w.expect(time.Minute)
		w.has()
		w.expect(time.Minute, "cleared database/orders/b")
	})
}
