package lag

import (
	"errors"
	"strings"
	"testing"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/policy"
)

// TestIdleMember never replicates. Stopped or fenced, it is no problem as long as another member is the primary.
func TestIdleMember(t *testing.T) {
	r := newRig()
	r.members[2].restoreOnly = true
	r.states["c"] = &database.State{Role: database.Primary, ReadOnly: true, Written: database.WAL{Timeline: 1, LSN: 10}}
	check := func(state string, ok bool) {
		t.Helper()
		r.pass(30, "b")
		s := Merge(Config{Databases: []database.Config{r.Config}}, r.now, Report{Databases: []Status{r.current()}})[0]
		alarms, _ := Alarms([]Status{s}, nil, nil, r.now)
		if s.OK() != ok || (len(alarms) == 0) != ok || (s.Member("c").Reason == Idle) != ok {
			t.Errorf("%s: found %+v with the alarms %+v", state, s, alarms)
		}
	}
	check("fenced", true)
	r.states["c"].ReadOnly = false
	check("open", false)
	r.errs["c"] = errors.New("stopped")
	check("stopped", true)
	r.errs["a"] = errors.New("stopped")
	check("without a primary", false)
}

// TestIdleMemberIsNoReference has the source of a failback, which stays fenced with its last position. It is far away,
// so it answers after the primary.
func TestIdleMemberIsNoReference(t *testing.T) {
	for name, tc := range map[string]struct {
		run  func(r *rig)
		want string // of the replica
	}{
		"replica ahead of it":     {func(r *rig) { r.pass(5, "b") }, "replica sync 0.2 0.2"},
		"replica at its position": {func(r *rig) { r.pass(5) }, "replica async 5.2 5.2"},
		"primary lost": {func(r *rig) {
			r.pass(5, "b")
			r.errs["a"] = errors.New("stopped")
			r.pass(3)
		}, "replica sync ? ? (primary unreachable since 00:09, last 0.2, complete to 00:08)"},
		"both lost": {func(r *rig) {
			r.pass(5, "b")
			r.errs["a"], r.errs["c"] = errors.New("stopped"), errors.New("stopped")
			r.pass(3)
		}, "replica sync ? ? (primary unreachable since 00:09, last 0.2, complete to 00:08)"},
	} {
		t.Run(name, func(t *testing.T) {
			r := newRig()
			r.members[1], r.members[2] = r.members[2], r.members[1]
			r.members[1].restoreOnly = true
			r.errs["c"] = errors.New("stopped")
			r.pass(3, "b")
			clear(r.errs)
			r.states["c"] = &database.State{Role: database.Primary, ReadOnly: true, Written: r.states["a"].Written}
			if strings.Contains(tc.want, " sync") {
				r.states["a"].Standbys = []database.Standby{{Name: "b", Sync: true, Confirmed: database.WAL{Timeline: 1, LSN: 9000}}}
			}
			tc.run(r)
			if s := r.current(); text(s.Member("b")) != tc.want || s.Member("c").Reason != Idle {
				t.Errorf("found %q beside %q, expected %q beside an idle member", text(s.Member("b")), text(s.Member("c")), tc.want)
			}
		})
	}
}

// TestFencedMemberIsReachedFirst starts a node while the primary is lost.
func TestFencedMemberIsReachedFirst(t *testing.T) {
	r := newRig()
	r.members[2].restoreOnly = true
	r.states["c"] = &database.State{Role: database.Primary, ReadOnly: true, Written: r.states["a"].Written}
	r.errs["a"] = errors.New("stopped")
	r.pass(5)
	if m := r.current().Member("b"); m.Known() || !m.CompleteTo.IsZero() {
		t.Errorf("found %s, expected no time: only the lost primary can tell it", text(m))
	}
}

// TestOnlyReplicasBesideAnIdleMember expects the same finding as without that member.
func TestOnlyReplicasBesideAnIdleMember(t *testing.T) {
	r := newRig()
	r.members[2].restoreOnly = true
	r.states["c"] = &database.State{Role: database.Primary, ReadOnly: true, Written: r.states["a"].Written}
	r.pass(3, "b")
	r.states["a"].Role, r.states["a"].ReadOnly = database.Replica, true
	r.pass(3)
	if s := r.current(); !s.closed() || s.writes().State != policy.NoPrimary {
		t.Errorf("found %+v, expected that no member is a primary", s)
	}
}

// TestFencedMemberReplacesNoPrimary loses the primary while a member that never replicates is running.
func TestFencedMemberReplacesNoPrimary(t *testing.T) {
	r := newRig()
	r.members[2].restoreOnly = true
	r.states["c"] = &database.State{Role: database.Primary, ReadOnly: true, Written: database.WAL{Timeline: 2, LSN: 5000}}
	r.pass(5, "b")
	want := r.current().Member("b").CompleteTo
	r.errs["a"], r.idle = errors.New("stopped"), true
	r.pass(5)
	if got := r.current().Member("b").CompleteTo; want.IsZero() || !got.Equal(want) {
		t.Errorf("found b complete to %v, expected %v", got, want)
	}
}

// TestRecordNamesThePrimary starts a node that has never seen the recorded primary accept writes.
func TestRecordNamesThePrimary(t *testing.T) {
	stopped := errors.New("stopped")
	for name, tc := range map[string]struct {
		promoted        policy.SiteID
		restoreOnly     bool // c
		fenced, stopped string
		idle            bool // c
		closed          bool
	}{
		"the source of a failback still runs":  {promoted: "a", restoreOnly: true, fenced: "c", stopped: "a", idle: true},
		"the restored member is still fenced":  {promoted: "c", restoreOnly: true, fenced: "c", stopped: "a", closed: true},
		"the restored member has failed":       {promoted: "c", restoreOnly: true, fenced: "a", stopped: "c", closed: true},
		"the former primary is not fenced yet": {promoted: "c", stopped: "c"},
	} {
		r := newRig()
		r.members[2].restoreOnly = tc.restoreOnly
		r.promotion = Promotion{Site: tc.promoted, Replaced: r.SitesBesides(tc.promoted)}
		r.states["c"] = &database.State{Role: database.Primary, Written: database.WAL{Timeline: 2, LSN: 5000}}
		if tc.fenced != "" {
			r.states[tc.fenced].ReadOnly = true
		}
		r.errs[tc.stopped] = stopped
		r.pass(5, "b")
		s := r.current()
		replica := s.Member("b")
		current := replica.Known() && !s.Missed(replica)
		if idle := s.Member("c").Reason == Idle; idle != tc.idle || s.closed() != tc.closed || current {
			t.Errorf("%s: found c idle: %t, writes closed: %t, and b as %s", name, idle, s.closed(), text(replica))
		}
	}
}

// TestRestoredMemberReplacesTheLostPrimary is recorded, and not opened yet.
func TestRestoredMemberReplacesTheLostPrimary(t *testing.T) {
	r := newRig()
	r.members[2].restoreOnly = true
	r.states["c"] = &database.State{Role: database.Primary, ReadOnly: true, Written: database.WAL{Timeline: 2, LSN: 5000}}
	r.pass(5, "b")
	r.errs["a"], r.promotion = errors.New("stopped"), Promotion{Site: "c", Replaced: r.SitesBesides("c")}
	r.pass(3)
	if s := r.current(); s.Member("c").Reason == Idle || !s.closed() {
		t.Errorf("found %+v, expected a fenced primary", s)
	}
}
