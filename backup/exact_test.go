package backup

import (
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"golang.org/x/sys/unix"
	"pgregory.net/rapid"

	"github.com/scloudstack/pharos/integration/tier"
)

// fataler is a *testing.T or a *rapid.T.
type fataler interface {
	Helper()
	Fatal(...any)
}

func check(t fataler, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

func exact(r Restored) bool { return len(r.Conflicts)+len(r.Damaged)+len(r.Failed)+len(r.Inexact) == 0 }

// tree describes all entries below a folder, without the code that a backup uses for that.
func tree(t fataler, root string) map[string]string {
	t.Helper()
	all, names := map[string]string{}, map[uint64][]string{}
	check(t, filepath.Walk(root, func(at string, info fs.FileInfo, err error) error {
		if err != nil {
			return err
		}
		s := info.Sys().(*syscall.Stat_t)
		to, _ := os.Readlink(at)
		text := fmt.Sprintf("%v %d:%d %v device %d to %q", info.Mode(), s.Uid, s.Gid, s.Mtim, s.Rdev, to)
		if info.Mode().IsRegular() {
			data, err := os.ReadFile(at)
			check(t, err)
			text += fmt.Sprintf(" %d %.8x", len(data), sha256.Sum256(data))
		}
		buffer := make([]byte, 4096)
		n, _ := unix.Llistxattr(at, buffer)
		for _, name := range slices.Sorted(strings.SplitSeq(string(buffer[:max(n, 0)]), "\x00"))[1:] {
			n, err := unix.Lgetxattr(at, name, buffer)
			check(t, err)
			text += fmt.Sprintf(" %q=%x", name, buffer[:n])
		}
		name, _ := filepath.Rel(root, at)
		all[name], names[s.Ino] = text, append(names[s.Ino], name)
		return nil
	}))
	for _, same := range names {
		for _, name := range same {
			if len(same) > 1 {
				all[name] += fmt.Sprintf(" names %q", same)
			}
		}
	}
	return all
}

// acl returns an ACL with rights for user 1234 and for the group of the file.
func acl(user, group uint16) []byte {
	const none = 1<<32 - 1
	data, _ := binary.Append([]byte{2, 0, 0, 0}, binary.LittleEndian, []struct {
		Tag, Rights uint16
		ID          uint32
	}{{0x01, 6, none}, {0x02, user, 1234}, {0x04, group, none}, {0x10, user | group, none}, {0x20, 0, none}})
	return data
}

// The names are few, so that two trees often have other entries in the same place.
var hardNames = []string{"a", "a" + Partial, "\xff", "\xfe", "\ufffd", "new\nline", "é", "e\u0301", strings.Repeat("n", 255), strings.Repeat("\xff", 255)}

// grow fills a folder with random entries. Links lead to outside.
func grow(t *rapid.T, folder, outside string, depth int, files *[]string) {
	for _, name := range rapid.SliceOfNDistinct(rapid.SampledFrom(hardNames), 0, 6, rapid.ID).Draw(t, "names") {
		at := filepath.Join(folder, name)
		switch kind := rapid.SampledFrom([]string{"folder", "file", "hard link", "link", "node"}).Draw(t, "kind"); {
		case kind == "folder" && depth > 0:
			check(t, os.Mkdir(at, 0o700))
			grow(t, at, outside, depth-1, files)
			continue
		case kind == "hard link" && len(*files) > 0:
			check(t, os.Link(rapid.SampledFrom(*files).Draw(t, "first name"), at))
			continue
		case kind == "link":
			check(t, os.Symlink(rapid.SampledFrom([]string{outside, outside + "/file", "..", "a", "\xff"}).Draw(t, "target"), at))
		case kind == "node":
			mode := rapid.SampledFrom([]uint32{unix.S_IFIFO, unix.S_IFCHR, unix.S_IFBLK}).Draw(t, "type")
			check(t, unix.Mknod(at, mode, int(unix.Mkdev(240, rapid.Uint32Range(300, 301).Draw(t, "minor")))))
		default:
			data := random(rapid.Uint64Range(0, 1).Draw(t, "content"), rapid.SampledFrom([]int{0, 1, blockSize + 1}).Draw(t, "size"))
			check(t, os.WriteFile(at, append(data, make([]byte, rapid.SampledFrom([]int{0, 2 * blockSize}).Draw(t, "zeros"))...), 0o600))
		}
		*files = append(*files, at)
		decorate(t, at)
	}
	decorate(t, folder)
}

// decorate gives an entry random attributes.
func decorate(t *rapid.T, at string) {
	info, err := os.Lstat(at)
	check(t, err, os.Lchown(at, rapid.SampledFrom([]int{0, 1234, 1 << 31}).Draw(t, "user"), rapid.IntRange(0, 1).Draw(t, "group")))
	possible := map[string][]byte{"trusted.\xff": {0, 255}}
	if info.Mode().Type() != fs.ModeSymlink {
		check(t, unix.Chmod(at, rapid.SampledFrom([]uint32{0o644, 0, 0o500, 0o7777, 0o2750}).Draw(t, "mode")))
		possible[accessACL] = acl(6, 0)
	}
	if info.IsDir() {
		possible["system.posix_acl_default"], possible["user.a"] = acl(7, 4), []byte("a")
	} else if info.Mode().IsRegular() {
		possible["security.capability"], possible["user.empty"] = append([]byte{1, 0, 0, 2, 0, 32}, make([]byte, 14)...), nil
	}
	for _, name := range slices.Sorted(maps.Keys(possible)) {
		if rapid.Bool().Draw(t, name) {
			check(t, unix.Lsetxattr(at, name, possible[name], 0))
		}
	}
	when := rapid.SampledFrom([]unix.Timespec{{Sec: 1e9, Nsec: 123456789}, {}, {Sec: -1e9, Nsec: 1}, {Sec: 1e10, Nsec: 1}}).Draw(t, "time")
	check(t, unix.UtimesNanoAt(unix.AT_FDCWD, at, []unix.Timespec{when, when}, unix.AT_SYMLINK_NOFOLLOW))
}

// TestRandomTrees restores random trees into random trees, first without and then with Overwrite.
func TestRandomTrees(t *testing.T) {
	tier.Soak(t, 30*time.Second, tier.AlsoSystem, tier.Seeded)
	b := newBench(t)
	r := b.open()
	mounted := mount(t, "tmpfs", "") // a restore waits for the disk
	rapid.Check(t, func(t *rapid.T) {
		top, err := os.MkdirTemp(mounted, "")
		source, to, outside := top+"/source", top+"/to", top+"/outside"
		check(t, err, os.Mkdir(source, 0o700), os.Mkdir(to, 0o700), os.Mkdir(outside, 0o700), os.WriteFile(outside+"/file", random(0, 1), 0o600))
		defer func() { check(t, os.RemoveAll(top)) }()
		grow(t, source, outside, 2, new([]string))
		grow(t, to, outside, 2, &[]string{outside + "/file"})
		want, former, untouched := tree(t, source), tree(t, to), tree(t, outside)
		from, _ := OpenSource(source)
		from.AcceptEmpty = true
		p, err := r.Backup(t.Context(), from, false, &counts{})
		check(t, err)

		kept, err := r.Restore(t.Context(), p, RestoreOptions{To: to}, &counts{})
		check(t, err)
		got := tree(t, to)
		for name, text := range former { // nothing is lost
			if _, wanted := want[name]; !wanted && withoutNames(got[name]) != withoutNames(text) {
				t.Fatalf("%q was %s, and is %s", name, text, got[name])
			}
		}
		for name, text := range want {
			// A folder that keeps its rights still gets its files.
			conflicts := func(conflict string) bool {
				return name == conflict || within(name, conflict) && !strings.HasPrefix(former[conflict], "d")
			}
			refused := func(f Failure) bool { return f.Error == errOpenFolder.Error() && within(name, f.Path) }
			listed := slices.ContainsFunc(kept.Conflicts, conflicts) || slices.ContainsFunc(kept.Failed, refused)
			if !listed && withoutNames(got[name]) != withoutNames(text) {
				t.Fatalf("%q is %s, want %s; result %+v", name, got[name], text, kept)
			}
		}

		result, err := r.Restore(t.Context(), p, RestoreOptions{To: to, Overwrite: true}, &counts{})
		check(t, err)
		for _, f := range result.Failed {
			if f.Error != errFolder.Error() {
				t.Fatalf("%+v", result)
			}
			check(t, os.RemoveAll(filepath.Join(to, f.Path)))
		}
		if len(result.Failed) > 0 {
			result, err = r.Restore(t.Context(), p, RestoreOptions{To: to, Overwrite: true}, &counts{})
		}
		got = tree(t, to)
		maps.DeleteFunc(got, func(name, _ string) bool { return want[name] == "" && former[name] != "" })
		if diff := cmp.Diff(want, got) + cmp.Diff(untouched, tree(t, outside)); diff != "" || err != nil || !exact(result) {
			t.Fatalf("%+v, %v (-want +got):\n%s", result, err, diff)
		}
	})
}

// TestHardLinkReplacesAFile restores two names of a file where the second one has other contents and a name outside.
func TestHardLinkReplacesAFile(t *testing.T) {
	b := newBench(t)
	b.put("a", []byte("stored"))
	check(t, os.Link(b.source+"/a", b.source+"/b"))
	r, to, outside := b.open(), t.TempDir(), t.TempDir()+"/file"
	p := b.backup(r, false)
	check(t, os.WriteFile(outside, []byte("local"), 0o600), os.Link(outside, to+"/b"))
	expect := func(path, want string) {
		t.Helper()
		if text, err := os.ReadFile(path); string(text) != want {
			t.Errorf("%s: found %q, %v, expected %q", path, text, err, want)
		}
	}

	result, err := r.Restore(t.Context(), p, RestoreOptions{To: to}, &counts{})
	if err != nil || !slices.Equal(result.Conflicts, []string{"b"}) {
		t.Errorf("found %+v, %v, expected the conflict b", result, err)
	}
	expect(to+"/b", "local")

	_, err = r.Restore(t.Context(), p, RestoreOptions{To: to, Overwrite: true}, &counts{})
	check(t, err)
	if diff := cmp.Diff(tree(t, b.source), tree(t, to)); diff != "" {
		t.Errorf("(-source +restored):\n%s", diff)
	}
	expect(outside, "local")
}

func withoutNames(description string) string {
	text, _, _ := strings.Cut(description, " names ")
	return text
}

// mount returns the folder of a new file system.
func mount(t *testing.T, kind, options string) string {
	folder := t.TempDir()
	check(t, unix.Mount(kind, folder, kind, 0, options))
	t.Cleanup(func() { check(t, unix.Unmount(folder, 0)) })
	return folder
}

func TestPathLongerThanTheLimitOfTheKernel(t *testing.T) {
	b := newBench(t)
	deep := strings.Repeat(strings.Repeat("n", 255)+"/", 20) + "file"
	source, err := os.OpenRoot(b.source)
	check(t, err, source.MkdirAll(path.Dir(deep), 0o755), source.WriteFile(deep, []byte("deep"), 0o644), source.Close())
	to, err := os.OpenRoot(b.restore(b.backup(b.open(), false)))
	check(t, err)
	if text, err := to.ReadFile(deep); string(text) != "deep" {
		t.Errorf("found %q, %v", text, err)
	}
	check(t, to.Close())
}

// TestLostACLWidensNothing restores to a file system without extended attributes.
func TestLostACLWidensNothing(t *testing.T) {
	tier.System(t)
	b := newBench(t)
	b.put("salaries", []byte("a"))
	check(t, unix.Setxattr(b.source+"/salaries", accessACL, acl(6, 0), 0))
	expectMode(t, b.source+"/salaries", 0o660)
	r, to := b.open(), mount(t, "ramfs", "")
	result, err := r.Restore(t.Context(), b.backup(r, false), RestoreOptions{To: to}, &counts{})
	if diff := cmp.Diff(Restored{Files: 1, Inexact: []Failure{{"salaries", accessACL + ": operation not supported"}}}, result); diff != "" || err != nil {
		t.Errorf("%v (-want +got):\n%s", err, diff)
	}
	expectMode(t, to+"/salaries", 0o600)
}

func TestTooLittleSpace(t *testing.T) {
	tier.System(t)
	b := newBench(t)
	b.put("a", []byte("new"))
	b.put("large", random(1, 3<<20))
	b.put("sparse", make([]byte, 3<<20))
	r, to := b.open(), mount(t, "tmpfs", "size=2m,mode=755")
	p := b.backup(r, false)
	check(t, os.WriteFile(to+"/a", []byte("old"), 0o600))
	before := tree(t, to)
	_, err := r.Restore(t.Context(), p, RestoreOptions{To: to, Overwrite: true}, &counts{})
	if !errors.Is(err, ErrUnfit) || !strings.HasSuffix(err.Error(), "expected at least 4 MB") || !maps.Equal(before, tree(t, to)) {
		t.Errorf("found %v and %v", err, tree(t, to))
	}
	// If nothing is replaced, it restores all that fits.
	result, err := r.Restore(t.Context(), p, RestoreOptions{To: to}, &counts{})
	if diff := cmp.Diff(Restored{Files: 1, Conflicts: []string{"a"}, Failed: []Failure{{"large", "no space left on device"}}}, result); diff != "" || err != nil || len(tree(t, to)) != 3 {
		t.Errorf("%v, %v (-want +got):\n%s", err, tree(t, to), diff)
	}
}

func TestPrefix(t *testing.T) {
	b := newBench(t)
	for _, name := range []string{"a/b/one", "a/b/two", "a/bc", "z"} {
		b.put(name, []byte(name))
	}
	r := b.open()
	p := b.backup(r, false)
	for prefix, want := range map[string][]string{"a/b/": {".", "a", "a/b", "a/b/one", "a/b/two"}, "/a/bc": {".", "a", "a/bc"}} {
		to := t.TempDir()
		check(t, os.Chmod(to, 0o711))
		_, err := r.Restore(t.Context(), p, RestoreOptions{To: to, Prefix: prefix}, &counts{})
		if got := slices.Sorted(maps.Keys(tree(t, to))); err != nil || !slices.Equal(got, want) {
			t.Errorf("%s: found %q, %v, want %q", prefix, got, err, want)
		}
		expectMode(t, to, 0o711)
		expectMode(t, to+"/a", 0o755)
	}
	if _, err := r.Restore(t.Context(), p, RestoreOptions{To: t.TempDir(), Prefix: "z/y"}, &counts{}); !errors.Is(err, ErrNoEntry) {
		t.Errorf("found %v, want %v", err, ErrNoEntry)
	}
}

func TestEntriesVanishDuringABackup(t *testing.T) {
	b := newBench(t)
	b.put("a", []byte("stays"))
	for i := range 200 {
		b.put(fmt.Sprintf("cache/%d/file", i), []byte("a"))
		check(t, os.Symlink("file", fmt.Sprintf("%s/cache/%d/link", b.source, i)))
	}
	from, err := OpenSource(b.source)
	check(t, err)
	p, err := b.open().Backup(t.Context(), from, false, &touching{after: 20, change: func() { check(t, os.RemoveAll(b.source+"/cache")) }})
	if err != nil || !p.Consistent() || p.Files > 200 || tree(t, b.restore(p))["a"] == "" {
		t.Errorf("found %+v, %v", p, err)
	}
}

// TestExchangedFolders has files with equal sizes and times, such as those of two releases, that change places.
func TestExchangedFolders(t *testing.T) {
	before := file{size: 1, inode: inode{Number: 1, Changed: 5}}
	other := before
	other.inode.Number++
	if !before.unchangedSince(before) || other.unchangedSince(before) {
		t.Error("only the same inode is unchanged")
	}
}
