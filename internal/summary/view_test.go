package summary

import (
	"slices"
	"testing"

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
	if len(s.Problems) != 1 || s.Problems[0].Title != "city-a is down" {
		t.Errorf("problems: %+v", s.Problems)
	}
}
