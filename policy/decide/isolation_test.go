package decide

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/scloudstack/pharos/policy"
)

// A node without health checks is never isolated.
func TestNodeWithoutTargetsIsNotIsolated(t *testing.T) {
	cfg := &policy.Config{
		Cluster: "c", Self: "a",
		Sites: []policy.Site{{ID: "s", Metro: "m"}},
		Nodes: []policy.Node{{ID: "a", Site: "s", Probes: true}},
	}
	now := time.Unix(1700000000, 0)
	s, _ := Start(cfg, Stored{}, now)
	for range 3 {
		now = now.Add(time.Minute)
		Step(s, Reconfigured{Config: cfg}, now)
		Step(s, Tick{}, now.Add(30*time.Second))
	}
	if status := s.Status(now.Add(time.Minute)); status.Isolated != "" {
		t.Errorf("isolated: %q", status.Isolated)
	}
}

// The same applies if all targets are requirements of other sites.
func TestNodeWithForeignTargetsIsNotIsolated(t *testing.T) {
	cfg := emptyConfig()
	cfg.Sites = []policy.Site{{ID: "city-a", Metro: "m"}, {ID: "city-b", Metro: "m", Requires: []policy.Requirement{{Name: "wan", Target: "wan"}}}}
	cfg.Targets["wan"] = policy.Target{ID: "wan", Site: "city-b", Label: "icmp wan", Fall: 3, Rise: 3}
	s, _ := Start(&cfg, Stored{}, epochStart)
	Step(s, Reconfigured{Config: &cfg}, epochStart)
	if suspects := s.Status(epochStart).Isolated; suspects != "" {
		t.Errorf("suspects itself: %q", suspects)
	}
}

// A reload with new targets does not end the isolation, because no check has succeeded.
func TestReloadWhileIsolated(t *testing.T) {
	cfg := bigConfig(1)
	s, now := upState(cfg)
	fail := func() {
		var all Observed
		for _, tg := range s.ix.targets {
			all = append(all, policy.Observation{Target: tg.ID, At: now, Outcome: policy.Timeout})
		}
		Step(s, all, now)
	}
	fail()
	if s.isolatedSince.IsZero() {
		t.Fatal("trusts itself with nothing that succeeds")
	}
	for _, c := range Step(s, Reconfigured{Config: bigConfig(2)}, now).Changes {
		if c.Kind == "node" && c.Subject == "edge" {
			t.Errorf("%s → %s (%s)", c.Before, c.After, c.Why)
		}
	}
	for range 5 {
		now = now.Add(time.Second)
		fail()
	}
	if s.Status(now).IsolatedSince.IsZero() {
		t.Error("the node is not isolated")
	}
	for _, sv := range s.Status(now).Services {
		if sv.NoneUp {
			t.Errorf("service %s was found down by a blind node", sv.Service)
		}
	}
}

// The line is the first about any check, so it must have the evidence.
func TestIsolationAtTheStartNeedsAllResults(t *testing.T) {
	s, fx := Start(bigConfig(1), Stored{}, epochStart)
	for _, id := range fx.Probe {
		if !s.isolatedSince.IsZero() {
			t.Fatalf("the node is isolated before the result of %s", id)
		}
		fx = Step(s, Observed{{Target: id, At: epochStart, Outcome: policy.Refused, Reason: "connection refused"}}, epochStart)
	}
	if !slices.ContainsFunc(fx.Changes, func(c Change) bool { return c.After == "isolated" && strings.HasSuffix(c.Why, ": connection refused") }) {
		t.Errorf("found %+v, expected the isolation with a failed check", fx.Changes)
	}
}
