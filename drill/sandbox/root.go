package sandbox

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/scloudstack/pharos/safeguard/safepath"
)

// Program is the path of this program inside. It is a copy, so that no process there has a handle
// with which it could change the program of the host.
const Program = "/.pharos/pharos"

// emptyLayer is the second layer that an overlay without a writable layer needs.
const emptyLayer = "/.pharos/empty"

// private are the directories whose contents are the sandbox's own.
var private = []string{"/proc", "/sys", "/dev", "/run", "/tmp", "/var/tmp"}

// scratch are the directories in which packages expect writable folders of their own. The sandbox has the folders
// of the host there, without their files.
var scratch = []string{"/var/log", "/var/cache"}

const hostsFile = "/etc/hosts"

// tree builds the root of a sandbox.
//
// A read-only mount would not keep programs from connecting to the Unix sockets in it, or from writing
// to its named pipes. An overlay does, because it has inodes of its own. But it can't be made of a
// directory with mounts below it. So such directories are built in memory, entry by entry, and so
// are the parents of hidden paths. Nothing is covered: a hidden path is left out.
type tree struct {
	root   string
	hidden []string
	split  map[string]bool // directories that are built entry by entry
}

// makeRoot replaces the root of this process.
func (s setup) makeRoot() error {
	t := tree{root: filepath.Join(s.Folder, rootFolder), hidden: slices.Concat(private, scratch, s.Hide, []string{hostsFile, filepath.Dir(s.Folder)})}
	data, tmp := filepath.Join(s.Folder, dataFolder), filepath.Join(s.Folder, tmpFolder)
	for _, step := range []func() error{
		func() error { return mount("", "/", "", unix.MS_REC|unix.MS_PRIVATE, "") },
		t.findSplits,
		func() error { return t.mountNew("tmpfs", "/", 0, "mode=0755") },
		t.copyProgram,
		func() error { return t.mirror("/") },
		func() error { return t.mountProc(s.Root) },
		t.mountDev,
		func() error { return t.mountNew("tmpfs", "/run", unix.MS_NODEV, "mode=0755") },
		func() error { return os.Mkdir(t.root+"/run/lock", 0o755) },
		func() error { return t.mountScratch(filepath.Join(s.Folder, varFolder)) },
		func() error { return errors.Join(t.bind(tmp, "/tmp"), t.bind(tmp, "/var/tmp"), t.bind(data, data)) },
		func() error { return t.show(s.Show) },
		func() error { return t.writeHosts(s.Hosts) },
		func() error { return t.link(s.Links, data) },
		func() error { return readOnly(t.root) },
		t.enter,
	} {
		if err := step(); err != nil {
			return err
		}
	}
	return nil
}

// findSplits finds the directories above mount points and hidden paths.
func (t *tree) findSplits() error {
	mounts, err := safepath.Mounts()
	paths := slices.Clone(t.hidden)
	for _, m := range mounts {
		paths = append(paths, m.Point)
	}
	t.split = map[string]bool{}
	for _, path := range paths {
		for path != "/" && filepath.IsAbs(path) {
			path = filepath.Dir(path)
			t.split[path] = true
		}
	}
	return err
}

func (t *tree) copyProgram() error {
	if err := os.MkdirAll(t.root+emptyLayer, 0o755); err != nil {
		return err
	}
	from, err := os.Open("/proc/self/exe")
	if err != nil {
		return err
	}
	defer from.Close()
	to, err := os.OpenFile(t.root+Program, os.O_WRONLY|os.O_CREATE, 0o755)
	if err != nil {
		return err
	}
	_, err = io.Copy(to, from)
	return errors.Join(err, to.Close())
}

// mirror makes the entries of a directory of the host readable. Entries for which that fails are
// missing or empty, such as file systems that an overlay does not support. Only /usr is essential.
func (t *tree) mirror(dir string) (failed error) {
	entries, _ := os.ReadDir(dir)
	for _, e := range entries {
		path := filepath.Join(dir, e.Name())
		var err error
		switch {
		case slices.Contains(t.hidden, path):
		case e.IsDir() && t.split[path]:
			if err = os.Mkdir(t.root+path, 0o755); err == nil {
				err = t.mirror(path)
			}
		case e.IsDir():
			err = t.overlay(path)
		case e.Type().IsRegular():
			err = t.bindReadOnly(path)
		case e.Type() == fs.ModeSymlink:
			var target string
			if target, err = os.Readlink(path); err == nil {
				err = os.Symlink(target, t.root+path)
			}
		}
		if path == "/usr" || path == "/usr/bin" {
			failed = errors.Join(failed, err)
		}
	}
	return failed
}

