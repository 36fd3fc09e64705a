package testkit

import (
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
)

// Script returns a shell in a folder, with the usual umask and without the settings of a user of Git.
func Script(dir, text string) *exec.Cmd {
	cmd := exec.Command("sh", "-ec", "umask 022; "+text)
	cmd.Dir = dir
	cmd.Env = append(os.Environ(), "GIT_CONFIG_GLOBAL=/dev/null", "GIT_AUTHOR_NAME=ann", "GIT_COMMITTER_NAME=ann", "EMAIL=ann@example.com")
	return cmd
}

// KeepDoing calls step again and again, until the test ends or fails.
func KeepDoing(t *testing.T, step func(i int)) {
	var running sync.WaitGroup
	running.Go(func() {
		for i := 0; t.Context().Err() == nil && !t.Failed(); i++ {
			step(i)
		}
	})
	t.Cleanup(running.Wait)
}

// GitServer is a folder with the repositories one.git and two.git.
type GitServer struct {
	Created atomic.Int64 // the repositories empty-1.git up to this number are complete
	Steps   atomic.Int64 // of the client

	t   *testing.T
	dir string
}

// NewGitServer creates the repositories in a folder that exists.
func NewGitServer(t *testing.T, dir string) *GitServer {
	g := &GitServer{t: t, dir: dir}
	g.run(dir, "git init -q --bare -b main one.git; git init -q --bare -b main two.git")
	return g
}

func (g *GitServer) run(dir, format string, args ...any) {
	text := fmt.Sprintf(format, args...)
	if out, err := Script(dir, text).CombinedOutput(); err != nil {
		g.t.Errorf("%s: %v: %s", text, err, out)
	}
}

// StartClient pushes, creates empty repositories and runs git gc without a pause, until the test ends.
func (g *GitServer) StartClient(seed int) {
	work, random := g.t.TempDir(), rand.New(rand.NewPCG(uint64(seed), 0))
	g.run(work, "git init -q -b main")
	KeepDoing(g.t, func(i int) {
		repository := filepath.Join(g.dir, []string{"one.git", "two.git"}[random.IntN(2)])
		branch := "main"
		switch n := random.IntN(100); {
		case n < 8:
			g.run(repository, "git gc -q")
		case n < 10:
			g.run(g.dir, "git init -q --bare --template= -b main empty-%d.git", g.Created.Load()+1)
			g.Created.Add(1)
		case n < 25:
			branch = fmt.Sprint("topic/", i%50)
			fallthrough
		default:
			g.run(work, "echo %d >file%d; git add .; git commit -qm change; git push -q %s HEAD:refs/heads/%s", i, i%7, repository, branch)
		}
		g.Steps.Add(1)
	})
}

// Fsck returns the complaints of Git about a copy of the folder, or "". Of the empty repositories,
// it checks the last two up to a number.
func (g *GitServer) Fsck(dir string, created int64) string {
	names := []string{"one.git", "two.git"}
	for n := max(1, created-1); n <= created; n++ {
		names = append(names, fmt.Sprintf("empty-%d.git", n))
	}
	for _, name := range names {
		if out, err := Script(dir, "git --git-dir "+name+" fsck --no-dangling").CombinedOutput(); err != nil {
			return fmt.Sprintf("%s: %v: %s", name, err, out)
		}
	}
	return ""
}
