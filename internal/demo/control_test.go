package demo

import (
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestCommandFailsAfterItsOutput(t *testing.T) {
	for _, lines := range []string{"", "killed\n"} {
		dir := t.TempDir()
		c, err := openControl(dir, func(_ context.Context, out io.Writer, _ string, _ []string) error {
			if lines != "" {
				_, _ = io.WriteString(out, lines)
			}
			return errors.New("no effect")
		})
		if err != nil {
			t.Fatal(err)
		}
		go func() { _ = c.http.Serve(c.listener) }()
		var out strings.Builder
		if err := Tell(t.Context(), dir, &out, "kill", "city-a"); err == nil || err.Error() != "demo: no effect" || out.String() != lines {
			t.Errorf("found %v and %q", err, &out)
		}
		_ = c.http.Close()
	}
}

func TestFolderOfOthersIsRefused(t *testing.T) {
	dir := t.TempDir()
	own, open := filepath.Join(dir, "own"), filepath.Join(dir, "open")
	if err := errors.Join(os.Mkdir(own, 0o700), os.Mkdir(open, 0o700), os.Chmod(open, 0o777), os.Symlink(own, own+"-link")); err != nil {
		t.Fatal(err)
	}
	for target, accepted := range map[string]bool{own: true, open: false, own + "-link": false} {
		link := filepath.Join(t.TempDir(), databasesDir)
		if err := errors.Join(os.Symlink(target, link), checkOwn(link)); (err == nil) != accepted {
			t.Errorf("%s: found %v", target, err)
		}
	}
}