func (t *tree) overlay(dir string) error {
	var layers []string // by descriptor, because a path may contain the separators of options
	for _, path := range []string{dir, t.root + emptyLayer} {
		layer, err := openWithoutLinks(path, unix.O_DIRECTORY)
		if err != nil {
			return err
		}
		defer layer.Close()
		layers = append(layers, safepath.Name(layer))
	}
	return t.mountNew("overlay", dir, unix.MS_RDONLY|unix.MS_NODEV, "lowerdir="+strings.Join(layers, ":"))
}

// openWithoutLinks opens a file of the host with O_PATH. A link that has taken its place could lead
// to a hidden path. safepath can't judge that link, because all other users have one number here.
func openWithoutLinks(path string, flag int) (*os.File, error) {
	f, err := os.OpenFile(path, unix.O_PATH|flag, 0)
	if err != nil {
		return nil, err
	}
	if safepath.RealPath(f) != path {
		f.Close()
		return nil, fmt.Errorf("%s: found a symbolic link in the path, expected none", path)
	}
	return f, nil
}

// show adds the files that are missing.
func (t *tree) show(files []string) error {
	for _, path := range files {
		if _, err := os.Lstat(t.root + path); err == nil {
			continue
		}
		if info, err := os.Stat(path); err == nil && info.Mode().IsRegular() { // otherwise its user reports the error
			if err := t.bindReadOnly(path); err != nil {
				return err
			}
		}
	}
	return nil
}

// mountScratch creates the directories of scratch in a folder, and mounts them.
func (t *tree) mountScratch(folder string) (err error) {
	for _, dir := range scratch {
		own := filepath.Join(folder, filepath.Base(dir))
		err = errors.Join(err, t.copyFolders(dir, own, 3), t.bind(own, dir))
	}
	return err
}

// copyFolders creates a directory with the folders of another, down to a depth.
func (t *tree) copyFolders(from, to string, depth int) error {
	err := os.MkdirAll(to, 0o755)
	entries, _ := os.ReadDir(from) // other users' folders stay empty
	for _, e := range entries {
		if path := filepath.Join(from, e.Name()); depth > 0 && e.IsDir() && !slices.Contains(t.hidden, path) {
			err = errors.Join(err, t.copyFolders(path, filepath.Join(to, e.Name()), depth-1))
		}
	}
	return err
}

func (t *tree) writeHosts(hosts map[string]netip.Addr) error {
	var text []byte
	for _, name := range slices.Sorted(maps.Keys(hosts)) {
		text = fmt.Appendf(text, "%s %s\n", hosts[name], name)
	}
	others, _ := os.ReadFile(hostsFile) // the host may have none
	return errors.Join(os.MkdirAll(t.root+"/etc", 0o755), os.WriteFile(t.root+hostsFile, append(text, others...), 0o644))
}

// link creates the symbolic links to restored data. Without one, an application would not use that data.
func (t *tree) link(links map[string]string, data string) error {
	root, err := os.OpenRoot(t.root) // a link of the host that the tree shows must not lead out of it
	if err != nil {
		return err
	}
	defer root.Close()
	for _, path := range slices.Backward(slices.Sorted(maps.Keys(links))) { // none is made through another
		err := root.MkdirAll("."+filepath.Dir(path), 0o755)
		if err == nil {
			err = root.Symlink(filepath.Join(data, links[path]), "."+path)
		}
		if err != nil {
			return fmt.Errorf("can't show the restored data of %s as %s: %w", links[path], path, err)
		}
	}
	return nil
}

