package summary

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

// atRemote returns the status of edge-a after a plan has moved all services to remote.
func atRemote(services int) policy.Status {
	st := threeSites(services)
	st.Node = "edge-a"
	answerWith(&st, 2)
	for i := range st.Services {
		st.Services[i].ActiveMetro, st.Services[i].Plan = "far", policy.Plan{Name: "to-remote", From: "city", To: "far"}
	}
	return st
}

func drain(st *policy.Status, site int) {
	st.Sites[site].Drained = true
	st.Drains = append(st.Drains, policy.DrainStatus{Key: "site/" + string(st.Sites[site].Site), Author: "ann", Reason: "power", Given: noon})
}

// screenOf returns the cards as 'pharos status' shows them.
func screenOf(st policy.Status, own NodeReport) (text string) {
	if own.Node == "" {
		own.Node = st.Node
	}
	for _, c := range New(st, []NodeReport{own}).Cards {
		text += words.Clauses("\n", slices.Concat([]string{c.Title}, c.Lines, []string{words.Prefix("→ ", c.Command)})...) + "\n"
	}
	return text
}

func wantOnScreen(t *testing.T, screen string, texts ...string) {
	t.Helper()
	for _, text := range texts {
		text, forbidden := strings.CutPrefix(text, "!")
		if strings.Contains(screen, text) == forbidden {
			t.Errorf("expected %q on the screen: %t\n%s", text, !forbidden, screen)
		}
	}
}

func TestServiceAtACutOffSiteIsUnreachable(t *testing.T) {
	for _, quorum := range []bool{true, false} {
		st := atRemote(2)
		fail(&st, "remote", "timeout")
		cutOff(&st, "remote")
		st.HasQuorum = quorum
		if !quorum {
			cutOff(&st, "city-b")
		}
		wantOnScreen(t, screenOf(st, NodeReport{}), "All 2 services are unreachable from here\n", "Look at remote first", "!are down",
			"→ pharos failback to-remote --unplanned --reason")
		if s := New(st, nil); s.Verdict.Level != policy.Critical || s.Services[0].Note != "unreachable from here" {
			t.Errorf("found the level %s and the note %q", s.Verdict.Level, s.Services[0].Note)
		}
	}
}

func TestServiceAtAReachableSiteIsDown(t *testing.T) {
	st := atRemote(2)
	fail(&st, "remote", "503")
	wantOnScreen(t, screenOf(st, NodeReport{}), "All 2 services are down\n", "!Look at", "→ pharos failback to-remote --reason")

	st = threeSites(1) // only the sites without the answer are cut off
	st.Node, st.HasQuorum = "edge-a", false
	fail(&st, "city-a", "503")
	cutOff(&st, "city-b")
	cutOff(&st, "remote")
	wantOnScreen(t, screenOf(st, NodeReport{}), "s000 is down, as seen from city-a\n", "fail in city-a: 503", "Look at city-b and remote first")

	st = atRemote(2)
	st.Services[0].ActiveMetro, st.Services[0].Names[0].A = "city", []string{"10.1.0.0"}
	for _, site := range st.Sites {
		fail(&st, site.Site, "503")
	}
	cutOff(&st, "remote")
	wantOnScreen(t, screenOf(st, NodeReport{}), "s000 is down, and s001 is unreachable from here\n")
}

// The other sites have promoted another member, and the answer of this node leads there.
func TestFencedPrimaryWithoutQuorumProvesNoOutage(t *testing.T) {
	st := threeSites(1)
	st.Node, st.HasQuorum = "edge-b", false
	for _, site := range []policy.SiteID{"city-a", "remote"} {
		fail(&st, site, "timeout")
		cutOff(&st, site)
	}
	fenced := policy.Writes{State: policy.PrimaryReadOnly, Sites: []policy.SiteID{"city-b"}}
	own := NodeReport{Databases: []policy.DatabaseStatus{{Database: "orders", NeededBy: []policy.ServiceID{"s000"}, Writes: fenced}}}
	wantOnScreen(t, screenOf(st, own), "s000 is unreachable from here\n", "!override set")
}

