//go:build !race

package replication

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/scloudstack/pharos/backup"
	"github.com/scloudstack/pharos/integration/tier"
	"github.com/scloudstack/pharos/replication/meter"
	"github.com/scloudstack/pharos/store/exclude"
)

// TestPrepareFiles has a second store that is missing, repeats the preparation, and then loses the stored blocks.
func TestPrepareFiles(t *testing.T) {
	if testing.Short() {
		t.Skip("takes seconds")
	}
	r, _ := newPointRig(t)
	if err := r.do(t.Context()); err != nil {
		t.Fatal(err)
	}
	d, dir := r.dataset, filepath.Join(t.TempDir(), "vms.restore-1")
	d.Targets = append([]Location{{Name: "lost", Dir: "/missing"}}, d.Targets...)
	choices, err := Choose(t.Context(), []Dataset{d}, time.Time{})
	if err != nil {
		t.Fatal(err)
	}
	c := choices[0]
	if obstacles := d.InspectDestination(dir).Obstacles(c); c.Store != "there" || c.Owners == "" || len(obstacles) > 0 {
		t.Errorf("found %+v with the obstacles %v", c, obstacles)
	}
	if !strings.Contains(c.Warning, "can be read in lost") {
		t.Errorf("found the warning %q, want the store that can't be read", c.Warning)
	}
	for range 2 {
		done, err := d.Prepare(t.Context(), c, dir, &meter.Progress{})
		text, _ := os.ReadFile(filepath.Join(dir, "image"))
		if err != nil || string(text) != "content" || done.Files != 1 || len(done.Warnings) > 0 {
			t.Fatalf("found %q, %+v, %v", text, done, err)
		}
		if err := os.Truncate(filepath.Join(dir, "image"), 1); err != nil {
			t.Fatal(err)
		}
	}
	packs, err := filepath.Glob(d.Targets[1].Dir + "/vms/p*")
	for _, pack := range packs {
		err = errors.Join(err, os.RemoveAll(pack))
	}
	if _, got := d.Prepare(t.Context(), c, dir, &meter.Progress{}); err != nil || !errors.Is(got, backup.ErrDamaged) {
		t.Errorf("without %d packs (%v): found %v, expected damage", len(packs), err, got)
	}
}

// TestExclusionIsThatOfTheRecoveryPoint changes exclude after a backup.
func TestExclusionIsThatOfTheRecoveryPoint(t *testing.T) {
	if testing.Short() {
		t.Skip("takes seconds")
	}
	patterns := func(lines string) (all exclude.Patterns) {
		for line := range strings.FieldsSeq(lines) {
			p, err := exclude.Parse(line)
			if err != nil {
				t.Fatal(err)
			}
			all = append(all, p)
		}
		return all
	}
	for then, now := range map[string]string{"/media/": "", "": "/image"} {
		r, _ := newPointRig(t)
		r.dataset.Exclude = patterns(then)
		if err := r.do(t.Context()); err != nil {
			t.Fatal(err)
		}
		d, want := r.dataset, Exclusion{Patterns: then}
		d.Exclude = patterns(now)
		choices, err := Choose(t.Context(), []Dataset{d}, time.Time{})
		if err != nil || choices[0].Excluded != want {
			t.Errorf("found %+v, %v, expected %+v", choices, err, want)
		}
		done, err := d.Restore(t.Context(), RestoreRequest{To: t.TempDir()}, &meter.Progress{})
		if err != nil || done.Files.Excluded != want {
			t.Errorf("--to: found %+v, %v, expected %+v", done.Files, err, want)
		}
		if got := d.exclusionOf(backup.Point{}); got != (Exclusion{now, now != ""}) {
			t.Errorf("without a record: found %+v, expected to assume %q", got, now)
		}
	}
}

func TestAttributesThatNodesCannotSet(t *testing.T) {
	tier.System(t)
	r, _ := newPointRig(t)
	for _, name := range []string{"security.NTACL", "trusted.x", "user.NTACL"} {
		if err := unix.Setxattr(filepath.Join(r.dataset.Source.Dir, "image"), name, []byte("x"), 0); err != nil {
			t.Fatal(err)
		}
	}
	if err := r.do(t.Context()); err != nil {
		t.Fatal(err)
	}
	choices, err := Choose(t.Context(), []Dataset{r.dataset}, time.Time{})
	if err != nil {
		t.Fatal(err)
	}
	at := r.dataset.InspectDestination(filepath.Join(t.TempDir(), "share"))
	if found := at.Obstacles(choices[0]); len(found) != 1 || !strings.Contains(found[0].Cause(), "security.NTACL") {
		t.Errorf("found the obstacles %v, expected the Windows ACLs", found)
	}
	if found := strings.Join(at.Warnings(choices[0]), "\n"); !strings.Contains(found, "trusted.x") || strings.Contains(found, "NTACL") {
		t.Errorf("found the warnings %q, expected only trusted.x", found)
	}
}

// TestRemedyForWindowsACLs expects the step that lifts the obstacle: it depends on the recovery point alone.
func TestRemedyForWindowsACLs(t *testing.T) {
	found := Destination{}.Obstacles(Choice{Dataset: "share", Privileged: backup.WindowsACL})
	if len(found) != 1 || !strings.Contains(found[0].Next(), "make a new recovery point") {
		t.Errorf("found %v, expected the advice to make a new recovery point", found)
	}
}
