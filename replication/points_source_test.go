//go:build !race

package replication

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/scloudstack/pharos/backup"
	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/integration/testkit"
)

func TestSourceAtPlace(t *testing.T) {
	places := []RestorePlace{{Node: "a", Site: "x", Path: "/data"}, {Node: "b", Site: "y", Path: "/data"}}
	for _, c := range []struct{ path, site, want string }{
		{"/snapshot", "", "a:/snapshot [snap]"},
		{"/snapshot", "x", "a:/snapshot [snap]"},
		{"/snapshot", "y", "b:/data []"},
		{"/data", "y", "b:/data [snap]"},
		{"/data", "z", "expected x or y"},
	} {
		d := Dataset{Source: Location{Settings: Settings{Node: "a", Site: "x", Dir: c.path}}, Points: &Points{Pre: []string{"snap"}, Places: places}}
		at, err := d.directed(c.site)
		if got := fmt.Sprintf("%s:%s %v %v", at.Source.Node, at.Source.Dir, at.Points.Pre, err); !strings.Contains(got, c.want) || d.Points.Pre == nil {
			t.Errorf("%s at %q: found %s, want %s", c.path, c.site, got, c.want)
		}
	}
}

// TestSourceMoves restores other files at another site while the source is down. That returns while the new source is down,
// and the store has lost the direction.
func TestSourceMoves(t *testing.T) {
	if testing.Short() {
		t.Skip("takes seconds")
	}
	t.Parallel()
	rig, source := newPointRig(t)
	b, restored := newBench(t), t.TempDir()
	d := &b.cfg.Datasets[0]
	d.Source, d.Points = Location{Node: "a", Dir: source}, rig.dataset.Points
	d.Points.Places, d.Points.Retention = []RestorePlace{{Node: "b", Site: "remote", Path: restored}}, backup.Retention{Last: 1}
	testkit.WriteFiles(t, restored, map[string]string{"empty": ""}) // suspect without Restored
	await := func(r *Replicator, order uint64, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		testkit.Until(t, "a recovery point", func() bool {
			result, _ := r.RunResult(t.Context(), d.Name, "there", order)
			return result.Complete
		})
	}
	first, stop := b.node(t, "a")
	testkit.Until(t, "the first recovery point", func() bool { return only(t, first).Condition == InSync })
	stop()

	b.cfg.Site, b.cfg.Folder = "remote", t.TempDir()
	second, stop := b.node(t, "b")
	now, err := second.SetSource(t.Context(), d.Name, "remote")
	if err != nil || d.SourceSite(now) != "remote" {
		t.Fatalf("found %+v, %v, want the site remote", now, err)
	}
	order, err := second.Restored(t.Context(), Choice{Dataset: d.Name, Store: "there"}, "remote", time.Now())
	await(second, order, err)
	stop()

	if err := os.Remove(filepath.Join(d.Targets[0].Dir, leaseKey(d.Name))); err != nil {
		t.Fatal(err)
	}
	b.cfg.Site, b.cfg.Folder = "", t.TempDir()
	returned, stop := b.node(t, "a")
	testkit.Until(t, "the new source", func() bool { s := only(t, returned); return s.Source == restored && s.Owner == "" })
	stop()
	found, err := returned.config().Datasets[0].Restorable(t.Context(), "", nil)
	if err != nil || len(found.Points) != 2 || found.Points[0].Size != 0 || found.Points[0].Suspect != nil {
		t.Errorf("found %+v, %v, want the restored files after the recovery point of the former source", found.Points, err)
	}
}

// TestOwnerLeavesRestoredDatabase has an owner that can't reach the member that a run has restored.
func TestOwnerLeavesRestoredDatabase(t *testing.T) {
	if testing.Short() {
		t.Skip("takes seconds")
	}
	t.Parallel()
	rig, _ := newPointRig(t)
	b := newBench(t)
	d := &b.cfg.Datasets[0]
	b.cfg.Nodes, d.Source, d.Points = []Node{{Name: "a"}, {Name: "b"}}, Location{}, rig.dataset.Points
	d.Points.Database = &Database{Engine: database.PostgreSQL, Logins: []database.Login{{File: "/missing"}}, Sites: []string{"remote"}}
	r, stop := b.node(t, "a")
	defer stop()
	testkit.Until(t, "a failed base backup", func() bool { s := only(t, r); return s.Owner == "a" && !s.Troubled.IsZero() })
	if _, err := r.Restored(t.Context(), Choice{Dataset: d.Name, Store: "there"}, "remote", time.Now()); err != nil {
		t.Fatal(err)
	}
	j := newJob(b.cfg, r.config().Datasets[0], d.Targets[0], r.log)
	testkit.Until(t, "a free lease", func() bool { return j.readLease(t.Context()) == nil && j.status().Owner == "" })
}

func TestHeldPointStays(t *testing.T) {
	if testing.Short() {
		t.Skip("takes seconds")
	}
	t.Parallel()
	rig, _ := newPointRig(t)
	var r Replicator
	rig.held = &r.held
	for _, c := range []struct {
		held []Choice
		want int
	}{{nil, 1}, {[]Choice{{Dataset: "vms", Store: "there", Serial: 1}}, 2}, {nil, 1}} {
		r.Hold(c.held)
		if err := rig.do(t.Context()); err != nil {
			t.Fatal(err)
		}
		if got := rig.points(t); got != c.want {
			t.Errorf("held %v: found %d recovery points, want %d", c.held, got, c.want)
		}
	}
}

// TestHoldReachesOwnerByStore has an owner that does not know the run.
func TestHoldReachesOwnerByStore(t *testing.T) {
	b := newBench(t)
	synctest.Test(t, func(t *testing.T) {
		owner, stopOwner := b.node(t, "a")
		defer stopOwner()
		time.Sleep(time.Minute)
		b.cfg.Folder = t.TempDir()
		other, stop := b.node(t, "b")
		defer stop()
		other.Hold([]Choice{{Dataset: "photos", Store: "there", Serial: 7}})
		time.Sleep(time.Minute)
		jobs, err := owner.find(t.Context(), "photos", "there")
		if err != nil {
			t.Fatal(err)
		}
		var point backup.Point
		for point.Serial = 6; point.Serial <= 8; point.Serial++ {
			if got := jobs[0].isHeld(point); got != (point.Serial == 7) {
				t.Errorf("recovery point %d is held: %t", point.Serial, got)
			}
		}
	})
}

// TestInterruptedRunSeeksFormerPrimary interrupts a run before its first step. An order to accept must still reach the members.
func TestInterruptedRunSeeksFormerPrimary(t *testing.T) {
	member, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = member.Close() }()
	var asked atomic.Bool
	go func() {
		if conn, err := member.Accept(); err == nil {
			asked.Store(true)
			_ = errors.Join(member.Close(), conn.Close()) // the answer does not matter
		}
	}()
	dir := t.TempDir()
	testkit.WriteFiles(t, dir, map[string]string{"dsn": "postgres://pharos@" + member.Addr().String() + "/postgres"})

	rig, _ := newPointRig(t)
	rig.dataset.Points.Database = &Database{Engine: database.PostgreSQL, Logins: []database.Login{{File: dir + "/dsn"}}}
	rig.accept = true
	interrupted, cancel := context.WithCancel(t.Context())
	cancel()
	if err := rig.do(interrupted); !errors.Is(err, context.Canceled) {
		t.Errorf("found the error %v, want an interruption", err)
	}
	if !asked.Load() {
		t.Error("found no connection to the member")
	}
}
