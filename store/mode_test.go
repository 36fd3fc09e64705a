package store

import (
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestModeOfACopy(t *testing.T) {
	for _, tc := range []struct {
		name, source string
		folders      []permission // of the copy
		group        int
		want         fs.FileMode
	}{
		{"private", "755:1 600:1", []permission{{0o755, 1}}, 1, 0o600},
		{"same group", "755:1 660:1", []permission{{0o755, 1}}, 1, 0o660},
		{"another group", "755:1 664:1", []permission{{0o755, 2}}, 2, 0o644},
		{"a group that is kept out", "755:1 604:1", []permission{{0o755, 2}}, 2, 0o600},
		{"ACL", "755:1 640:-1", []permission{{0o755, 1}}, 1, 0o600},
		{"from a private folder to an open one", "700:1 755:1 644:1", []permission{{0o755, 1}}, 1, 0o600},
		{"from a private folder to another", "700:1 755:1 644:1", []permission{{0o755, 1}, {0o700, 2}}, 1, 0o644},
		{"from the folder of its group", "750:1 644:1", []permission{{0o755, 1}}, 1, 0o640},
		{"to the folder of another group", "750:1 644:2", []permission{{0o750, 2}}, 2, 0o600},
	} {
		p, _ := parsePermissions(map[string]string{ModeHeader: tc.source})
		if got := p.below(tc.folders).in(tc.group); got != tc.want {
			t.Errorf("%s: found %04o, expected %04o", tc.name, got, tc.want)
		}
	}
}

func modeOf(t *testing.T, path ...string) fs.FileMode {
	t.Helper()
	info, err := os.Stat(filepath.Join(path...))
	if err != nil {
		t.Fatal(err)
	}
	return info.Mode() &^ fs.ModeDir
}

func TestHostileModeMakesNoSetuidFile(t *testing.T) {
	for header, want := range map[string][2]fs.FileMode{
		"7755:0 6755:0":             {0o755, 0o755},
		"60000755:-1 64000755:-1":   {0o755, 0o755}, // the bits of fs.FileMode
		"755:0 rwsr-xr-x":           {0o700, 0o600},
		"755:0 7777777777777777:-1": {0o700, 0o600},
		"":                          {0o700, 0o600},
	} {
		d := check(newDirectory(t.TempDir(), nil))
		if _, err := d.Put(t.Context(), Write{Key: "bin/sh", Body: strings.NewReader(""), Header: map[string]string{ModeHeader: header}}); err != nil {
			t.Fatal(err)
		}
		if got := [2]fs.FileMode{modeOf(t, d.root, "bin"), modeOf(t, d.root, "bin/sh")}; got != want {
			t.Errorf("%q: found %v, expected %v", header, got, want)
		}
	}
}

// readerFunc is a body that calls a function when it is read.
type readerFunc func()

func (f readerFunc) Read([]byte) (int, error) {
	f()
	return 0, io.EOF
}

func TestIncompleteFilesArePrivate(t *testing.T) {
	d := check(newDirectory(t.TempDir(), nil))
	header := map[string]string{ModeHeader: "644:-1"}
	u, err := d.StartUpload(t.Context(), "large", header)
	if err != nil {
		t.Fatal(err)
	}
	part, err := d.PutPart(t.Context(), u, Part{Number: 1, Size: 1}, strings.NewReader("x"))
	if err != nil {
		t.Fatal(err)
	}
	var incomplete []string
	look := readerFunc(func() {
		small, _ := filepath.Glob(filepath.Join(d.root, temporary, "*"))
		incomplete = append(small, filepath.Join(d.root, uploads, u.ID, uploadData))
		for _, path := range incomplete {
			if file, folder := modeOf(t, path), modeOf(t, filepath.Dir(path)); file != 0o600 || folder != 0o700 {
				t.Errorf("%s has %v in a folder with %v", path, file, folder)
			}
		}
	})
	if _, err := d.Put(t.Context(), Write{Key: "small", Body: look, Header: header}); err != nil || len(incomplete) != 2 {
		t.Fatalf("found the files %q, %v", incomplete, err)
	}
	if _, err := d.FinishUpload(t.Context(), u, []Part{part}, ""); err != nil {
		t.Fatal(err)
	}
	if small, large := modeOf(t, d.root, "small"), modeOf(t, d.root, "large"); small != 0o644 || large != 0o644 {
		t.Errorf("the complete files have %v and %v", small, large)
	}
}
