//go:build !race

// These tests need the rig of points_test.go.

package replication

import (
	"context"
	"errors"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/scloudstack/pharos/backup"
	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/replication/objects"
	"github.com/scloudstack/pharos/store"
	"github.com/scloudstack/pharos/store/exclude"
)

// backupOfCopy returns a run of another node that backs up the target of a bench by its path.
func backupOfCopy(t *testing.T, b *bench) *pointRun {
	rig, _ := newPointRig(t)
	rig.job.cfg.Datasets = b.cfg.Datasets
	return &pointRun{job: rig.job}
}

// TestCopyWaitsForABackup holds a copy with an interval of a minute, and an RPO of three.
func TestCopyWaitsForABackup(t *testing.T) {
	for name, c := range map[string]struct {
		meanwhile func(t *testing.T, r *Replicator)
		overlaps  bool
	}{
		"a short backup": {func(*testing.T, *Replicator) {}, false},
		"a long backup": {func(t *testing.T, r *Replicator) {
			for range 600 {
				time.Sleep(time.Second)
				if s := only(t, r); s.Missed(time.Now()) {
					t.Fatalf("the copy has missed its goal: %+v", s)
				}
			}
		}, true},
		"a plan": {func(t *testing.T, r *Replicator) {
			number, err := r.RunNow(t.Context(), "photos", "there")
			time.Sleep(2 * time.Second)
			if result, _ := r.RunResult(t.Context(), "photos", "there", number); err != nil || !result.Complete {
				t.Errorf("found %+v, %v, expected a complete run", result, err)
			}
		}, true},
	} {
		t.Run(name, func(t *testing.T) {
			b := newBench(t)
			backup := backupOfCopy(t, b)
			synctest.Test(t, func(t *testing.T) {
				b.put(t, 0, 1, "one")
				r, stop := b.node(t, "a")
				defer stop()
				time.Sleep(30 * time.Second)
				held, err := backup.holdCopies(t.Context(), b.target.String())
				if err != nil || len(held) != 1 {
					t.Fatalf("found %d copies, %v, expected one", len(held), err)
				}
				b.put(t, 1, 2, "two")
				time.Sleep(time.Minute)
				b.expect(t, false)
				if s := only(t, r); s.Awaits == "" {
					t.Errorf("the status does not say why the copy waits: %+v", s)
				}
				c.meanwhile(t, r)
				if reason := held.inconsistency(t.Context()); reason != "" != c.overlaps {
					t.Errorf("found the inconsistency %q, expected one: %t", reason, c.overlaps)
				}
				held.release()
				time.Sleep(time.Second)
				b.expect(t, true)
			})
		})
	}
}

func TestBackupWaitsForACopy(t *testing.T) {
	b := newBench(t)
	b.cfg.Datasets[0].Bandwidth, b.cfg.Datasets[0].RPO = 80_000, 0
	backup := backupOfCopy(t, b)
	synctest.Test(t, func(t *testing.T) {
		b.put(t, 0, 1, "at once")
		b.put(t, 1, 2, strings.Repeat("slowly", 200_000)) // for two minutes
		_, stop := b.node(t, "a")
		defer stop()
		time.Sleep(30 * time.Second)
		held, err := backup.holdCopies(t.Context(), filepath.Dir(b.target.String()))
		defer held.release()
		b.expect(t, true)
		if reason := held.inconsistency(t.Context()); reason != "" || err != nil {
			t.Errorf("found %q, %v, expected the state between two runs", reason, err)
		}
	})
}

// backUp makes a recovery point, and returns it with the names of its entries.
func (r *pointRig) backUp(t *testing.T) (p backup.Point, names []string) {
	t.Helper()
	err := r.do(t.Context())
	found, listErr := r.dataset.Restorable(t.Context(), "", nil)
	err = errors.Join(err, listErr, r.dataset.List(t.Context(), RestoreRequest{}, 0, func(e backup.Entry) { names = append(names, e.Path) }))
	if err != nil {
		t.Fatal(err)
	}
	return found.Points[0], names
}

