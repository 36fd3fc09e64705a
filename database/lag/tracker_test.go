package lag

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus/testutil"

	"github.com/scloudstack/pharos/database"
)

// rig is a database with a primary in a, and replicas in b and c. Its primary writes 10 bytes per second.
type rig struct {
	*tracker
	now    time.Time
	states map[string]*database.State
	errs   map[string]error
	idle   bool
}

func newRig() *rig {
	start := time.Date(2026, 3, 1, 2, 0, 0, 0, time.UTC)
	d := database.Config{Name: "orders", Engine: database.PostgreSQL, RPO: 5 * time.Second, Members: []database.Member{{Site: "a"}, {Site: "b"}, {Site: "c"}}}
	r := &rig{tracker: newTracker(d, start), now: start, errs: map[string]error{}, states: map[string]*database.State{
		"a": {Role: database.Primary, Written: database.WAL{Timeline: 1, LSN: 1000}},
	}}
	for _, site := range []string{"b", "c"} {
		r.states[site] = &database.State{Role: database.Replica, Name: site}
	}
	r.catchUp("b", "c")
	return r
}

// catchUp gives replicas everything that the primary has written.
func (r *rig) catchUp(sites ...string) {
	for _, site := range sites {
		r.states[site].Received, r.states[site].Applied = r.states["a"].Written, r.states["a"].Written
	}
}

// pass measures all servers once per second. The replicas in follow receive everything.
func (r *rig) pass(seconds int, follow ...string) {
	for range seconds {
		r.now = r.now.Add(time.Second)
		if w := r.states["a"].Written.(database.WAL); !r.idle {
			w.LSN += 10
			r.states["a"].Written = w
		}
		r.catchUp(follow...)
		for _, m := range r.members {
			start := r.now
			if m.state.Role == database.Replica {
				start = start.Add(replicaDelay)
			}
			r.add(m, *r.states[m.site], r.errs[m.site], start, start.Add(10*time.Millisecond))
		}
	}
}

// current returns the state just after the last measurements.
func (r *rig) current() Status { return r.status(r.now.Add(300 * time.Millisecond)) }

// text returns the state of a member: its role, mode, received and applied lag, and the reason for an unknown lag.
func text(m Member) string {
	lag := func(s *time.Duration) string {
		if s == nil {
			return "?"
		}
		return fmt.Sprint(s.Seconds())
	}
	words := []string{string(m.Role)}
	if m.Role == database.Replica {
		words = append(words, string(m.Mode), lag(m.Received), lag(m.Applied))
	}
	if m.Reason != "" {
		words = append(words, fmt.Sprintf("(%s since %s, last %s, complete to %s)", m.Reason, m.Since.Format("04:05"), lag(m.LastLag), m.CompleteTo.Format("04:05")))
	}
	return strings.Join(words, " ")
}

