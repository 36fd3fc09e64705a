package store

import (
	"crypto/rand"
	"crypto/sha256"
	"fmt"
	"io"
	"io/fs"
	"os"
	"time"

	"golang.org/x/sys/unix"

	"github.com/scloudstack/pharos/safeguard/safepath"
)

// Linux gives links no extended attributes of users. So each link that Pharos writes has a sidecar: a
// file in the folder sidecars that has those attributes, and the key of the link as its content.

// sidecarName depends on the state of the link too, so a new sidecar leaves that of the former link valid.
func sidecarName(key string, link status) string {
	return fmt.Sprintf("%x", sha256.Sum256(fmt.Append(nil, link.size, " ", link.modified, " ", key)))
}

// describeLink returns the object of a link, with its header.
func (d *directory) describeLink(key string, link status) (Object, error) {
	w, err := d.walkTo(sidecars + sidecarName(key, link))
	if err != nil {
		return describeWith(nil, key, link)
	}
	defer w.close()
	sidecar, err := w.last().openFile(w.name, os.O_RDONLY)
	if err != nil { // another program has made the link
		return describeWith(nil, key, link)
	}
	defer func() { _ = sidecar.Close() }()
	return describeWith(sidecar, key, link)
}

// readLink returns the target of a link with its status.
func (f folder) readLink(name string) (target string, s status, err error) {
	link, err := f.open(name, unix.O_PATH)
	if err != nil {
		return "", s, err
	}
	defer func() { _ = link.Close() }()
	if s, err = statusOf(link); err != nil {
		return "", s, err
	}
	if s.mode.Type() != fs.ModeSymlink {
		return "", s, ErrChanged
	}
	text := make([]byte, unix.PathMax)
	n, err := unix.Readlinkat(int(link.Fd()), "", text)
	return string(text[:max(n, 0)]), s, err
}

// placeLink makes the link whose target is the content of a file, at the end of a way. The file becomes its sidecar.
func (w *way) placeLink(f file, o owner) (Object, error) {
	target, err := io.ReadAll(io.NewSectionReader(f, 0, unix.PathMax))
	if err != nil {
		return Object{}, err
	}
	name := rand.Text()
	if err := unix.Symlinkat(string(target), f.folder.fd(), name); err != nil {
		return Object{}, err
	}
	defer func() { _ = f.folder.remove(name) }() // it is gone unless this fails
	link, err := f.folder.prepareLink(name, f.entry.Modified, o)
	if err == nil {
		err = w.storeSidecar(f, link)
	}
	if err != nil {
		return Object{}, err
	}
	err = w.change(func(to folder) error {
		// A link that still belongs to this process would count as that of an operator.
		if link.user == os.Geteuid() {
			if err := setAttribute(to.File, safepath.CopiedLinks, []byte("yes")); err != nil {
				return err
			}
		}
		return unix.Renameat(f.folder.fd(), name, to.fd(), w.name)
	})
	if err != nil {
		return Object{}, err
	}
	return describeWith(f.File, w.key, link)
}

// prepareLink gives a new link its owner and its time, and returns its status.
func (f folder) prepareLink(name string, modified int64, o owner) (status, error) {
	link, err := f.open(name, unix.O_PATH)
	if err != nil {
		return status{}, err
	}
	defer func() { _ = link.Close() }()
	if s, err := statusOf(link); err != nil || s.mode.Type() != fs.ModeSymlink {
		return status{}, ErrChanged // the application owns this folder, and has replaced the link
	}
	_ = unix.Fchownat(int(link.Fd()), "", o.user, o.group, unix.AT_EMPTY_PATH) // as in takeOwner
	if err := optional(unix.UtimesNanoAt(f.fd(), name, modifiedAt(modified), unix.AT_SYMLINK_NOFOLLOW)); err != nil {
		return status{}, err
	}
	return statusOf(link)
}

// storeSidecar makes a file the sidecar of a link at the end of a way.
func (w *way) storeSidecar(f file, link status) error {
	r := f.record
	r.modified, r.former = link.modified, link.modified
	r.given = link.mode.Perm()
	if err := setAttribute(f.File, recordAttribute, []byte(r.String())); err != nil {
		return err
	}
	if err := f.Truncate(0); err != nil {
		return err
	}
	if _, err := f.WriteAt([]byte(w.key), 0); err != nil {
		return err
	}
	to, err := w.makeWayTo(sidecars + sidecarName(w.key, link))
	if err != nil {
		return err
	}
	defer to.close()
	return unix.Renameat(f.folder.fd(), f.name, to.last().fd(), to.name)
}

const (
	sweepEvery = 24 * time.Hour
	sweptFile  = "swept" // in sidecars; it has the time of the last sweep
)

// sweepSidecars removes the sidecars of links that are gone, once a day. After an error, they remain until the next day.
func (d *directory) sweepSidecars() {
	w, err := d.walkTo(sidecars)
	if err != nil {
		return
	}
	defer w.close()
	all := w.last()
	if last, err := all.status(sweptFile); err == nil && time.Since(time.Unix(0, last.modified)).Abs() < sweepEvery {
		return
	}
	names, _ := all.names()
	for _, name := range names {
		if unlock, err := d.lock(); err == nil { // a sidecar is stored before its link
			if !d.hasLink(all, name) {
				_ = all.remove(name)
			}
			unlock()
		}
	}
	if swept, err := all.openFile(sweptFile, os.O_WRONLY|os.O_CREATE); err == nil {
		_ = setTime(swept, time.Now().UnixNano())
		_ = swept.Close()
	}
}

// hasLink reports whether the link of a sidecar may still exist.
func (d *directory) hasLink(all folder, sidecar string) bool {
	key, err := all.readFile(sidecar)
	if err != nil || checkKey(string(key)) != "" {
		return false
	}
	w, err := d.walkTo(string(key))
	if err != nil {
		return !vanished(err)
	}
	defer w.close()
	link, err := w.last().status(w.name)
	if err != nil {
		return !vanished(err)
	}
	return sidecarName(string(key), link) == sidecar
}

// readFile returns the content of a small file.
func (f folder) readFile(name string) ([]byte, error) {
	const most = 1 << 20 // bytes
	file, err := f.openFile(name, os.O_RDONLY)
	if err != nil {
		return nil, err
	}
	defer func() { _ = file.Close() }()
	return io.ReadAll(io.LimitReader(file, most))
}
