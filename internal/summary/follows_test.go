package summary

import (
	"slices"
	"strings"
	"testing"

	"github.com/scloudstack/pharos/policy"
)

// withFollower makes the first service follow a primary at city-a, without health checks.
func withFollower(st policy.Status) policy.Status {
	s := &st.Services[0]
	s.Follows = &policy.FollowStatus{Database: "orders", Primary: "city-a", Sites: []policy.SiteID{"city-a"}}
	for i := range s.Endpoints {
		s.Endpoints[i].Targets, s.Endpoints[i].Eligible = nil, i == 0
	}
	return st
}

// Healthy replicas are no alternative to a dead primary.
func TestServiceWithADeadPrimaryIsDown(t *testing.T) {
	for _, quorum := range []bool{true, false} {
		st := withFollower(threeSites(2))
		st.HasQuorum = quorum
		ep := &st.Services[0].Endpoints[0]
		ep.Health, ep.Detail = policy.Down, "no writes"
		s := New(st, nil)
		if v := s.Verdict; v.Level != policy.Critical || v.Title != "s000 is down" || v.Command != "pharos databases orders" {
			t.Errorf("quorum %v: verdict %+v", quorum, v)
		}
		if got := s.Problems[0].Items[0].Text; !strings.HasPrefix(got, "city-a is down: no writes") {
			t.Errorf("quorum %v: %s", quorum, got)
		}
	}
}

func TestSharedAddressOfAFollowerLeadsToThePrimary(t *testing.T) {
	st := withFollower(threeSites(2))
	svc := &st.Services[0]
	svc.Endpoints = slices.Delete(svc.Endpoints, 1, 2)
	svc.Endpoints[0].Sites = []policy.SiteID{"city-a", "city-b"}
	for health, level := range map[policy.HealthState]policy.Severity{policy.Up: policy.OK, policy.Down: policy.Critical} {
		svc.Endpoints[0].BySite = []policy.EndpointSiteStatus{{Site: "city-a", Health: health}, {Site: "city-b", Health: policy.Up}}
		if s := New(st, nil).Services[0]; s.Level != level || !slices.Equal(s.Answered, []policy.SiteID{"city-a"}) {
			t.Errorf("primary %s: %+v", health, s)
		}
	}
}

// The order for the other services must not send the clients of the database to its replica.
func TestRescueLeavesFollowersAlone(t *testing.T) {
	st := threeSites(2)
	fail(&st, "city-a", "timeout")
	st = withFollower(st)
	st.HasQuorum = false
	if got, want := New(st, nil).Verdict.Command, `pharos override set --service s001 --site city-b --reason "…"`; got != want {
		t.Errorf("found %s, expected %s", got, want)
	}
}

// Both cities are off, a run has promoted the member at remote, and no application listens there yet.
func TestWorkingDatabaseIsNotDownWithoutQuorum(t *testing.T) {
	writable := policy.Writes{State: policy.Writable, Sites: []policy.SiteID{"remote"}}
	for name, tt := range map[string]struct {
		published policy.HealthState
		writes    policy.Writes
		want      string
	}{
		"accepts writes":            {policy.Up, writable, "!s000 is down"},
		"was down with quorum":      {policy.Down, writable, "!s000 is down"},
		"is not measured":           {policy.Up, policy.Writes{State: policy.WritesUnknown}, "!s000 is down"},
		"does not respond any more": {policy.Up, policy.Writes{State: policy.PrimarySilent, Sites: writable.Sites}, "s000 is down"},
	} {
		t.Run(name, func(t *testing.T) {
			st := threeSites(2)
			for _, site := range st.Sites {
				fail(&st, site.Site, "refused")
			}
			cutOff(&st, "city-a")
			cutOff(&st, "city-b")
			st = withFollower(st)
			st.HasQuorum, st.Isolated = false, "none of its probes succeeds"
			db := &st.Services[0]
			db.ActiveMetro, db.Names[0].A, db.Endpoints[2].Health = "far", db.Endpoints[2].Addresses, tt.published
			db.Follows.Primary, db.Follows.Sites = "remote", writable.Sites
			own := NodeReport{Databases: []policy.DatabaseStatus{{Database: "orders", Writes: tt.writes}}}
			wantOnScreen(t, screenOf(st, own), tt.want, "s001 is unreachable from here")
		})
	}
}
