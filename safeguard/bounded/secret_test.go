package bounded

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestReadSecret(t *testing.T) {
	dir := t.TempDir()
	path, link := filepath.Join(dir, "key"), filepath.Join(dir, "link")
	if err := errors.Join(os.WriteFile(path, []byte("secret"), 0o600), os.Symlink(path, link)); err != nil {
		t.Fatal(err)
	}
	for mode, accepted := range map[fs.FileMode]bool{
		0o600: true, 0o400: true, 0o640: true, 0o440: true,
		0o644: false, 0o444: false, 0o604: false, 0o660: false, 0o602: false,
	} {
		if err := os.Chmod(path, mode); err != nil {
			t.Fatal(err)
		}
		text, err := ReadSecret(link, 8)
		refusal := fmt.Sprintf("%s: found mode %04o, expected 0640 or stricter", link, mode)
		if accepted && string(text) != "secret" || !accepted && (text != nil || err == nil || !strings.HasPrefix(err.Error(), refusal)) {
			t.Errorf("mode %04o: got %q, %v, want accepted = %t", mode, text, err, accepted)
		}
	}
}

func TestSecretsOfContainers(t *testing.T) {
	volume := mount{inMemory: true, readOnly: true}
	for _, tc := range []struct {
		name string
		perm fs.FileMode
		on   mount
		want bool
	}{
		{"Kubernetes", 0o644, volume, true},
		{"Docker Swarm", 0o444, volume, true},
		{"writable for all in a volume", 0o666, volume, false},
		{"/dev/shm", 0o644, mount{inMemory: true}, false},
		{"/etc with ProtectSystem", 0o644, mount{readOnly: true}, false},
		{"/run with ProtectSystem", 0o644, mount{inMemory: true, readOnly: true, isRun: true}, false},
	} {
		if got := isPrivate(tc.perm, tc.on); got != tc.want {
			t.Errorf("%s: got %t, want %t", tc.name, got, tc.want)
		}
	}
}
