package dblog

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestBinlogNameIsNoPath(t *testing.T) {
	for _, name := range []string{"../../node.key", "/etc/passwd", "..", ""} {
		if _, err := (&mariaDB{}).streamOf(t.Context(), name); err == nil || !strings.Contains(err.Error(), "expected the name of a file") {
			t.Errorf("%q: found %v, want it rejected", name, err)
		}
	}
}

func TestVersionIsNoCommand(t *testing.T) {
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "PG_VERSION"), []byte("15; reboot\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	if command, err := startCommand(dir); err == nil {
		t.Errorf("found the command %q, want an error", command)
	}
}
