package store_test

import (
	"errors"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/scloudstack/pharos/integration/tier"
	"github.com/scloudstack/pharos/store"
	"github.com/scloudstack/pharos/store/storetest"
)

// volatileDisk is a file system that can lose the data which it has not written yet.
type volatileDisk struct {
	t             *testing.T
	image, folder string
}

func newVolatileDisk(t *testing.T) volatileDisk {
	d := volatileDisk{t, filepath.Join(t.TempDir(), "image"), t.TempDir()}
	d.run("mkfs.ext4", "-q", d.image, "32M")
	d.mount()
	t.Cleanup(func() { d.run("umount", d.folder) })
	return d
}

func (d volatileDisk) run(argv ...string) {
	d.t.Helper()
	if out, err := exec.Command(argv[0], argv[1:]...).CombinedOutput(); err != nil {
		d.t.Fatalf("%s: %v: %s", argv[0], err, out)
	}
}

// mount makes ext4 behave like XFS, which does not flush a file that replaces another.
func (d volatileDisk) mount() { d.run("mount", "-o", "loop,noauto_da_alloc", d.image, d.folder) }

// losePower keeps the names and attributes, which the journal gets every few seconds, but no data that waits for writeback.
func (d volatileDisk) losePower() {
	const shutdown, logFlush = 0x8004587d, 1 // EXT4_IOC_SHUTDOWN, EXT4_GOING_FLAGS_LOGFLUSH
	root, err := os.Open(d.folder)
	if err == nil {
		err = errors.Join(unix.IoctlSetPointerInt(int(root.Fd()), shutdown, logFlush), root.Close())
	}
	if err != nil {
		d.t.Fatal(err)
	}
	d.run("umount", d.folder)
	d.mount()
}

// TestLossOfPowerTruncatesNoObject cuts the power before Sync. An empty copy would look like a write of the application.
func TestLossOfPowerTruncatesNoObject(t *testing.T) {
	tier.System(t)
	const content = "the content"
	disk, ctx := newVolatileDisk(t), t.Context()
	s := storetest.OpenTree(t, disk.folder)
	must := func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	put := func(key, condition string) store.Object {
		t.Helper()
		o, err := s.Put(ctx, store.Write{Key: key, Body: strings.NewReader(content), Size: int64(len(content)), If: condition})
		must(o, err)
		return o
	}
	put("changed", "")
	put(store.Leases+"files", "")
	must(nil, os.WriteFile(filepath.Join(disk.folder, "original"), []byte(content), 0o600))
	upload, err := s.StartUpload(ctx, "resumed", nil)
	must(upload, err)
	must(nil, s.Sync(ctx))

	put("new", store.Absent)
	put(store.Leases+"files", "")
	aside := put("changed", store.Aside)
	must(s.FinishUpload(ctx, store.Upload{Key: "changed", ID: aside.Version}, nil, ""))
	original, err := s.Stat(ctx, "original")
	must(original, err)
	must(nil, s.Copy(ctx, original, store.Folder+"conflicts/original"))
	size := int64(len(content))
	must(s.PutPart(ctx, upload, store.Part{Number: 1, Size: size}, strings.NewReader(content)))
	disk.losePower()

	parts, err := s.Parts(ctx, upload)
	must(parts, err)
	last, err := s.PutPart(ctx, upload, store.Part{Number: 2, Offset: size, Size: size}, strings.NewReader(content))
	must(last, err)
	must(s.FinishUpload(ctx, upload, append(parts, last), store.Absent))
	for key, want := range map[string]string{
		"new": content, "changed": content, "resumed": content + content,
		store.Leases + "files": content, store.Folder + "conflicts/original": content,
	} {
		if found, err := fs.ReadFile(os.DirFS(disk.folder), key); string(found) != want {
			t.Errorf("%s: found %q, %v, want %q", key, found, err, want)
		}
	}
}
