package objects

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/scloudstack/pharos/integration/tier"
)

// script returns a shell in a folder, with the usual umask and without the settings of a user of Git.
func script(dir, text string) *exec.Cmd {
	cmd := exec.Command("sh", "-ec", "umask 022; "+text)
	cmd.Dir = dir
	cmd.Env = append(os.Environ(), "GIT_CONFIG_GLOBAL=/dev/null", "GIT_AUTHOR_NAME=ann", "GIT_COMMITTER_NAME=ann", "EMAIL=ann@example.com")
	return cmd
}

func mustRun(t *testing.T, dir, text string) {
	t.Helper()
	if out, err := script(dir, text).CombinedOutput(); err != nil {
		t.Errorf("%s: %v: %s", text, err, out)
	}
}

// keepDoing calls step again and again, until the test ends.
func keepDoing(t *testing.T, step func(i int)) {
	var running sync.WaitGroup
	running.Go(func() {
		for i := 0; t.Context().Err() == nil && !t.Failed(); i++ {
			step(i)
		}
	})
	t.Cleanup(running.Wait)
}

// gitServer is a folder with repositories that a client changes without a pause.
type gitServer struct {
	*mirror
	created atomic.Int64 // the repositories empty-1 up to this number are complete
	steps   atomic.Int64
}

func startGitServer(t *testing.T) *gitServer {
	g := &gitServer{mirror: newMirror(t)}
	work, random := t.TempDir(), rand.New(rand.NewPCG(uint64(tier.Seed(t)), 0))
	g.shell("git init -q --bare -b main one.git; git init -q --bare -b main two.git")
	mustRun(t, work, "git init -q -b main")
	g.mustRun()
	keepDoing(t, func(i int) {
		repository := filepath.Join(g.from, []string{"one.git", "two.git"}[random.IntN(2)])
		branch := "main"
		switch n := random.IntN(100); {
		case n < 8:
			mustRun(t, repository, "git gc -q")
		case n < 10:
			g.shell(fmt.Sprintf("git init -q --bare --template= -b main empty-%d.git", g.created.Load()+1))
			g.created.Add(1)
		case n < 25:
			branch = fmt.Sprint("topic/", i%50)
			fallthrough
		default:
			mustRun(t, work, fmt.Sprintf("echo %d >file%d; git add .; git commit -qm change; git push -q %s HEAD:refs/heads/%s", i, i%7, repository, branch))
		}
		g.steps.Add(1)
	})
	return g
}

// fsck returns the complaints of Git about the copies of the busy repositories, and of the last empty ones up to a number.
func (g *gitServer) fsck(created int64) string {
	names := []string{"one.git", "two.git"}
	for n := max(1, created-1); n <= created; n++ {
		names = append(names, fmt.Sprintf("empty-%d.git", n))
	}
	for _, name := range names {
		if out, err := script(g.to, "git --git-dir "+name+" fsck --no-dangling").CombinedOutput(); err != nil {
			return fmt.Sprintf("%s: %v: %s", name, err, out)
		}
	}
	return ""
}

func TestGitIsUsableAfterEachSettledRun(t *testing.T) {
	tier.Soak(t, 12*time.Minute, tier.AlsoSystem, tier.Seeded)
	g, runs, settled, damaged := startGitServer(t), tier.Size(30, 500), 0, 0
	for run := range runs {
		created := g.created.Load()
		result := g.mustRun()
		complaint := g.fsck(created)
		switch {
		case result.Warning == "" && complaint != "":
			t.Fatalf("run %d has settled, but %s", run, complaint)
		case result.Warning == "":
			settled++
		case complaint != "":
			damaged++
		}
	}
	t.Logf("%d of %d runs have settled, beside %d commands of the client; %d of the others left a damaged repository", settled, runs, g.steps.Load(), damaged)
	if least := tier.Size(1, 450); settled < least {
		t.Errorf("found %d settled runs, expected at least %d", settled, least)
	}
}

// TestGitAfterInterruptedRuns ends each run at a random moment, as the loss of its source does. The
// guide promises nothing for that copy, but the next complete run must repair it.
func TestGitAfterInterruptedRuns(t *testing.T) {
	tier.Soak(t, 4*time.Minute, tier.AlsoSystem, tier.Seeded)
	g, runs, damaged := startGitServer(t), tier.Size(5, 100), 0
	usual := 100 * time.Millisecond
	for interrupted := 0; interrupted < runs && !t.Failed(); {
		created := g.created.Load()
		ctx, cancel := context.WithTimeout(t.Context(), rand.N(usual))
		_, err := g.run(ctx)
		cancel()
		if err == nil {
			continue
		}
		interrupted++
		if complaint := g.fsck(0); complaint != "" {
			damaged++
			t.Logf("after an interrupted run: %.200s", complaint)
		}
		begun := time.Now()
		result := g.mustRun()
		usual = time.Since(begun)
		if complaint := g.fsck(created); result.Warning == "" && complaint != "" {
			t.Fatalf("the next run has settled, but %s", complaint)
		}
	}
	t.Logf("git fsck failed after %d of %d interrupted runs", damaged, runs)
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
	keepDoing(t, func(int) {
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
