package objects

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/google/go-cmp/cmp"

	"github.com/scloudstack/pharos/integration/tier"
	"github.com/scloudstack/pharos/store"
	"github.com/scloudstack/pharos/store/storetest"
)

// writeFiles writes files as an application does. Each is KEY=TEXT, or KEY->TARGET for a link.
func writeFiles(t *testing.T, root string, files ...string) {
	t.Helper()
	for _, file := range files {
		key, text, regular := strings.Cut(file, "=")
		if !regular {
			key, text, _ = strings.Cut(file, "->")
		}
		path := filepath.Join(root, key)
		err := os.MkdirAll(filepath.Dir(path), 0o700)
		if regular {
			err = errors.Join(err, os.WriteFile(path, []byte(text), 0o600))
		} else {
			err = errors.Join(err, os.Symlink(text, path))
		}
		if err != nil {
			t.Fatal(err)
		}
	}
}

func sixtyFiles(text string) (files []string) {
	for i := range 60 {
		files = append(files, fmt.Sprintf("k%02d=%s", i, text))
	}
	return files
}

func TestNewTimesAreNoAttack(t *testing.T) {
	root := t.TempDir()
	source, target := Place{storetest.OpenTree(t, root), ""}, Place{storetest.OpenTree(t, t.TempDir()), ""}
	for range 2 {
		writeFiles(t, root, sixtyFiles("good")...)
		if err := pass(t, source, target, nil); err != nil {
			t.Fatal(err)
		}
	}
	if trash := storetest.Keys(t, target.Store, trashPrefix("photos")); len(trash) > 0 {
		t.Errorf("the trash has %q", trash)
	}
	writeFiles(t, root, sixtyFiles("evil")...)
	if err := pass(t, source, target, nil); !errors.As(err, new(*BlockedError)) {
		t.Errorf("other contents of the same size: %v", err)
	}
}

func TestMetadata(t *testing.T) {
	tier.System(t)
	each(t, func(t *testing.T, source, target Place) {
		for i, c := range []struct {
			owner  string
			copies int64
		}{{"ann", 1}, {"bob", 1}, {"bob", 0}} {
			w := store.Write{Key: "data/a", Body: strings.NewReader("x"), Size: 1, Header: map[string]string{"X-Amz-Meta-Owner": c.owner}}
			if _, err := source.Store.Put(t.Context(), w); err != nil {
				t.Fatal(err)
			}
			var r *Pass
			err := pass(t, source, target, func(next *Pass) { r, next.opts.Full = next, true })
			if got := stat(t, target, "a").Header["X-Amz-Meta-Owner"]; err != nil || got != c.owner || r.copied.Load() != c.copies {
				t.Errorf("run %d: owner %s after %d copies, %v", i, got, r.copied.Load(), err)
			}
		}
	})
}

// Files and folders take each other's names, between runs and during a run.
func TestFilesBecomeFolders(t *testing.T) {
	root := t.TempDir()
	source, target := Place{storetest.OpenTree(t, root), ""}, Place{storetest.OpenTree(t, t.TempDir()), ""}
	replace := func(name string, files ...string) {
		if err := os.RemoveAll(filepath.Join(root, name)); err != nil {
			t.Error(err)
		}
		writeFiles(t, root, files...)
	}
	synctest.Test(t, func(t *testing.T) {
		writeFiles(t, root, "a=file", "b/x=in a folder")
		writeFiles(t, filepath.Join(root, "c"), sixtyFiles("short-lived")...)
		once := sync.OnceFunc(func() { replace("c", "c=file") })
		if err := pass(t, source, Place{broken{Store: target.Store, written: func(string) { once() }}, ""}, nil); err != nil {
			t.Errorf("during a run: %v", err)
		}
		replace("a", "a/x=in a folder")
		replace("b", "b=file")
		if err := pass(t, source, target, func(r *Pass) { r.opts.Accept = true }); err != nil {
			t.Errorf("between runs: %v", err)
		}
	})
	if diff := cmp.Diff(contents(t, source), contents(t, target)); diff != "" {
		t.Errorf("(-source +target):\n%s", diff)
	}
}