func TestOutageSuggestsNoFailbackThatIsInDoubt(t *testing.T) {
	st := atRemote(1)
	fail(&st, "remote", "503")
	dryRun := []string{"A failback may be refused", "→ pharos failback to-remote --dry-run"}
	neverCopied := Copy{Name: "uploads", Services: []policy.ServiceID{"s000"}, Site: "city-a"}
	wantOnScreen(t, screenOf(st, NodeReport{Copies: []Copy{neverCopied}}), dryRun...)
	noReplica := policy.AlarmStatus{Code: policy.AlarmNoReplica, Cause: "x", DependsOn: []policy.SiteID{"city-a"}}
	wantOnScreen(t, screenOf(st, NodeReport{Faults: []policy.AlarmStatus{noReplica}}), dryRun...)
	cutOff(&st, "city-b")
	wantOnScreen(t, screenOf(st, NodeReport{}), dryRun...)
}

func TestOverrideEndsBeforeAMove(t *testing.T) {
	st := atRemote(1)
	fail(&st, "remote", "503")
	st.Services[0].Names[0].Override = "service/s000"
	st.Overrides = []policy.OverrideStatus{{Key: "service/s000", Override: policy.Override{Site: "remote"}}}
	wantOnScreen(t, screenOf(st, NodeReport{}), "End it first.", "→ pharos override clear --service s000", "!standby")

	st.HasQuorum = false // the move then declares the site lost, which suspends the override
	cutOff(&st, "remote")
	cutOff(&st, "city-b")
	wantOnScreen(t, screenOf(st, NodeReport{}), "→ pharos failback", "!End it first.")
}

func TestOverrideWithoutACheckIsNotUp(t *testing.T) {
	orders := NodeReport{Databases: []policy.DatabaseStatus{{Database: "orders", NeededBy: []policy.ServiceID{"s000"}, Writes: policy.Writes{State: policy.Writable}}}}
	for name, tc := range map[string]struct {
		a, aaaa []string
		own     NodeReport
		want    string // "" if the service is up
	}{
		"unlisted":               {a: []string{"192.0.2.99"}, want: "No health check covers 192.0.2.99."},
		"partly unlisted":        {a: []string{"10.1.0.0", "192.0.2.99"}, want: "No health check covers 192.0.2.99."},
		"unlisted over IPv6":     {a: []string{"10.1.0.0"}, aaaa: []string{"2001:db8::1"}, want: "No health check covers 2001:db8::1."},
		"away from its database": {a: []string{"10.3.0.0"}, own: orders, want: "another metro than its database"},
		"beside its database":    {a: []string{"10.2.0.0"}, own: orders},
		"without a database":     {a: []string{"10.3.0.0"}},
	} {
		st := threeSites(1)
		n := &st.Services[0].Names[0]
		n.A, n.AAAA, n.Override = tc.a, tc.aaaa, "service/s000"
		tc.own.Node = st.Node
		if (New(st, []NodeReport{tc.own}).Verdict.Level == policy.OK) != (tc.want == "") {
			t.Errorf("%s: found\n%s", name, screenOf(st, tc.own))
		}
		if tc.want != "" {
			wantOnScreen(t, screenOf(st, tc.own), "s000 is overridden, not checked", tc.want, "→ pharos override clear --service s000")
		}
	}
}

func TestOverrideOfOneNameLeavesTheOthersSteered(t *testing.T) {
	overridden := func(address string) policy.Status {
		st := threeSites(1)
		www := policy.NameStatus{Name: "www.shop.example.", A: []string{address}, Override: "name/www.shop.example."}
		st.Services[0].Names = append(st.Services[0].Names, www)
		return st
	}
	wantOnScreen(t, screenOf(overridden("192.0.2.99"), NodeReport{}), "www.shop.example is overridden, not checked", "!s000 is overridden")
	for _, address := range []string{"192.0.2.99", "10.1.0.0", "10.3.0.0"} {
		st := overridden(address)
		drain(&st, 1)
		wantOnScreen(t, screenOf(st, NodeReport{}), "s000 has no redundancy")
		st = overridden(address)
		fail(&st, "city-b", "503")
		wantOnScreen(t, screenOf(st, NodeReport{}), "s000 has no redundancy")
	}
}

