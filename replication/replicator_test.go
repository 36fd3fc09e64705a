package replication

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/scloudstack/pharos/replication/objects"
	"github.com/scloudstack/pharos/store"
	"github.com/scloudstack/pharos/store/storetest"
)

// bench is a dataset in a directory, and nodes that replicate it to another one. Its clock is virtual.
type bench struct {
	source, target store.Store
	cfg            Config
	cluster        *fakeCluster
}

func newBench(t *testing.T) *bench {
	dirs := []string{t.TempDir(), t.TempDir()}
	return &bench{source: storetest.OpenDir(t, dirs[0]), target: storetest.OpenDir(t, dirs[1]), cluster: &fakeCluster{}, cfg: Config{
		Active: true, Signers: signers("a", "b", "c"),
		Folder: t.TempDir(),
		Datasets: []Dataset{{
			Name: "photos", Incremental: Every(time.Minute), RPO: 3 * time.Minute, Deletes: true, MaxChange: 0.2, Trash: time.Hour,
			Source: Location{Name: "here", Settings: Settings{Dir: dirs[0]}}, Targets: []Location{{Name: "there", Dir: dirs[1]}},
		}},
	}}
}

// node runs a replicator until the returned function is called.
func (b *bench) node(t *testing.T, name string) (*Replicator, func()) {
	t.Helper()
	cfg := b.cfg
	cfg.Node = name
	r := New(cfg, b.cluster.of(name), slog.New(slog.DiscardHandler))
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error)
	go func() { done <- r.Run(ctx) }()
	return r, func() {
		cancel()
		if err := <-done; err != nil {
			t.Error(err)
		}
	}
}

func (b *bench) put(t *testing.T, from, to int, text string) {
	t.Helper()
	for i := from; i < to; i++ {
		storetest.Put(t, b.source, fmt.Sprintf("k%02d", i), text)
	}
}

func (b *bench) expect(t *testing.T, want bool) {
	t.Helper()
	got := cmp.Diff(contents(t, objects.Place{Store: b.source}), contents(t, objects.Place{Store: b.target})) == ""
	if got != want {
		t.Errorf("both sides are equal: %v, want %v", got, want)
	}
}

func only(t *testing.T, r *Replicator) Status {
	t.Helper()
	all := r.Status()
	if len(all) != 1 {
		t.Fatalf("%+v", all)
	}
	return all[0]
}

func TestSchedule(t *testing.T) {
	b := newBench(t)
	synctest.Test(t, func(t *testing.T) {
		r, stop := b.node(t, "a")
		defer stop()
		begin := time.Now()
		b.put(t, 0, 60, "one")
		time.Sleep(time.Minute + time.Second)
		b.expect(t, true)
		s := only(t, r)
		want := Status{
			Dataset: "photos", Source: "here", Target: "there", Lease: "there", Goal: 3 * time.Minute, Owner: "a", Read: s.Read,
			Condition: InSync, CompleteTo: begin.Add(time.Minute), Copied: s.Copied, Started: begin.Add(time.Minute), Next: begin.Add(2 * time.Minute),
			Features: store.Features{ConditionalWrites: true, ConditionalUploads: true, Checksums: true, PlainETags: true}, Folders: s.Folders,
			History: objects.TargetHistory{Store: "there", Since: begin.Add(-clockError), Adopted: true, Checked: begin.Add(time.Minute - clockError)},
		}
		if diff := cmp.Diff(want, s); diff != "" {
			t.Errorf("(-want +got):\n%s", diff)
		}
		b.put(t, 0, 30, "encrypted")
		time.Sleep(5 * time.Minute)
		if s := only(t, r); s.Condition != Blocked || !s.Missed(time.Now()) || s.Overwrites != 30 || len(s.Pending) != sampled {
			t.Errorf("after 30 of 60 objects were overwritten: %+v", s)
		}
		order(t, r, func(o *Orders) { o.Run, o.Accept = o.Run+1, true })
		b.expect(t, true)
		if s := only(t, r); s.Condition != InSync || s.Missed(time.Now()) {
			t.Errorf("after the changes were accepted: %+v", s)
		}
		order(t, r, func(o *Orders) { o.Paused = true })
		b.put(t, 70, 71, "new")
		time.Sleep(time.Hour)
		if s := only(t, r); s.Condition != Paused {
			t.Errorf("paused: %+v", s)
		}
		b.expect(t, false)
		b.cfg.Active = false
		other, stopOther := b.node(t, "b") // only a node that copies has jobs
		defer stopOther()
		order(t, other, func(o *Orders) { o.Paused = false })
		time.Sleep(10 * time.Second) // until the owner renews its lease
		b.expect(t, true)
	})
}

