package failover

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/database/lag"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

var shownAt = time.Date(2026, 3, 1, 3, 20, 0, 0, time.UTC)

func secondsAgo(n time.Duration) time.Time { return shownAt.Add(-n * time.Second) }

var shownDatabases = []database.Config{{Name: "orders", Failover: &database.Failover{Pair: [2]policy.SiteID{"a", "b"}, After: 2 * time.Second}}}

// overviewOf returns the overview of a pair with its primary at a, unless s names another site.
func overviewOf(s Status, members ...lag.Member) Overview {
	s.Database = "orders"
	if s.Primary == "" {
		s.Primary = "a"
	}
	return Overviews(shownDatabases, []Status{s}, nil, []lag.Status{{Database: "orders", Members: members}}, shownAt)[0]
}

func lasting(reason Reason, site policy.SiteID) Obstacle {
	return Obstacle{Reason: reason, Site: site, Since: secondsAgo(60)}
}

func TestEachObstacleRaisesOneAlarm(t *testing.T) {
	const impossible = "database-failover-impossible failover/"
	for _, tc := range []struct {
		obstacles []Obstacle
		want      []string
	}{
		{nil, nil},
		{[]Obstacle{{Reason: NoMajority, Since: secondsAgo(1)}}, nil}, // an election
		{[]Obstacle{{Reason: RunsAlone, Site: "a", Since: shownAt}, lasting(ReplicaDown, "b"), lasting(NotInSyncLately, "")}, []string{"database-runs-alone failover/runs-alone"}},
		{[]Obstacle{lasting(ReplicaDown, "b"), lasting(NotInSyncLately, "")}, []string{impossible + "replica-down"}},
		{[]Obstacle{lasting(Setting, "a"), lasting(Setting, "b")}, []string{impossible + "setting/a", impossible + "setting/b"}},
		{[]Obstacle{lasting(TooOften, ""), lasting(NoMajority, "")}, []string{"database-failover-limit failover/max-per-hour", impossible + "no-majority"}},
		{[]Obstacle{lasting(FewVoters, "a")}, []string{impossible + "few-voters"}},
		{[]Obstacle{lasting(FewVoters, "a"), lasting(RunsAlone, "a")}, []string{"database-runs-alone failover/runs-alone"}},
		{[]Obstacle{lasting(NeverInSync, "")}, []string{impossible + "never-in-sync"}},
		{[]Obstacle{lasting(NotInSyncLately, "")}, []string{impossible + "not-in-sync"}},
		{[]Obstacle{lasting(Restarted, "b")}, []string{impossible + "replica-restarted"}},
		{[]Obstacle{lasting(HeldByRun, "")}, []string{impossible + "run"}},
		{[]Obstacle{lasting(OtherMetro, "r"), lasting(NotInSyncLately, "")}, []string{impossible + "other-metro"}},
		{[]Obstacle{lasting(Observing, "")}, []string{impossible + "observe"}},
	} {
		o := overviewOf(Status{Obstacles: tc.obstacles})
		got := words.Each(Alarms([]Overview{o}, shownAt), func(a policy.AlarmStatus) string {
			return fmt.Sprintf("%s %s", a.Code, a.Cause[len("database/orders/"):])
		})
		if !slices.Equal(got, tc.want) || o.Possible() != (tc.obstacles == nil) {
			t.Errorf("%+v: found %q and possible: %v, expected %q", tc.obstacles, got, o.Possible(), tc.want)
		}
	}
}

