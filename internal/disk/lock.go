package disk

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"

	"golang.org/x/sys/unix"

	"github.com/scloudstack/pharos/safeguard/bounded"
	"github.com/scloudstack/pharos/safeguard/safepath"
)

// ErrInUse is the error of Open if another process uses the data folder.
var ErrInUse = errors.New("the data folder is in use")

// lockFile is the name of the locked file, which contains the process ID. It is never replaced or
// deleted, so that two processes can't lock two files of the same name.
const lockFile = "lock"

// lockFolder locks the data folder until the file is closed. If the folder is not writable, it
// locks an existing file. Any error other than ErrInUse means that there is no such file.
func lockFolder(dir string) (*os.File, error) {
	path := filepath.Join(dir, lockFile)
	f, err := safepath.Open(path, os.O_RDWR|os.O_CREATE, 0o600)
	writable := err == nil
	if err != nil {
		var rerr error
		if f, rerr = bounded.Open(path, os.O_RDONLY, 0); rerr != nil {
			return nil, fmt.Errorf("lock the data folder: %w", err)
		}
	}
	if err := unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB); err != nil {
		defer f.Close()
		if !errors.Is(err, unix.EWOULDBLOCK) {
			return nil, fmt.Errorf("lock %s: %w", path, err)
		}
		by := "another process"
		if pid, err := readPID(f); err == nil {
			by = "process " + strconv.Itoa(pid)
		}
		return nil, fmt.Errorf("%w: %s is used by %s; stop it, or start this node with another --data-dir", ErrInUse, dir, by)
	}
	if writable {
		// The ID is only informative: a full disk must not prevent a start.
		if f.Truncate(0) == nil {
			_, _ = f.WriteAt([]byte(strconv.Itoa(os.Getpid())+"\n"), 0)
		}
	}
	return f, nil
}

func readPID(f *os.File) (int, error) {
	b := make([]byte, 32)
	n, _ := f.ReadAt(b, 0)
	return strconv.Atoi(string(bytes.TrimSpace(b[:n])))
}
