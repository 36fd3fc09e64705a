package decide

import (
	"slices"
	"testing"
	"time"

	"github.com/scloudstack/pharos/policy"
)

// The weight during a ramp stays between 0 and 100 %, however the clock jumps.
func TestRampPercent(t *testing.T) {
	in := &serviceInfo{Service: &policy.Service{Return: policy.Return{Policy: policy.ReturnRamp, Over: 10 * time.Minute}}}
	back := epochStart
	for _, tt := range []struct {
		name string
		mark policy.EndpointHistory
		at   time.Duration
		want int
	}{
		{"at once", policy.EndpointHistory{Ramp: true, Returned: back}, 0, 5},
		{"the first step", policy.EndpointHistory{Ramp: true, Returned: back}, time.Minute, 10},
		{"before the last", policy.EndpointHistory{Ramp: true, Returned: back}, 10*time.Minute - 1, 90},
		{"over", policy.EndpointHistory{Ramp: true, Returned: back}, 10 * time.Minute, 100},
		{"a clock that goes back", policy.EndpointHistory{Ramp: true, Returned: back}, -time.Hour, 5},
		{"a clock years ahead", policy.EndpointHistory{Ramp: true, Returned: back}, 50 * 365 * 24 * time.Hour, 100},
		{"since ever", policy.EndpointHistory{Ramp: true}, 0, 100},
		{"stopped", policy.EndpointHistory{Ramp: true, Returned: back, Percent: 30}, time.Hour, 30},
		{"stopped beyond all", policy.EndpointHistory{Ramp: true, Returned: back, Percent: 250}, 0, 100},
	} {
		t.Run(tt.name, func(t *testing.T) {
			s := &State{now: back.Add(tt.at)}
			if got := s.rampPercent(in, tt.mark); got != tt.want {
				t.Errorf("%d %%, want %d", got, tt.want)
			}
		})
	}
}

// A return order also counts if the endpoint left with a timestamp in the future.
func TestReturnAfterExitInTheFuture(t *testing.T) {
	cfg := bigConfig(1)
	cfg.Services[0].Return = policy.Return{Policy: policy.ReturnManual}
	cfg.Services[0].Endpoints = cfg.Services[0].Endpoints[:2]
	a, b := cfg.Services[0].Endpoints[0].At[0].Targets[0], cfg.Services[0].Endpoints[1].At[0].Targets[0]
	s, now := upState(cfg)
	now = now.Add(24 * time.Hour)
	var stored Stored
	for range 3 {
		fx := Step(s, Observed{{Target: a, At: now, Outcome: policy.Refused}, {Target: b, At: now}}, now)
		stored.Entries = append(stored.Entries, fx.Store...)
	}
	now = epochStart.Add(time.Minute) // the clock was corrected while the node was down
	s, _ = Start(cfg, stored, now)
	Step(s, Observed{{Target: a, At: now}, {Target: b, At: now}}, now)
	p, err := s.PreviewOrder(policy.Order{Kind: policy.KindReturn, Key: "s0000", Author: "ann", Reason: "test"}, now)
	if err != nil {
		t.Fatal(err)
	}
	Step(s, Ordered(p.Entries), now)
	if got, want := s.answerText(s.rev.Answers["s0000.example."]), "10.0.0.0 (city-a, up)"; got != want || !p.Names[0].Changed {
		t.Errorf("answers %s, want %s; dry run %+v", got, want, p.Names)
	}
}

// A move that leaves the endpoints unchanged keeps the reason of the last failover, for a node that still has to report it.
func TestFailoverStaysReportedIfEveryEndpointFails(t *testing.T) {
	cfg := bigConfig(2) // the checks of the second service succeed, so that the node is not isolated
	cfg.Services[0].Endpoints = cfg.Services[0].Endpoints[:2]
	a, b := cfg.Services[0].Endpoints[0].At[0].Targets[0], cfg.Services[0].Endpoints[1].At[0].Targets[0]
	s, now := upState(cfg)
	fail := func(target policy.TargetID) policy.ServiceStatus {
		for range 3 {
			now = now.Add(time.Second)
			Step(s, Observed{{Target: target, At: now, Outcome: policy.Refused}}, now)
		}
		return s.Status(now).Services[0]
	}
	first := fail(a)
	if first.Reason != policy.MoveFailover || first.Moved.IsZero() || first.NoneUp {
		t.Fatalf("expected a failover, found %+v", first)
	}
	second := fail(b)
	if !second.NoneUp || second.Move == first.Move || second.Reason != first.Reason || second.Evidence != first.Evidence || !second.Moved.Equal(first.Moved) {
		t.Errorf("after the failure of the other endpoint, the failover is reported as %+v, before as %+v", second, first)
	}
}

func TestHoldShortensWhenFailedReturnsAreForgotten(t *testing.T) {
	cfg := bigConfig(1)
	cfg.Services[0].Endpoints = cfg.Services[0].Endpoints[:2]
	s, now := upState(cfg)
	check := func(after time.Duration, outcome policy.Outcome) time.Time {
		now = now.Add(after)
		Step(s, Tick{}, now)
		result := policy.Observation{Target: cfg.Services[0].Endpoints[0].At[0].Targets[0], Outcome: outcome}
		return Step(s, slices.Repeat(Observed{result}, 10), now).Wake
	}
	check(time.Second, policy.Refused)
	check(time.Second, policy.Success)
	check(time.Minute, policy.Success) // it returns
	check(time.Second, policy.Refused) // the next hold is two minutes
	if wake := check(failureMemory-90*time.Second, policy.Success); wake.Sub(now) != 90*time.Second {
		t.Errorf("next evaluation after %v, want 90 s", wake.Sub(now))
	}
}
