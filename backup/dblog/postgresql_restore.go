package dblog

import (
	"archive/tar"
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/user"
	"path"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/jackc/pglogrepl"
	"golang.org/x/sys/unix"

	"github.com/scloudstack/pharos/backup"
	"github.com/scloudstack/pharos/safeguard/bounded"
)

// Restore creates a data directory from a base backup and the log. When the server starts, it recovers all transactions that
// were committed until r.At.
func (p *postgreSQL) Restore(ctx context.Context, r Restore) (Replayed, error) {
	return p.restore(ctx, r, func(dir dataDirectory, w *segments) (err error) {
		live, _ := dir.ReadFile(w.formerName(settingsFile)) // a warning is not worth a failed restore
		w.done.Warnings = append(collationWarnings(live), extensionWarnings(dir, live)...)
		w.done.Unmapped = unmappedOwner(p.serverUser(), w.uid, r.To)
		w.done.Start, err = startCommand(r.To)
		return err
	})
}

// restore calls complete when all files are written, and before a server can start.
func (p *postgreSQL) restore(ctx context.Context, r Restore, complete func(dataDirectory, *segments) error) (done Replayed, err error) {
	if err := p.Log.checkStart(ctx, r.Position); err != nil {
		return done, err
	}
	dir, err := newDataDirectory(r.To, r.Size)
	if err != nil {
		return done, err
	}
	defer dir.close()
	if err := extract(ctx, r.Base, dir.Root); err != nil {
		return done, fmt.Errorf("base backup: %w", err)
	}
	info, err := dir.Stat("backup_label")
	if err != nil {
		return done, err
	}
	owner := info.Sys().(*syscall.Stat_t)
	w := &segments{root: dir.Root, uid: int(owner.Uid), gid: int(owner.Gid), at: r.At, progress: r.Progress}
	w.needs, err = baseRequirements(dir.Root)
	if err != nil {
		return done, fmt.Errorf("base backup: %w", err)
	}
	for _, pattern := range []string{"base/*/*_init", "pg_tblspc/*/*/*/*_init"} {
		files, _ := fs.Glob(dir.FS(), pattern) // the patterns are valid
		w.done.Unlogged = w.done.Unlogged || len(files) > 0
	}
	if err := cmp.Or(w.restore(ctx, p.Log, r.Position), r.blockedBy(w.gap, w.done)); err != nil {
		return done, fmt.Errorf("WAL: %w", err)
	}
	if err := w.configure(); err != nil {
		return done, err
	}
	if err := complete(dir, w); err != nil {
		return done, err
	}
	return w.done, dir.finish()
}

var errNoLog = errors.New("the log that was written during the base backup is missing, so the server could not start: " +
	"try another base backup with --base, or another store with --from")

// checkStart returns an error unless the log at the beginning of a base backup can be read.
func (l Log) checkStart(ctx context.Context, from string) error {
	stored, err := l.Covers(ctx, from, 0)
	if err == nil && !stored {
		return errNoLog
	}
	return err
}

func extract(ctx context.Context, base io.Reader, root *os.Root) error {
	for r := tar.NewReader(base); ; {
		h, err := r.Next()
		if err == io.EOF {
			return nil
		}
		if err == nil {
			err = ctx.Err()
		}
		if err != nil {
			return err
		}
		if path.Clean(h.Name) == controlFile {
			h.Name = unfinished
		}
		mode := fs.FileMode(h.Mode) & fs.ModePerm
		switch h.Typeflag {
		case tar.TypeDir:
			err = root.MkdirAll(h.Name, mode)
		case tar.TypeReg:
			err = write(root, h.Name, mode, r)
		default:
			err = errors.New("expected a file or a folder")
		}
		if err == nil {
			uid, gid := owner(h)
			if err = root.Lchown(h.Name, uid, gid); os.Geteuid() != 0 && errors.Is(err, fs.ErrPermission) {
				err = nil // without CAP_CHOWN, the files belong to the user who restores them
			}
		}
		if err != nil {
			return fmt.Errorf("%s: %w", h.Name, err)
		}
	}
}

// owner returns the IDs that the owner of a file has on this host. Those in the backup are those of the lost host.
func owner(h *tar.Header) (uid, gid int) {
	u, err := user.Lookup(h.Uname)
	if err != nil {
		return h.Uid, h.Gid
	}
	uid, err = strconv.Atoi(u.Uid)
	gid, err2 := strconv.Atoi(u.Gid)
	if errors.Join(err, err2) != nil {
		return h.Uid, h.Gid
	}
	return uid, gid
}

// unmappedOwner returns the warnings about a data directory that has got a number, instead of the user with a name.
func unmappedOwner(name string, uid int, dir string) []string {
	if uid == os.Geteuid() { // without CAP_CHOWN, no other account has got it
		return nil
	}
	return backup.MapOwners(&backup.Accounts{Users: map[string]string{strconv.Itoa(uid): name}}, nil, dir).Warnings
}