// order gives an order and waits until it is carried out, which takes no time.
func order(t *testing.T, r *Replicator, change func(*Orders)) {
	t.Helper()
	if err := r.Order(t.Context(), "photos", "", change); err != nil {
		t.Fatal(err)
	}
	time.Sleep(time.Second)
}

// TestFullRunsBesideIncrementalOnes damages a copy in a way that only a full run detects.
func TestFullRunsBesideIncrementalOnes(t *testing.T) {
	b := newBench(t)
	d := &b.cfg.Datasets[0]
	d.Full = Every(time.Hour)
	synctest.Test(t, func(t *testing.T) {
		r, stop := b.node(t, "a")
		defer stop()
		begin := time.Now()
		b.put(t, 0, 3, "good")
		time.Sleep(58*time.Minute + 30*time.Second) // between two runs
		storetest.Damage(t, filepath.Join(d.Targets[0].Dir, "k01"))
		for range 2 {
			b.expect(t, false)
			time.Sleep(30 * time.Second)
		}
		time.Sleep(time.Minute)
		b.expect(t, true)
		if s := only(t, r); !s.Full.Equal(begin.Add(time.Hour)) {
			t.Errorf("last full run after %v, want 1h", s.Full.Sub(begin))
		}
	})
}

// TestRepeatedFullRun has a full run that failed as a whole, or was blocked. It is repeated later, but not later than an
// incremental run. A new recovery point does not wait for its end.
func TestRepeatedFullRun(t *testing.T) {
	started := time.Date(2026, 12, 20, 2, 0, 0, 0, time.UTC)
	const minute, week = time.Minute, 7 * 24 * time.Hour
	for _, c := range []struct {
		condition   Condition
		incremental Schedule
		failures    int
		want        time.Duration
	}{
		{Failing, Every(5 * minute), 1, minute},
		{Failing, Every(5 * minute), 9, 5 * minute},
		{Failing, nil, 9, time.Hour},
		{Blocked, Every(5 * minute), 0, 5 * minute},
		{Blocked, nil, 0, week},
	} {
		state := State{Condition: c.condition, Started: started, Full: started.Add(-week), Remainder: &objects.Remainder{}}
		j := job{dataset: Dataset{Incremental: c.incremental, Full: Every(week)}}
		if at, full := j.dataset.method().due(state, c.failures); at.Sub(started) != c.want || !full {
			t.Errorf("%s after %d failures: full run %v after %v, expected a full one after %v", c.condition, c.failures, full, at.Sub(started), c.want)
		}
		j.dataset.Points = &Points{}
		if _, full := j.dataset.method().due(state, c.failures); full {
			t.Errorf("%s after %d failures: the next recovery point is verified", c.condition, c.failures)
		}
	}
}

// TestRepeatedVerification has recovery points whose verification always fails. The pauses grow, and new recovery points are
// made on schedule meanwhile.
func TestRepeatedVerification(t *testing.T) {
	const interval = 5 * time.Minute
	j := job{dataset: Dataset{Incremental: Every(interval), Full: Every(7 * 24 * time.Hour), Points: &Points{}}}
	synctest.Test(t, func(t *testing.T) {
		begin := time.Now()
		s := State{Remainder: &objects.Remainder{Started: begin}}
		attempts := 0
		for time.Since(begin) < 24*time.Hour {
			s.finish(nil, time.Now())
			s.Started = time.Now()
			at, full := j.dataset.method().due(s, 0)
			if at.Sub(s.Started) > interval {
				t.Fatalf("the next run is %v later", at.Sub(s.Started))
			}
			time.Sleep(time.Until(at))
			if full {
				attempts++
				r := &pointRun{request: newRequest(s, Orders{}, true)}
				time.Sleep(interval)
				broken := errors.New("connection reset")
				s.finish(broken, time.Now())
				r.finishFull(&s, broken)
			}
		}
		if attempts < 5 || attempts > 12 || s.Unverified == nil {
			t.Errorf("%d attempts in a day, %+v", attempts, s)
		}
	})
}