func TestFailingOverrideEndsFirst(t *testing.T) {
	st := threeSites(1)
	fail(&st, "city-b", "503")
	dead := policy.NameStatus{Name: "a.example.", A: []string{"10.2.0.0"}, Override: "name/a.example."}
	healthy := policy.NameStatus{Name: "b.example.", A: []string{"10.1.0.0"}, Override: "name/b.example."}
	for _, names := range [][]policy.NameStatus{{dead, healthy}, {healthy, dead}} {
		st.Services[0].Names = names
		wantOnScreen(t, screenOf(st, NodeReport{}), "→ pharos override clear a.example")
	}
}

func TestOverrideToAReplicaIsNotUp(t *testing.T) {
	st := threeSites(1)
	st.Services[0].Follows = &policy.FollowStatus{Database: "orders", Sites: []policy.SiteID{"city-a"}}
	answerWith(&st, 1)
	st.Services[0].Names[0].Override = "service/s000"
	wantOnScreen(t, screenOf(st, NodeReport{}), "s000 is overridden, not checked", "is answered with another member")
}

// A warning that a run omits has no card, so it can't stand for another warning.
func TestOmittedWarningHidesNoOther(t *testing.T) {
	alone := policy.AlarmStatus{Code: policy.AlarmRunsAlone, Cause: "alone", Shared: true, Database: "orders", Since: noon}
	backup := policy.AlarmStatus{
		Code: policy.AlarmCopyFailing, Cause: "backup", Shared: true, Database: "orders", Since: noon,
		Title: "the backup fails",
	}
	moving := policy.DatabaseStatus{Database: "orders", Moving: noon.Add(-time.Second), Writes: policy.Writes{State: policy.Writable}}
	own := NodeReport{Faults: []policy.AlarmStatus{alone, backup}, Databases: []policy.DatabaseStatus{moving}}
	wantOnScreen(t, screenOf(threeSites(1), own), "The backup fails")
}

// An outage begins when customers are sent to the failed endpoint, by any order or by its end.
func TestOutageCountsFromTheAnswer(t *testing.T) {
	ordered := noon.Add(-4 * time.Second)
	for name, change := range map[string]func(*policy.ServiceStatus){
		"override": func(s *policy.ServiceStatus) { s.Names[0].Changed = ordered },
		"failover": func(s *policy.ServiceStatus) { s.MovedBy.Given = ordered },
	} {
		st := atRemote(1)
		fail(&st, "remote", "503")
		change(&st.Services[0])
		if !New(st, nil).Verdict.Since.Equal(ordered) {
			t.Errorf("%s: the outage lasts since %v, expected %v", name, New(st, nil).Verdict.Since, ordered)
		}
	}
}

func TestOutageOfACutOffPrimaryCountsFromTheAnswer(t *testing.T) {
	st, ordered := threeSites(1), noon.Add(-4*time.Second)
	cutOff(&st, "city-b")
	st.Services[0].Names[0].Changed = ordered
	silent := policy.Writes{State: policy.PrimarySilent, Sites: []policy.SiteID{"city-b"}, Since: noon.Add(-time.Minute)}
	own := NodeReport{Databases: []policy.DatabaseStatus{{Database: "orders", NeededBy: []policy.ServiceID{"s000"}, Writes: silent}}}
	if since := New(st, []NodeReport{own}).Verdict.Since; !since.Equal(ordered) {
		t.Errorf("the outage lasts since %v, expected %v", since, ordered)
	}
}