func TestTracker(t *testing.T) {
	unreachable := &database.Error{Fault: database.Unreachable, Err: errors.New("no response in time")}
	for _, tc := range []struct {
		name string
		run  func(r *rig)
		want []string
	}{
		{"writes", func(r *rig) { r.pass(10, "b", "c") }, []string{"primary", "replica async 0.2 0.2", "replica async 0.2 0.2"}},
		{"idle primary", func(r *rig) {
			r.pass(10, "b", "c")
			r.idle = true
			r.pass(100)
		}, []string{"primary", "replica async 0.2 0.2", "replica async 0.2 0.2"}},
		{"link cut", func(r *rig) {
			r.pass(10, "b", "c")
			r.pass(15, "c")
		}, []string{"primary", "replica async 15.2 15.2", "replica async 0.2 0.2"}},
		{"replay stopped", func(r *rig) {
			r.pass(10, "b", "c")
			applied := r.states["b"].Applied
			for range 7 {
				r.pass(1, "c")
				r.states["b"].Received = r.states["a"].Written
			}
			r.pass(1, "b", "c")
			r.states["b"].Applied = applied
			r.idle = true
			r.pass(1)
		}, []string{"primary", "replica async 0.2 9.2", "replica async 0.2 0.2"}},
		{"primary unreachable", func(r *rig) {
			r.pass(10, "b", "c")
			r.errs["a"] = unreachable
			r.pass(100)
		}, []string{
			"primary (unreachable since 00:11, last ?, complete to 00:00)",
			"replica async ? ? (primary unreachable since 00:11, last 0.2, complete to 00:10)",
			"replica async ? ? (primary unreachable since 00:11, last 0.2, complete to 00:10)",
		}},
		{"replica unreachable", func(r *rig) {
			r.pass(10, "b", "c")
			r.errs["b"] = unreachable
			r.pass(100, "c")
		}, []string{"primary", "replica async ? ? (unreachable since 00:11, last 0.2, complete to 00:10)", "replica async 0.2 0.2"}},
		{"privilege missing", func(r *rig) {
			r.errs["b"] = &database.Error{Fault: database.PrivilegeMissing, Err: errors.New("run GRANT")}
			r.pass(2, "c")
		}, []string{"primary", "unknown (privilege missing since 00:00, last ?, complete to 00:00)", "replica async 0.2 0.2"}},
		{"replica promoted while the primary runs", func(r *rig) {
			r.pass(10, "b", "c")
			*r.states["b"] = database.State{Role: database.Primary, Written: database.WAL{Timeline: 2, LSN: 1100}}
			r.pass(5, "c")
		}, []string{"primary", "primary", "replica async ? ? (several members are primaries since 00:10, last 0.2, complete to 00:10)"}},
		{"primary has just returned", func(r *rig) {
			r.pass(10, "b", "c")
			r.errs["a"] = unreachable
			r.pass(20)
			r.add(r.members[0], *r.states["a"], nil, r.now, r.now)
		}, []string{
			"primary",
			"replica async ? ? (not measured since 00:10, last 0.2, complete to 00:10)",
			"replica async ? ? (not measured since 00:10, last 0.2, complete to 00:10)",
		}},
		{"started next to a former primary", func(r *rig) {
			*r.states["c"] = database.State{Role: database.Primary, Written: database.WAL{Timeline: 2, LSN: 5000}}
			r.pass(5, "b")
		}, []string{"primary", "replica async ? ? (several members are primaries since 00:00, last ?, complete to 00:00)", "primary"}},
		{"replica promoted after the primary failed", func(r *rig) {
			r.pass(10, "b", "c")
			r.errs["a"] = unreachable
			r.pass(2)
			*r.states["b"] = database.State{Role: database.Primary, Written: database.WAL{Timeline: 2, LSN: 1100}}
			r.pass(8)
		}, []string{"unknown (unreachable since 00:11, last ?, complete to 00:00)", "primary", "replica async 10.2 10.2"}},
		{"history diverged", func(r *rig) {
			r.pass(10, "b", "c")
			r.states["b"].Received = database.WAL{Timeline: 1, LSN: 9999}
			r.pass(3, "c")
		}, []string{"primary", "replica async ? ? (has transactions that the primary lacks since 00:11, last 0.2, complete to 00:13)", "replica async 0.2 0.2"}},
		{"behind before the first measurement", func(r *rig) {
			r.states["b"].Received, r.states["b"].Applied = database.WAL{Timeline: 1, LSN: 10}, database.WAL{Timeline: 1, LSN: 10}
			r.pass(20, "c")
		}, []string{"primary", "replica async ? ? (lacks all changes since 00:02, last ?, complete to 00:00)", "replica async 0.2 0.2"}},
	} {
		t.Run(tc.name, func(t *testing.T) {
			r := newRig()
			tc.run(r)
			for i, m := range r.current().Members {
				if got := text(m); got != tc.want[i] {
					t.Errorf("%s: found    %s\n   expected %s", m.Site, got, tc.want[i])
				}
			}
		})
	}
}