// TestOnlyFullRuns has no incremental schedule, and a damaged object at the source. The full run is not repeated before the
// next one is due.
func TestOnlyFullRuns(t *testing.T) {
	b := newBench(t)
	b.cfg.Datasets[0].Incremental, b.cfg.Datasets[0].Full = nil, Every(time.Hour)
	b.put(t, 0, 3, "good")
	synctest.Test(t, func(t *testing.T) {
		r, stop := b.node(t, "a")
		defer stop()
		begin := time.Now()
		time.Sleep(time.Minute)
		storetest.Damage(t, filepath.Join(b.cfg.Datasets[0].Source.Dir, "k01"))
		time.Sleep(70 * time.Minute)
		s := only(t, r)
		if s.Condition != InSync || s.Unverified == nil || !s.Full.Equal(begin.Add(time.Hour)) || !s.Next.Equal(begin.Add(2*time.Hour)) {
			t.Errorf("found %+v", s)
		}
	})
}

// TestDamagedSource damages an object at the source. The next full run reports it until another one finds it repaired.
func TestDamagedSource(t *testing.T) {
	b := newBench(t)
	synctest.Test(t, func(t *testing.T) {
		r, stop := b.node(t, "a")
		defer stop()
		b.put(t, 0, 3, "good")
		time.Sleep(90 * time.Second) // between two runs
		storetest.Damage(t, filepath.Join(b.cfg.Datasets[0].Source.Dir, "k01"))
		order(t, r, func(o *Orders) { o.Run, o.Full = o.Run+1, true })
		if s := only(t, r); s.Condition != Failing {
			t.Errorf("after the full run: %+v", s)
		}
		time.Sleep(10 * time.Minute) // also incremental runs, which do not read the object
		s := only(t, r)
		if s.Condition != InSync || s.Unverified == nil || !strings.HasPrefix(s.Reason, "last full run: k01: the source is damaged, its copy is good") || s.Missed(time.Now()) {
			t.Errorf("%+v", s)
		}
		if got := storetest.Content(t, b.target, "k01"); got != "good" {
			t.Errorf("the copy was replaced by %q", got)
		}
		b.put(t, 1, 2, "good")
		order(t, r, func(o *Orders) { o.Run, o.Full = o.Run+1, true })
		if s := only(t, r); s.Condition != InSync || s.Unverified != nil {
			t.Errorf("after the repair: %+v", s)
		}
	})
}

func TestAnotherNodeTakesOver(t *testing.T) {
	b := newBench(t)
	synctest.Test(t, func(t *testing.T) {
		first, stopFirst := b.node(t, "a")
		time.Sleep(time.Second)
		second, stopSecond := b.node(t, "b")
		time.Sleep(10 * time.Second)
		own, others := only(t, first), only(t, second)
		own.Read, others.Read = time.Time{}, time.Time{} // b reads the lease some seconds later
		if diff := cmp.Diff(own, others); diff != "" {
			t.Errorf("(-a +b):\n%s", diff)
		}
		stopFirst()
		b.put(t, 0, 3, "after the change")
		time.Sleep(time.Minute)
		b.expect(t, true)
		if s := only(t, second); s.Owner != "b" || s.Condition != InSync {
			t.Errorf("%+v", s)
		}
		stopSecond()
		if s := ReadStatus(t.Context(), b.cfg); len(s) != 1 || s[0].CompleteTo.IsZero() || s[0].Owner != "" {
			t.Errorf("without a running node: %+v", s)
		}
	})
}