func write(root *os.Root, name string, mode fs.FileMode, from io.Reader) error {
	f, err := root.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, mode)
	if err != nil {
		return err
	}
	for n := int64(Segment); n == Segment && err == nil; {
		if n, err = io.Copy(f, io.LimitReader(from, Segment)); n == Segment {
			startWriteback(f)
		}
	}
	return errors.Join(err, f.Close())
}

// startWriteback lets the disk work while the next data is read. Otherwise it would begin at the end of the restore.
func startWriteback(f *os.File) {
	_ = unix.SyncFileRange(int(f.Fd()), 0, 0, unix.SYNC_FILE_RANGE_WRITE) // the final sync reports the errors
}

var startOfBackup = regexp.MustCompile(`START WAL LOCATION: ([0-9A-F]+/[0-9A-F]+) \(file ([0-9A-F]{8})`)

// segments writes WAL into segment files.
type segments struct {
	root     *os.Root
	uid, gid int
	at       time.Time
	progress func(bytes int)
	timeline int32
	next     uint64 // position
	later    bool   // a commit after at was found
	gap      error  // at which the log has ended; nil if that was its end
	done     Replayed
	scanner  scanner
	patches  []patch // of all timelines until now
	needs    requirements
	minimal  uint64 // the position of the record that sets wal_level = minimal, or 0

	start      uint64 // of the base backup
	first      int32  // its timeline
	commitEnd  uint64 // the position behind done.LastCommit
	needed     uint64 // the server must replay the records that begin before it, also without a commit
	consistent bool   // the log has the end of the base backup
}

// restore writes the log from the start of the backup to its end, or to the first commit after the time to restore.
func (s *segments) restore(ctx context.Context, log Log, from string) error {
	label, err := s.root.ReadFile("backup_label")
	if err != nil {
		return err
	}
	m := startOfBackup.FindSubmatch(label)
	if m == nil {
		return errors.New("backup_label has no START WAL LOCATION")
	}
	start, err := pglogrepl.ParseLSN(string(m[1]))
	if err != nil {
		return err
	}
	timeline, err := strconv.ParseInt(string(m[2]), 16, 32)
	if err != nil {
		return err
	}
	system, _, _ := strings.Cut(from, "-")
	histories, err := log.histories(ctx, system)
	if err != nil {
		return err
	}
	if err := s.writeHistories(system, histories); err != nil {
		return err
	}
	line, err := log.branches(ctx, system, int32(timeline), uint64(start), s.at, histories)
	if err != nil {
		return err
	}
	s.next, s.start, s.first = uint64(start), uint64(start), int32(timeline)
	for _, b := range line {
		if err := s.branch(ctx, log, system, b); err != nil {
			return err
		}
		if err := s.applyPatches(); err != nil {
			return err
		}
		if s.later || s.next < b.end {
			break
		}
		const longestPageHeader = 40
		s.needed = max(s.needed, b.end+longestPageHeader+1) // the first record of the next timeline
	}
	if !s.consistent && s.later {
		return errors.New("the base backup ended after that time, by the clock of the server: name an earlier base backup with --base")
	}
	if !s.consistent && errors.Is(s.gap, backup.ErrDamaged) {
		return s.gap
	}
	if !s.consistent {
		return errNoLog
	}
	s.done.End.Position, s.done.Reached = position(walStream(system, s.timeline), s.next), s.later
	if s.at.IsZero() || s.gap != nil {
		return nil
	}
	return s.lookBeyond(ctx, log, system, histories)
}

// lookBeyond adds the later timelines to the result that were not needed, because they have no commit until the time to
// restore.
func (s *segments) lookBeyond(ctx context.Context, log Log, system string, all []history) error {
	for _, h := range all {
		line, err := parseHistory(h.text, h.timeline)
		if err != nil || s.done.Reached {
			return err
		}
		parent := line[max(0, len(line)-2)]
		if h.timeline <= s.timeline || s.done.End.Position < max(position(walStream(system, parent.timeline), parent.end), h.Before.Position) {
			continue
		}
		s.done.Reached = !s.at.After(h.Before.Time)
		if s.done.Reached { // the abandoned timeline was read to its end
			break
		}
		stream := walStream(system, h.timeline)
		first, end, err := log.firstCommit(ctx, stream, parent.end, h.Before.Time)
		if err != nil {
			return err
		}
		s.done.Reached = first.After(s.at)
		if first.IsZero() {
			s.done.End.Position = position(stream, end)
		}
	}
	return nil
}

