package probe

import (
	"errors"
	"log/slog"
	"net/http"
	"net/netip"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/scloudstack/pharos/integration/testkit"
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

// Each request would get its response within the timeout, so the alarm must not claim failures.
func TestSlowResponsesAreOvertaken(t *testing.T) {
	t.Parallel()
	var requests atomic.Int32
	port, _ := counted(t, nil, func(http.ResponseWriter, *http.Request) {
		if requests.Add(1)%2 == 1 {
			time.Sleep(100 * time.Millisecond)
		}
	})
	target := httpTarget(port, HTTP{})
	target.ID, target.Address, target.Timeout = "slow", netip.MustParseAddr("127.0.0.1"), target.Interval
	p := New(Config{}, func(policy.Observation) {}, slog.New(slog.DiscardHandler), nil)
	p.Set([]Target{target})
	defer start(t, p)()
	var alarms []policy.AlarmStatus
	testkit.Eventually(t, func() error {
		alarms = FlappingAlarms(p.Flapping(map[policy.TargetID]policy.Target{target.ID: {Site: "east", Address: "127.0.0.1"}}))
		if len(alarms) == 0 {
			return errors.New("no alarm")
		}
		return nil
	})
	if a := alarms[0]; !strings.Contains(a.Title, "or are slow") || !strings.Contains(a.Remedy, "raise the timeout") {
		t.Errorf("found %+v, expected that it allows for slow responses", a)
	}
}