// The replica is cut off, the primary runs alone and dies, and the replica returns.
func TestAlarmOfAPrimaryThatCannotBeReplaced(t *testing.T) {
	s := Status{Alone: "a", InSync: secondsAgo(300), Down: secondsAgo(20), Obstacles: []Obstacle{lasting(RunsAlone, "a"), lasting(NotInSyncLately, "")}}
	want := []policy.AlarmStatus{{
		Code: policy.AlarmPrimaryDown, Severity: policy.Critical, Cause: "database/orders/down", Shared: true, Since: s.Down, Database: "orders",
		Title:    "database orders: the primary at a is down, and is not replaced",
		Reason:   "a ran alone",
		Effect:   "possible loss at b: all changes since 2026-03-01 03:14:59 UTC",
		Remedy:   "repair the primary to lose nothing, but use no snapshot. Or accept the loss and promote b",
		Command:  `pharos databases failover orders --to b --reason "…"`,
		Promotes: "b",
	}}
	o := overviewOf(s, lag.Member{Site: "b", CompleteTo: secondsAgo(301)})
	if diff := cmp.Diff(want, Alarms([]Overview{o}, shownAt)); diff != "" {
		t.Error(diff)
	}
	if got := overviewOf(s, lag.Member{Site: "b", CompleteTo: secondsAgo(10)}).Complete; !got.Equal(s.InSync) {
		t.Errorf("the loss begins at %v, expected the earlier time %v", got, s.InSync)
	}
	s.Obstacles = append(s.Obstacles, lasting(ReplicaDown, "b"))
	if got := Alarms([]Overview{overviewOf(s)}, shownAt)[0]; got.Command != "pharos databases orders" || got.Explanation() != "the replica at b does not answer; a ran alone" {
		t.Errorf("found %+v, expected no promotion of a member that is down", got)
	}
}

func TestFailoverIsUnderWayForSeconds(t *testing.T) {
	failed := func(seconds time.Duration) lag.Member {
		return lag.Member{Site: "a", Role: database.Primary, Reason: lag.Reason(database.Unreachable), Since: secondsAgo(seconds)}
	}
	for name, tc := range map[string]struct {
		Overview
		want bool
	}{
		"the primary works":     {overviewOf(Status{}, lag.Member{Site: "a", Role: database.Primary}), false},
		"it has just failed":    {overviewOf(Status{}, failed(1)), true},
		"during an election":    {overviewOf(Status{Obstacles: []Obstacle{{Reason: NoMajority, Since: shownAt}}, Down: shownAt}, failed(1)), true},
		"the metro is lost":     {overviewOf(Status{Obstacles: []Obstacle{lasting(NoMajority, "")}}, failed(1)), false},
		"no member is claimed":  {overviewOf(Status{Down: shownAt, Obstacles: []Obstacle{{Reason: RunsAlone, Site: "a", Since: shownAt}}}, failed(3)), false},
		"a voter is down":       {overviewOf(Status{Obstacles: []Obstacle{lasting(FewVoters, "a")}}, failed(1)), true},
		"it takes too long":     {overviewOf(Status{}, failed(20)), false},
		"b was just promoted":   {overviewOf(Status{Primary: "b", Obstacles: []Obstacle{{Reason: RunsAlone, Site: "b", Since: secondsAgo(2)}}}), true},
		"a run restores a":      {overviewOf(Status{Primary: "a", Obstacles: []Obstacle{lasting(HeldByRun, ""), {Reason: RunsAlone, Site: "a", Since: secondsAgo(2)}}}), false},
		"b runs alone for long": {overviewOf(Status{Primary: "b", Obstacles: []Obstacle{lasting(RunsAlone, "b")}}), false},
	} {
		if got := tc.UnderWay(shownAt); got != tc.want {
			t.Errorf("%s: found %v", name, got)
		}
	}
}

func TestOtherNodesShowAVoterWithAMajority(t *testing.T) {
	cutOff := VoterReport{Received: shownAt, Statuses: []Status{{Database: "orders", Primary: "a", Obstacles: []Obstacle{{Reason: NoMajority}}}}}
	voter := func(primary policy.SiteID, age time.Duration) VoterReport {
		return VoterReport{Received: secondsAgo(age), Statuses: []Status{{Database: "orders", Primary: primary}}}
	}
	if o := Overviews(shownDatabases, nil, []VoterReport{cutOff, voter("a", 9), voter("b", 1)}, nil, shownAt)[0]; o.Primary != "b" {
		t.Errorf("found %+v, expected the newest report with a majority", o)
	}
	if o := Overviews(shownDatabases, nil, []VoterReport{voter("a", 60)}, nil, shownAt)[0]; o.Possible() || o.obstacle(NoVoter) == nil {
		t.Errorf("found %+v, expected that an old report does not count", o)
	}
}

