package replication

import (
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
	"github.com/scloudstack/pharos/replication/objects"
	"github.com/scloudstack/pharos/store/storetest"
)

// TestGitAfterKilledSources kills the node of the source while it writes the copy. The guide promises
// nothing for that copy, but the next run that settles must repair it.
func TestGitAfterKilledSources(t *testing.T) {
	tier.Soak(t, 6*time.Minute, tier.AlsoSystem, tier.Seeded)
	t.Parallel()
	a, b := startMirror(t)
	git, copied := testkit.NewGitServer(t, filepath.Join(a.files, "up")), filepath.Join(b.files, "up")
	a.must("replication", "run", "up")
	git.StartClient(tier.Seed(t))
	target := storetest.OpenTree(t, b.files)
	phase := func() objects.Phase {
		mark, err := objects.ReadMark(t.Context(), target, "up")
		if err != nil {
			t.Fatal(err)
		}
		return mark.Phase
	}

	runs, damaged, repaired := tier.Size(3, 100), 0, 0
	longest := 200 * time.Millisecond // of the time between the first write and the kill
	for killed := 0; killed < runs && !t.Failed(); {
		order := testkit.Start(t, nil, a.Command("replication", "run", "up"), testkit.NewLog(t, "order"))
		for deadline := time.Now().Add(time.Minute); phase() != objects.Writing && order.Running(); time.Sleep(time.Millisecond) {
			if time.Now().After(deadline) {
				t.Fatal("the run has not begun to write")
			}
		}
		time.Sleep(rand.N(longest))
		a.Kill()
		_ = order.Kill() // it may have ended
		if phase() == objects.Writing {
			killed++
			longest += longest / 10 // so that kills reach the end of runs too
			if complaint := git.Fsck(copied, 0); complaint != "" {
				damaged++
				t.Logf("after a kill: %.200s", complaint)
			}
		} else {
			longest -= longest / 3
		}

		a.Start()
		created := git.Created.Load()
		stamp := time.Now().String()
		a.write("stamp", stamp)
		a.must("replication", "run", "up") // the node has no state of the copy yet
		if found, err := os.ReadFile(filepath.Join(copied, "stamp")); string(found) != stamp {
			t.Fatalf("the command has reported a complete run, but the copy has %q, expected %q: %v", found, stamp, err)
		}
		if phase() != objects.Complete {
			continue
		}
		repaired++
		if complaint := git.Fsck(copied, created); complaint != "" {
			t.Fatalf("the next run has settled, but %s", complaint)
		}
	}
	t.Logf("git fsck failed after %d of %d kills, and passed after all %d runs that then settled", damaged, runs, repaired)
	if repaired == 0 {
		t.Error("no run has settled after a kill")
	}
}
