package store

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"
)

const aclAttribute = "system.posix_acl_access"

// The permissions of the records in Folder, such as leases. They have no secrets, and the node must read those of a
// restore that another user runs.
var (
	recordFile   = permission{0o644, noGroup}
	recordFolder = permission{0o755, noGroup}
)

// foldersOf returns the folders of a key from the outside in, without the root.
func foldersOf(key string) []string {
	var folders []string
	for folder := path.Dir(key); folder != "."; folder = path.Dir(folder) {
		folders = append(folders, folder)
	}
	slices.Reverse(folders)
	return folders
}

// folderPermissions returns the permissions of the root and of all folders of a key.
func (d *directory) folderPermissions(key string) ([]permission, error) {
	var all []permission
	for _, folder := range slices.Concat([]string{"."}, foldersOf(key)) {
		folder = filepath.Join(d.root, folder)
		info, err := os.Stat(folder)
		if err != nil {
			return nil, err
		}
		_, noACL := unix.Getxattr(folder, aclAttribute, nil)
		all = append(all, permissionOf(info, noACL == nil))
	}
	return all, nil
}

// readWithMode is read for an object whose header is used. It adds ModeHeader.
func (d *directory) readWithMode(action, key string) (*os.File, Object, error) {
	f, o, err := d.read(action, key)
	if err != nil {
		return nil, Object{}, err
	}
	folders, err := d.folderPermissions(key)
	info, statErr := f.Stat()
	if err = errors.Join(err, statErr); err != nil {
		_ = f.Close()
		return nil, Object{}, d.wrap(action, key, err)
	}
	if o.Header == nil {
		o.Header = map[string]string{}
	}
	o.Header[ModeHeader] = permissions{folders, permissionOf(info, attribute(f, aclAttribute) != nil)}.String()
	return f, o, nil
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

// makeFolders creates the missing folders of a key. The innermost gets the last permission, and so on; the others are
// private. Folders that exist are not changed, because they may belong to an application.
func makeFolders(r *os.Root, key string, wanted []permission, o owner) error {
	folders := foldersOf(key)
	for i, folder := range folders {
		p := privateFolder
		if at := len(wanted) - len(folders) + i; folder+"/" == Folder {
			p = recordFolder
		} else if at >= 0 {
			p = wanted[at]
		}
		if err := makeFolder(r, folder, p, o); err != nil && !errors.Is(err, fs.ErrExist) {
			return err
		}
	}
	return nil
}

func makeFolder(r *os.Root, name string, p permission, o owner) error {
	if err := r.Mkdir(name, privateFolder.mode); err != nil {
		return err
	}
	f, err := r.OpenFile(name, os.O_RDONLY|unix.O_DIRECTORY, 0)
	if err != nil {
		return err
	}
	if names, _ := f.Readdirnames(1); o.user != unchanged && len(names) > 0 { // its owner has put a link in its place
		return errors.Join(fs.ErrExist, f.Close())
	}
	p.mode |= 0o700 // the next files are written there too
	return errors.Join(setPermission(f, p, o), f.Close())
}

// setPermission gives a private file or folder its owner and its final mode, whatever the umask is. If the top folder has
// the group root, a process of root keeps the group of the source.
func setPermission(f *os.File, p permission, o owner) error {
	if o.group == unchanged && os.Geteuid() == 0 {
		o.group = p.group
	}
	if o.user != unchanged || o.group != unchanged {
		_ = f.Chown(o.user, o.group) // after a failure, the mode is that for another group: see package appfolder
	}
	info, err := f.Stat()
	if err != nil {
		return err
	}
	if err := o.setACL(f, info.IsDir()); err != nil {
		return fmt.Errorf("set the ACL: %w", err)
	}
	mode := p.in(permissionOf(info, false).group) | 0o400 // the owner reads it again
	if info.IsDir() {
		mode |= info.Mode() & fs.ModeSetgid // inherited from the folder above
	}
	err = f.Chmod(mode)
	if err == nil || errors.Is(err, unix.EPERM) || errors.Is(err, unix.ENOTSUP) { // a file system without modes
		return nil
	}
	return fmt.Errorf("set the mode: %w", err)
}

// rename gives a complete file its folders, its owner, its mode and its key.
func (d *directory) rename(r *os.Root, f file, key string) error {
	o, err := d.ownerOf(key)
	if err != nil {
		return err
	}
	wanted := o.translate(wantedPermissions(key, f.header))
	folders, err := d.folderPermissions(key)
	if errors.Is(err, fs.ErrNotExist) {
		if err = makeFolders(r, key, wanted.folders, o); err == nil {
			folders, err = d.folderPermissions(key)
		}
	}
	if err == nil {
		err = setPermission(f.File, wanted.below(folders), o)
	}
	if err == nil {
		err = r.Rename(f.name, key)
	}
	if err != nil {
		_ = f.Chmod(privateFile.mode) // an upload can be finished later
	}
	return err
}
