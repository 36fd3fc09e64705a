package objects

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/scloudstack/pharos/store"
	"github.com/scloudstack/pharos/store/storetest"
)

func TestTrashIsPrivate(t *testing.T) {
	from, to := storetest.FolderWith(t, map[string]fs.FileMode{"private/": 0o700, "private/note": 0o644, "stays": 0o644}), storetest.FolderWith(t, nil)
	source, target := Place{storetest.OpenTree(t, from), ""}, Place{storetest.OpenTree(t, to), ""}
	if err := errors.Join(pass(t, source, target, nil), os.Remove(filepath.Join(from, "private/note")), pass(t, source, target, nil)); err != nil {
		t.Fatal(err)
	}
	modes := storetest.ModesIn(t, filepath.Join(to, store.Folder))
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
	from, to := storetest.FolderWith(t, nil), storetest.FolderWith(t, nil)
	source, target := Place{storetest.OpenTree(t, from), ""}, Place{storetest.OpenTree(t, to), ""}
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
	want := map[string]fs.FileMode{"key": 0o600, "folder/": 0o700, "folder/note": 0o644, "page": 0o644}
	if diff := cmp.Diff(want, storetest.ModesIn(t, to)); diff != "" || err != nil {
		t.Errorf("%v (-want +got):\n%s", err, diff)
	}
}