func TestEachStateOnTheWayBackHasANextStep(t *testing.T) {
	st := atRemote(1)
	wantOnScreen(t, screenOf(st, NodeReport{}), `→ pharos failback to-remote --reason`)
	noReplica := policy.AlarmStatus{Code: policy.AlarmNoReplica, Cause: "x", DependsOn: []policy.SiteID{"city-a"}}
	wantOnScreen(t, screenOf(st, NodeReport{Faults: []policy.AlarmStatus{noReplica}}), "→ pharos failback to-remote --dry-run")
	uploads := Copy{Name: "uploads", Services: []policy.ServiceID{"s000"}, Site: "city-a"}
	wantOnScreen(t, screenOf(st, NodeReport{Copies: []Copy{uploads}}), "→ pharos failback to-remote --dry-run")
	for source, want := range map[policy.SiteID]string{"remote": "--reason", "city-a": "--dry-run", "city-b": "--dry-run"} {
		files := policy.DatasetStatus{Dataset: "uploads", Service: "s000", Source: source}
		wantOnScreen(t, screenOf(st, NodeReport{Datasets: []policy.DatasetStatus{files}}), "→ pharos failback to-remote "+want)
	}

	linkDown := policy.AlarmStatus{Code: policy.AlarmLinkDown, Cause: "x"}
	wantOnScreen(t, screenOf(st, NodeReport{Faults: []policy.AlarmStatus{linkDown}}), "→ pharos failback to-remote --dry-run")

	drain(&st, 1)
	wantOnScreen(t, screenOf(st, NodeReport{}), "End the drain, then fail back.", "→ pharos undrain site/city-b")
	st.Services[0].Names[0].Override = "service/s000"
	wantOnScreen(t, screenOf(st, NodeReport{}), "End the override, then fail back.", "→ pharos override clear --service s000")

	st = threeSites(1)
	drain(&st, 1)
	st.Services[0].Names[0].Override = "service/s000"
	alone := policy.AlarmStatus{Code: policy.AlarmRunsAlone, Cause: "x", DependsOn: []policy.SiteID{"city-b"}, Command: "pharos databases"}
	wantOnScreen(t, screenOf(st, NodeReport{Faults: []policy.AlarmStatus{alone}}), "→ pharos undrain site/city-b")
}

func TestOrderThatPreventsARunIsTheNextStep(t *testing.T) {
	st := threeSites(1)
	st.Services[0].Plan = policy.Plan{Name: "to-remote", From: "city", To: "far"}
	own := NodeReport{Faults: []policy.AlarmStatus{{Code: policy.AlarmPlanWouldFail, Cause: "plan/to-remote", Shared: true, Command: "pharos switchover"}}}
	wantOnScreen(t, screenOf(st, own), "→ pharos switchover")
	drain(&st, 2)
	wantOnScreen(t, screenOf(st, own), "→ pharos undrain site/remote")
	st.Services[0].Names[0].Override = "service/s000"
	wantOnScreen(t, screenOf(st, own), "→ pharos override clear --service s000")

	st.HasQuorum = false // no endpoint is then known to work without the override
	wantOnScreen(t, screenOf(st, own), "!An override prevents the run")
}

// A node that has the record of a run refuses the failover that ends its hold.
func TestLocalCommandNamesItsNode(t *testing.T) {
	st := threeSites(1)
	held := []policy.AlarmStatus{{Code: policy.AlarmFailoverImpossible, Cause: "x", Shared: true, Local: true, Command: "pharos databases failover"}}
	wantOnScreen(t, screenOf(st, NodeReport{Faults: held}), "→ pharos databases failover")
	wantOnScreen(t, screenOf(st, NodeReport{Node: "edge-b", Faults: held}), "→ on edge-b: pharos databases failover")
}