func TestOnlyTheLastMoveNamesThePromotion(t *testing.T) {
	var entries []policy.Entry
	for _, r := range []Report{{ID: "10", Database: "orders", To: "b", Order: secondsAgo(5)}, {ID: "9", Database: "orders", To: "a", Order: secondsAgo(9)}, {Database: "stock"}} {
		e, err := r.Entry()
		if err != nil {
			t.Fatal(err)
		}
		entries = append(entries, e)
	}
	for _, tc := range []struct {
		primary     policy.SiteID
		moved, want bool
	}{{"b", false, true}, {"b", true, false}, {"a", false, false}} {
		o := overviewOf(Status{Primary: tc.primary})
		o.SetReports(Reports(entries, "orders"), func(time.Time) bool { return tc.moved })
		if o.Promotions != 2 || o.Promoted != tc.want {
			t.Errorf("%+v: found %+v", tc, o)
		}
	}
}

func TestVotersComplementMeasurements(t *testing.T) {
	since := time.Date(2026, 3, 1, 2, 0, 0, 0, time.UTC)
	for name, tc := range map[string]struct {
		status         Status
		measured, want policy.WriteState
	}{
		"full disk":               {Status{Primary: "a", Stuck: since}, policy.Writable, policy.CommitsHang},
		"a former primary":        {Status{Primary: "b", Stuck: since}, policy.Writable, policy.Writable},
		"down for the voters":     {Status{Primary: "a", Down: since, Outage: Failed}, policy.WritesUnknown, policy.PrimarySilent},
		"down for a minority":     {Status{Primary: "a", Down: since, Outage: Unreachable}, policy.WritesUnknown, policy.WritesUnknown},
		"another node reaches it": {Status{Primary: "a", Down: since, Outage: Failed}, policy.Writable, policy.Writable},
	} {
		d := policy.DatabaseStatus{Writes: policy.Writes{State: tc.measured, Sites: []policy.SiteID{"a"}}}
		(Overview{Status: tc.status}).Complement(&d)
		if d.Writes.State != tc.want {
			t.Errorf("%s: found %s, expected %s", name, d.Writes.State, tc.want)
		}
	}
}

// A plan claims the register for a site outside the pair, which has no other member.
func TestSentencesHaveNoEmptyNames(t *testing.T) {
	emptyName := regexp.MustCompile(`  | [.,:;]|--to$|^ | $`)
	reasons := []Reason{
		RunsAlone, NeverInSync, NotInSyncLately, Restarted, Incomplete, Diverged, Errant, ReplicaDown, NoMajority,
		FewVoters, Setting, HeldByRun, UnknownRun, OtherMetro, Observing, TooOften,
	}
	for _, primary := range []policy.SiteID{"a", "remote"} {
		for _, reason := range reasons {
			site := primary
			if reason == Errant { // it is always about a replica
				site = "b"
			}
			o := overviewOf(Status{Primary: primary, Obstacles: []Obstacle{lasting(reason, site)}})
			texts := []string{o.FailoverText()}
			for _, a := range Alarms([]Overview{o}, shownAt) {
				texts = append(texts, a.Headline(), a.Remedy, a.Command)
			}
			if i := slices.IndexFunc(texts, emptyName.MatchString); i >= 0 {
				t.Errorf("%s at %s: found %q", reason, primary, texts[i])
			}
		}
	}
}

func TestReplicaThatNeedsACopyHasNotRestarted(t *testing.T) {
	v := healthyView()
	v.diverged = []policy.SiteID{cityB}
	o := Overview{Primary: cityA, Obstacles: v.obstacles(cityA), Pair: []policy.SiteID{cityA, cityB}}
	if text := o.FailoverText(); strings.Contains(text, "restarted") || !strings.Contains(text, "needs a full copy") {
		t.Errorf("found %q", text)
	}
}

func TestDownPrimaryWarnsOfSnapshots(t *testing.T) {
	for outage, warns := range map[Outage]bool{Failed: true, Unreachable: true, Blocked: false, "": false} {
		s := Status{Outage: outage, Obstacles: []Obstacle{lasting(RunsAlone, "a")}}
		if outage != "" {
			s.Down = secondsAgo(20)
		}
		if text := overviewOf(s).FailoverText(); strings.Contains(text, "start no member from a snapshot") != warns {
			t.Errorf("%q: found %q", outage, text)
		}
	}
}