// branch writes the log of a timeline. The segment in which the timeline begins also has the end of the former timeline.
func (s *segments) branch(ctx context.Context, log Log, system string, b branch) error {
	s.timeline, s.next = b.timeline, s.next&^(Segment-1)
	s.scanner = scanner{next: s.next, each: s.note}
	scanned := s.next
	found := func(end uint64, t time.Time) {
		if s.minimal == 0 {
			s.done.End.Time, s.later = t, s.later || !s.at.IsZero() && t.After(s.at)
		}
		if whole := end <= (scanned+7)&^7; whole && s.minimal == 0 && !s.later {
			s.done.LastCommit, s.commitEnd = t, end
		}
	}
	for c, err := range log.data(ctx, walStream(system, b.timeline), s.next) {
		if isGap(err) { // a later base backup continues there
			s.gap = err
			break
		}
		if err != nil {
			return err
		}
		data := c.data[:min(uint64(len(c.data)), b.end-s.next)]
		s.progress(len(data))
		scanned += uint64(len(data))
		s.scanner.scan(data, found)
		if err := s.write(data); err != nil {
			return err
		}
		if s.later || s.minimal != 0 || s.next == b.end {
			break
		}
	}
	s.scanner.finish(found)
	if s.minimal != 0 { // the server would refuse to start; a record with the length 0 ends its log
		s.scanner.patches = append(s.scanner.patches, patch{s.minimal, 0})
		s.next, s.gap = s.minimal, ErrMissing
	}
	return nil
}

// note looks for the end of the base backup, for settings and for unlogged tables in a record.
func (s *segments) note(record []byte) {
	const backupEnd, createFile, initFork = 0x50, 0x10, 3
	if replayed := s.scanner.start >= s.start && !s.later && s.minimal == 0; replayed {
		if setsMinimalLevel(record) {
			s.minimal = s.scanner.start
		}
		if data := dataOf(record, storageManager, createFile); len(data) >= 16 && data[12] == initFork {
			s.done.Unlogged = true
		}
	}
	if data := dataOf(record, xlogManager, backupEnd); len(data) >= 8 && binary.LittleEndian.Uint64(data) == s.start {
		s.consistent, s.needed = !s.later, max(s.needed, s.scanner.start+1)
	}
	s.needs.addRecord(record)
}

// segmentName returns the file of the current timeline with a position.
func (s *segments) segmentName(position uint64) string {
	return fmt.Sprintf("pg_wal/%08X%08X%08X", s.timeline, position>>32, uint32(position)/Segment)
}

func (s *segments) write(data []byte) error {
	for len(data) > 0 {
		n := min(uint64(len(data)), Segment-s.next%Segment)
		f, err := s.root.OpenFile(s.segmentName(s.next), os.O_WRONLY|os.O_CREATE, 0o600)
		if err != nil {
			return err
		}
		if _, err = f.WriteAt(data[:n], int64(s.next%Segment)); (s.next+n)%Segment == 0 {
			startWriteback(f)
		}
		if err := errors.Join(err, f.Truncate(Segment), f.Chown(s.uid, s.gid), f.Close()); err != nil {
			return err
		}
		data, s.next = data[n:], s.next+n
	}
	return nil
}

// writeHistories writes the history files of all timelines, so that the server begins a timeline with a new number. It looks
// for the first number without a file. It copies the file of the former timeline into the new one, with the comment that
// identifies this restore: two restores to the same time would have the same history otherwise.
func (s *segments) writeHistories(system string, all []history) error {
	comment := restoreComment(system)
	texts := map[int32][]byte{}
	last := int32(1)
	for _, h := range all {
		texts[h.timeline], last = h.text, h.timeline
	}
	for i := int32(1); i <= last; i++ {
		name := fmt.Sprintf("pg_wal/%08X.history", i)
		if err := errors.Join(s.root.WriteFile(name, append(texts[i], comment...), 0o600), s.root.Chown(name, s.uid, s.gid)); err != nil {
			return err
		}
	}
	return nil
}

// startCommand returns the command that starts a restored PostgreSQL server on Debian, beside a server on the default port.
func startCommand(dir string) (string, error) {
	dir, err := filepath.Abs(dir)
	if err != nil {
		return "", err
	}
	text, err := bounded.ReadFile(filepath.Join(dir, "PG_VERSION"), 1<<10)
	if err != nil {
		return "", err
	}
	version, err := strconv.Atoi(string(bytes.TrimSpace(text))) // it comes from the backup, and root runs the command
	if err != nil {
		return "", fmt.Errorf("PG_VERSION: found %q, expected a number", text)
	}
	if !plainPath.MatchString(dir) {
		dir = "'" + strings.ReplaceAll(dir, "'", `'\''`) + "'"
	}
	return fmt.Sprintf(`sudo -u postgres /usr/lib/postgresql/%d/bin/pg_ctl -D %s -l %[2]s/restore.log -o "-p 5433" start`, version, dir), nil
}