// No run moves a database to a site that is declared lost.
func TestLostSiteIsReadmittedBeforeItsPromotion(t *testing.T) {
	for _, severity := range []policy.Severity{policy.Warning, policy.Critical} {
		alarm := policy.AlarmStatus{Severity: severity, Cause: "x", Shared: true, Local: true, Command: "pharos databases failover", Promotes: "city-a"}
		report := NodeReport{Node: "edge-b", Faults: []policy.AlarmStatus{alarm}}
		st := threeSites(1)
		answerWith(&st, 1)
		wantOnScreen(t, screenOf(st, report), "pharos databases failover")
		st.Sites[0].Lost = true
		wantOnScreen(t, screenOf(st, report), "city-a is declared lost: readmit it first", "!pharos databases failover", "!on edge-b")
		cutOff(&st, "city-a")
		wantOnScreen(t, screenOf(st, report), "!pharos databases failover", "!→ pharos site readmit")
	}
}

func TestCardNamesAllDatasetsThatLackFiles(t *testing.T) {
	st := threeSites(1)
	fail(&st, "city-a", "timeout")
	cutOff(&st, "city-a")
	answerWith(&st, 1)
	own := NodeReport{Datasets: []policy.DatasetStatus{
		{Dataset: "uploads", Source: "city-b", Awaited: map[policy.SiteID]time.Time{"city-a": noon.Add(-time.Minute)}},
		{Dataset: "invoices", Source: "city-b", Awaited: map[policy.SiteID]time.Time{"city-a": noon.Add(-13 * time.Hour)}},
	}}
	wantOnScreen(t, screenOf(st, own), "uploads and invoices lack files written at city-a after 2026-12-16 23:00:00 UTC.")
}

func TestCardOfFailedSitesHasRoomForTheDataAtRisk(t *testing.T) {
	const (
		ofOneSite  = "uploads lacks files written at city-a after 11:59:00 UTC."
		ofTwoSites = "uploads lacks files written at city-a and remote after 11:58:00 UTC."
	)
	for name, tc := range map[string]struct {
		gone          []policy.SiteID
		endpointsFail bool
		faults        []policy.AlarmStatus
		files         string
		advice, brief string // with and without room
	}{
		"two sites fail": {
			gone: []policy.SiteID{"city-a", "remote"}, endpointsFail: true, files: ofTwoSites,
			advice: "until another site is reachable. Declare city-a and remote lost only if they will stay down.",
			brief:  "Automatic failover is off. Declare city-a and remote lost only if they will stay down.",
		},
		"only their nodes fail": {
			gone: []policy.SiteID{"city-a", "remote"}, files: ofTwoSites,
			advice: "The endpoints in city-a and remote respond: start the nodes there",
			brief:  "Automatic failover is off. Start the nodes in city-a and remote",
		},
		"a link fails": {
			gone: []policy.SiteID{"city-a"}, files: ofOneSite,
			faults: []policy.AlarmStatus{{Code: policy.AlarmLinkDown, Cause: "link/dwdm", Site: "city-a", Title: "link dwdm is down", Command: "pharos links dwdm"}},
			advice: "so no traffic moves. Quorum at risk",
			brief:  "Quorum at risk",
		},
	} {
		t.Run(name, func(t *testing.T) {
			st := threeSites(1)
			st.Node, st.HasQuorum = "edge-b", len(tc.gone) == 1
			answerWith(&st, 1)
			for _, site := range tc.gone {
				cutOff(&st, site)
				if tc.endpointsFail {
					fail(&st, site, "timeout")
				}
			}
			own := NodeReport{Node: st.Node, Faults: tc.faults, Datasets: []policy.DatasetStatus{{
				Dataset: "uploads", Source: "city-b",
				Awaited: map[policy.SiteID]time.Time{"city-a": noon.Add(-time.Minute), "remote": noon.Add(-2 * time.Minute)},
			}}}
			wantOnScreen(t, screenOf(st, own), tc.files, tc.advice)
			wantCardsToFit(t, st, own)

			own.Faults = append(own.Faults, policy.AlarmStatus{
				Code: policy.AlarmNoReplica, Cause: "replica", Database: "orders", DependsOn: []policy.SiteID{"city-a"}, Since: noon,
			})
			wantOnScreen(t, screenOf(st, own), "New commits of orders have no synchronous copy.", tc.files, tc.brief)
			wantCardsToFit(t, st, own)
		})
	}
}