func TestBackupOfAnInterruptedCopyIsInconsistent(t *testing.T) {
	if testing.Short() {
		t.Skip("takes seconds")
	}
	b := newBench(t)
	b.cfg.Datasets[0].Bandwidth = 80_000
	synctest.Test(t, func(t *testing.T) {
		b.put(t, 0, 1, "at once")
		b.put(t, 1, 2, strings.Repeat("slowly", 200_000))
		_, stop := b.node(t, "a")
		time.Sleep(30 * time.Second)
		stop()
	})
	rig, _ := newPointRig(t)
	rig.job.cfg.Datasets = b.cfg.Datasets
	rig.dataset.Source.Dir = b.target.String()
	if p, _ := rig.backUp(t); p.Consistent() || !strings.Contains(pointWarning(p, ""), "the last run of the copy of photos was not complete") {
		t.Errorf("found the warning %q, expected one about the copy", pointWarning(p, ""))
	}
}

func TestBackupOfACopyHasTheTimeOfThatCopy(t *testing.T) {
	if testing.Short() {
		t.Skip("takes seconds")
	}
	b := newBench(t)
	b.put(t, 0, 1, "one")
	r, stop := b.node(t, "a")
	await(t, r, func(s Status) bool { return s.Condition == InSync })
	want := only(t, r).CompleteTo
	stop()
	rig, _ := newPointRig(t)
	rig.job.cfg.Datasets = b.cfg.Datasets
	rig.dataset.Source.Dir = b.target.String()
	rig.backUp(t)
	found, err := Choose(t.Context(), []Dataset{rig.dataset}, time.Time{})
	if err != nil || !found[0].CopiedTo.Equal(want) {
		t.Errorf("found %+v and %v, expected files of %s", found, err, want)
	} else if found[0].Warning != "" {
		t.Errorf("found the warning %q, expected none", found[0].Warning)
	}

	rig.job.cfg.Datasets[0].Targets[0].Dir += "/missing" // the marker still shows the copy
	rig.backUp(t)
	found, err = Choose(t.Context(), []Dataset{rig.dataset}, time.Time{})
	if err != nil || !strings.Contains(found[0].Warning, "lag is unknown") {
		t.Errorf("found %+v and %v, expected a warning without the control record", found, err)
	}
}

// TestMarkerOfAFormerTargetIsIgnored backs up a store that has become the source since its last run was interrupted.
func TestMarkerOfAFormerTargetIsIgnored(t *testing.T) {
	b := newBench(t)
	header := map[string]string{"X-Amz-Meta-Pharos-Phase": string(objects.Writing), "X-Amz-Meta-Pharos-Target": "here"}
	if _, err := b.source.Put(t.Context(), store.Write{Key: objects.MarkerKey("photos"), Body: strings.NewReader(""), Header: header}); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
	defer cancel()
	held, err := backupOfCopy(t, b).holdCopies(ctx, b.source.String())
	defer held.release()
	if reason := held.inconsistency(ctx); reason != "" || err != nil {
		t.Errorf("found %q, %v, expected no wait and no warning", reason, err)
	}
}

func TestRecoveryPointLacksExcludedEntries(t *testing.T) {
	if testing.Short() {
		t.Skip("takes seconds")
	}
	rig, source := newPointRig(t)
	testkit.WriteFiles(t, source, map[string]string{"cache/a": "", "app/cache": "", "app/b.tmp": "", "app/keep.tmp": ""})
	for _, line := range []string{"cache/", "*.tmp", "!keep.tmp"} {
		p, _ := exclude.Parse(line)
		rig.dataset.Exclude = append(rig.dataset.Exclude, p)
	}
	_, names := rig.backUp(t)
	if want := []string{"app", "app/cache", "app/keep.tmp", "image"}; !slices.Equal(names, want) {
		t.Errorf("found %q, expected %q", names, want)
	}
}
