package bounded

import (
	"fmt"
	"io/fs"
	"os"

	"golang.org/x/sys/unix"
)

// ReadSecret is ReadFile for a file with a key, a password or a token. It also refuses a file that
// other users than its owner and its group can read, or that its group can write. The group may read
// it, because the credentials of systemd have mode 0440. Errors never contain a part of the file.
func ReadSecret(path string, size int) ([]byte, error) {
	f, err := Open(path, os.O_RDONLY, 0)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return nil, err
	}
	if perm := info.Mode().Perm(); !isPrivate(perm, mountOf(f)) {
		return nil, fmt.Errorf("%s: found mode %04o, expected 0640 or stricter: others must not read or write it: run chmod g-wx,o= %[1]s", path, perm)
	}
	return readAll(f, size)
}

// mount describes the file system of a file. It is zero if that is not known.
type mount struct {
	inMemory, readOnly bool
	isRun              bool // it is that of /run, which all users of a host share
}

func mountOf(f *os.File) mount {
	var system unix.Statfs_t
	var file, run unix.Stat_t
	if unix.Fstatfs(int(f.Fd()), &system) != nil || unix.Fstat(int(f.Fd()), &file) != nil {
		return mount{}
	}
	return mount{
		inMemory: system.Type == unix.TMPFS_MAGIC,
		readOnly: system.Flags&unix.ST_RDONLY != 0,
		isRun:    unix.Stat("/run", &run) == nil && run.Dev == file.Dev,
	}
}

// isPrivate reports whether a secret may have this mode. Kubernetes and Docker Swarm give secrets
// the mode 0644 or 0444, on a read-only tmpfs that only the container has. /run does not count:
// ProtectSystem=strict of systemd makes it read-only too.
func isPrivate(perm fs.FileMode, m mount) bool {
	if m.inMemory && m.readOnly && !m.isRun {
		return perm&0o022 == 0
	}
	return perm&0o037 == 0
}
