package decide

import (
	"strings"
	"testing"
	"time"

	"github.com/scloudstack/pharos/policy"
)

// After a restart, a target that is still down keeps the time since when it is down. For other
// targets, the time starts with the first result after the restart.
func TestDownSinceAfterRestart(t *testing.T) {
	s := newTale(t)
	s.run(strings.TrimSpace(`
site city-a city require=w
site city-b city
site remote far standby
node edge-a city-a
node edge-b city-b
node edge-r remote
service shop failover hold=10s
endpoint city-a 203.0.113.10 check=a
endpoint city-b 203.0.113.20 check=b
endpoint remote 198.51.100.10 check=r
start
+5s
fail a
fail w
+10s`))
	since := func(target policy.TargetID) (policy.HealthState, time.Time) {
		t.Helper()
		st := s.m.nodes["edge-a"].s.Status(s.m.now)
		for _, site := range st.Sites {
			for _, r := range site.Requires {
				if r.Target.Target == target {
					return r.Target.Health, r.Target.Since
				}
			}
		}
		for _, ep := range st.Services[0].Endpoints {
			for _, tg := range ep.Targets {
				if tg.Target == target {
					return tg.Health, tg.Since
				}
			}
		}
		t.Fatalf("status shows no target %s", target)
		return policy.Unknown, time.Time{}
	}
	want := func(target policy.TargetID, state policy.HealthState, at time.Time) {
		t.Helper()
		if h, got := since(target); h != state || !got.Equal(at) {
			t.Errorf("at %v: %s is %s since %v, want %s since %v", s.m.now, target, h, got, state, at)
		}
	}
	_, a := since("a")
	_, w := since("w")
	want("a", policy.Down, a)
	want("w", policy.Down, w)

	s.run("+2m\nrestart edge-a\n+5s")
	want("a", policy.Down, a)
	want("w", policy.Down, w)
	if h, up := since("b"); h != policy.Up || up.Before(s.m.now.Add(-5*time.Second)) {
		t.Errorf("b is %s since %v: what is up counts anew from the start, at %v, as holds do", h, up, s.m.now.Add(-5*time.Second))
	}

	s.run("kill edge-a\nheal a\nfail b\n+1m\nrestart edge-a\n+30s")
	if h, _ := since("a"); h != policy.Up {
		t.Errorf("a is %s, want up", h)
	}
	if h, b := since("b"); h != policy.Down || b.Before(s.m.now.Add(-30*time.Second)) {
		t.Errorf("b is %s since %v: it was not kept as down, and is found so after the start, at %v", h, b, s.m.now.Add(-30*time.Second))
	}
	s.run("fail a\n+10s")
	if h, again := since("a"); h != policy.Down || !again.After(a) || again.Before(s.m.now.Add(-10*time.Second)) {
		t.Errorf("a is %s since %v: it was up in between", h, again)
	}
}

// Reports count an outage from FailingSince, so a node must not state its own start there.
func TestFirstFailureAfterRestart(t *testing.T) {
	for _, c := range []struct {
		name, script string
		known        bool
	}{
		{"without a restart", "fail a", true},
		{"fails after the restart", "restart edge-r\n+5s\nfail a", true},
		{"was down before the restart", "fail a\n+10s\nrestart edge-r", false},
		{"fails while the node is off", "kill edge-r\nfail a\n+1m\nrestart edge-r", false},
		{"fails just before the restart", "fail a\n+1s\nkill edge-r\n+1m\nrestart edge-r", false},
	} {
		t.Run(c.name, func(t *testing.T) {
			s := newTale(t)
			s.run(strings.TrimSpace(`
site city-a city
site city-b city
site remote far standby
node edge-a city-a
node edge-b city-b
node edge-r remote
service shop failover
endpoint city-a 203.0.113.10 check=a
endpoint remote 198.51.100.10 check=r
start
+5s`))
			s.run(c.script + "\n+10s")
			a := s.m.nodes["edge-r"].s.Status(s.m.now).Services[0].Endpoints[0].Targets[0]
			if a.Own != policy.Down || a.FailingSince.IsZero() == c.known {
				t.Errorf("found %s, failing since %v; expected down, and a known time: %t", a.Own, a.FailingSince, c.known)
			}
		})
	}
}

// A node has lost the time at which it last served, and its clock is not confirmed yet.
func TestExpiryWithoutTheLastTrustedTime(t *testing.T) {
	drain := func(key string, given, expires time.Duration) policy.Entry {
		return policy.Entry{
			Kind: policy.KindDrain, Key: key, Author: "ann", Reason: "test", Expires: epochStart.Add(expires),
			Stamp: policy.Stamp{Wall: epochStart.Add(given).UnixMilli(), Node: "edge-a"},
		}
	}
	old, newest := drain("site/a", -5*time.Hour, -4*time.Hour), drain("site/b", -3*time.Hour, -2*time.Hour)
	misdated := drain("site/c", time.Hour, 2*time.Hour)
	stored := Stored{Entries: []policy.Entry{old, newest, misdated}, Clock: policy.ClockVerdict{Doubt: policy.ClockUnconfirmed}}
	s, _ := Start(vipConfig(), stored, epochStart)
	for i, e := range stored.Entries {
		if got := s.expired(e, epochStart); got != (i == 0) {
			t.Errorf("%s has expired: %t", e.Key, got)
		}
	}
}
