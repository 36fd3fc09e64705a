package objects

import (
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
)

func mustRun(t *testing.T, dir, text string) {
	t.Helper()
	if out, err := testkit.Script(dir, text).CombinedOutput(); err != nil {
		t.Errorf("%s: %v: %s", text, err, out)
	}
}

func TestGitIsUsableAfterEachSettledRun(t *testing.T) {
	tier.Soak(t, 12*time.Minute, tier.AlsoSystem, tier.Seeded)
	m := newMirror(t)
	git := testkit.NewGitServer(t, m.from)
	m.mustRun()
	git.StartClient(tier.Seed(t))
	runs, settled, damaged := tier.Size(30, 500), 0, 0
	for run := range runs {
		created := git.Created.Load()
		result := m.mustRun()
		complaint := git.Fsck(m.to, created)
		switch {
		case result.Warning == "" && complaint != "":
			t.Fatalf("run %d has settled, but %s", run, complaint)
		case result.Warning == "":
			settled++
		case complaint != "":
			damaged++
		}
	}
	t.Logf("%d of %d runs have settled, beside %d commands of the client; %d of the others left a damaged repository", settled, runs, git.Steps.Load(), damaged)
	if least := tier.Size(1, 450); settled < least {
		t.Errorf("found %d settled runs, expected at least %d", settled, least)
	}
}

// TestMaildirKeepsDeliveredMessages delivers messages, and moves each one several times: to cur, to new flags, and between folders.
func TestMaildirKeepsDeliveredMessages(t *testing.T) {
	tier.Soak(t, 3*time.Minute, tier.AlsoSystem, tier.Seeded)
	m, random := newMirror(t), rand.New(rand.NewPCG(uint64(tier.Seed(t)), 0))
	m.shell("for box in . .Archive .Work; do mkdir -p $box/cur $box/new $box/tmp; done; touch dovecot-uidlist")
	move := func(from, to string) string {
		if err := os.Rename(filepath.Join(m.from, from), filepath.Join(m.from, to)); err != nil {
			t.Error(err)
		}
		return to
	}
	var delivered atomic.Int64
	var paths []string // by the number of the message
	testkit.KeepDoing(t, func(int) {
		time.Sleep(time.Duration(random.ExpFloat64() * float64(25*time.Millisecond))) // 40 changes in a second
		if len(paths) == 0 || random.IntN(4) == 0 {
			name := fmt.Sprint(len(paths), ".host")
			if err := os.WriteFile(filepath.Join(m.from, "tmp", name), []byte("Subject: "+name), 0o600); err != nil {
				t.Error(err)
			}
			paths = append(paths, move("tmp/"+name, "new/"+name))
			delivered.Add(1)
			return
		}
		n := max(0, len(paths)-1-random.IntN(20))
		box, flags := []string{".", ".", ".Archive", ".Work"}[random.IntN(4)], []string{"", "S", "RS"}[random.IntN(3)]
		paths[n] = move(paths[n], fmt.Sprintf("%s/cur/%d.host:2,%s", box, n, flags))
	})
	runs, settled := tier.Size(30, 500), 0
	for run := range runs {
		before := delivered.Load()
		result := m.mustRun()
		if result.Warning == "" {
			settled++
		}
		found := map[string]bool{}
		for _, pattern := range []string{"new/*", "cur/*", ".[A-Z]*/cur/*"} {
			messages, _ := filepath.Glob(filepath.Join(m.to, pattern))
			for _, path := range messages {
				found[strings.Split(filepath.Base(path), ".")[0]] = true
			}
		}
		for n := range before {
			if !found[fmt.Sprint(n)] {
				t.Fatalf("run %d lacks message %d of %d (%q)", run, n, before, result.Warning)
			}
		}
	}
	t.Logf("%d of %d runs have settled, with %d messages", settled, runs, delivered.Load())
}