// A lag of a week stays known with limited memory.
func TestHistory(t *testing.T) {
	start := time.Date(2026, 3, 1, 0, 0, 0, 0, time.UTC)
	var h history
	const week = 7 * 24 * 3600
	for s := range week {
		h.add(start.Add(time.Duration(s)*time.Second), database.WAL{Timeline: 1, LSN: uint64(s)})
	}
	if len(h) > maxRecords {
		t.Errorf("%d records, expected at most %d", len(h), maxRecords)
	}
	for _, behind := range []int{0, 1, 60, 1800, 3600, 24 * 3600, week - 1} {
		reached := h.reached(database.WAL{Timeline: 1, LSN: uint64(week - 1 - behind)})
		found := int(start.Add((week - 1) * time.Second).Sub(reached).Seconds())
		if tolerance := behind / resolution; found < behind || found > behind+tolerance {
			t.Errorf("lag of %d s: found %d s", behind, found)
		}
	}
}

func TestMerge(t *testing.T) {
	now := time.Date(2026, 3, 1, 2, 0, 0, 0, time.UTC)
	cfg := Config{[]database.Config{{Name: "orders", Members: []database.Member{{Site: "b"}}}}}
	report := func(age time.Duration, m Member) Report {
		m.Site = "b"
		r := Report{Databases: []Status{{Database: "orders", Members: []Member{m}}}}
		if age > 0 {
			r.Received = now.Add(-age)
		}
		return r
	}
	known := func(seconds float64) Member {
		lag := time.Duration(seconds * float64(time.Second))
		return Member{Role: database.Replica, Received: &lag, Applied: &lag}
	}
	unknown := Member{Role: database.Replica, Reason: Reason(database.Unreachable), Since: now.Add(-time.Minute), CompleteTo: now.Add(-time.Minute)}
	successor := Member{Role: database.Replica, Reason: FarBehind, Since: now.Add(-time.Second)}
	last := known(7)
	last.CompleteTo = now.Add(-time.Minute)
	older := unknown
	older.CompleteTo = now.Add(-time.Hour)
	for _, tc := range []struct {
		name    string
		reports []Report
		want    string
	}{
		{"nobody measures", nil, "unknown (not measured since 00:00, last ?, complete to 00:00)"},
		{"a measured lag counts", []Report{report(0, unknown), report(time.Second, known(7))}, "replica  7 7"},
		{"the lowest upper bound counts", []Report{report(time.Second, known(7)), report(0, known(8))}, "replica  7 7"},
		{"an old report is no measurement", []Report{report(0, unknown), report(time.Minute, known(7))}, "replica  ? ? (unreachable since 59:00, last ?, complete to 59:00)"},
		{"the last report", []Report{report(time.Minute, known(7))}, "replica  ? ? (not measured since 59:00, last 7, complete to 00:00)"},
		{"a lag from before a cut", []Report{report(3*time.Second, known(0.2))}, "replica  ? ? (not measured since 59:57, last 0.2, complete to 00:00)"},
		{"the newer upper bound counts", []Report{report(2*time.Second, known(0.2)), report(0, known(1.2))}, "replica  1.2 1.2"},
		{"the newer role counts", []Report{report(time.Second, known(0.2)), report(0, Member{Role: database.Primary})}, "primary"},
		{"an old fault", []Report{report(time.Minute, unknown)}, "replica  ? ? (not measured since 59:00, last ?, complete to 59:00)"},
		{"a node takes over", []Report{report(0, successor), report(time.Minute, last)}, "replica  ? ? (lacks all changes since 59:59, last 7, complete to 59:00)"},
		{"the lower maximum loss", []Report{report(0, older), report(time.Second, unknown)}, "replica  ? ? (unreachable since 59:00, last ?, complete to 59:00)"},
	} {
		if got := text(Merge(cfg, now, tc.reports...)[0].Members[0]); got != tc.want {
			t.Errorf("%s: found    %s\n   expected %s", tc.name, got, tc.want)
		}
	}
}

