package machine

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/safeguard/safepath"
	"github.com/scloudstack/pharos/safeguard/supervise"
)

// workspace is the folder with the socket and the scratch files of one machine's backup job. It exists from before the
// backup changes anything until all of that is undone. Its name is short, because the path of a socket is.
type workspace string

const frozenSuffix = ".frozen"

func workspaceOf(folder, name string) workspace {
	sum := sha256.Sum256([]byte(name))
	return workspace(filepath.Join(folder, fmt.Sprintf("%x", sum[:5])))
}

func (s Source) workspace() workspace { return workspaceOf(s.Folder, s.Name) }

func (w workspace) socket() string               { return string(w) + "/nbd" }
func (w workspace) scratch(device string) string { return string(w) + "/" + device + ".qcow2" }
func (w workspace) frozenMark() string           { return string(w) + frozenSuffix }
func (w workspace) offNote() string              { return string(w) + ".off" }
func (w workspace) tryLock() (*os.File, error)   { return tryLock(string(w)+".lock", os.O_CREATE) }

var errLocked = errors.New("another process has its lock")

// tryLock opens and locks a file. Closing it unlocks it.
func tryLock(path string, flags int) (*os.File, error) {
	f, err := os.OpenFile(path, os.O_RDWR|flags, 0o600)
	if err != nil {
		return nil, err
	}
	if err = unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB); err == nil {
		return f, nil
	}
	if _ = f.Close(); errors.Is(err, unix.EWOULDBLOCK) {
		return nil, errLocked
	}
	return nil, err
}

// lock waits for the backups of the machine to other targets, because it can have only one job.
func (w workspace) lock(ctx context.Context, queued func()) (*os.File, error) {
	parent := filepath.Dir(string(w))
	if err := errors.Join(os.MkdirAll(parent, 0o711), os.Chmod(parent, 0o711)); err != nil {
		return nil, err
	}
	for {
		if f, err := w.tryLock(); !errors.Is(err, errLocked) {
			return f, err
		}
		queued()
		if !supervise.Sleep(ctx, 100*time.Millisecond) {
			return nil, ctx.Err()
		}
	}
}

// QEMUGroup returns the group of the machines' processes, which is that of libvirt unless it sets another one.
func (h *Hypervisor) QEMUGroup() (int, error) {
	c, err := h.hostCapabilities()
	if err != nil {
		return 0, err
	}
	for _, model := range c.Host.SecModel {
		if model.Name == "dac" && len(model.Labels) > 0 {
			_, group, _ := strings.Cut(model.Labels[0].Value, ":") // +UID:+GID
			return strconv.Atoi(group)
		}
	}
	if os.Getuid() != 0 { // only root can reach the session of another user
		return os.Getgid(), nil
	}
	return h.daemonGroup()
}

func (h *Hypervisor) daemonGroup() (group int, err error) {
	raw, err := h.conn.(*net.UnixConn).SyscallConn()
	if err != nil {
		return 0, err
	}
	closed := raw.Control(func(fd uintptr) {
		var peer *unix.Ucred
		if peer, err = unix.GetsockoptUcred(int(fd), unix.SOL_SOCKET, unix.SO_PEERCRED); err == nil {
			group = int(peer.Gid)
		}
	})
	return group, errors.Join(closed, err)
}

// shareFolder creates a folder of this user, and gives it a mode and the group of QEMU.
func (h *Hypervisor) shareFolder(folder string, mode fs.FileMode) error {
	group, err := h.QEMUGroup()
	if err != nil {
		return err
	}
	f, err := safepath.MkdirAll(folder, 0o700)
	if err != nil {
		return err
	}
	defer f.Close()
	if err := unix.Chown(safepath.Name(f), -1, group); err != nil {
		return fmt.Errorf("chown %s: %w: add the user of the node to the group %d of QEMU", folder, err, group)
	}
	if err := unix.Chmod(safepath.Name(f), uint32(mode)); err != nil {
		return fmt.Errorf("chmod %s: %w", folder, err)
	}
	return nil
}

// create makes the folder, in which QEMU creates its socket.
func (w workspace) create(h *Hypervisor) error { return h.shareFolder(string(w), 0o770) }

// freeSpace returns the free bytes in the file system of a folder. They are low below both 2 GiB and a tenth of its size.
func freeSpace(folder string) (free uint64, low bool, err error) {
	var s unix.Statfs_t
	err = unix.Statfs(folder, &s)
	free = s.Bavail * uint64(s.Bsize)
	return free, free < min(2<<30, s.Blocks*uint64(s.Bsize)/10), err
}

