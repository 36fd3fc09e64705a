package summary

import (
	"slices"
	"testing"
	"time"

	"github.com/scloudstack/pharos/policy"
)

// An address that two sites share is down at the failed one, so that site is still one problem.
func TestSharedAddressAtFailedSite(t *testing.T) {
	st := threeSites(3)
	fail(&st, "city-a", "connection refused")
	cutOff(&st, "city-a")
	answerWith(&st, 1)
	endpoints := st.Services[0].Endpoints
	endpoints[1].BySite = []policy.EndpointSiteStatus{endpoints[0].At("city-a"), endpoints[1].At("city-b")}
	endpoints[1].Sites = []policy.SiteID{"city-a", "city-b"}
	st.Services[0].Endpoints = endpoints[1:]

	s := New(st, nil)
	shared := s.Services[0]
	if c := shared.Cells[0]; c.State != Down || c.Reason != "connection refused" || c.Answered {
		t.Errorf("city-a: %+v", c)
	}
	if shared.Note != "no redundancy" || !slices.Equal(shared.Answered, []policy.SiteID{"city-b"}) {
		t.Errorf("service: %+v", shared)
	}
	if len(s.Problems) != 1 || s.Problems[0].Title != "city-a is unreachable" {
		t.Errorf("problems: %+v", s.Problems)
	}
}

// Both city sites are lost. The verdict of remote depends on the check results that it has.
func TestVerdictWithoutQuorum(t *testing.T) {
	const outage, unknown = "s000 is unreachable from here", "The health of s000 is unknown"
	up, down := policy.TargetStatus{Own: policy.Up}, policy.TargetStatus{Own: policy.Down}
	for name, tc := range map[string]struct {
		targets []policy.TargetStatus
		anyUp   bool
		want    string
	}{
		"another node of the site checks": {[]policy.TargetStatus{{Local: policy.Down}}, false, outage},
		"no node of the site checks":      {[]policy.TargetStatus{{}}, false, unknown},
		"the first of two checks fails":   {[]policy.TargetStatus{down, up}, false, outage},
		"one healthy check is enough":     {[]policy.TargetStatus{up, down}, true, "s000 is up"},
	} {
		st := threeSites(1)
		st.HasQuorum = false
		for i, site := range []policy.SiteID{"city-a", "city-b"} {
			cutOff(&st, site)
			ep := &st.Services[0].Endpoints[i]
			ep.Health, ep.Targets, ep.AnyUp = policy.Unknown, tc.targets, tc.anyUp
		}
		if v := New(st, nil).Verdict; v.Title != tc.want || v.Level == policy.OK {
			t.Errorf("%s: found %+v, expected %q", name, v, tc.want)
		}
	}
}

func TestUnknownHealthAtALostSite(t *testing.T) {
	st := threeSites(1)
	st.Sites[0].Lost, st.Services[0].Endpoints[0].Health = true, policy.Unknown
	if v := New(st, nil).Verdict; v.Title != "The health of s000 is unknown" {
		t.Errorf("found %+v, expected unknown health", v)
	}
}

func TestSiteLostKeepsTheAgeOfAnOutage(t *testing.T) {
	st := threeSites(1)
	fail(&st, "city-a", "no answer")
	failed := noon.Add(-time.Hour)
	st.Services[0].Endpoints[0].Targets[0].OwnSince = failed
	st.Sites[0].Lost, st.Sites[0].LostBy.Given = true, noon
	if v := New(st, nil).Verdict; v.Level != policy.Critical || !v.Since.Equal(failed) {
		t.Errorf("found %+v, expected an outage since %v", v, failed)
	}
}