func TestReconfigure(t *testing.T) {
	b := newBench(t)
	synctest.Test(t, func(t *testing.T) {
		r, stop := b.node(t, "a")
		defer stop()
		time.Sleep(time.Second)
		next := b.cfg
		next.Node = "a"
		next.Datasets = []Dataset{b.cfg.Datasets[0]}
		next.Datasets[0].Incremental = Every(time.Hour)
		r.Reconfigure(next)
		time.Sleep(time.Second)
		if s := only(t, r); s.Next.Sub(s.Started) != time.Hour {
			t.Errorf("next run %v after the last", s.Next.Sub(s.Started))
		}
		next.Datasets = []Dataset{next.Datasets[0]}
		next.Datasets[0].Source.Prefix = "another/" // nothing of it is copied yet
		r.Reconfigure(next)
		time.Sleep(time.Second)
		if s := only(t, r); time.Since(s.Started) > time.Second || s.Reason != "source is empty" {
			t.Errorf("after the folder was changed: %+v", s)
		}
		r.Reconfigure(Config{})
		time.Sleep(time.Second)
		if s := r.Status(); len(s) > 0 {
			t.Errorf("%+v", s)
		}
	})
}

// TestRunningCopy changes the bandwidth, and pauses, while an object is copied that needs 100 s.
func TestRunningCopy(t *testing.T) {
	b := newBench(t)
	d := &b.cfg.Datasets[0]
	d.Bandwidth = 800_000 // bits per second
	storetest.Put(t, b.source, "k00", strings.Repeat("x", 10_000_000))
	synctest.Test(t, func(t *testing.T) {
		r, stop := b.node(t, "a")
		defer stop()
		time.Sleep(10 * time.Second)
		if s := only(t, r); s.Condition != Copying || s.Objects != 1 || s.Left < 80*time.Second || s.Left > 120*time.Second || s.Rate < 90_000 || s.Rate > 115_000 {
			t.Errorf("after 10 s: %+v", s)
		}
		order(t, r, func(o *Orders) { o.Paused = true })
		if s := only(t, r); s.Condition != Paused || s.Objects != 0 {
			t.Errorf("paused: %+v", s)
		}
		order(t, r, func(o *Orders) { o.Paused = false })
		if s := only(t, r); s.Condition != Copying {
			t.Errorf("resumed: %+v", s)
		}
		next := b.cfg
		next.Node = "a"
		next.Datasets = []Dataset{*d}
		next.Datasets[0].Bandwidth = 80_000_000
		r.Reconfigure(next)
		time.Sleep(2 * time.Second)
		if s := only(t, r); s.Condition != InSync {
			t.Errorf("with 100 times the bandwidth: %+v", s)
		}
	})
}

// TestEndangered predicts the RPO at the end of a run.
func TestEndangered(t *testing.T) {
	now := time.Date(2026, 12, 17, 14, 0, 0, 0, time.UTC)
	at := func(minutes int) time.Time { return now.Add(time.Duration(minutes) * time.Minute) }
	for name, tt := range map[string]struct {
		state State
		want  bool
	}{
		"the next run ends in time":         {State{Condition: InSync, CompleteTo: at(-5), Next: at(10), Took: 14 * time.Minute}, false},
		"the next run ends too late":        {State{Condition: InSync, CompleteTo: at(-5), Next: at(10), Took: 16 * time.Minute}, true},
		"this run ends in time":             {State{Condition: Copying, CompleteTo: at(-20), Started: at(-5), Left: 9 * time.Minute}, false},
		"this run ends too late":            {State{Condition: Copying, CompleteTo: at(-20), Started: at(-5), Left: 11 * time.Minute}, true},
		"this run began, as long as before": {State{Condition: Copying, CompleteTo: at(-20), Started: now, Took: 11 * time.Minute}, true},
		"the rate of the first seconds":     {State{Condition: Copying, CompleteTo: at(-20), Started: now.Add(-2 * time.Second), Left: 11 * time.Minute}, false},
		"missed already":                    {State{Condition: Copying, CompleteTo: at(-31), Started: now, Took: 11 * time.Minute}, false},
		"the log of a database is stored":   {State{Condition: InSync, CompleteTo: now, Base: at(-60), Next: at(23 * 60)}, false},
		"nothing is known":                  {State{Condition: Waiting}, false},
	} {
		if got := (Status{Goal: 30 * time.Minute, State: tt.state}).Endangered(now); got != tt.want {
			t.Errorf("%s: %v", name, got)
		}
	}
}