// wantCardsToFit expects at most five lines of 100 columns for each card.
func wantCardsToFit(t *testing.T, st policy.Status, own NodeReport) {
	t.Helper()
	for _, c := range New(st, []NodeReport{own}).Cards {
		lines := 0
		for _, text := range append([]string{c.Title, c.Command}, c.Lines...) {
			if text != "" {
				lines += 1 + (len("  "+text)-1)/100
			}
		}
		if lines > 5 {
			t.Errorf("found %d lines, expected at most 5: %+v", lines, c)
		}
	}
}

func TestCardNamesTheSiteOfEachMissingFile(t *testing.T) {
	st := threeSites(1)
	st.Node, st.HasQuorum = "edge-b", false
	answerWith(&st, 1)
	cutOff(&st, "city-a")
	cutOff(&st, "remote")
	own := NodeReport{Datasets: []policy.DatasetStatus{
		{Dataset: "uploads", Source: "city-b", Awaited: map[policy.SiteID]time.Time{"city-a": {}}},
		{Dataset: "invoices", Source: "city-b", Awaited: map[policy.SiteID]time.Time{"remote": {}}},
	}}
	wantOnScreen(t, screenOf(st, own), "uploads lacks files written at city-a. invoices lacks files written at remote.")
}

func TestRunHidesOnlyTheWarningsThatItCauses(t *testing.T) {
	began := noon.Add(-time.Minute)
	for name, tc := range map[string]struct {
		since          time.Time
		fenced, hidden bool
	}{
		"older":            {began.Add(-time.Second), true, false},
		"before the fence": {noon, false, false},
		"after the fence":  {noon, true, true},
	} {
		backup := policy.AlarmStatus{
			Code: policy.AlarmCopyFailing, Cause: "x", Shared: true, Database: "orders", Since: tc.since,
			Title: "the backup fails",
		}
		run := ActiveRun{ID: "p-1", Databases: []string{"orders"}, To: "remote", Started: began, Fenced: tc.fenced}
		screen := screenOf(threeSites(1), NodeReport{Faults: []policy.AlarmStatus{backup}, Runs: []ActiveRun{run}})
		if strings.Contains(screen, "The backup fails") == tc.hidden {
			t.Errorf("%s: found\n%s", name, screen)
		}
	}
}

func TestCardOfARunHasAllReasonsAndTheRemedy(t *testing.T) {
	run := ActiveRun{ID: "p-1", Title: "Restore", Step: "step 3", To: "remote", Problems: []words.Message{
		{Text: "uploads: the restore fails", Error: "open /srv: permission denied"},
		{Text: "invoices: node app-r is unreachable", Remedy: "start that node"},
	}}
	const reasons = "uploads: the restore fails; invoices: node app-r is unreachable."
	if diff := cmp.Diff([]string{"Waiting: " + reasons, "Start that node."}, New(threeSites(1), []NodeReport{{Runs: []ActiveRun{run}}}).Cards[0].Lines); diff != "" {
		t.Errorf("the lines (-want +found):\n%s", diff)
	}
	run.Paused = true
	wantOnScreen(t, screenOf(threeSites(1), NodeReport{Runs: []ActiveRun{run}}), reasons, "Start that node. The command continues the run", "→ pharos plan resume p-1", "!denied")
}

func TestEndedWarningHasNoCommand(t *testing.T) {
	ended := policy.AlarmStatus{Code: policy.AlarmRPOMissed, Cause: "x", Ending: true, Command: "pharos databases"}
	wantOnScreen(t, screenOf(threeSites(1), NodeReport{Faults: []policy.AlarmStatus{ended}}), "That has ended.", "!→")
}

