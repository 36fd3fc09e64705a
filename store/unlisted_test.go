package store_test

import (
	"errors"
	"os"
	"path/filepath"
	"runtime"
	"testing"

	"github.com/google/go-cmp/cmp"
	"golang.org/x/sys/unix"

	"github.com/scloudstack/pharos/integration/tier"
	"github.com/scloudstack/pharos/store"
	"github.com/scloudstack/pharos/store/storetest"
)

// TestFolderWithoutPermission lists a directory without permission to read some of its folders.
// Only lost+found is skipped without an error.
func TestFolderWithoutPermission(t *testing.T) {
	tier.System(t)
	root := t.TempDir()
	for dir := root; dir != os.TempDir() && dir != "/"; dir = filepath.Dir(dir) {
		if err := os.Chmod(dir, 0o755); err != nil {
			t.Fatal(err)
		}
	}
	s, err := store.OpenDir(root)
	if err != nil {
		t.Fatal(err)
	}
	for _, key := range []string{"a", "secret/b", "z"} {
		storetest.Put(t, s, key, "x")
	}
	if err := os.Chmod(filepath.Join(root, "secret"), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.Mkdir(filepath.Join(root, "lost+found"), 0o700); err != nil {
		t.Fatal(err)
	}
	const nobody = 65534
	runtime.LockOSThread() // the user is that of one thread
	defer runtime.UnlockOSThread()
	own, err := unix.SetfsuidRetUid(nobody)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _, _ = unix.SetfsuidRetUid(own) }()
	var got []string
	for o, err := range s.List(t.Context(), "", "") {
		if u, ok := errors.AsType[*store.UnlistedError](err); ok {
			got = append(got, "not listed: "+u.Key)
		} else if got = append(got, o.Key); err != nil {
			t.Fatal(err)
		}
	}
	if diff := cmp.Diff([]string{"a", "not listed: secret/", "z"}, got); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
}
