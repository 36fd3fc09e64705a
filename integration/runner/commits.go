package main

import (
	"context"
	"crypto/sha256"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

// notHistory is the pathspec of all files that a result depends on.
const notHistory = ":!" + historyFile

// git returns the output of a command in a repository.
func git(ctx context.Context, top string, args ...string) (string, error) {
	out, err := exec.CommandContext(ctx, "git", append([]string{"-C", top}, args...)...).Output()
	return strings.TrimSpace(string(out)), err
}

// currentCommit returns the short name of the last commit that changed more than the history.
// If the code differs from it, a plus and a hash of the differences follow.
func currentCommit(ctx context.Context, top string) string {
	name, err := git(ctx, top, "log", "-1", "--abbrev=8", "--format=%h", "--", notHistory)
	if err != nil {
		return "unknown"
	}
	changes, _ := git(ctx, top, "diff", "--no-ext-diff", "HEAD", "--", notHistory)
	// The compiler also takes files that git does not track. Others, such as the finding of a fuzzer, are no code.
	untracked, _ := git(ctx, top, "ls-files", "--others", "--exclude-standard", "*.go")
	for file := range strings.Lines(untracked) {
		text, _ := os.ReadFile(filepath.Join(top, strings.TrimSpace(file)))
		changes += file + string(text)
	}
	if changes == "" {
		return name
	}
	return fmt.Sprintf("%s+%.3x", name, sha256.Sum256([]byte(changes)))
}

// period selects the results that still count.
type period struct {
	text string // such as "within 14 days"
	has  func(entry) bool
}

// recently is the period of the results that are younger than staleAfter.
func recently(now time.Time) period {
	return period{"within 14 days", func(e entry) bool { return now.Sub(e.date) <= staleAfter }}
}

// sinceCommit returns the period of the results of a commit and its descendants, up to the checked-out one.
func sinceCommit(ctx context.Context, top, commit string) (period, error) {
	if _, err := git(ctx, top, "merge-base", "--is-ancestor", "--end-of-options", commit, "HEAD"); err != nil {
		return period{}, fmt.Errorf("SINCE: found %q, expected the checked-out commit or one before it", commit)
	}
	// A commit that only adds results has the code of its parent, and results name that one.
	first, err := git(ctx, top, "log", "-1", "--format=%H", "--end-of-options", commit, "--", notHistory)
	if err != nil {
		return period{}, fmt.Errorf("find the code of %s: %w", commit, err)
	}
	later, err := git(ctx, top, "rev-list", "--ancestry-path", first+"..HEAD")
	if err != nil {
		return period{}, fmt.Errorf("list the commits since %s: %w", commit, err)
	}
	commits := append(strings.Fields(later), first)
	return period{"since " + commit, func(e entry) bool {
		short, _, _ := strings.Cut(e.commit, "+")
		return short != "" && slices.ContainsFunc(commits, func(name string) bool { return strings.HasPrefix(name, short) })
	}}, nil
}