func TestOverrideThatMayBeAllThatServesIsKept(t *testing.T) {
	st := threeSites(1)
	n := &st.Services[0].Names[0]
	n.A, n.Override = []string{"192.0.2.99"}, "service/s000"
	fail(&st, "city-a", "503")
	drain(&st, 1)
	wantOnScreen(t, screenOf(st, NodeReport{}), "Keep the override while city-b is drained.", "→ pharos undrain site/city-b", "!override clear")
	fail(&st, "city-b", "503")
	wantOnScreen(t, screenOf(st, NodeReport{}), "no endpoint in metro city is known to be up", "→ pharos explain", "!override clear")
	n.A = []string{"10.1.0.0", "192.0.2.99"}
	wantOnScreen(t, screenOf(st, NodeReport{}), "s000 is overridden, not checked", "!s000 is down", "!override clear")

	st = atRemote(1)
	fail(&st, "remote", "503")
	n = &st.Services[0].Names[0]
	n.A, n.Override = []string{"10.1.0.0"}, "service/s000"
	wantOnScreen(t, screenOf(st, NodeReport{}), "→ pharos failback to-remote", "!override clear")
	n.A = []string{"192.0.2.99"}
	wantOnScreen(t, screenOf(st, NodeReport{}), "no endpoint in metro far is known to be up", "!→ pharos failback", "!override clear")
}

func TestFailbackIsOfferedInOtherLayouts(t *testing.T) {
	st := atRemote(1) // the remote site has the default role
	st.Sites[2].Role = policy.Production
	wantOnScreen(t, screenOf(st, NodeReport{}), "→ pharos failback to-remote --reason")
	slices.Reverse(st.Services[0].Endpoints) // its home is then the smaller metro
	st.Services[0].MovedBy.Given = noon
	wantOnScreen(t, screenOf(st, NodeReport{}), "!Fail back")

	st = atRemote(1) // there is only one production site
	st.Services[0].Endpoints = st.Services[0].Endpoints[1:]
	wantOnScreen(t, screenOf(st, NodeReport{}), "s000 is up\n", "→ pharos failback to-remote --reason")
	st.Services[0].Plan = policy.Plan{}
	wantOnScreen(t, screenOf(st, NodeReport{}), "→ pharos redirect --all --to city")
	fail(&st, "city-b", "503")
	wantOnScreen(t, screenOf(st, NodeReport{}), "!Fail back")
}

func TestSiteThatMayOnlyBeCutOffIsNotDown(t *testing.T) {
	st := threeSites(1)
	fail(&st, "remote", "timeout")
	cutOff(&st, "remote")
	wantOnScreen(t, screenOf(st, NodeReport{}), "remote is unreachable\n", "!is down")
}

func TestStuckRollbackIsNoProgress(t *testing.T) {
	run := ActiveRun{ID: "p-1", Title: "Switchover", To: "remote", Undoes: true}
	stuck := policy.AlarmStatus{Code: policy.AlarmRunStuck, Cause: RunCause("p-1"), Shared: true, Remedy: "repair the cause", Command: "pharos plan status p-1"}
	own := NodeReport{Runs: []ActiveRun{run}, Faults: []policy.AlarmStatus{stuck}}
	wantOnScreen(t, screenOf(threeSites(1), own), "Switchover can't be undone\n", "Repair the cause.", "!--watch")
}

// A node that has left the configuration has no key there that an operator could correct.
func TestRejectedMessagesOfAFormerNode(t *testing.T) {
	for node, want := range map[policy.NodeID]string{"edge-b": "nodes.edge-b.public_key", "former": "It is not in the configuration"} {
		fault := policy.AlarmStatus{Cause: "entries/refused/" + string(node), Peer: node, Code: policy.AlarmMessagesRejected}
		list := New(threeSites(1), []NodeReport{{Node: "edge-r", Faults: []policy.AlarmStatus{fault}}}).Problems
		if len(list) != 1 || !strings.Contains(list[0].Advice, want) {
			t.Errorf("found %+v, expected the advice %q", list, want)
		}
	}
}
