package exclude

import (
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/scloudstack/pharos/integration/tier"
)

// TestSameAsGit compares each list of patterns with git check-ignore.
func TestSameAsGit(t *testing.T) {
	tier.System(t)
	keys := []string{
		"cache/", "cache/a", "cache/keep", "cache/sub/", "cache/sub/keep", "app/", "app/cache/", "app/cache/b", "app/log", "log/", "log/1.log",
		"a.tmp", "keep.tmp", ".hidden.tmp", "app/b.tmp", "a/", "a/b/", "a/b/c", "a/x/", "a/x/y/", "a/x/y/b/", "a/x/y/b/c",
		"{a,b}", "#note", "!bang", "space ", "space", "ü.tmp", "f1", "f2", "fx", "*",
	}
	dir := t.TempDir()
	for _, key := range keys {
		create := func(path string) error { return os.WriteFile(path, nil, 0o600) }
		if strings.HasSuffix(key, "/") {
			create = func(path string) error { return os.Mkdir(path, 0o700) }
		}
		if err := create(filepath.Join(dir, key)); err != nil {
			t.Fatal(err)
		}
	}
	if err := exec.Command("git", "init", "-q", dir).Run(); err != nil {
		t.Fatal(err)
	}
	for _, lines := range [][]string{
		{"cache"},
		{"cache/"},
		{"/cache"},
		{"log/"},
		{"app/cache"},
		{"*.tmp"},
		{"/*.tmp"},
		{"*.tmp", "!keep.tmp"},
		{"!keep.tmp", "*.tmp"},
		{"cache/", "!cache/keep"},
		{"cache/*", "!cache/keep"},
		{"cache/**", "!keep"},
		{"**/cache"},
		{"a/**/b"},
		{"a/**/c"},
		{"a/*/c"},
		{"a/**/"},
		{"f[0-9]"},
		{"f[!0-9]"},
		{"f[^1]"},
		{"f?"},
		{"{a,b}"},
		{`\#note`},
		{`\!bang`},
		{`space\ `},
		{"space  "},
		{`\*`},
		{"*", "!*/", "!*.tmp"},
		{"/*", "!/app"},
		{"**"},
		{"c**e"},
	} {
		var patterns Patterns
		for _, line := range lines {
			p, err := Parse(line)
			if err != nil {
				t.Fatal(err)
			}
			patterns = append(patterns, p)
		}
		if err := os.WriteFile(filepath.Join(dir, ".git/info/exclude"), []byte(strings.Join(lines, "\n")), 0o600); err != nil {
			t.Fatal(err)
		}
		git := exec.Command("git", "-C", dir, "check-ignore", "-z", "--stdin")
		git.Stdin = strings.NewReader(strings.ReplaceAll(strings.Join(keys, "\x00"), "/\x00", "\x00"))
		out, _ := git.Output() // it exits with 1 if nothing matches
		ignored := strings.Split(string(out), "\x00")
		for _, key := range keys {
			if found, want := patterns.Covers(key), slices.Contains(ignored, strings.TrimSuffix(key, "/")); found != want {
				t.Errorf("%q: found that %q is excluded: %t, expected %t", lines, key, found, want)
			}
		}
	}
}

func TestPatternsThatMatchNothing(t *testing.T) {
	for _, line := range []string{"", " ", "/", "!", "# comment", "./cache", "../cache", "a//b", "[", `a\`, "[[:digit:]]"} {
		if _, err := Parse(line); err == nil {
			t.Errorf("%q: found no error", line)
		}
	}
}
