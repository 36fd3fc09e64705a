package summary

import (
	"fmt"
	"net/netip"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

var noon = time.Date(2026, 12, 17, 12, 0, 0, 0, time.UTC)

// threeSites returns the status of edge-r: city-a and city-b in the metro city, remote as a standby site, and services with
// an endpoint at each.
func threeSites(services int) policy.Status {
	st := policy.Status{Now: noon, Cluster: "prod", Node: "edge-r", HasQuorum: true}
	for i, id := range []policy.SiteID{"city-a", "city-b", "remote"} {
		site := policy.SiteStatus{Site: id, Metro: "city", Voting: true, Reachable: true}
		node := policy.MemberStatus{Node: policy.NodeID([]string{"edge-a", "edge-b", "edge-r"}[i]), Site: id, Probes: true, Reachable: true, SameAnswers: true, SameConfig: true, SameZones: true}
		if id == "remote" {
			site.Metro, site.Role = "far", policy.Standby
		}
		st.Sites, st.Members = append(st.Sites, site), append(st.Members, node)
	}
	for i := range services {
		svc := policy.ServiceStatus{Service: policy.ServiceID(fmt.Sprintf("s%03d", i)), ActiveMetro: "city"}
		for n, site := range st.Sites {
			address := fmt.Sprintf("10.%d.0.%d", n+1, i)
			svc.Endpoints = append(svc.Endpoints, policy.EndpointStatus{
				Endpoint: policy.EndpointID(address), Sites: []policy.SiteID{site.Site}, Addresses: []string{address}, Health: policy.Up, Eligible: n < 2, InSet: n == 0,
				Targets: []policy.TargetStatus{{Health: policy.Up, Own: policy.Up, Probed: true}},
			})
		}
		svc.Names = []policy.NameStatus{{Name: fmt.Sprintf("s%03d.example.", i), A: []string{fmt.Sprintf("10.1.0.%d", i)}, TTL: 10}}
		st.Services = append(st.Services, svc)
	}
	return st
}

// fail makes the endpoints of a site fail for all nodes.
func fail(st *policy.Status, site policy.SiteID, reason string) {
	for _, svc := range st.Services {
		for i := range svc.Endpoints {
			if ep := &svc.Endpoints[i]; ep.Sites[0] == site {
				ep.Health, ep.Since = policy.Down, noon.Add(-time.Minute)
				ep.Targets[0] = policy.TargetStatus{Health: policy.Down, Own: policy.Down, Probed: true, Reason: reason}
			}
		}
	}
}

// cutOff makes a site unreachable.
func cutOff(st *policy.Status, site policy.SiteID) {
	for i := range st.Sites {
		if st.Sites[i].Site == site {
			st.Sites[i].Reachable, st.Sites[i].UnreachableSince = false, noon.Add(-time.Minute)
			st.Members[i].Reachable = false
		}
	}
}

func answerWith(st *policy.Status, site int) {
	for i := range st.Services {
		st.Services[i].Names[0].A = []string{fmt.Sprintf("10.%d.0.%d", site+1, i)}
	}
}

func commands(s Summary) string {
	list := []string{s.Verdict.Command}
	for _, p := range s.Problems {
		list = append(list, p.Command)
	}
	return strings.Join(list, "\n")
}

func TestHealthy(t *testing.T) {
	s := New(threeSites(18), nil)
	if s.Verdict.Level != policy.OK || s.Verdict.Title != "All 18 services are up" || len(s.Problems) > 0 {
		t.Errorf("verdict %+v, problems %+v", s.Verdict, s.Problems)
	}
	if want := "Answered from city-a. Quorum: 3 of 3 sites; 1 more can fail."; s.Verdict.Text != want {
		t.Errorf("found %q, expected %q", s.Verdict.Text, want)
	}
}

// A site that fails with 200 services is one problem.
func TestBlockedServiceIsNotUp(t *testing.T) {
	st := threeSites(2)
	st.Services[1].BlockedBy = "to-remote-41c7"
	s := New(st, nil)
	if want := "Run to-remote-41c7 blocks the writes of s001"; s.Verdict.Title != want || s.Verdict.Level != policy.Critical || len(s.Problems) > 0 {
		t.Errorf("found %+v with %d problems, expected the critical verdict %q with none", s.Verdict, len(s.Problems), want)
	}
}

func TestFailedSiteIsOneProblem(t *testing.T) {
	st := threeSites(200)
	fail(&st, "city-a", "connection refused")
	answerWith(&st, 1)
	s := New(st, nil)
	if len(s.Problems) != 1 || s.Problems[0].Title != "All 200 endpoints in city-a are down" || !strings.Contains(s.Problems[0].Effects[0].Text, "200 services are up, without redundancy") {
		t.Errorf("problems %+v", s.Problems)
	}
	if s.Verdict.Level != policy.Warning || s.Verdict.Title != "All 200 services are up, without redundancy" {
		t.Errorf("verdict %+v", s.Verdict)
	}
}

// One failed endpoint is a problem of its service, with the evidence.
func TestLostRedundancyNamesTheService(t *testing.T) {
	st := threeSites(18)
	ep := &st.Services[3].Endpoints[1]
	ep.Health, ep.Targets[0] = policy.Down, policy.TargetStatus{Health: policy.Down, Reason: "503 from 10.2.0.3:443"}
	s := New(st, nil)
	if len(s.Problems) != 1 || s.Problems[0].Items[0].Text != "city-b is down: 503 from 10.2.0.3:443" || s.Problems[0].Items[0].Cause != "redundancy/s003" {
		t.Errorf("problems %+v", s.Problems)
	}
}

// The only endpoint of a standby site is a problem too, although no answer depends on it.
func TestFailedStandby(t *testing.T) {
	st := threeSites(1)
	fail(&st, "remote", "connection refused")
	s := New(st, nil)
	if len(s.Problems) != 1 || s.Problems[0].Title != "The standby of s000 at remote is down" || s.Problems[0].Items[0].Text != "remote is down: connection refused" {
		t.Errorf("problems %+v", s.Problems)
	}
	if s.Verdict.Level != policy.Warning || s.Verdict.Title != "s000 is up" {
		t.Errorf("verdict %+v", s.Verdict)
	}
}

// Both sites of the city are lost. There is one command, and it sends traffic to the site that is left.
func TestBothSitesLost(t *testing.T) {
	st := threeSites(18)
	st.HasQuorum = false
	for _, site := range []policy.SiteID{"city-a", "city-b"} {
		fail(&st, site, "no answer")
		cutOff(&st, site)
	}
	s := New(st, nil)
	if s.Verdict.Title != "All 18 services are unreachable from here" || s.Verdict.Command != `pharos redirect --all --to far --reason "…"` || s.Verdict.Check == "" {
		t.Errorf("verdict %+v", s.Verdict)
	}
	if text := s.Problems[0].Items[0].Text; text != "city-a is down: no answer (seen from remote); city-b is down: no answer (seen from remote)" {
		t.Errorf("found %q", text)
	}
	if len(s.Problems) != 2 || s.Problems[1].Headline() != "Quorum lost: 1 of 3 sites reachable" || s.Problems[1].Command != "pharos cluster status" {
		t.Errorf("problems %+v", s.Problems)
	}

	// The same after the sites were declared lost.
	lost := st
	lost.HasQuorum = true
	lost.Sites = slices.Clone(st.Sites)
	for i := range 2 {
		lost.Sites[i].Lost, lost.Sites[i].Voting = true, false
	}
	s = New(lost, nil)
	if s.Verdict.Level != policy.Critical || s.Verdict.Command != `pharos redirect --all --to far --reason "…"` {
		t.Errorf("verdict %+v", s.Verdict)
	}

	testLostSites(t, lost)

	// After the failover, no command leads back to the metro that is down.
	for i := range st.Services {
		st.Services[i].ActiveMetro = "far"
	}
	answerWith(&st, 2)
	s = New(st, nil)
	if s.Verdict.Level != policy.Warning || s.Verdict.Title != "All 18 services are up, with no site left to fail over to" {
		t.Errorf("verdict %+v", s.Verdict)
	}
	if all := commands(s); strings.Contains(all, "--to city") || !strings.Contains(all, "pharos site lost city-a city-b") {
		t.Errorf("commands:\n%s", all)
	}
}

// testLostSites checks that lost sites are one problem. Its command readmits those that are reachable, and no others.
func testLostSites(t *testing.T, st policy.Status) {
	t.Helper()
	st.Members = slices.Clone(st.Members)
	for _, want := range []string{"pharos cluster status", `pharos site readmit city-a --reason "…"`, `pharos site readmit city-a city-b --reason "…"`} {
		list := slices.DeleteFunc(New(st, nil).Problems, func(p Problem) bool { return p.Cause != "lost" })
		if len(list) != 1 || len(list[0].Items) != 2 || list[0].Title != "city-a and city-b are declared lost" || list[0].Command != want {
			t.Errorf("found %+v, expected one problem with the command %s", list, want)
		}
		back := slices.IndexFunc(st.Members, func(m policy.MemberStatus) bool { return !m.Reachable })
		st.Members[max(back, 0)].Reachable = true
	}
}

// The disk of a node was replaced. Its new key comes first, and no command declares the healthy sites lost.
func TestNewKeyComesFirst(t *testing.T) {
	st := threeSites(1)
	st.HasQuorum, st.WaitingForPeers, st.WaitsFor = false, "it started with an empty folder", []policy.SiteID{"city-a", "city-b"}
	st.Members[2].WaitingForPeers = true
	st.Services[0].Names[0] = policy.NameStatus{Name: "s000.example.", Fail: true}
	cutOff(&st, "city-a")
	cutOff(&st, "city-b")
	s := New(st, []NodeReport{{Node: "edge-r", Faults: []policy.AlarmStatus{{Code: policy.AlarmKeyInvalid, Severity: policy.Critical, Cause: "identity", Title: "the other nodes reject its messages"}}}})
	if s.Verdict.Cause != "edge-r/identity" || s.Problems[0].Cause != "edge-r/identity" {
		t.Errorf("verdict %+v, problems %+v", s.Verdict, s.Problems)
	}
	if all := commands(s); strings.Contains(all, "site lost") || strings.Contains(all, "failover") {
		t.Errorf("commands:\n%s", all)
	}
}

// A new cluster starts with one node. The next step is to start the others.
func TestFirstStart(t *testing.T) {
	st := threeSites(1)
	st.HasQuorum, st.WaitingForPeers, st.WaitsFor = false, "it started with an empty folder", []policy.SiteID{"city-a", "city-b"}
	st.Members[2].WaitingForPeers = true
	cutOff(&st, "city-a")
	cutOff(&st, "city-b")
	s := New(st, nil)
	if !strings.Contains(s.Verdict.Text, "Start the nodes there") || strings.Contains(commands(s), "site lost") {
		t.Errorf("verdict %+v, commands:\n%s", s.Verdict, commands(s))
	}
}

func TestAcknowledgment(t *testing.T) {
	st := threeSites(2)
	fail(&st, "city-a", "connection refused")
	answerWith(&st, 1)
	st.Acks = []policy.AckStatus{{Key: "site/city-a", Author: "ann", Given: noon}}
	if p := New(st, nil).Problems[0]; p.Ack == nil || p.Ack.Author != "ann" {
		t.Errorf("found %+v, expected an acknowledgment by ann", p)
	}
	st.Acks[0].Given = noon.Add(-time.Hour) // of an earlier outage
	if p := New(st, nil).Problems[0]; p.Ack != nil {
		t.Errorf("the acknowledgment of an earlier outage counts: %+v", p.Ack)
	}
}

func TestMoveText(t *testing.T) {
	one := policy.ServiceStatus{Service: "shop", Reason: policy.MoveFailover, From: []policy.SiteID{"city-a"}, To: []policy.SiteID{"city-b"}, Evidence: "503 from 10.1.8.10:443"}
	other := one
	other.Service = "mail"
	for want, services := range map[string][]policy.ServiceStatus{
		"shop failed over from city-a to city-b: 503 from 10.1.8.10:443":                       {one},
		"2 services failed over from city-a to city-b: 503 from 10.1.8.10:443 (shop and mail)": {one, other},
		"shop returned from city-b to city-a":                                                  {{Service: "shop", Reason: policy.MoveReturn, From: []policy.SiteID{"city-b"}, To: []policy.SiteID{"city-a"}}},
		"shop left city-b and is answered from city-a":                                         {{Service: "shop", Reason: policy.MoveFailover, From: []policy.SiteID{"city-a", "city-b"}, To: []policy.SiteID{"city-a"}}},
	} {
		if got := MoveText(services); got != want {
			t.Errorf("found %q, expected %q", got, want)
		}
	}
}

// An operator can acknowledge one service of a problem. The problem is acknowledged once all its services are.
func TestAcknowledgmentOfOneService(t *testing.T) {
	st := threeSites(3)
	for _, svc := range st.Services[:2] {
		ep := &svc.Endpoints[1]
		ep.Health, ep.Since = policy.Down, noon.Add(-time.Minute)
	}
	st.Acks = []policy.AckStatus{{Key: "redundancy/s000", Author: "ann", Given: noon}}
	if p := New(st, nil).Problems[0]; p.Ack != nil || p.Items[0].Ack == nil || p.Items[1].Ack != nil {
		t.Errorf("found %+v, expected an acknowledgment of s000 alone", p)
	}
	st.Acks = append(st.Acks, policy.AckStatus{Key: "redundancy/s001", Author: "bob", Given: noon})
	if p := New(st, nil).Problems[0]; p.Ack == nil {
		t.Errorf("found %+v, expected an acknowledgment of the problem", p)
	}
}

// An acknowledgment must not silence later problems with the same key, even if their start is unknown.
func TestAcknowledgmentWithoutStartEnds(t *testing.T) {
	st := threeSites(1)
	st.Members[0].SameConfig = false
	st.Acks = []policy.AckStatus{{Key: "differs/configuration", Author: "ann", Given: noon.Add(-time.Hour)}}
	if p := New(st, nil).Problems[0]; p.Ack == nil {
		t.Errorf("found %+v, expected an acknowledgment", p)
	}
	st.Acks[0].Given = noon.Add(-25 * time.Hour)
	if p := New(st, nil).Problems[0]; p.Ack != nil {
		t.Errorf("found %+v, expected no acknowledgment", p)
	}
}

// A site that was declared lost is reachable again. Its own nodes must not report a lost quorum, because the others have one.
func TestOwnSiteIsDeclaredLost(t *testing.T) {
	st := threeSites(1)
	st.HasQuorum = false
	st.Sites[2].Lost, st.Sites[2].Voting = true, false
	s := New(st, nil)
	if len(s.Problems) != 1 || s.Problems[0].Command != `pharos site readmit remote --reason "…"` {
		t.Errorf("problems %+v", s.Problems)
	}
}

// Before an operator ends a drain, the endpoints of the site must be healthy.
func TestDrainedSiteShowsItsHealth(t *testing.T) {
	st := threeSites(2)
	st.Sites[0].Drained = true
	st.Drains = []policy.DrainStatus{{Key: "site/city-a", Author: "ann", Reason: "power"}}
	answerWith(&st, 1)
	if site := New(st, nil).Sites[0]; site.State != SiteDrained || site.Up != 2 {
		t.Errorf("found %+v, expected 2 healthy endpoints", site)
	}
	fail(&st, "city-a", "connection refused")
	if site := New(st, nil).Sites[0]; site.Up != 0 {
		t.Errorf("found %+v, expected no healthy endpoint", site)
	}
}

// Nothing but the acknowledgment ends a conflict.
func TestAcknowledgmentEndsConflict(t *testing.T) {
	st := threeSites(1)
	st.Conflicts = []policy.ConflictStatus{{Kind: policy.KindOverride, Key: "name/s000.example.", Winner: "site remote", Loser: "site city-b", Since: noon.Add(-time.Minute)}}
	p := New(st, nil).Problems
	if len(p) != 1 || p[0].Command != "pharos alarm ack conflict/override/name/s000.example." {
		t.Fatalf("problems %+v", p)
	}
	st.Acks = []policy.AckStatus{{Key: p[0].Cause, Author: "ann", Given: noon}}
	if p := New(st, nil).Problems; len(p) > 0 {
		t.Errorf("problems %+v", p)
	}
}

// The text about a site that does not respond mentions its endpoints only if all of them are up.
func TestUnreachableSite(t *testing.T) {
	healthy := threeSites(1)
	down := threeSites(2)
	down.Services[0].Endpoints[0].Health = policy.Unknown
	witness := threeSites(1)
	witness.Services[0].Endpoints = witness.Services[0].Endpoints[1:]
	for _, tc := range []struct {
		st   policy.Status
		want bool
	}{{healthy, true}, {down, false}, {witness, false}} {
		answerWith(&tc.st, 1)
		cutOff(&tc.st, "city-a")
		p := New(tc.st, nil).Problems[0]
		if p.Title != "city-a does not respond" || strings.Contains(p.Advice, "endpoints are up") != tc.want {
			t.Errorf("found %+v, expected endpoints that are up: %v", p, tc.want)
		}
	}
}

// The same problem of a site gets worse if its endpoints fail, and even worse if its nodes do, too.
func TestStagesOfSite(t *testing.T) {
	for stage, title := range []string{"city-a does not respond", "All 2 endpoints in city-a are down", "city-a is unreachable"} {
		st := threeSites(2)
		answerWith(&st, 1)
		if stage != 1 {
			cutOff(&st, "city-a")
		}
		if stage > 0 {
			fail(&st, "city-a", "timeout")
		}
		if p := New(st, nil).Problems[0]; p.Cause != "site/city-a" || p.Title != title || p.Stage != stage {
			t.Errorf("found %+v, expected %q at stage %d", p, title, stage)
		}
	}
}

// If only the link to a site has failed, that is the one problem.
func TestUnreachableBehindLink(t *testing.T) {
	st := threeSites(1)
	answerWith(&st, 1)
	cutOff(&st, "city-a")
	link := policy.AlarmStatus{
		Cause: "link/dwdm", Shared: true, Site: "city-a", Stage: 2,
		Title:   "link dwdm down",
		Detail:  "city-a is up, reachable from remote",
		Command: "pharos links dwdm",
	}
	p := New(st, []NodeReport{{Node: "edge-b", Faults: []policy.AlarmStatus{link}}}).Problems
	if len(p) != 1 || p[0].Cause != link.Cause || p[0].Stage != link.Stage || p[0].Headline() != words.Capital(link.Headline()) || !strings.Contains(p[0].Advice, "Quorum at risk") {
		t.Errorf("problems %+v", p)
	}
}

// If all checks of all nodes fail, the health of the endpoints is unknown to the decision, but the services are down.
func TestAllChecksFail(t *testing.T) {
	st := threeSites(1)
	st.Isolated, st.IsolatedSince = "none succeeds", noon.Add(-time.Minute)
	for i := range st.Members {
		st.Members[i].Isolated = true
	}
	for i := range st.Services[0].Endpoints {
		st.Services[0].Endpoints[i].Health = policy.Unknown
	}
	if s := New(st, nil); s.Verdict.Level != policy.Critical || s.Verdict.Title != "s000 is down" || s.Verdict.Command != "pharos explain s000.example" {
		t.Errorf("verdict %+v", s.Verdict)
	}
}

// TestLeastChangeFirst checks that an outage in the metro does not lead to a failover to another one if a smaller step helps.
func TestLeastChangeFirst(t *testing.T) {
	for want, change := range map[string]func(st *policy.Status){
		"pharos undrain site/city-b":              func(st *policy.Status) { st.Drains = []policy.DrainStatus{{Key: "site/city-b", Author: "ann"}} },
		"pharos override clear --service s000":    func(st *policy.Status) { st.Services[0].Names[0].Override = "service/s000" },
		"pharos override set --all --site city-b": func(st *policy.Status) { st.HasQuorum = false },
		"pharos redirect --all --to far":          func(st *policy.Status) { fail(st, "city-b", "connection refused") },
	} {
		st := threeSites(1)
		fail(&st, "city-a", "connection refused")
		change(&st)
		if s := New(st, nil); s.Verdict.Level != policy.Critical || !strings.HasPrefix(s.Verdict.Command, want) {
			t.Errorf("expected %s, got %+v", want, s.Verdict)
		}
	}
}

// A site whose node runs with a new key is not lost.
func TestRejectedNodeIsNotLost(t *testing.T) {
	st := threeSites(1)
	cutOff(&st, "city-a")
	cutOff(&st, "city-b")
	st.HasQuorum = false
	report := NodeReport{Node: "edge-r", Faults: []policy.AlarmStatus{{Cause: "entries/refused/edge-b", Peer: "edge-b", Code: policy.AlarmMessagesRejected, Title: "wrong key"}}}
	if s := New(st, []NodeReport{report}); strings.Contains(commands(s), "site lost") || strings.Contains(commands(s), "failover") {
		t.Errorf("commands:\n%s", commands(s))
	}
}

// TestFailBackToProduction checks the advice after a disaster: both sites of the city were readmitted and work again.
func TestFailBackToProduction(t *testing.T) {
	st := threeSites(18)
	for i := range st.Services {
		st.Services[i].ActiveMetro, st.Services[i].MovedBy = "far", policy.OrderOrigin{Author: "ann", Given: noon.Add(-time.Hour)}
	}
	answerWith(&st, 2)
	p := New(st, nil).Problems
	if len(p) != 1 || p[0].Command != `pharos redirect --all --to city --reason "…"` || !p[0].Since.Equal(noon.Add(-time.Hour)) {
		t.Errorf("problems %+v", p)
	}
	for name, change := range map[string]func(){
		"lost":    func() { st.Sites[0].Lost = true },
		"drained": func() { st.Drains = []policy.DrainStatus{{Key: "site/city-a"}} },
		"down":    func() { fail(&st, "city-a", "connection refused") },
	} {
		st.Sites[0].Lost, st.Drains = false, nil
		change()
		if all := commands(New(st, nil)); strings.Contains(all, "failover") {
			t.Errorf("city-a is %s, found the commands:\n%s", name, all)
		}
	}
}

// TestAgeOfLostRedundancy checks that a problem is as old as its cause, not as the last change of the endpoint's health.
func TestAgeOfLostRedundancy(t *testing.T) {
	old, recent := noon.Add(-24*time.Hour), noon.Add(-40*time.Second)
	for name, change := range map[string]func(st *policy.Status){
		"drain": func(st *policy.Status) { st.Drains = []policy.DrainStatus{{Key: "site/city-b", Given: recent}} },
		"loss": func(st *policy.Status) {
			st.Sites[1].Lost, st.Sites[1].LostBy = true, policy.OrderOrigin{Given: recent}
		},
		"failure without quorum": func(st *policy.Status) {
			st.HasQuorum = false
			st.Services[0].Endpoints[1].Targets[0] = policy.TargetStatus{Own: policy.Down, OwnSince: recent}
		},
	} {
		st := threeSites(2)
		for i := range st.Services[0].Endpoints {
			st.Services[0].Endpoints[i].Since = old
		}
		change(&st)
		list := New(st, nil).Problems
		i := slices.IndexFunc(list, func(p Problem) bool { return p.Cause == "redundancy" })
		if i < 0 || !list[i].Items[0].Since.Equal(recent) {
			t.Errorf("%s: found %+v, expected a problem since %v", name, list, recent)
		}
	}
}

// TestEveryProblemHasNextStep checks that each problem names a command, in clusters with many kinds of failures.
func TestEveryProblemHasNextStep(t *testing.T) {
	for name, change := range map[string]func(st *policy.Status){
		"site without nodes and endpoints": func(st *policy.Status) { cutOff(st, "city-a"); fail(st, "city-a", "no answer") },
		"site without nodes":               func(st *policy.Status) { cutOff(st, "city-a") },
		"quorum lost beside an outage": func(st *policy.Status) {
			st.HasQuorum = false
			cutOff(st, "city-a")
			cutOff(st, "city-b")
			fail(st, "city-a", "no answer")
			fail(st, "city-b", "no answer")
			fail(st, "remote", "no answer")
		},
		"one endpoint": func(st *policy.Status) { st.Services[0].Endpoints[1].Health = policy.Down },
		"nodes": func(st *policy.Status) {
			st.Members[0].Isolated, st.Members[1].WaitingForPeers, st.Members[1].SameConfig = true, true, false
		},
		"own node is isolated": func(st *policy.Status) { st.Isolated, st.IsolatedSince = "all fail", noon },
		"orders": func(st *policy.Status) {
			st.Overrides = []policy.OverrideStatus{{Key: "service/s000", Override: policy.Override{Site: "city-b"}, EndsSoon: true}}
			st.Drains = []policy.DrainStatus{{Key: "site/city-b", Frees: []string{"10.2.0.0"}}}
			st.Suspended = []policy.SuspendedStatus{{Kind: policy.KindDrain, Key: "site/city-a", Why: "x"}}
			st.Conflicts = []policy.ConflictStatus{{Kind: policy.KindDrain, Key: "site/city-a"}}
		},
	} {
		st := threeSites(2)
		change(&st)
		s := New(st, []NodeReport{{Node: "edge-r", Faults: []policy.AlarmStatus{{Cause: "entries/refused/edge-b", Peer: "edge-b", Code: policy.AlarmMessagesRejected}}}})
		if len(s.Problems) < 2 {
			t.Errorf("%s: found the problems %+v", name, s.Problems)
		}
		for _, p := range s.Problems {
			if !strings.HasPrefix(p.Command, "pharos ") && !strings.HasPrefix(p.Command, "timedatectl ") {
				t.Errorf("%s: the next step of %q is %q, expected a command", name, p.Title, p.Command)
			}
		}
	}
}

// The next step against a fault of another node is run there.
func TestFaultOfAnotherNode(t *testing.T) {
	fault := []policy.AlarmStatus{{Cause: "reload", Title: "the configuration was rejected", Remedy: "correct it", Command: "pharos check"}}
	for _, p := range New(threeSites(1), []NodeReport{{Node: "edge-b", Faults: fault}, {Node: "edge-r", Faults: fault}}).Problems {
		want := map[string]string{"edge-b/reload": "on edge-b: pharos check", "edge-r/reload": "pharos check"}[p.Cause]
		if got := p.CommandText(); got != want || p.Advice != "Correct it." {
			t.Errorf("found %q after %q, expected %q", got, p.Advice, want)
		}
	}
}

func TestCommand(t *testing.T) {
	for want, o := range map[string]policy.Order{
		`pharos override set www.shop.example 203.0.113.20 --ttl 5s --unlisted --for 4h --reason "…"`: {
			Kind: policy.KindOverride, Key: "name/www.shop.example.", For: 4 * time.Hour,
			Override: &policy.Override{Addresses: []netip.Addr{netip.MustParseAddr("203.0.113.20")}, TTL: 5 * time.Second, Unlisted: true},
		},
		`pharos override set --service shop --site city-b --reason "…"`: {Kind: policy.KindOverride, Key: "service/shop", Override: &policy.Override{Site: "city-b"}},
		`pharos override clear --all`:                                   {Kind: policy.KindOverride, Key: "all", Clear: true},
		`pharos undrain vip/203.0.113.20/32`:                            {Kind: policy.KindDrain, Key: "vip/203.0.113.20/32", Clear: true},
		`pharos site lost city-a city-b --reason "…"`:                   {Kind: policy.KindSiteLost, Sites: []policy.SiteID{"city-a", "city-b"}},
		`pharos site readmit city-a --reason "…"`:                       {Kind: policy.KindSiteLost, Key: "city-a", Clear: true},
		`pharos return --all --to city-a --reason "…"`:                  {Kind: policy.KindReturn, Key: "all", ReturnTo: "city-a"},
		`pharos gate open freeze --reason "…"`:                          {Kind: policy.KindGate, Key: "freeze", GateOpen: true},
	} {
		if got := Describe(o).Command; got != want {
			t.Errorf("found %s, expected %s", got, want)
		}
	}
}

// TestHealthyServicesStay checks that the advice for two services that are down moves none of the others.
func TestHealthyServicesStay(t *testing.T) {
	for want, quorum := range map[string]bool{`pharos redirect --service s000 --to far --reason "…"`: true, `pharos override set --service s000 --site city-b --reason "…"`: false} {
		st := threeSites(18)
		st.HasQuorum = quorum
		for _, svc := range st.Services[:2] {
			for i := range svc.Endpoints[:2] {
				if quorum || i == 0 {
					svc.Endpoints[i].Health, svc.Endpoints[i].Targets[0] = policy.Down, policy.TargetStatus{Health: policy.Down, Own: policy.Down}
				}
			}
		}
		if v := New(st, nil).Verdict; v.Command != want || !strings.Contains(v.Text, "Repeat it for each service that is down.") {
			t.Errorf("found %+v, expected %s", v, want)
		}
	}
}

// TestIsolatedSiteIsNoQuorum checks that the status counts sites like the rule for failovers: one whose nodes are all isolated
// has no vote.
func TestIsolatedSiteIsNoQuorum(t *testing.T) {
	st := threeSites(1)
	st.Sites[0].Isolated = true
	if q := New(st, nil).Quorum; !reflect.DeepEqual(q, Quorum{Have: 2, Need: 2, Of: 3}) {
		t.Errorf("found %+v, expected 2 of 3 sites", q)
	}
}

// TestSitesWithHealthyEndpointsAreNotLost checks the advice if only the nodes of two sites fail, or the links to them.
func TestSitesWithHealthyEndpointsAreNotLost(t *testing.T) {
	st := threeSites(2)
	st.HasQuorum = false
	cutOff(&st, "city-a")
	cutOff(&st, "city-b")
	s := New(st, nil)
	if all := commands(s); strings.Contains(all, "lost") || strings.Contains(all, "failover") || !strings.Contains(s.Problems[0].Advice, "start the nodes there") {
		t.Errorf("problems %+v", s.Problems)
	}
}