// mountProc mounts /proc and /sys, and sets the parameters of the kernel. Only the folders of
// processes stay writable: the kernel lets user 0 of the host change its parameters without capabilities.
func (t *tree) mountProc(root bool) error {
	if err := t.mountNew("proc", "/proc", unix.MS_NODEV|unix.MS_NOEXEC, ""); err != nil {
		return err
	}
	_ = t.mountNew("sysfs", "/sys", unix.MS_RDONLY|unix.MS_NODEV|unix.MS_NOEXEC, "") // containers refuse it; few programs need it
	set := func(name, value string) error { return os.WriteFile(t.root+"/proc/sys/"+name, []byte(value), 0) }
	_ = set("net/ipv6/conf/all/forwarding", "1") // the host may have no IPv6
	err := set("net/ipv4/ip_forward", "1")
	if root { // in a further namespace, that user could mount and change the host's control groups
		err = errors.Join(err, set("user/max_user_namespaces", "0"))
	}
	entries, errList := os.ReadDir(t.root + "/proc")
	for _, e := range entries {
		path := t.root + "/proc/" + e.Name()
		if _, notPID := strconv.Atoi(e.Name()); notPID != nil && e.Type() != fs.ModeSymlink {
			err = errors.Join(err, mount(path, path, "", unix.MS_BIND|unix.MS_REC, ""), readOnly(path))
		}
	}
	return errors.Join(err, errList)
}

func (t *tree) mountDev() error {
	err := errors.Join(
		t.mountNew("tmpfs", "/dev/shm", unix.MS_NODEV, ""),
		t.mountNew("devpts", "/dev/pts", unix.MS_NOEXEC, "newinstance,ptmxmode=0666"),
	)
	for _, name := range []string{"null", "zero", "full", "random", "urandom", "tty"} {
		err = errors.Join(err, t.bindReadOnly("/dev/"+name)) // the device stays writable, its mode does not
	}
	for name, target := range map[string]string{"ptmx": "pts/ptmx", "fd": "/proc/self/fd", "stdin": "fd/0", "stdout": "fd/1", "stderr": "fd/2"} {
		err = errors.Join(err, os.Symlink(target, t.root+"/dev/"+name))
	}
	return err
}

// enter makes the tree the root, and detaches that of the host. See pivot_root(2).
func (t *tree) enter() error {
	err := unix.Chdir(t.root)
	if err == nil {
		err = unix.PivotRoot(".", ".")
	}
	if err == nil {
		err = unix.Unmount(".", unix.MNT_DETACH)
	}
	if err != nil {
		return fmt.Errorf("change the root: %w", err)
	}
	return unix.Chdir("/")
}

// mountNew mounts a new file system at a path of the tree.
func (t *tree) mountNew(kind, path string, flags uintptr, options string) error {
	if err := os.MkdirAll(t.root+path, 0o755); err != nil {
		return err
	}
	if err := unix.Mount(kind, t.root+path, kind, flags|unix.MS_NOSUID, options); err != nil {
		return fmt.Errorf("mount %s at %s: %w", kind, path, err)
	}
	return nil
}

// bind makes a directory of the host writable at a path of the tree.
func (t *tree) bind(dir, path string) error {
	if err := os.MkdirAll(t.root+path, 0o755); err != nil {
		return err
	}
	return mount(dir, t.root+path, "", unix.MS_BIND, "")
}

// bindReadOnly makes a file of the host readable at the same path of the tree.
func (t *tree) bindReadOnly(file string) error {
	from, err := openWithoutLinks(file, 0)
	if err != nil {
		return err
	}
	defer from.Close()
	path := t.root + file
	if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, nil, 0o600)); err != nil {
		return err
	}
	if err := mount(safepath.Name(from), path, "", unix.MS_BIND, ""); err != nil {
		return err
	}
	err = readOnly(path)
	if err != nil {
		_ = unix.Unmount(path, unix.MNT_DETACH) // mirror ignores the error, so the file must not stay writable
	}
	return err
}

func mount(from, to, kind string, flags uintptr, options string) error {
	if err := unix.Mount(from, to, kind, flags, options); err != nil {
		return &fs.PathError{Op: "mount", Path: to, Err: err}
	}
	return nil
}

// readOnly changes one mount. Unlike a remount, it keeps the flags that the host has locked.
func readOnly(path string) error {
	if err := unix.MountSetattr(unix.AT_FDCWD, path, 0, &unix.MountAttr{Attr_set: unix.MOUNT_ATTR_RDONLY | unix.MOUNT_ATTR_NOSUID}); err != nil {
		return &fs.PathError{Op: "make read-only", Path: path, Err: err}
	}
	return nil
}