// After a promotion in c, the report of another node says nothing about the former primary or the lag behind it.
func TestMergeAfterPromotion(t *testing.T) {
	r := newRig()
	r.pass(10, "b", "c")
	own := Report{Databases: []Status{{Database: "orders", Members: []Member{{Site: "c", Role: database.Primary}}}}}
	other := r.current()
	other.Members = other.Members[:2]
	for age, want := range map[time.Duration]string{
		time.Second:     "primary, replica async ? ? (several members are primaries since 00:00, last ?, complete to 00:00), primary",
		5 * time.Second: "unknown (not measured since 00:00, last ?, complete to 00:00), replica async ? ? (not measured since 00:09, last 0.2, complete to 00:10), primary",
	} {
		var got []string
		for _, m := range Merge(Config{[]database.Config{r.Config}}, r.now.Add(age), own, Report{[]Status{other}, r.now})[0].Members {
			got = append(got, text(m))
		}
		if got := strings.Join(got, ", "); got != want {
			t.Errorf("after %s: found %s\nexpected %s", age, got, want)
		}
	}
}

// A replica that no longer confirms commits is reported within 3 s, although the primary still lists it as synchronous.
func TestUnconfirmed(t *testing.T) {
	for _, engine := range []database.Engine{database.PostgreSQL, database.MariaDB} {
		r := newRig()
		r.Engine = engine
		primary, replica := r.states["a"], r.states["b"]
		semiSync := engine == database.MariaDB
		primary.Required, primary.Waiting, replica.Confirms = 1, semiSync, semiSync
		pass := func(seconds int, follow ...string) {
			for range seconds {
				primary.Standbys = []database.Standby{{Name: "b", Sync: true, Confirmed: replica.Received}}
				if semiSync {
					primary.Standbys = nil
				}
				r.pass(1, follow...)
			}
		}
		check := func(when string, mode, lost Mode, unconfirmed bool) {
			t.Helper()
			m := r.current().Members
			if m[1].Mode != mode || m[1].Lost != lost || m[0].Unconfirmed.IsZero() == unconfirmed {
				t.Errorf("%s, %s: found %+v and %+v", engine, when, m[0], m[1])
			}
		}
		mode := map[database.Engine]Mode{database.PostgreSQL: Sync, database.MariaDB: SemiSync}[engine]
		pass(5, "b", "c")
		check("in sync", mode, "", false)
		primary.Waiting = false // MariaDB has fallen back
		pass(3, "c")
		check("link cut", Async, mode, true)
		primary.Waiting = semiSync
		pass(2, "b", "c")
		check("repaired", mode, "", false)
		primary.Required, primary.Waiting, replica.Confirms = 0, false, false
		primary.Standbys = nil
		r.pass(2, "b", "c")
		check("switched off by an operator", Async, "", false)
	}
}

// After the primary has died, a replica counts as synchronous only if each commit needed it.
func TestSynchronousToTheEnd(t *testing.T) {
	standbys := func(r *rig, sites ...string) {
		for _, site := range sites {
			r.states["a"].Standbys = append(r.states["a"].Standbys, database.Standby{Name: site, Sync: true, Confirmed: r.states["a"].Written})
		}
	}
	semiSync := func(r *rig) { r.states["a"].Waiting, r.states["b"].Confirms = true, true }
	for _, tc := range []struct {
		name  string
		setup func(r *rig)
		other []Member // as another node found them
		want  bool
	}{
		{"synchronous", func(r *rig) { standbys(r, "b") }, nil, true},
		{"any one of two", func(r *rig) { standbys(r, "b", "c") }, nil, false},
		{"semi-synchronous", semiSync, nil, true},
		{"two semi-synchronous replicas", func(r *rig) { semiSync(r); r.states["c"].Confirms = true }, nil, false},
		{"fell back", func(r *rig) { semiSync(r); r.pass(2); r.states["a"].Waiting = false }, nil, false},
		{"another node reaches the primary", semiSync, []Member{{Site: "a", Role: database.Primary}}, false},
		{"another node saw the fallback", semiSync, []Member{{Site: "b", Role: database.Replica, Reason: NoPrimary, Lost: SemiSync}}, false},
	} {
		r := newRig()
		r.idle, r.states["a"].Required = true, 1
		tc.setup(r)
		r.pass(5)
		var want time.Time
		if tc.want {
			want = r.now
		}
		r.errs["a"] = errors.New("no response in time")
		r.pass(60)
		other := Report{Databases: []Status{{Database: "orders", Members: tc.other}}}
		m := Merge(Config{[]database.Config{r.Config}}, r.now, Report{Databases: []Status{r.current()}}, other)[0].Members
		if !m[1].Synchronous.Equal(want) || !m[2].Synchronous.IsZero() {
			t.Errorf("%s: found b synchronous at %s and c at %s, expected b at %s", tc.name, m[1].Synchronous, m[2].Synchronous, want)
		}
	}
}

