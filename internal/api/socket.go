package api

import (
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"syscall"
	"time"
)

// SocketName is the name of the socket in the data folder.
const SocketName = "pharos.sock"

const (
	socketMode    = 0o660           // members of its group may connect; their role decides the rest
	maxSocketPath = 107             // bytes, without the final NUL (unix(7))
	staleTimeout  = 2 * time.Second // for a connection to a socket that exists already
)

// SocketPath returns the path of the socket of the node with this data folder.
func SocketPath(dataDir string) string { return filepath.Join(dataDir, SocketName) }

// listenUnix opens the socket. It replaces a socket that a crashed node left, but not a socket that
// is in use.
func listenUnix(path string) (*net.UnixListener, error) {
	if len(path) > maxSocketPath {
		return nil, fmt.Errorf("socket %s: the path has %d characters, expected up to %d: choose a shorter data folder", path, len(path), maxSocketPath)
	}
	if err := removeStaleSocket(path); err != nil {
		return nil, fmt.Errorf("socket %s: %w", path, err)
	}
	l, err := net.ListenUnix("unix", &net.UnixAddr{Name: path, Net: "unix"})
	if err != nil {
		return nil, fmt.Errorf("socket %s: %w", path, err)
	}
	if err := os.Chmod(path, socketMode); err != nil {
		return nil, errors.Join(fmt.Errorf("socket %s: %w", path, err), l.Close())
	}
	return l, nil
}

// removeStaleSocket deletes a socket that is not in use. Only a refused connection proves that;
// any other file stays.
func removeStaleSocket(path string) error {
	info, err := os.Lstat(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	if info.Mode()&fs.ModeSocket == 0 {
		return errors.New("the path exists and is not a socket: move it away")
	}
	c, err := net.DialTimeout("unix", path, staleTimeout)
	if err == nil {
		_ = c.Close()
		return errors.New("another node uses it: stop that node, or give this one its own data folder")
	}
	if !errors.Is(err, syscall.ECONNREFUSED) {
		return fmt.Errorf("can't check whether another node uses it: %w", err)
	}
	return os.Remove(path)
}