// checkSpace returns an error if little space is left. When a scratch file can't grow, the writes of the guest fail.
func (w workspace) checkSpace() error {
	switch free, low, err := freeSpace(string(w)); {
	case err != nil:
		return fmt.Errorf("free space of %s: %w", w, err)
	case low:
		return fmt.Errorf("only %s are free for the scratch files in %s: free space there, or mount a larger file system",
			words.Bytes(float64(free)), filepath.Dir(string(w)))
	}
	return nil
}

// hasJob reports whether the backup job of the machine is that of this workspace.
func (w workspace) hasJob(m Machine) (bool, error) {
	job, err := m.backupJob()
	if err != nil || job == nil {
		return false, err
	}
	hasSocket := job.Pull != nil && job.Pull.Server != nil && job.Pull.Server.UNIX != nil
	return hasSocket && job.Pull.Server.UNIX.Socket == w.socket(), nil
}

// endJob ends the job of this workspace, and never that of another program.
func (w workspace) endJob(ctx context.Context, m Machine) error {
	own, err := w.hasJob(m)
	if own {
		err = m.abortJob()
	}
	for own && err == nil {
		if !supervise.Sleep(ctx, 5*time.Millisecond) {
			return fmt.Errorf("end the backup job: %w", ctx.Err())
		}
		own, err = w.hasJob(m)
	}
	if err != nil {
		return fmt.Errorf("end the backup job: %w", err)
	}
	return nil
}

// thawLeft thaws a guest that a helper may have left frozen, unless that helper is still at work.
func (s Source) thawLeft(ctx context.Context) error {
	mark, err := tryLock(s.workspace().frozenMark(), 0)
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, errLocked) {
		return nil
	}
	if err != nil {
		return err
	}
	defer func() { _ = mark.Close() }()
	ctx, cancel := context.WithTimeout(ctx, agentTimeout)
	defer cancel()
	if _, err := thawGuest(ctx, s.URI, s.Name); err != nil {
		return fmt.Errorf("thaw the guest: %w", err)
	}
	_ = os.Remove(mark.Name()) // the helper may have done that just before it ended
	return nil
}

// undoLeft ends the job and the paused process of an interrupted backup, and removes its files. The caller has the lock.
func (s Source) undoLeft(ctx context.Context) error {
	w := s.workspace()
	if _, err := os.Stat(string(w)); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, cleanUpTime)
	defer cancel()
	err := withMachine(ctx, s.URI, s.Name, func(m Machine) error {
		if err := w.endJob(ctx, m); err != nil {
			return err
		}
		return m.ReleaseFromBackup() // a restart of libvirt forgets autodestroy
	})
	if err != nil && !errors.Is(err, ErrUnknown) {
		return err
	}
	return os.RemoveAll(string(w))
}

// UndoInterrupted undoes the backups in a Source.Folder that a killed node or a restart of libvirt has interrupted.
// It skips those that are running.
func UndoInterrupted(ctx context.Context, uri URI, folder string) error {
	entries, _ := os.ReadDir(folder) // it exists from the first backup on
	var problems []error
	for _, e := range entries {
		base, marked := strings.CutSuffix(e.Name(), frozenSuffix)
		if !marked && !e.IsDir() {
			continue
		}
		w := workspace(filepath.Join(folder, base))
		lock, err := tryLock(string(w)+".lock", 0)
		if err != nil {
			continue // in use, or the folder of another program, such as lost+found
		}
		names, err := listNames(ctx, uri)
		if i := slices.IndexFunc(names, func(name string) bool { return workspaceOf(folder, name) == w }); i >= 0 {
			s := Source{URI: uri, Name: names[i], Folder: folder}
			if err = errors.Join(s.thawLeft(ctx), s.undoLeft(ctx)); err != nil {
				err = fmt.Errorf("machine %s: %w", s.Name, err)
			}
		} else if err == nil {
			err = os.RemoveAll(filepath.Join(folder, e.Name()))
		}
		problems = append(problems, err, lock.Close())
	}
	return errors.Join(problems...)
}

func listNames(ctx context.Context, uri URI) ([]string, error) {
	ctx, cancel := context.WithTimeout(ctx, cleanUpTime)
	defer cancel()
	h, err := Connect(ctx, uri)
	if err != nil {
		return nil, err
	}
	defer h.Close()
	return h.Names()
}

// FrozenSince returns the time from which a backup may have left a guest frozen for too long, or zero.
func FrozenSince(folder, name string) time.Time {
	info, err := os.Stat(workspaceOf(folder, name).frozenMark())
	if err != nil || time.Since(info.ModTime()) < longestFreeze+agentTimeout {
		return time.Time{}
	}
	return info.ModTime()
}
