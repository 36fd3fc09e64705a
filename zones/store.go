package zones

import (
	"bufio"
	"cmp"
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// Version is a saved version of a zone.
type Version struct {
	Number  uint64    `json:"number"` // counts the saved versions
	Serial  uint32    `json:"serial"`
	Records int       `json:"records"`
	Digest  [32]byte  `json:"-"`
	Taken   time.Time `json:"taken"` // time at which it was first served
	File    string    `json:"file"`  // file that it was loaded from

	path    string
	read    bool       // the header was read; it sets all fields but Number and path
	refuses [][32]byte // digests of the versions that were rolled back
	copyOf  uint64     // after a rollback, the number of the original; otherwise 0
	before  uint64     // highest number of a version that was served before it
	damaged bool       // the header can't be read
}

// keepVersions is the number of versions of a zone on disk. It does not count the copy made by a
// rollback, which the next version replaces.
const keepVersions = 5

// store keeps versions of zones as master files in one folder, named
// ZONE@NUMBER.zone, with a comment on top:
//
//	; pharos zone version 1
//	; serial 2026112301
//	; records 1204
//	; digest 9f86d0...
//	; taken 2026-11-23T16:41:07Z
//	; file /etc/pharos/shop.example.zone
//	; refuses 60303a...     (after a rollback: digest of a version that was rolled back)
//	; copy 12               (after a rollback: the number of the version that is served again)
//	; before 11             (highest number of the previous version; default: NUMBER - 1)
//
// A version is written to a temporary file, synced and renamed, so it is complete or missing.
type store struct{ dir string }

type header struct {
	Taken   time.Time
	File    string
	Refuses [][32]byte
	rolledBack
}

// rolledBack records the state after a rollback.
type rolledBack struct {
	copyOf, before uint64 // as in Version
}

// pendingVersion is a version to be written.
type pendingVersion struct {
	zone   *Zone
	kept   []Version
	header header
	err    error // reason why it was not saved
}

// fileName escapes a zone's name for use in a file name.
func fileName(zone string) string {
	var b strings.Builder
	for i := range len(zone) {
		switch c := zone[i]; {
		case 'a' <= c && c <= 'z', '0' <= c && c <= '9', c == '-', c == '_', c == '.':
			b.WriteByte(c)
		default:
			fmt.Fprintf(&b, "%%%02x", c)
		}
	}
	return cmp.Or(strings.TrimSuffix(b.String(), "."), "%2e") // the root
}

func (s store) path(zone string, number uint64) string {
	return filepath.Join(s.dir, fmt.Sprintf("%s@%06d.zone", fileName(zone), number))
}

// list returns all versions by fileName, newest first. It does not read their headers, because
// there may be thousands: see Version.head.
func (s store) list() (map[string][]Version, error) {
	entries, err := os.ReadDir(s.dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	found := map[string][]Version{}
	for _, e := range entries {
		zone, number, ok := strings.Cut(strings.TrimSuffix(e.Name(), ".zone"), "@")
		n, nerr := strconv.ParseUint(number, 10, 64)
		if !ok || nerr != nil || !strings.HasSuffix(e.Name(), ".zone") {
			continue
		}
		found[zone] = append(found[zone], Version{Number: n, before: max(n, 1) - 1, path: filepath.Join(s.dir, e.Name())})
	}
	for _, vs := range found {
		slices.SortFunc(vs, func(a, b Version) int { return int(int64(b.Number) - int64(a.Number)) })
	}
	if err != nil {
		err = fmt.Errorf("list kept zone versions: %w", err)
	}
	return found, err
}

// head reads the version's header at its first call, and returns v.
func (v *Version) head() *Version {
	if !v.read {
		v.read = true
		v.readHead()
	}
	return v
}

func (v *Version) readHead() {
	v.damaged = true
	f, err := openFile(v.path)
	if err != nil {
		return
	}
	defer f.Close()
	lines := bufio.NewScanner(f)
	if !lines.Scan() || lines.Text() != "; pharos zone version 1" {
		return
	}
	var digest, refuses [32]byte
	for lines.Scan() && strings.HasPrefix(lines.Text(), "; ") {
		key, value, _ := strings.Cut(lines.Text()[2:], " ")
		var err error
		switch key {
		case "serial":
			var n uint64
			n, err = strconv.ParseUint(value, 10, 32)
			v.Serial = uint32(n)
		case "records":
			v.Records, err = strconv.Atoi(value)
		case "digest":
			_, err = hex.Decode(digest[:], []byte(value[:min(len(value), 64)]))
			v.Digest, v.damaged = digest, len(value) != 64
		case "taken":
			v.Taken, err = time.Parse(time.RFC3339, value)
		case "file":
			v.File, err = strconv.Unquote(value)
		case "refuses":
			_, err = hex.Decode(refuses[:], []byte(value[:min(len(value), 64)]))
			v.refuses = append(v.refuses, refuses)
		case "copy":
			v.copyOf, err = strconv.ParseUint(value, 10, 64)
		case "before":
			v.before, err = strconv.ParseUint(value, 10, 64)
		}
		if err != nil {
			v.damaged = true
			return
		}
	}
}

// holds reports whether the version already has the content that Save would write for l.
func (v *Version) holds(l *Loaded) bool {
	v.head()
	return !v.damaged && v.Digest == l.Zone.digest && len(l.refuses) <= len(v.refuses)
}

// open reads a version and compares it with its digest.
func (s store) open(name string, v *Version, opt Options) (*Zone, error) {
	z, _, err := ParseFile(name, v.path, opt)
	if err != nil {
		return nil, fmt.Errorf("kept version %d of %s: %w", v.Number, name, err)
	}
	if v.head().damaged || z.digest != v.Digest {
		return nil, fmt.Errorf("kept version %d of %s is damaged: its content is not what its digest says", v.Number, name)
	}
	return z, nil
}

// maxSingleSyncs is the highest number of files that are synced individually. For more files, their
// whole file system is synced.
const maxSingleSyncs = 16

// save writes versions and removes those that are too old. It records errors: a full disk must not
// prevent a good zone from being served.
func (s store) save(ctx context.Context, all []*pendingVersion, listErr error) {
	if len(all) == 0 {
		return
	}
	fail := func(v *pendingVersion, err error) {
		if err != nil && v.err == nil {
			v.err = fmt.Errorf("no copy of the zone is kept: %w", err)
		}
	}
	err := cmp.Or(listErr, os.MkdirAll(s.dir, 0o750))
	written := map[*pendingVersion]string{}
	for _, v := range all {
		tmp, err := "", cmp.Or(err, ctx.Err())
		if err == nil {
			tmp, err = s.writeTemporary(v, len(all) <= maxSingleSyncs)
		}
		if err != nil {
			fail(v, err)
			continue
		}
		written[v] = tmp
	}
	dir, err := os.Open(s.dir)
	if err == nil {
		defer dir.Close()
		if len(all) > maxSingleSyncs {
			err = unix.Syncfs(int(dir.Fd()))
		}
	}
	for v, tmp := range written {
		next := uint64(1)
		if len(v.kept) > 0 {
			next = v.kept[0].Number + 1
		}
		err := err
		if err == nil {
			err = os.Rename(tmp, s.path(v.zone.name, next))
		}
		fail(v, err)
		if err != nil {
			os.Remove(tmp)
			continue
		}
		for _, old := range obsolete(v.kept, v.header.rolledBack) {
			if err := os.Remove(old.path); err != nil {
				v.err = fmt.Errorf("an old copy of the zone stays: %w", err)
			}
		}
	}
	if err == nil {
		err = dir.Sync()
	}
	for v := range written {
		fail(v, err)
	}
}

// obsolete returns the saved versions to delete when a new version is written: copies made by
// rollbacks and, unless the new version is such a copy, the versions beyond keepVersions. kept is
// sorted newest first. Versions that a rollback can return to stay longest.
func obsolete(kept []Version, next rolledBack) []Version {
	var line, aside, gone []Version
	limit := next.before
	for _, v := range kept {
		v.head()
		switch {
		case v.copyOf != 0:
			gone = append(gone, v)
		case v.Number <= limit:
			line, limit = append(line, v), v.before
		default:
			aside = append(aside, v)
		}
	}
	if next.copyOf != 0 {
		return gone
	}
	stay := append(line, aside...)
	return append(gone, stay[min(len(stay), keepVersions-1):]...)
}

// writeTemporary writes a version to a temporary file, which list ignores.
func (s store) writeTemporary(v *pendingVersion, sync bool) (tmp string, err error) {
	tmp = filepath.Join(s.dir, fileName(v.zone.name)+".tmp")
	f, err := os.OpenFile(tmp, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return "", err
	}
	z, h := v.zone, v.header
	head := fmt.Appendf(nil, "; pharos zone version 1\n; serial %d\n; records %d\n; digest %x\n; taken %s\n; file %s\n",
		z.serial, z.records, z.digest, h.Taken.UTC().Format(time.RFC3339), strconv.Quote(h.File))
	for _, digest := range h.Refuses {
		head = fmt.Appendf(head, "; refuses %x\n", digest)
	}
	if h.copyOf != 0 {
		head = fmt.Appendf(head, "; copy %d\n", h.copyOf)
	}
	head = fmt.Appendf(head, "; before %d\n", h.before)
	if _, err = f.Write(head); err == nil {
		err = z.write(f, newPacer(Pause))
	}
	if err == nil && sync {
		err = f.Sync()
	}
	if err = cmp.Or(err, f.Close()); err != nil {
		os.Remove(tmp)
		return "", err
	}
	return tmp, nil
}
