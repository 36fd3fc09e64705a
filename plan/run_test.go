package plan

import (
	"testing"
	"time"

	"github.com/scloudstack/pharos/policy"
)

// TestOutage counts an unplanned outage from the first failed check, not from the time at which the service counted as failed.
func TestOutage(t *testing.T) {
	failed := time.Date(2026, 3, 1, 3, 12, 8, 0, time.UTC)
	endpoint := func(site policy.SiteID, failing time.Time, detected time.Duration) policy.EndpointStatus {
		return policy.EndpointStatus{Sites: []policy.SiteID{site}, Targets: []policy.TargetStatus{{Own: policy.Down, FailingSince: failing, OwnSince: failed.Add(detected)}}}
	}
	status := policy.Status{Services: []policy.ServiceStatus{{Service: "shop", Endpoints: []policy.EndpointStatus{
		endpoint("city-a", failed.Add(-time.Minute), -50*time.Second), endpoint("city-b", failed, 6*time.Second), // the last one
		{Sites: []policy.SiteID{"remote"}, Targets: []policy.TargetStatus{{Own: policy.Up}}},
	}}}}
	r := Run{Kind: Failover, Started: failed.Add(5 * time.Minute), Moved: failed.Add(12 * time.Minute), Outage: Outage{TTL: 2 * time.Second}}
	r.Outage.Failed, r.Outage.Detected = outageSince(status, []policy.ServiceID{"shop"}, []policy.SiteID{"city-a", "city-b"})
	r.Confirmed = []Confirmation{{At: failed.Add(10 * time.Minute)}}
	if got, want := r.Duration().String()+r.OutageParts(), "12m2s: 6s to detect, 9m54s to decide, 2m0s to execute, 2s of DNS TTL"; got != want {
		t.Errorf("found %q, expected %q", got, want)
	}
}

// The node of the run started during the outage, and its first check failed.
func TestOutageThatBeganBeforeTheNode(t *testing.T) {
	started := time.Date(2026, 3, 1, 12, 0, 0, 0, time.UTC)
	status := policy.Status{Services: []policy.ServiceStatus{{Service: "shop", Endpoints: []policy.EndpointStatus{{
		Sites: []policy.SiteID{"city-a"}, Targets: []policy.TargetStatus{{Own: policy.Down, OwnSince: started}},
	}}}}}
	services, sites := []policy.ServiceID{"shop"}, []policy.SiteID{"city-a"}
	if first, detected := outageSince(status, services, sites); !first.IsZero() || !detected.Equal(started) {
		t.Errorf("found an outage since %v, detected at %v; expected an unknown start, detected at %v", first, detected, started)
	}
	if first, _ := failedSince(status, services, sites); !first.Equal(started) {
		t.Errorf("found that the service fails since %v, expected %v", first, started)
	}
}

func TestLossOfIPv6IsNoOutage(t *testing.T) {
	failed := time.Date(2026, 3, 1, 12, 0, 0, 0, time.UTC)
	status := policy.Status{Services: []policy.ServiceStatus{{Service: "shop", Endpoints: []policy.EndpointStatus{{
		Sites:   []policy.SiteID{"city-a"},
		Targets: []policy.TargetStatus{{Family: policy.IPv6, Own: policy.Down, OwnSince: failed}, {Family: policy.IPv4, Own: policy.Up}},
	}}}}}
	services, sites := []policy.ServiceID{"shop"}, []policy.SiteID{"city-a"}
	if since, _ := failedSince(status, services, sites); !since.IsZero() {
		t.Errorf("found an outage since %v, expected none", since)
	}
	if since, _ := failedOver(policy.IPv6, status, services, sites); !since.Equal(failed) {
		t.Errorf("found that IPv6 fails since %v, expected %v", since, failed)
	}
}
