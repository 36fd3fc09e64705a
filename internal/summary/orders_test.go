package summary

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/scloudstack/pharos/policy"
)

// An override answers with the remote site. Its next step must never send users to a site that is down.
func TestNextStepOfAnOverride(t *testing.T) {
	const extend, end, inspect = `pharos override set --all --site remote --for 4h --reason "…"`, "pharos override clear --all", "pharos explain s000.example"
	city := []policy.SiteID{"city-a", "city-b"}
	for name, tc := range map[string]struct {
		override policy.OverrideStatus
		down     []policy.SiteID
		want     string
	}{
		"expired, the city is down": {policy.OverrideStatus{Expired: true, Problem: "there is no quorum"}, city, extend},
		"expired, remote is down":   {policy.OverrideStatus{Expired: true, Problem: "there is no quorum"}, []policy.SiteID{"remote"}, inspect},
		"ends soon":                 {policy.OverrideStatus{EndsSoon: true}, nil, extend},
		"ends soon, remote is down": {policy.OverrideStatus{EndsSoon: true}, []policy.SiteID{"remote"}, inspect},
		"drained":                   {policy.OverrideStatus{Problem: "it takes no traffic"}, nil, end},
		"drained, the city is down": {policy.OverrideStatus{Problem: "it takes no traffic"}, city, inspect},
	} {
		st := threeSites(1)
		tc.override.Key, tc.override.Override.Site = "all", "remote"
		st.Overrides, st.Services[0].Names[0].Override = []policy.OverrideStatus{tc.override}, "all"
		answerWith(&st, 2)
		for _, site := range tc.down {
			fail(&st, site, "no answer")
		}
		list := New(st, nil).Problems
		if i := slices.IndexFunc(list, func(p Problem) bool { return p.Cause == "order/override/all" }); i < 0 || list[i].Command != tc.want {
			t.Errorf("%s: found %+v, expected %s", name, list, tc.want)
		}
	}
}

// Without quorum, the end of an override would restore a frozen answer that may be down.
func TestOverrideStaysWithoutQuorum(t *testing.T) {
	st := threeSites(1)
	st.HasQuorum = false
	st.Overrides, st.Services[0].Names[0].Override = []policy.OverrideStatus{{Key: "all", Problem: "it takes no traffic"}}, "all"
	answerWith(&st, 2)
	fail(&st, "city-a", "no answer")
	if all := commands(New(st, nil)); strings.Contains(all, "override clear") {
		t.Errorf("commands:\n%s", all)
	}
}

func TestEachKindOfOrderHasItsWords(t *testing.T) {
	for _, kind := range policy.Kinds(func(k policy.KindInfo) bool { return k.Order }) {
		if w := Describe(policy.Order{Kind: kind}); w.Command == "" || w.Done == "" {
			t.Errorf("%s: found %+v", kind, w)
		}
	}
	if w := Describe(policy.Order{Kind: "of-tomorrow", Key: "shop"}); w != (Wording{}) {
		t.Errorf("an unknown kind reads %+v", w)
	}
}

func TestLastingDifferenceOfAnswersIsAProblem(t *testing.T) {
	for name, tc := range map[string]struct {
		change func(*policy.Status)
		want   bool
	}{
		"for a minute":        {func(*policy.Status) {}, true},
		"during a failover":   {func(st *policy.Status) { st.Members[0].DiffersSince = noon.Add(-5 * time.Second) }, false},
		"other configuration": {func(st *policy.Status) { st.Members[0].SameConfig = false }, false},
		"its site is lost":    {func(st *policy.Status) { st.Sites[0].Lost = true }, false},
		"this site is lost":   {func(st *policy.Status) { st.Sites[2].Lost = true }, false},
	} {
		st := threeSites(1)
		st.Members[0].SameAnswers, st.Members[0].DiffersSince = false, noon.Add(-time.Minute)
		tc.change(&st)
		list := New(st, nil).Problems
		if got := slices.ContainsFunc(list, func(p Problem) bool { return p.Title == "edge-r gives other answers than edge-a" }); got != tc.want {
			t.Errorf("%s: found %+v, expected the problem: %t", name, list, tc.want)
		}
	}
}

func TestOverrideDoesNotHideLostRedundancy(t *testing.T) {
	for _, address := range []string{"10.1.0.0", "10.3.0.0", "192.0.2.99"} {
		st := threeSites(1)
		n := &st.Services[0].Names[0]
		n.A, n.Override = []string{address}, "service/s000"
		wantOnScreen(t, screenOf(st, NodeReport{}), "!redundancy")
		fail(&st, "city-b", "503")
		wantOnScreen(t, screenOf(st, NodeReport{}), "s000 has no redundancy")
	}
}
