package replication

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/scloudstack/pharos/integration/tier"
	"github.com/scloudstack/pharos/replication/transfer"
	"github.com/scloudstack/pharos/store"
	"github.com/scloudstack/pharos/store/storetest"
)

// folderWith returns a new folder with files of these modes. Each folder has "/" at the end, and a file.
func folderWith(t *testing.T, modes map[string]fs.FileMode) string {
	t.Helper()
	root := t.TempDir()
	var err error
	for name := range modes {
		if path := filepath.Join(root, name); !strings.HasSuffix(name, "/") {
			err = errors.Join(err, os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, []byte(name), 0o600))
		}
	}
	for name, mode := range modes {
		err = errors.Join(err, os.Chmod(filepath.Join(root, name), mode))
	}
	if err = errors.Join(err, os.Chmod(root, 0o755)); err != nil {
		t.Fatal(err)
	}
	return root
}

// modesIn is the inverse of folderWith. It leaves out store.Folder.
func modesIn(t *testing.T, root string) map[string]fs.FileMode {
	t.Helper()
	modes := map[string]fs.FileMode{}
	err := fs.WalkDir(os.DirFS(root), ".", func(name string, e fs.DirEntry, err error) error {
		if err != nil || name == "." {
			return err
		}
		if e.IsDir() {
			name += "/"
		}
		if name == store.Folder {
			return fs.SkipDir
		}
		info, err := e.Info()
		if err == nil {
			modes[name] = info.Mode() &^ fs.ModeDir
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return modes
}

func TestCopiesKeepTheirModes(t *testing.T) {
	tier.System(t)
	want := map[string]fs.FileMode{
		"key": 0o600, "page": 0o644, "read-only": 0o444, "program": 0o755 | fs.ModeSetuid,
		"private/": 0o700, "private/open/": 0o755, "private/open/note": 0o644, "team/": 0o770, "team/plan": 0o660,
	}
	source := Place{openDir(t, folderWith(t, want)), ""}
	want["program"] = 0o755
	bucket, err := store.OpenS3(storetest.StartServer(t).Settings(t, "copies"))
	if err != nil {
		t.Fatal(err)
	}
	vault := folderWith(t, nil)
	for name, target := range map[string]Place{"directory": {openDir(t, vault), "copy/"}, "bucket": {bucket, "copy/"}} {
		if err := pass(t, source, target, nil); err != nil {
			t.Fatal(err)
		}
		restored := filepath.Join(t.TempDir(), "new")
		to, err := Dataset{}.openDestination(nil, restored)
		if err == nil {
			_, err = RestoreObjects(t.Context(), target, to, "", false, &transfer.Progress{})
		}
		if diff := cmp.Diff(want, modesIn(t, restored)); diff != "" || err != nil {
			t.Errorf("restore from the %s: %v (-want +got):\n%s", name, err, diff)
		}
		if mode := modesIn(t, filepath.Dir(restored))["new/"]; mode != 0o700 {
			t.Errorf("the new destination has %v", mode)
		}
	}
	if diff := cmp.Diff(want, modesIn(t, filepath.Join(vault, "copy"))); diff != "" {
		t.Errorf("copy (-want +got):\n%s", diff)
	}
}

func TestTrashIsPrivate(t *testing.T) {
	from, to := folderWith(t, map[string]fs.FileMode{"private/": 0o700, "private/note": 0o644, "stays": 0o644}), folderWith(t, nil)
	source, target := Place{openDir(t, from), ""}, Place{openDir(t, to), ""}
	if err := errors.Join(pass(t, source, target, nil), os.Remove(filepath.Join(from, "private/note")), pass(t, source, target, nil)); err != nil {
		t.Fatal(err)
	}
	modes := modesIn(t, filepath.Join(to, store.Folder))
	kept := 0
	for name := range modes {
		if strings.HasPrefix(name, "trash/") && strings.HasSuffix(name, "/note") {
			kept++
		}
	}
	if kept != 1 || modes["trash/"] != 0o700 {
		t.Errorf("found %v", modes)
	}
}

// A change of a folder, or of a file that Pharos wrote, changes no ETag.
func TestFullRunFollowsStricterModes(t *testing.T) {
	from, to := folderWith(t, nil), folderWith(t, nil)
	source, target := Place{openDir(t, from), ""}, Place{openDir(t, to), ""}
	for _, key := range []string{"key", "folder/note", "page"} {
		w := store.Write{Key: key, Body: strings.NewReader(""), Header: map[string]string{store.ModeHeader: "755:-1 644:-1"}}
		if _, err := source.Store.Put(t.Context(), w); err != nil {
			t.Fatal(err)
		}
	}
	err := errors.Join(
		pass(t, source, target, nil),
		os.Chmod(filepath.Join(from, "key"), 0o600), os.Chmod(filepath.Join(from, "folder"), 0o700),
		pass(t, source, target, func(r *Pass) { r.opts.Full = true }),
	)
	want := map[string]fs.FileMode{"key": 0o600, "folder/": 0o755, "folder/note": 0o600, "page": 0o644}
	if diff := cmp.Diff(want, modesIn(t, to)); diff != "" || err != nil {
		t.Errorf("%v (-want +got):\n%s", err, diff)
	}
}
