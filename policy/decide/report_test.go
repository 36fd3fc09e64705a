package decide

import (
	"reflect"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/scloudstack/pharos/policy"
)

// staleStatus returns the difference between the cached and the current status of the services, or
// "". The transcripts and the property tests call it after each step.
func staleStatus(s *State) string {
	s.servicesStatus()
	for i := range s.svcs {
		if cached, current := *s.svcs[i].status, s.serviceStatus(i); !reflect.DeepEqual(cached, current) {
			return "stale status (-cached +current):\n" + cmp.Diff(cached, current)
		}
	}
	return ""
}

// A cached service shows the newest check results, and an earlier status does not change.
func TestStatusHasNewestResults(t *testing.T) {
	s, now := upState(bigConfig(1))
	before := s.Status(now).Services[0].Endpoints
	Step(s, Observed{{Target: before[1].Targets[0].Target, Latency: time.Second}}, now)
	after := s.Status(now).Services[0].Endpoints
	if a, b := before[1].Targets[0].Latency, after[1].Targets[0].Latency; a != 0 || b != time.Second {
		t.Errorf("latency %v, then %v; want 0s, then 1s", a, b)
	}
}

func TestNotificationEvaluatesNoService(t *testing.T) {
	s, now := upState(bigConfig(1))
	s.Status(now)
	Step(s, Merged{{Kind: policy.KindSent, Key: "quorum", Stamp: policy.Stamp{Wall: now.UnixMilli(), Node: "other"}}}, now)
	if s.svcs[0].status == nil {
		t.Error("the service was evaluated")
	}
}

// Without quorum, a node that runs no health checks has only the votes of its own site.
func TestStatusHasVoteOfOwnSite(t *testing.T) {
	cfg := *bigConfig(1)
	cfg.Nodes = []policy.Node{{ID: "a", Site: "city-a", Probes: true}, {ID: "b", Site: "city-b", Probes: true}, {ID: "dns", Site: "city-b"}}
	cfg.Observers = 1
	m := newMesh(t.Fatalf, t.Logf, cfg, epochStart)
	m.quiet = true
	m.start(m.nodes["b"])
	m.start(m.nodes["dns"])
	m.pass(30 * time.Second)
	st := m.nodes["dns"].s.Status(m.now)
	if target := st.Services[0].Endpoints[1].Targets[0]; st.HasQuorum || target.Health != policy.Unknown || target.Local != policy.Up {
		t.Errorf("quorum %v, target %+v; want only a local result", st.HasQuorum, target)
	}
}

func TestFailoverToDrainedMetroWarns(t *testing.T) {
	cfg := bigConfig(1)
	cfg.Sites[1].Metro = "far"
	s, now := upState(cfg)
	drain := policy.Order{Kind: policy.KindDrain, Key: "site/city-b", Author: "ann", Reason: "patching"}
	p, err := s.PreviewOrders([]policy.Order{drain, {Kind: policy.KindActiveMetro, Key: "all", Metro: "far", Author: "bob", Reason: "flood"}}, now)
	if want := []string{"service s0000 has no eligible endpoint in metro far: site city-b is drained"}; err != nil || !cmp.Equal(p.Warnings, want) {
		t.Errorf("warnings %q, %v; want %q", p.Warnings, err, want)
	}
}

// The dry run of a plan shows its own services, with their answers before the first of both orders.
func TestPreviewOfAPlan(t *testing.T) {
	cfg := bigConfig(3)
	cfg.Services[1].Endpoints = cfg.Services[1].Endpoints[:2]
	cfg.Sites[1].Metro = "far"
	s, now := upState(cfg)
	first := policy.Order{Kind: policy.KindOverride, Key: "service/s0001", Override: &policy.Override{Site: "city-b"}, Author: "ann", Reason: "test"}
	p, err := s.PreviewOrders([]policy.Order{first, {Kind: policy.KindActiveMetro, Key: "service/s0001", Metro: "far", Author: "ann", Reason: "test"}}, now)
	want := []policy.PreviewName{{Name: "s0001.example.", Service: "s0001", Before: "10.0.0.1 (city-a, up)", After: "10.1.0.1 (city-b, up)", Changed: true}}
	if diff := cmp.Diff(want, p.Names); err != nil || diff != "" {
		t.Errorf("%v (-want +got):\n%s", err, diff)
	}
}

func TestStatusHasAnyUp(t *testing.T) {
	cfg := bigConfig(1)
	eps := cfg.Services[0].Endpoints
	eps[0].At[0].AnyUp = true
	eps[2].At = append(eps[2].At, policy.EndpointSite{Site: "city-b", Targets: eps[1].At[0].Targets, AnyUp: true})
	s, now := upState(cfg)
	for _, ep := range s.Status(now).Services[0].Endpoints {
		for _, site := range ep.Sites {
			want := ep.Endpoint == eps[0].ID || ep.Endpoint == eps[2].ID && site == "city-b"
			if ep.At(site).AnyUp != want {
				t.Errorf("%s at %s: AnyUp is not %v", ep.Endpoint, site, want)
			}
		}
	}
}