func TestUnusableStores(t *testing.T) {
	b := newBench(t)
	d := &b.cfg.Datasets[0]
	d.Targets[0].Dir = filepath.Join(t.TempDir(), "absent")
	synctest.Test(t, func(t *testing.T) {
		r, stop := b.node(t, "a")
		defer stop()
		time.Sleep(time.Second)
		if s := only(t, r); s.Condition != Failing || !strings.Contains(s.Reason, "test of store there: ") {
			t.Errorf("%+v", s)
		}
		if err := os.Mkdir(d.Targets[0].Dir, 0o755); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Minute)
		if s := only(t, r); s.Condition != InSync || s.Reason != "source is empty" {
			t.Errorf("after the repair: %+v", s)
		}
	})
}

// TestStatusWithoutNode reads the leases of two datasets at a site that no longer answers, and of one at another site. An
// order for that site fails in time.
func TestStatusWithoutNode(t *testing.T) {
	b := newBench(t)
	silent, err := net.Listen("tcp", "127.0.0.1:0") // the kernel accepts connections
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = silent.Close() }()
	credentials := filepath.Join(t.TempDir(), "credentials")
	if err := os.WriteFile(credentials, []byte("key secret"), 0o600); err != nil {
		t.Fatal(err)
	}
	lost := b.cfg.Datasets[0]
	lost.Targets = []Location{{Name: "lost", S3: store.S3{Endpoint: "http://" + silent.Addr().String(), Bucket: "copies", CredentialsFile: credentials}}}
	b.cfg.Datasets = []Dataset{lost, lost, b.cfg.Datasets[0]}
	begin := time.Now()
	all := ReadStatus(t.Context(), b.cfg)
	if took := time.Since(begin); took > 25*time.Second { // one request may take 30 s, and is repeated
		t.Errorf("took %v", took)
	}
	begin = time.Now()
	if err := New(b.cfg, b.cluster.of("a"), slog.New(slog.DiscardHandler)).Order(t.Context(), "photos", "", func(*Orders) {}); !errors.Is(err, ErrElsewhere) || time.Since(begin) > 25*time.Second {
		t.Errorf("order: %v after %v", err, time.Since(begin))
	}
	if len(all) != 3 || all[0].Condition != Unknown || all[1].Reason == "" || all[2].Condition != Waiting {
		t.Errorf("found %+v", all)
	}
}

func TestSchedules(t *testing.T) {
	at := time.Date(2026, 12, 17, 14, 5, 0, 0, time.Local)
	for text, want := range map[string]string{
		"hourly": "12-17 15:00", "daily": "12-18 00:00", "weekly": "12-20 00:00", "0 2 * * sun": "12-20 02:00", "*/10 * * * *": "12-17 14:10",
	} {
		s, err := ParseCron(text)
		if err != nil {
			t.Fatal(err)
		}
		if got := s.Next(at).Format("01-02 15:04"); got != want {
			t.Errorf("%s: %s, want %s", text, got, want)
		}
	}
	for _, text := range []string{"", "monthlyish", "0 25 * * *", "0 0 30 2 *", "* * * * * *"} {
		if _, err := ParseCron(text); err == nil || !strings.HasPrefix(err.Error(), fmt.Sprintf("found %q, expected a duration", text)) {
			t.Errorf("%q: %v", text, err)
		}
	}
	if got, skipped := next(Every(time.Minute), at, at.Add(150*time.Second)); got != at.Add(3*time.Minute) || skipped != 2 {
		t.Errorf("after a long run: %v, %d skipped", got, skipped)
	}
}
