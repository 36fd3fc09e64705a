package store_test

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/google/go-cmp/cmp"
	"golang.org/x/sys/unix"

	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
	"github.com/scloudstack/pharos/safeguard/safepath"
	"github.com/scloudstack/pharos/store"
)

// TestSwappedLinksLeadNowhere calls all methods as root and without a pause, while a user exchanges each part of
// their paths with a link to files of root.
func TestSwappedLinksLeadNowhere(t *testing.T) {
	tier.System(t)
	const user = 33
	dir := testkit.ShortDir(t)
	parts := []string{"www", "www/store", "www/store/top", "www/store/top/sub", "www/store/top/sub/file", "www/store/.pharos", "www/store/.pharos/tmp", "www/store/.pharos/lock"}
	for top, text := range map[string]string{"home": "own", "closed": "secret"} {
		testkit.WriteFiles(t, filepath.Join(dir, top), map[string]string{parts[4]: text, "www/store/top/" + text: text, parts[6] + "/x": text, parts[7]: ""})
	}
	for _, part := range parts {
		if err := os.Symlink(filepath.Join(dir, "closed", part), filepath.Join(dir, "home", part+".link")); err != nil {
			t.Fatal(err)
		}
	}
	err := filepath.WalkDir(dir+"/home", func(path string, _ fs.DirEntry, _ error) error { return os.Lchown(path, user, user) })
	if err := errors.Join(err, os.Chmod(dir, 0o755)); err != nil {
		t.Fatal(err)
	}
	before := changeTimes(dir + "/closed")

	var done atomic.Bool
	var running sync.WaitGroup
	running.Go(func() {
		defer done.Store(true)
		runtime.LockOSThread() // the thread ends with its user
		_, _ = unix.SetfsuidRetUid(user)
		for i, swaps := 0, 0; swaps < 10_000*len(parts) && i < 1e6; i++ {
			part := filepath.Join(dir, "home", parts[i%len(parts)])
			if unix.Renameat2(unix.AT_FDCWD, part, unix.AT_FDCWD, part+".link", unix.RENAME_EXCHANGE) == nil {
				_ = unix.Renameat2(unix.AT_FDCWD, part, unix.AT_FDCWD, part+".link", unix.RENAME_EXCHANGE)
				swaps++
			}
		}
	})
	plain, err := store.OpenDir(dir+"/home/www/store", "top/")
	if err != nil {
		t.Fatal(err)
	}
	s, refused, rounds := store.AsTree(plain, store.Tree{}), 0, 0
	for ; !done.Load(); rounds++ {
		for _, err := range useAll(t, s) {
			if errors.As(err, new(*safepath.LinkError)) {
				refused++
			}
		}
	}
	running.Wait()
	t.Logf("%d rounds, %d refused links", rounds, refused)
	if diff := cmp.Diff(before, changeTimes(dir+"/closed")); diff != "" || refused == 0 {
		t.Errorf("found %d refused links, and these changes to the files of root:\n%s", refused, diff)
	}
}

// useAll lists, reads, writes, copies and deletes, and returns the errors. It fails the test if it sees a secret.
func useAll(t *testing.T, s store.Store) (errs []error) {
	ctx := t.Context()
	for o, err := range s.List(ctx, "top/", "") {
		errs = append(errs, err)
		if strings.HasSuffix(o.Key, "secret") {
			t.Errorf("listed %s", o.Key)
		}
	}
	if body, o, err := s.Open(ctx, "top/sub/file", store.Range{}); err == nil {
		if text, _ := io.ReadAll(body); string(text) == "secret" {
			t.Error("read a file of root")
		}
		_ = body.Close()
		errs = append(errs, s.Copy(ctx, o, store.Folder+"trash/file"))
		_, err = s.Put(ctx, store.Write{Key: o.Key, If: o.ETag, KeepsContent: true, Header: map[string]string{store.EntryHeader: "666 1", store.ModeHeader: "666:0"}})
		errs = append(errs, err)
	}
	for key, entry := range map[string]store.Entry{"top/sub/new": {Mode: 0o644}, "top/sub/link": {Mode: fs.ModeSymlink}, "top/sub/folder/": {Mode: fs.ModeDir | 0o777}} {
		o, err := s.Put(ctx, store.Write{Key: key, Body: strings.NewReader("x"), Size: 1, Header: map[string]string{store.EntryHeader: entry.Header()}})
		errs = append(errs, err, s.Delete(ctx, key, o.ETag))
	}
	return errs
}

func changeTimes(root string) map[string]string {
	all := map[string]string{}
	_ = filepath.WalkDir(root, func(path string, _ fs.DirEntry, _ error) error {
		var s unix.Stat_t
		err := unix.Lstat(path, &s)
		all[path] = fmt.Sprint(s.Ctim, err)
		return nil
	})
	return all
}

// TestCopiedLinkIsNeverFollowed names a path through a link that a copy has made for the node's own user.
func TestCopiedLinkIsNeverFollowed(t *testing.T) {
	root, own := t.TempDir(), t.TempDir()
	header := map[string]string{store.EntryHeader: store.Entry{Mode: fs.ModeSymlink}.Header()}
	_, err := store.AsTree(openDir(t, root), store.Tree{}).Put(t.Context(), store.Write{Key: "link", Body: strings.NewReader(own), Size: int64(len(own)), Header: header})
	if err != nil || safepath.Check(root+"/link") == nil {
		t.Errorf("found %v, and a link that is followed", err)
	}
}