// With synchronous_standby_names = 'FIRST 2 (b, c)', one replica that confirms is not enough.
func TestTwoRequired(t *testing.T) {
	r := newRig()
	primary := r.states["a"]
	primary.Required = 2
	for _, tc := range []struct {
		follow      []string
		unconfirmed bool
	}{{[]string{"b", "c"}, false}, {[]string{"b"}, true}, {[]string{"b", "c"}, false}} {
		for range 3 {
			primary.Standbys = nil
			for _, site := range []string{"b", "c"} {
				primary.Standbys = append(primary.Standbys, database.Standby{Name: site, Sync: true, Confirmed: r.states[site].Received})
			}
			r.pass(1, tc.follow...)
		}
		if m := r.current().Members[0]; m.Unconfirmed.IsZero() == tc.unconfirmed {
			t.Errorf("%v follow: found %+v", tc.follow, m)
		}
	}
}

// A lag that is unknown has no metric.
func TestMetrics(t *testing.T) {
	r := newRig()
	r.pass(10, "b", "c")
	r.errs["c"] = &database.Error{Fault: database.Unreachable, Err: errors.New("no response in time")}
	r.pass(2, "b")
	want := `
# HELP pharos_database_complete_timestamp_seconds Time to which a replica has received all changes; a failover loses at most the changes since then.
# TYPE pharos_database_complete_timestamp_seconds gauge
pharos_database_complete_timestamp_seconds{database="orders",site="b"} 1.772330412e+09
pharos_database_complete_timestamp_seconds{database="orders",site="c"} 1.77233041e+09
# HELP pharos_database_known 1 if the state of a server and its lag are known, 0 if they are unknown.
# TYPE pharos_database_known gauge
pharos_database_known{database="orders",role="primary",site="a"} 1
pharos_database_known{database="orders",role="replica",site="b"} 1
pharos_database_known{database="orders",role="replica",site="c"} 0
# HELP pharos_database_lag_seconds Lag of the changes that a replica has received and applied; absent if it is unknown.
# TYPE pharos_database_lag_seconds gauge
pharos_database_lag_seconds{changes="applied",database="orders",site="b"} 0.2
pharos_database_lag_seconds{changes="received",database="orders",site="b"} 0.2
`
	if err := testutil.CollectAndCompare(Collector(func() []Status { return []Status{r.current()} }), strings.NewReader(want),
		"pharos_database_complete_timestamp_seconds", "pharos_database_known", "pharos_database_lag_seconds"); err != nil {
		t.Error(err)
	}
}

// A reload during an outage must not forget the time to which the replicas are complete.
func TestReconfigureKeepsMeasurements(t *testing.T) {
	r := newRig()
	r.pass(5, "b", "c")
	p := &Prober{trackers: []*tracker{r.tracker}}
	d := r.Config
	d.Members = slices.Clone(d.Members)
	d.Rebuild, d.Members[0].Admin.File = []string{"rebuild"}, "admin.dsn"
	p.Reconfigure(Config{[]database.Config{d}})
	if p.Status()[0].Members[1].CompleteTo.IsZero() {
		t.Error("settings for plans have reset the measurements")
	}
	d.Members = slices.Clone(d.Members)
	d.Members[1].Monitor.File = "other.dsn"
	p.Reconfigure(Config{[]database.Config{d}})
	if !p.Status()[0].Members[1].CompleteTo.IsZero() {
		t.Error("another server has the measurements of the former server")
	}
}

