package store

import (
	"errors"
	"io/fs"
	"os"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/scloudstack/pharos/safeguard/safepath"
)

// A directory is often the folder of an application, which a web server publishes. The records in Folder name
// files, and the name of an upload can be its only protection. The trash has the deleted files themselves.

// isPrivate reports whether a key is that of a subfolder of Folder that only its owner may enter.
func isPrivate(key string) bool {
	name, inFolder := strings.CutPrefix(key, Folder)
	return inFolder && strings.Count(name, "/") == 1 && key != Runs && key != Restores
}

// Protect closes the private subfolders of Folder in the directory at root again. Earlier builds have left them
// open, and chmod -R opens them. If an application uses the directory, Protect also takes back those that chown -R
// has given to the owner of root. Elsewhere, that owner is a node, and may be another one than the caller.
func Protect(root string, ofApplication bool) error {
	d, err := newDirectory(root, nil)
	if err != nil {
		return err
	}
	w, err := d.walkTo(Folder)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return d.wrap("protect", Folder, err)
	}
	defer w.close()
	top, errTop := statusOf(w.folders[0].File)
	names, errNames := w.last().names()
	if err := errors.Join(errTop, errNames); err != nil {
		return d.wrap("protect", Folder, err)
	}
	application := unchanged
	if ofApplication {
		application = top.user
	}
	for _, name := range names {
		if key := Folder + name + "/"; isPrivate(key) {
			err = errors.Join(err, d.wrap("protect", key, w.last().makePrivate(name, application)))
		}
	}
	return err
}

// makePrivate closes a subfolder to all but its owner, and takes it back from the user of an application.
func (f folder) makePrivate(name string, application int) error {
	sub, err := f.sub(name)
	if err == unix.ENOTDIR || err == unix.ENOENT {
		return nil
	}
	if err != nil {
		return err
	}
	defer func() { _ = sub.Close() }()
	s, err := statusOf(sub.File)
	if err != nil {
		return err
	}
	givenAway := s.user == application && s.user != 0 && s.user != os.Geteuid()
	takesBack := givenAway && CanGiveAway()
	if takesBack {
		err = unix.Fchownat(sub.fd(), "", os.Geteuid(), unchanged, unix.AT_EMPTY_PATH)
	}
	isOpen := s.mode.Perm()&^privateFolder.mode != 0
	if isOpen || takesBack { // until the change of the owner, the application could still change the mode
		err = errors.Join(err, optional(os.Chmod(safepath.Name(sub.File), privateFolder.mode)))
	}
	return err
}
