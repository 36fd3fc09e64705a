package safepath

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"testing"

	"golang.org/x/sys/unix"
)

// makeLinks returns a folder with a file, and with trusted links of several kinds.
func makeLinks(t *testing.T) string {
	top := t.TempDir()
	must(t, errors.Join(os.Mkdir(top+"/folder", 0o700), os.WriteFile(top+"/folder/file", []byte("text"), 0o600)))
	for name, target := range map[string]string{
		"link": "folder", "last": "link/file", "dangling": "folder/new", "deep": "folder/a/b", "loop": "loop",
	} {
		must(t, os.Symlink(target, top+"/"+name))
	}
	return top
}

func TestOpenIsLikeTheKernelWithTrustedLinks(t *testing.T) {
	paths := []string{"link", "link/file", "link/file/x", "link/none", "link/none/x", "link/../last", "last", "dangling", "deep", "loop"}
	flags := []int{
		os.O_RDONLY, os.O_WRONLY | os.O_CREATE | os.O_TRUNC, os.O_WRONLY | os.O_CREATE | os.O_EXCL,
		unix.O_NOFOLLOW, unix.O_DIRECTORY, unix.O_PATH, unix.O_PATH | unix.O_NOFOLLOW,
	}
	result := func(open func(string, int, fs.FileMode) (*os.File, error), path string, flag int) string {
		top := makeLinks(t)
		f, err := open(top+"/"+path, flag, 0o600)
		if err != nil {
			return errors.Unwrap(err).Error()
		}
		defer f.Close()
		return RealPath(f)[len(top):]
	}
	for _, path := range paths {
		for _, flag := range flags {
			if got, want := result(Open, path, flag), result(os.OpenFile, path, flag); got != want {
				t.Errorf("%s with the flags %#o: found %q, expected %q", path, flag, got, want)
			}
		}
	}
}

func TestNameOutlivesThePath(t *testing.T) {
	path := makeLinks(t) + "/folder/file"
	first, err := Open(path, unix.O_PATH, 0)
	must(t, errors.Join(err, os.Remove(path)))
	defer first.Close()
	second, err := Open(Name(first), os.O_RDONLY, 0)
	must(t, err)
	defer second.Close()
	if text, err := io.ReadAll(second); string(text) != "text" {
		t.Errorf("found %q, %v", text, err)
	}
}

func TestMkdirAll(t *testing.T) {
	top := makeLinks(t)
	for path, want := range map[string]error{
		top + "/link/x/y/": nil, top + "/link": nil, top + "/last": unix.ENOTDIR, top + "/dangling/x": fs.ErrExist, "": fs.ErrNotExist,
	} {
		f, err := MkdirAll(path, 0o700)
		if !errors.Is(err, want) {
			t.Errorf("%q: found %v, expected %v", path, err, want)
		}
		if err == nil {
			f.Close()
		}
	}
	_, err := os.Stat(top + "/folder/x/y")
	must(t, err)
}

func TestResolve(t *testing.T) {
	top := makeLinks(t)
	for path, want := range map[string]string{
		"last": "/folder/file", "dangling": "/folder/new", "deep/c": "/folder/a/b/c", "link/..": "", "x/y": "/x/y",
	} {
		if found, err := Resolve(top + "/" + path); found != top+want {
			t.Errorf("%s: found %q, %v, expected %q", path, found, err, top+want)
		}
	}
	if found, err := Resolve(top + "/none/../../x"); err == nil {
		t.Errorf("found %q, expected no way out of a missing folder", found)
	}
}

func TestNothingIsDoneThroughARefusedLink(t *testing.T) {
	top := makeLinks(t)
	must(t, errors.Join(os.Chmod(top, 0o777), os.Symlink(top+"/folder", top+"/refused")))
	at := top + "/refused/"
	errs := map[string]error{"Rename": Rename(at+"file", at+"new"), "RemoveAll": RemoveAll(at + "file")}
	_, errs["Open"] = Open(at+"new", os.O_WRONLY|os.O_CREATE, 0o600)
	_, errs["MkdirAll"] = MkdirAll(at+"new", 0o700)
	_, errs["OpenRoot"] = OpenRoot(at)
	_, errs["Size"] = Size(t.Context(), at+"file")
	for name, err := range errs {
		if Refusal(err) == nil {
			t.Errorf("%s: found %v, expected a refused link", name, err)
		}
	}
	if entries, err := os.ReadDir(top + "/folder"); len(entries) != 1 || entries[0].Name() != "file" {
		t.Errorf("found %v, %v, expected no change", entries, err)
	}
}

func TestTreesFollowNoLink(t *testing.T) {
	outside, top := makeLinks(t), makeLinks(t)
	must(t, errors.Join(os.Symlink(outside, top+"/folder/out"), os.Chmod(top+"/folder", 0o500)))
	if size, err := Size(t.Context(), top); size != int64(len("text")) || err != nil {
		t.Errorf("found %d bytes, %v, expected one file", size, err)
	}
	must(t, errors.Join(RemoveAll(top), RemoveAll(top+"/missing/too")))
	if _, err := os.Lstat(top); err == nil {
		t.Error("the tree is left")
	}
	_, err := os.Stat(outside + "/folder/file")
	must(t, err)
}

func TestMeasureLeavesExcludedEntriesOut(t *testing.T) {
	root := t.TempDir()
	must(t, os.MkdirAll(root+"/app/cache", 0o755))
	for _, name := range []string{"app/cache/a", "app/a.tmp", "app/kept"} {
		must(t, os.WriteFile(root+"/"+name, []byte("four"), 0o644))
	}
	top, err := OpenFolder(root)
	must(t, err)
	defer top.Close()
	files, bytes, err := Measure(t.Context(), top, func(path string) bool { return path == "app/cache/" || path == "app/a.tmp" })
	if files != 1 || bytes != 4 || err != nil {
		t.Errorf("found %d files with %d bytes and %v, expected 1 with 4", files, bytes, err)
	}
}

func TestCheckTree(t *testing.T) {
	root := t.TempDir()
	must(t, os.MkdirAll(root+"/shop", 0o755))
	must(t, os.Symlink("/etc/passwd", root+"/shop/orders.frm"))
	must(t, CheckTree(t.Context(), root))
	must(t, os.Chmod(root+"/shop", 0o777))
	if err := CheckTree(t.Context(), root); Refusal(err) == nil {
		t.Errorf("found %v, expected a refused link", err)
	}
}