func TestAnswerHidesUnreachable(t *testing.T) {
	report := func(fault database.Fault) Report {
		return Report{Databases: []Status{{Database: "orders", Members: []Member{{Site: "a", Role: database.Primary, Reason: Reason(fault)}}}}}
	}
	cfg := Config{Databases: []database.Config{{Name: "orders", Members: []database.Member{{Site: "a"}}}}}
	found := Merge(cfg, time.Now(), report(database.Unreachable), report(database.Refused))[0].Member("a")
	if found.Reason != Reason(database.Refused) {
		t.Errorf("found %+v, expected a refused session", found)
	}
}

// TestDivergedReplica has a replica with the transactions of another primary. Their numbers must not
// count as those of the current primary, before or after that has passed them.
func TestDivergedReplica(t *testing.T) {
	gtid := func(server uint32, n uint64) database.Position { return database.GTIDs{{Server: server, Sequence: n}} }
	wal := func(timeline uint32, n uint64) database.Position { return database.WAL{Timeline: timeline, LSN: n} }
	for _, tt := range []struct {
		at               func(writer uint32, n uint64) database.Position
		primary, replica uint32 // writers after the fork
	}{{gtid, 2, 1}, {wal, 1, 2}} {
		at := tt.at
		r := newRig()
		measure := func(written, b, c database.Position) {
			r.now = r.now.Add(time.Second)
			r.add(r.members[0], database.State{Role: database.Primary, Written: written}, nil, r.now, r.now)
			for i, p := range []database.Position{b, c} {
				r.add(r.members[i+1], database.State{Role: database.Replica, Received: p, Applied: p}, nil, r.now.Add(replicaDelay), r.now.Add(replicaDelay))
			}
		}
		for range 3 {
			measure(at(1, 100), at(1, 100), at(1, 100))
		}
		forked := r.now
		for n := uint64(101); n < 110; n++ {
			written := at(tt.primary, n)
			measure(written, at(tt.replica, 105), written)
			if b, c := r.current().Member("b"), r.current().Member("c"); !b.CompleteTo.Equal(forked) || !c.CompleteTo.Equal(r.now) {
				t.Errorf("at %v: found b complete to %v and c to %v, expected %v and %v", written, b.CompleteTo, c.CompleteTo, forked, r.now)
			}
		}
	}
}

// A replica can receive changes while its primary can't be measured, and while it applies none.
func TestDisconnected(t *testing.T) {
	r := newRig()
	expect := func(when string, want time.Duration) {
		t.Helper()
		var got time.Duration
		if since := r.current().Member("b").Disconnected; !since.IsZero() {
			got = r.now.Add(time.Second).Sub(since.Truncate(time.Second))
		}
		if got != want {
			t.Errorf("%s: disconnected for %s, expected %s", when, got, want)
		}
	}
	r.errs["a"] = errors.New("too many connections")
	r.pass(5, "b")
	expect("connected", 0)
	r.states["b"].Stopped = "replay is paused"
	r.pass(5, "b")
	expect("receiving", time.Second)
	r.pass(5)
	expect("receiving nothing", 6*time.Second)
	r.errs["b"] = errors.New("no response in time")
	r.pass(1)
	expect("not measured", 0)
}

