package recovery

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"testing"
	"time"
)

func expectMode(t *testing.T, path string, want fs.FileMode) {
	t.Helper()
	info, err := os.Stat(path)
	if err != nil {
		t.Fatal(err)
	}
	if got := info.Mode() &^ fs.ModeDir; got != want {
		t.Errorf("%s has %v, expected %v", path, got, want)
	}
}

// startRestore passes the top folder and an image to a restore, and returns the function that completes it.
func startRestore(t *testing.T, oneFile bool, to string, top fs.FileMode) (finish func()) {
	t.Helper()
	var p Point
	p.Single = oneFile
	r := &restore{oneFile: p.Single, progress: &counts{}}
	if err := r.open(p, to); err != nil {
		t.Fatal(err)
	}
	image := file{path: "disk.raw", mode: 0o644, size: 1, modified: time.Unix(1, 0), user: os.Getuid(), group: os.Getgid()}
	folder := image
	folder.path, folder.mode = ".", fs.ModeDir|top
	_, errFolder := r.start(folder)
	_, errImage := r.start(image)
	if err := errors.Join(errFolder, errImage, r.write(image, 0, []byte{1})); err != nil {
		t.Fatal(err)
	}
	return func() {
		if err := errors.Join(r.finish(image, false), r.finishFolders(), r.root.Close()); err != nil {
			t.Fatal(err)
		}
	}
}

func TestImageIsPrivateDuringItsRestore(t *testing.T) {
	to := filepath.Join(t.TempDir(), "images")
	finish := startRestore(t, false, to, 0o755)
	expectMode(t, to, 0o700)
	expectMode(t, filepath.Join(to, "disk.raw"+Partial), 0o600)
	finish()
	expectMode(t, to, 0o755)
	expectMode(t, filepath.Join(to, "disk.raw"), 0o644)
}

func TestRestoreOpensNoFolderThatExists(t *testing.T) {
	to := t.TempDir()
	if err := os.Chmod(to, 0o755); err != nil {
		t.Fatal(err)
	}
	finish := startRestore(t, false, to, 0o750)
	expectMode(t, to, 0o750) // before a file has its mode
	finish()

	if err := os.Remove(filepath.Join(to, "disk.raw")); err != nil {
		t.Fatal(err)
	}
	startRestore(t, true, to, 0o755)()
	expectMode(t, to, 0o750)
}

func TestModeWithoutTheOwner(t *testing.T) {
	const program = fs.ModeSetuid | fs.ModeSetgid | 0o750
	if got := withoutOwner(program, true); got != fs.ModeSetgid|0o750 {
		t.Errorf("in its group: found %v", got)
	}
	if got := withoutOwner(program, false); got != 0o700 {
		t.Errorf("in another group: found %v", got)
	}
}
