package lag

import (
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

func TestAlarms(t *testing.T) {
	now := time.Date(2026, 3, 1, 2, 0, 0, 0, time.UTC)
	ago := func(d time.Duration) time.Time { return now.Add(-d) }
	primary := Member{Site: "a", Role: database.Primary}
	replica := func(seconds time.Duration) Member {
		return Member{Site: "b", Role: database.Replica, Received: new(seconds * time.Second)}
	}
	unknown := func(since time.Duration) Member {
		return Member{Site: "b", Role: database.Replica, Reason: Reason(database.Unreachable), Since: ago(since)}
	}
	for _, tc := range []struct {
		name    string
		rpo     time.Duration // in seconds
		members []Member
		cause   string
		since   time.Time
		text    string
	}{
		{"within the RPO", 5, []Member{primary, replica(4)}, "", time.Time{}, ""},
		{"beyond the RPO", 5, []Member{primary, replica(12)}, "b", ago(7 * time.Second), "a failover to b would lose the changes of 12.0s: the RPO is 5s"},
		{"no RPO", 0, []Member{primary, replica(12), unknown(time.Hour)}, "", time.Time{}, ""},
		{"unknown for a short time", 5, []Member{primary, unknown(4 * time.Second)}, "", time.Time{}, ""},
		{"unknown for a long time", 5, []Member{primary, unknown(time.Minute)}, "b", ago(time.Minute), "the lag of b is unknown: unreachable"},
		{
			"no synchronous replica", 0,
			[]Member{{Site: "a", Role: database.Primary, Unconfirmed: ago(time.Second)}, replica(0)},
			"sync", ago(time.Second),
			"replication from a fell back to asynchronous: a failover can lose confirmed commits",
		},
		{
			"primary unknown", 5,
			[]Member{{Site: "a", Role: database.Primary, Reason: Reason(database.Unreachable), Since: ago(time.Minute)}, unknown(time.Minute)},
			"primary", ago(time.Minute), "the primary in a is unknown: unreachable; the lag of its replicas is unknown too",
		},
		{
			"two primaries", 0,
			[]Member{primary, {Site: "b", Role: database.Primary}},
			"primaries",
			time.Time{},
			"the servers in a and b are all primaries: their data diverges. b was promoted outside a plan",
		},
	} {
		t.Run(tc.name, func(t *testing.T) {
			alarms, _ := Alarms([]Status{{Database: "orders", RPO: tc.rpo * time.Second, Members: tc.members}}, map[string]PlanState{"orders": {Promoted: "b was promoted outside a plan"}}, nil, now)
			if tc.cause == "" {
				if len(alarms) > 0 {
					t.Errorf("found %v, expected no alarm", alarms)
				}
				return
			}
			if len(alarms) != 1 {
				t.Fatalf("found %v, expected one alarm", alarms)
			}
			if worse := tc.name == "beyond the RPO"; (alarms[0].Stage > 0) != worse {
				t.Errorf("found stage %d, expected a worse one than that of an unknown lag: %v", alarms[0].Stage, worse)
			}
			found := []any{alarms[0].Cause, alarms[0].Since, words.Clauses(". ", alarms[0].Headline(), alarms[0].Remedy)}
			if diff := cmp.Diff([]any{"database/orders/" + tc.cause, tc.since, "database orders: " + tc.text}, found); diff != "" {
				t.Error(diff)
			}
		})
	}
}

// A lag that exceeds the RPO for some seconds of every minute is one alarm. So is a steady lag: a later start would end its
// acknowledgment.
func TestLagNearRPO(t *testing.T) {
	now := time.Date(2026, 3, 1, 2, 0, 0, 0, time.UTC)
	began, recent := now.Add(-3*time.Second), Problems{}
	for second := range 1800 {
		received := 200 * time.Millisecond
		if second < 600 && second%60 < 5 || second >= 600 && second < 1200 {
			received = 8 * time.Second
		}
		members := []Member{{Site: "a", Role: database.Primary}, {Site: "b", Role: database.Replica, Received: &received}}
		var alarms []policy.AlarmStatus
		alarms, recent = Alarms([]Status{{Database: "orders", RPO: 5 * time.Second, Members: members}}, nil, recent, now.Add(time.Duration(second)*time.Second))
		if len(alarms) == 1 && alarms[0].Ending != (received < 5*time.Second) {
			t.Fatalf("second %d: found %+v with a lag of %s", second, alarms, received)
		}
		if expected := second < 1199+60; expected != (len(alarms) == 1) || expected && (alarms[0].Cause != "database/orders/b" || alarms[0].Since != began) {
			t.Fatalf("second %d: found %+v, expected an alarm since %v: %v", second, alarms, began, expected)
		}
	}
}

// A replica that is connected and applies nothing has no lag of received changes, so it needs an alarm of its own.
func TestStoppedReplica(t *testing.T) {
	const broken, last = "replication is broken: Duplicate entry", "; last seen less than a minute ago"
	type period struct {
		seconds int
		stopped string // reason
		failed  bool   // the primary is unreachable
		run     string // state of a run that moves the database
		text    string // of the alarm at the end; "" if there is none
	}
	for _, tc := range []struct {
		name    string
		periods []period
	}{
		{"broken", []period{{seconds: 110, stopped: broken}, {seconds: 3600, stopped: broken, text: broken}, {seconds: 50, text: broken + last}, {seconds: 20}}},
		{"reconnects", []period{{seconds: 90, stopped: "not connected"}, {seconds: 50}, {seconds: 60}, {seconds: 90, stopped: "not connected"}}},
		{"primary fails", []period{{seconds: 600, stopped: "not connected", failed: true}, {seconds: 60, stopped: "not connected"}, {seconds: 90}}},
		{"broken before the primary fails", []period{{seconds: 130, stopped: broken, text: broken}, {seconds: 600, stopped: broken, failed: true, text: broken}}},
		{"rebuilt by a run", []period{{seconds: 7200, stopped: broken, run: "running"}, {seconds: 110, stopped: broken, run: "done"}, {seconds: 20, stopped: broken, run: "done", text: broken}}},
	} {
		t.Run(tc.name, func(t *testing.T) {
			now := time.Date(2026, 3, 1, 2, 0, 0, 0, time.UTC)
			recent := Problems{}
			var since time.Time // start of the alarm
			for i, p := range tc.periods {
				primary, received := Member{Site: "a", Role: database.Primary}, 200*time.Millisecond
				if p.failed {
					primary.Reason = Reason(database.Unreachable)
				}
				members := []Member{primary, {Site: "b", Role: database.Replica, Received: &received, Stopped: p.stopped}}
				plans := map[string]PlanState{"orders": {Moving: p.run == "running"}}
				var alarms []policy.AlarmStatus
				for range p.seconds {
					now = now.Add(time.Second)
					alarms, recent = Alarms([]Status{{Database: "orders", RPO: 5 * time.Second, Members: members}}, plans, recent, now)
				}
				if p.text == "" && len(alarms) == 0 {
					continue
				}
				if len(alarms) != 1 || alarms[0].Cause != "database/orders/replication/b" || !strings.HasSuffix(alarms[0].Headline(), "replication to b is stopped: "+p.text) {
					t.Fatalf("period %d: found %+v, expected the alarm %q", i, alarms, p.text)
				}
				if !since.IsZero() && alarms[0].Since != since {
					t.Errorf("period %d: the alarm began at %v, and before at %v", i, alarms[0].Since, since)
				}
				since = alarms[0].Since
			}
		})
	}
}

func TestMissedRPOEndsWithTheRebuild(t *testing.T) {
	now := time.Date(2026, 3, 1, 2, 0, 0, 0, time.UTC)
	with := func(replica Member) []Status {
		replica.Site, replica.Role = "b", database.Replica
		return []Status{{Database: "orders", RPO: time.Second, Members: []Member{{Site: "a", Role: database.Primary}, replica}}}
	}
	for moving, want := range map[bool]int{true: 0, false: 1} {
		during, recent := Alarms(with(Member{Received: new(time.Minute), Stopped: "not connected"}), map[string]PlanState{"orders": {Moving: moving}}, nil, now)
		if after, _ := Alarms(with(Member{Received: new(time.Millisecond)}), nil, recent, now.Add(time.Second)); len(during) != 1 || len(after) != want {
			t.Errorf("with a run: %t: found %+v, and afterwards %+v", moving, during, after)
		}
	}
}

func TestNoWrites(t *testing.T) {
	now := time.Date(2026, 3, 1, 2, 0, 0, 0, time.UTC)
	closed := Member{Site: "a", Role: database.Primary, ReadOnly: true}
	orphan := Member{Site: "b", Role: database.Replica, ReadOnly: true, Reason: NoPrimary}
	lost := Member{Site: "c", Role: database.Unknown, Reason: Reason(database.Unreachable)}
	const title = "database orders: no reachable member accepts writes: "
	const readOnly = title + "the primary in a is read-only or fenced. Unless a run has replaced it, open it: ADVICE"
	for name, tt := range map[string]struct {
		members []Member
		plan    PlanState
		want    string
	}{
		"restarted after a failover": {[]Member{closed, lost}, PlanState{Moving: true}, readOnly},
		"only replicas":              {[]Member{orphan, orphan}, PlanState{}, title + "all members are replicas. Promote the member with the newest data"},
		"fenced by the voters":       {[]Member{closed}, PlanState{Opens: true}, title + "the primary in a is read-only or fenced. " + opensAdvice},
		"fenced by a run":            {[]Member{closed}, PlanState{Moving: true, Blocking: true}, ""},
		"a fenced former primary":    {[]Member{closed, {Site: "b", Role: database.Primary}}, PlanState{}, ""},
		"promoted by hand":           {[]Member{closed, {Site: "b", Role: database.Replica, Stopped: "stopped"}}, PlanState{}, ""},
		"the primary is unknown":     {[]Member{orphan, lost}, PlanState{}, ""},
	} {
		var problems Problems
		for _, step := range []struct {
			after time.Duration
			want  string
		}{{0, ""}, {closedAlarmAfter - time.Second, ""}, {closedAlarmAfter, tt.want}} {
			var alarms []policy.AlarmStatus
			alarms, problems = Alarms([]Status{{Database: "orders", Members: tt.members, OpenAdvice: "ADVICE"}}, map[string]PlanState{"orders": tt.plan}, problems, now.Add(step.after))
			found := ""
			for _, a := range alarms {
				if a.Severity == policy.Critical {
					found += a.Headline() + ". " + words.Capital(a.Remedy)
				}
			}
			if found != step.want {
				t.Errorf("%s, after %s: found %q, expected %q", name, step.after, found, step.want)
			}
		}
	}
}

// An alarm of the automatic failover reports the member a already.
func TestAbsentMemberRaisesNoSecondAlarm(t *testing.T) {
	now := time.Date(2026, 3, 1, 2, 0, 0, 0, time.UTC)
	for name, tc := range map[string]struct {
		a    Member
		want int
	}{
		"down":                  {Member{Role: database.Unknown, Reason: Reason(database.Unreachable), Since: now.Add(-time.Minute)}, 0},
		"fenced former primary": {Member{Role: database.Primary, ReadOnly: true}, 0},
		"open former primary":   {Member{Role: database.Primary}, 1},
		"beyond the RPO":        {Member{Role: database.Replica, Received: new(time.Minute)}, 1},
	} {
		tc.a.Site = "a"
		all := []Status{{Database: "orders", RPO: time.Second, Members: []Member{tc.a, {Site: "b", Role: database.Primary}}}}
		without, _ := Alarms(all, nil, nil, now)
		if got, _ := Alarms(all, map[string]PlanState{"orders": {Absent: "a"}}, nil, now); len(without) != 1 || len(got) != tc.want {
			t.Errorf("%s: found %+v, and %+v without automatic failover", name, got, without)
		}
	}
}

func TestFencedPrimaryDoesNotDiverge(t *testing.T) {
	for _, tt := range []struct {
		fenced, moving bool
		want           string
	}{{true, true, ""}, {true, false, "at most one of them accepts writes"}, {false, true, "their data diverges"}} {
		s := Status{Members: []Member{{Site: "a", Role: database.Primary, ReadOnly: tt.fenced}, {Site: "b", Role: database.Primary}}}
		if a := s.primariesAlarm(PlanState{Moving: tt.moving}, time.Time{}); a.Effect != tt.want {
			t.Errorf("%+v: found %+v", tt, a)
		}
	}
}

func TestDeadPrimaryDoesNotDiverge(t *testing.T) {
	now := time.Date(2026, 3, 1, 2, 0, 0, 0, time.UTC)
	for age, diverges := range map[time.Duration]bool{2400 * time.Millisecond: false, 100 * time.Millisecond: true} {
		s := Status{Members: []Member{{Site: "a", Role: database.Primary}, {Site: "b", Role: database.Primary, Steady: now.Add(-time.Second)}}}
		s.Members[0].Age = age
		if a := s.primariesAlarm(PlanState{}, now); a.Code != "" != diverges {
			t.Errorf("measured %s ago, and b was promoted a second ago: found %+v", age, a)
		}
	}
}

func TestFormerPrimaryReturns(t *testing.T) {
	back := time.Date(2026, 3, 1, 2, 0, 0, 0, time.UTC)
	for name, tc := range map[string]struct {
		former Member
		after  time.Duration
		want   string
	}{
		"PostgreSQL waits":    {Member{Unconfirmed: back}, 3 * time.Second, ""},
		"MariaDB waits":       {Member{Stalled: true}, 3 * time.Second, ""},
		"no fence follows":    {Member{Unconfirmed: back}, time.Minute, "at most one of them accepts writes"},
		"it does acknowledge": {Member{}, 0, "their data diverges"},
	} {
		tc.former.Site, tc.former.Role, tc.former.Steady = "a", database.Primary, back
		s := Status{SyncBlocksWrites: !tc.former.Stalled, Members: []Member{tc.former, {Site: "b", Role: database.Primary}}}
		if a := s.primariesAlarm(PlanState{}, back.Add(tc.after)); a.Effect != tc.want {
			t.Errorf("%s: found %+v", name, a)
		}
	}
}

func TestTwoWritersAreCritical(t *testing.T) {
	opened := time.Date(2026, 3, 1, 2, 0, 0, 0, time.UTC)
	s := Status{Members: []Member{{Site: "a", Role: database.Primary, Steady: opened}, {Site: "b", Role: database.Primary, Steady: opened}}}
	for after, critical := range map[time.Duration]bool{2 * time.Second: false, closedAlarmAfter: true} {
		a := s.primariesAlarm(PlanState{}, opened.Add(after))
		if (a.Severity == policy.Critical) != critical || (a.Remedy != "") != critical {
			t.Errorf("after %s: found %+v, expected a critical alarm with a remedy: %t", after, a, critical)
		}
	}
}