// TestFormerPrimaryOfAnIsolatedNode measures only the former primary, while b is promoted and accepts writes.
func TestFormerPrimaryOfAnIsolatedNode(t *testing.T) {
	r := newRig()
	r.pass(3, "b", "c")
	cut, fork := r.now.Add(replicaDelay), r.states["a"].Written.(database.WAL)
	r.errs["b"], r.errs["c"], r.idle = errors.New("unreachable"), errors.New("unreachable"), true
	r.pass(20)
	r.now = r.now.Add(time.Second)
	a, b := r.members[0], r.members[1]
	r.add(b, database.State{Role: database.Primary, Written: database.WAL{Timeline: 1, LSN: fork.LSN + 200}}, nil, r.now, r.now)
	r.add(a, database.State{Role: database.Replica, Received: fork, Applied: fork}, nil, r.now, r.now)
	if m := r.current().Member("a"); !m.CompleteTo.Equal(cut) || m.Applied == nil || *m.Applied < 20*time.Second {
		t.Errorf("found %s, complete to %v, expected %v, when b was still a replica", text(m), m.CompleteTo, cut)
	}
}

// TestFormerPrimaryIsReachedFirst starts a node after a failover to c. It reaches the former primary and its replica
// before c, and compares them.
func TestFormerPrimaryIsReachedFirst(t *testing.T) {
	r := newRig()
	r.states["c"] = &database.State{Role: database.Primary, Written: database.WAL{Timeline: 2, LSN: 5000}}
	r.errs["c"], r.idle = errors.New("unreachable"), true
	r.pass(3, "b")
	r.errs["b"] = errors.New("unreachable")
	r.pass(1)
	atC := Report{Databases: []Status{{Database: "orders", Members: []Member{{Site: "c", Role: database.Primary}}}}}
	merged := Merge(Config{[]database.Config{r.Config}}, r.now, atC, Report{[]Status{r.current()}, r.now})[0]
	if m := merged.Member("b"); !m.CompleteTo.IsZero() {
		t.Errorf("with the report of a node that reaches c: found %s, expected no time", text(m))
	}
	clear(r.errs)
	r.pass(1)
	if m := r.current().Member("b"); !m.CompleteTo.IsZero() {
		t.Errorf("after the node has reached c: found %s, expected no time", text(m))
	}
}

// A rebuilt member is a primary for some seconds. When it stops, the other replica may be measured before the primary.
func TestNoLagAfterASecondPrimary(t *testing.T) {
	r := newRig()
	r.pass(3, "b", "c")
	r.states["b"] = &database.State{Role: database.Primary, ReadOnly: true, Written: r.states["a"].Written}
	r.pass(6, "c")
	at := r.now.Add(500 * time.Millisecond)
	r.add(r.members[0], *r.states["a"], nil, at, at)
	r.add(r.members[1], database.State{}, errors.New("connection refused"), at, at)
	r.add(r.members[2], *r.states["c"], nil, at, at)
	if s := r.status(at); s.Missed(s.Member("c")) {
		t.Errorf("found %s, expected no lag above the RPO", text(s.Member("c")))
	}
}

// One measurement of a new primary fails, while the former primary and its replica answer.
func TestFencedFormerPrimaryProvesNothing(t *testing.T) {
	lost := &database.Error{Fault: database.Unreachable, Err: errors.New("conn closed")}
	for name, c := range map[string]struct {
		former      error // of a and b during the failover
		fencedAgain bool
	}{"it returns": {former: lost}, "it was never lost": {}, "the new one is fenced too": {lost, true}} {
		r := newRig()
		r.pass(5, "b", "c")
		r.idle, r.states["a"].ReadOnly, r.errs["a"], r.errs["b"] = true, true, c.former, c.former
		r.pass(3)
		promoted := r.now.Add(time.Second)
		r.states["c"] = &database.State{Role: database.Primary, Written: database.WAL{Timeline: 2, LSN: 2000}}
		r.pass(10)
		r.states["c"].ReadOnly = c.fencedAgain
		r.pass(1)
		r.errs["c"] = lost
		r.pass(1)
		r.errs["a"], r.errs["b"] = nil, nil
		for _, answer := range []error{lost, nil} {
			r.errs["c"] = answer
			r.pass(1)
			if b := r.current().Member("b"); b.CompleteTo.After(promoted) {
				t.Errorf("%s: found %s, complete to %s, but it lacks all changes after %s", name, text(b), b.CompleteTo, promoted)
			}
		}
	}
}
