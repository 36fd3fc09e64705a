package sandbox

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
)

// Clean removes the folder of a sandbox that was closed, or whose node has died. It returns nil only
// if nothing is left: the mounts and the network end with the last process.
func Clean(folder string) error {
	if text, err := os.ReadFile(filepath.Join(folder, pidFile)); err == nil {
		if pid, _, _ := strings.Cut(string(text), " "); len(text) > 0 && identity(pid) == string(text) {
			return fmt.Errorf("process %s of the sandbox has not ended", pid)
		}
	}
	if os.RemoveAll(folder) != nil {
		if err := errors.Join(walk(folder, open), os.RemoveAll(folder)); err != nil {
			return err
		}
	}
	if _, err := os.Lstat(folder); !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, syscall.ENOTDIR) {
		return errors.Join(fmt.Errorf("%s is left", folder), err)
	}
	return nil
}

func writePID(folder string, pid int) error {
	return os.WriteFile(filepath.Join(folder, pidFile), []byte(identity(fmt.Sprint(pid))), 0o600)
}

// identity returns the number of a process with the time of its start, or "" if it has ended. The
// first process of a PID namespace ends after all others.
func identity(pid string) string {
	stat, _ := os.ReadFile("/proc/" + pid + "/stat")
	const state, threads, started = 0, 17, 19 // fields after the name; see proc_pid_stat(5)
	fields := strings.Fields(string(stat[strings.LastIndexByte(string(stat), ')')+1:]))
	if len(fields) <= started || fields[state] == "Z" && fields[threads] == "1" {
		return ""
	}
	boot, _ := os.ReadFile("/proc/sys/kernel/random/boot_id")
	return pid + " " + fields[started] + " " + string(boot)
}

// Adopt makes this user the owner of all files below a directory. A node with CAP_CHOWN restores
// other owners, which a sandbox does not have.
func Adopt(dir string) error { return walk(dir, adopt) }

func adopt(parent *os.Root, name string, info fs.FileInfo) error {
	if s := info.Sys().(*syscall.Stat_t); int(s.Uid) == os.Getuid() && int(s.Gid) == os.Getgid() {
		return nil
	}
	return parent.Lchown(name, os.Getuid(), os.Getgid())
}

// open lets this user empty a directory.
func open(parent *os.Root, name string, info fs.FileInfo) error {
	if !info.IsDir() {
		return nil
	}
	_ = adopt(parent, name, info) // Chmod fails if it was needed
	return parent.Chmod(name, 0o700)
}

// walk calls visit for a path and all below it, for a directory before it is read. It follows no
// symbolic links, and works at any depth.
func walk(path string, visit func(parent *os.Root, name string, info fs.FileInfo) error) error {
	parent, err := os.OpenRoot(filepath.Dir(path))
	if err != nil {
		return err
	}
	defer parent.Close()
	return walkEntry(parent, filepath.Base(path), visit)
}

func walkEntry(parent *os.Root, name string, visit func(*os.Root, string, fs.FileInfo) error) error {
	info, err := parent.Lstat(name)
	if err == nil {
		err = visit(parent, name, info)
	}
	if err != nil || !info.IsDir() {
		return err
	}
	dir, err := parent.OpenRoot(name)
	if err != nil {
		return err
	}
	defer dir.Close()
	entries, err := fs.ReadDir(dir.FS(), ".")
	for _, e := range entries {
		if err == nil {
			err = walkEntry(dir, e.Name(), visit)
		}
	}
	return err
}
