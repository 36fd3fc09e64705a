package probe

import (
	"strings"
	"testing"
	"time"

	"github.com/scloudstack/pharos/policy"
)

// In the results, "+" is a success, "-" a failure, and "2" a success of the second attempt.
func TestFlapDetector(t *testing.T) {
	times := strings.Repeat
	for name, tc := range map[string]struct {
		results string
		flaps   bool
	}{
		"healthy":              {times("+", 100), false},
		"one outage":           {"+" + times("-", 40) + times("+", 10), false},
		"rare failures":        {times("+++++++++-", 30), false},
		"every third fails":    {times("-++", 10), true},
		"every third succeeds": {times("--+", 10), true},
		"first attempts hang":  {times("2", 10), true},
		"a short pause":        {times("2", 10) + times("+", 29), true},
		"repaired":             {times("2", 30) + times("+", 30) + "2", false},
		"down for good":        {times("2", 10) + times("-", 30), false},
	} {
		var d flapDetector
		for _, result := range tc.results {
			o := policy.Observation{At: time.Now(), Outcome: policy.Success, Reason: "200"}
			switch result {
			case '-':
				o.Outcome, o.Reason = policy.Refused, "failed"
			case '2':
				d.noteFailure("failed")
			}
			d.noteCheck(o)
		}
		since, reason := d.state()
		if flaps := !since.IsZero(); flaps != tc.flaps || flaps && reason != "failed" {
			t.Errorf("%s: flaps is %t with the reason %q, expected %t", name, flaps, reason, tc.flaps)
		}
	}
}
