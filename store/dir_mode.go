package store

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"strings"

	"golang.org/x/sys/unix"
)

const aclAttribute = "system.posix_acl_access"

// The permissions of Folder and its records, which a process of another user may have written. Most records are
// below a private folder: see isPrivate.
var (
	recordFile   = permission{0o644, noGroup}
	recordFolder = permission{0o755, noGroup}
)

// permissionOfFile returns the permission of an open file or folder.
func permissionOfFile(f *os.File) (permission, error) {
	s, err := statusOf(f)
	return permissionOf(s, attribute(f, aclAttribute) != nil), err
}

// permissions returns those of the root and of the other open folders.
func (w *way) permissions() ([]permission, error) {
	all := make([]permission, len(w.folders))
	for i, f := range w.folders {
		var err error
		all[i], err = permissionOfFile(f.File)
		if err != nil {
			return nil, err
		}
	}
	return all, nil
}

// permissionsOf returns those that a copy of the object at the end of the way may have. The top folder and those above
// it are not copied, so the target has its own ACLs for them.
func (w *way) permissionsOf(o opened) (permissions, error) {
	folders, err := w.permissions()
	if err != nil {
		return permissions{}, err
	}
	_, top := w.top()
	inherited, err := ReadTopACL(w.folders[top].File)
	if err != nil {
		return permissions{}, err
	}
	for i := top + 1; i < len(folders); i++ {
		folders[i], _, err = inherited.permissionOf(w.folders[i].File)
		if err != nil {
			return permissions{}, err
		}
	}
	switch {
	case o.Entry.Mode.IsDir():
		last := len(folders) - 1
		return permissions{folders[:last], folders[last]}, nil
	case o.Entry.IsLink(): // it has no permissions
		return permissions{folders, privateFile}, nil
	}
	own, _, err := inherited.permissionOf(o.file)
	return permissions{folders, own}, err
}

// wantedPermissions returns the permissions for a new object. Without a source that has a mode, it is private.
func wantedPermissions(key string, header map[string]string) permissions {
	if p, valid := parsePermissions(header); valid {
		return p
	}
	if strings.HasPrefix(key, Folder) {
		return permissions{slices.Repeat([]permission{recordFolder}, strings.Count(key, "/")), recordFile}
	}
	return permissions{file: privateFile}
}

// makeFolders completes a way. If the innermost folder is new, it gets the last permission, and so on; the others are
// private. Folders that exist are not changed, because they may belong to an application.
func (w *way) makeFolders(wanted []permission, o owner) error {
	for {
		if err := w.advance(); err != unix.ENOENT {
			return err
		}
		p, key := privateFolder, w.keyOf(len(w.folders))
		at := len(wanted) - len(w.names) + len(w.folders) - 1
		if key == Folder {
			p = recordFolder
		} else if at >= 0 && !isPrivate(key) {
			p = wanted[at]
		}
		err := w.change(func(in folder) error { return makeFolder(in, w.next(), p, o) })
		if err != nil && !errors.Is(err, fs.ErrExist) {
			return err
		}
	}
}

func makeFolder(in folder, name string, p permission, o owner) error {
	if err := unix.Mkdirat(in.fd(), name, uint32(privateFolder.mode)); err != nil {
		return err
	}
	f, err := in.open(name, os.O_RDONLY|unix.O_DIRECTORY)
	if err != nil {
		return err
	}
	defer func() { _ = f.Close() }()
	if names, _ := f.Readdirnames(1); len(names) > 0 && o.user != unchanged { // the application has put another folder in its place
		return fs.ErrExist
	}
	p.mode |= 0o700 // the next files are written there too
	mode, err := takeOwner(f, p, o)
	if err != nil {
		return err
	}
	return setMode(f, mode, o)
}

// takeOwner gives a private file or folder its owner, and returns its final mode. If the top folder has the
// group root, a process of root keeps the group of the source.
func takeOwner(f *os.File, p permission, o owner) (fs.FileMode, error) {
	if o.group == unchanged && os.Geteuid() == 0 {
		o.group = p.group
	}
	if o.user != unchanged || o.group != unchanged {
		_ = f.Chown(o.user, o.group) // after a failure, the mode is that for another group: see package appfolder
	}
	s, err := statusOf(f)
	return p.modeFor(s), err
}

// modeFor returns the mode for an entry with a status.
func (p permission) modeFor(s status) fs.FileMode {
	mode := p.in(s.group) | 0o400 // the owner reads it again
	if s.mode.IsDir() {
		mode |= 0o100 | s.mode&fs.ModeSetgid // that bit is inherited from the folder above
	}
	return mode
}

// setMode gives a private file or folder its ACL and its final mode, whatever the umask is.
func setMode(f *os.File, mode fs.FileMode, o owner) error {
	s, err := statusOf(f)
	if err == nil {
		err = o.setACL(f, s.mode.IsDir())
	}
	if err != nil {
		return fmt.Errorf("set the ACL: %w", err)
	}
	if err := optional(f.Chmod(mode)); err != nil {
		return fmt.Errorf("set the mode: %w", err)
	}
	return nil
}
