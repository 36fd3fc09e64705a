//go:build !race

package replication

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/scloudstack/pharos/backup"
	"github.com/scloudstack/pharos/backup/dblog"
	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/replication/meter"
	"github.com/scloudstack/pharos/replication/objects"
	"github.com/scloudstack/pharos/safeguard/supervise"
)

// agedSource is the method of a job whose source is simulated: no hypervisor or database follows a simulated clock.
type agedSource interface {
	method
	// checkRestore returns an error unless a recovery point has the data that the source had then.
	checkRestore(ctx context.Context, stored storedPoints, p backup.Point) error
}

// advanceClock follows each backup. kopia orders the changes of a recovery point by their times, and a simulated
// clock stands still during work.
func advanceClock() { time.Sleep(time.Second) }

// changing is data of which a tenth changes before each backup, with the checksums of its former states.
type changing struct {
	random *rand.ChaCha8
	data   []byte
	mu     sync.Mutex // guards sums
	sums   []datedSum
}

type datedSum struct {
	since time.Time
	sum   [sha256.Size]byte
}

func newChanging(seed, size int) *changing {
	c := &changing{random: rand.NewChaCha8(sha256.Sum256(fmt.Append(nil, seed, size))), data: make([]byte, size)}
	_, _ = c.random.Read(c.data)
	return c
}

// change returns the range that it has changed.
func (c *changing) change() (offset, length int) {
	length = len(c.data) / 10
	offset = rand.New(c.random).IntN(10) * length
	_, _ = c.random.Read(c.data[offset:][:length])
	c.mu.Lock()
	defer c.mu.Unlock()
	c.sums = append(c.sums, datedSum{time.Now(), sha256.Sum256(c.data)})
	return offset, length
}

func (c *changing) compare(p backup.Point, restored []byte) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, s := range slices.Backward(c.sums) {
		if !s.since.After(p.End) {
			return rejectIf(s.sum != sha256.Sum256(restored), errors.New("found other data than the source had"))
		}
	}
	return errors.New("it is older than the source")
}

// agedFiles is a real folder.
type agedFiles struct {
	pointMethod
	*changing
}

const agedFileSize = 10_000

func (s agedFiles) run(ctx context.Context, j *job, r request, p *meter.Progress) result {
	return s.makeDatedPoint(ctx, &pointRun{request: r, job: j, progress: p}, s)
}

func (s agedFiles) backup(ctx context.Context, r *pointRun) (backup.Point, error) {
	defer advanceClock()
	s.change()
	for i, content := range slices.Collect(slices.Chunk(s.data, agedFileSize)) {
		file := filepath.Join(s.Source.Dir, fmt.Sprintf("%02d/%d", i/10, i%10))
		if former, _ := os.ReadFile(file); !bytes.Equal(former, content) {
			if err := errors.Join(os.MkdirAll(filepath.Dir(file), 0o700), os.WriteFile(file, content, 0o600)); err != nil {
				return backup.Point{}, err
			}
		}
	}
	return s.pointMethod.backup(ctx, r)
}

func (s agedFiles) checkRestore(ctx context.Context, stored storedPoints, p backup.Point) error {
	to := s.Source.Dir + ".restored"
	defer func() { _ = os.RemoveAll(to) }()
	if _, err := stored.Restore(ctx, p, backup.RestoreOptions{To: to}, new(meter.Progress)); err != nil {
		return err
	}
	var all []byte
	files, _ := filepath.Glob(to + "/*/*")
	for _, file := range files {
		content, _ := os.ReadFile(file) // the comparison fails
		all = append(all, content...)
	}
	return s.compare(p, all)
}

// agedMachine has a thin disk with a dirty bitmap.
type agedMachine struct {
	pointMethod
	*changing
	dirty [][2]int64
}

func (s *agedMachine) run(ctx context.Context, j *job, r request, p *meter.Progress) result {
	return s.makeDatedPoint(ctx, &pointRun{request: r, job: j, progress: p}, s)
}

func (s *agedMachine) Size() int64 { return 64 << 20 }

func (s *agedMachine) ReadAt(p []byte, offset int64) (int, error) {
	clear(p)
	copy(p, s.data[min(int(offset), len(s.data)):])
	return len(p), nil
}

func (s *agedMachine) Data(offset, length int64, found func(offset, length int64)) error {
	if rest := int64(len(s.data)) - offset; rest > 0 {
		found(offset, min(length, rest))
	}
	return nil
}

func (s *agedMachine) backup(ctx context.Context, r *pointRun) (backup.Point, error) {
	defer advanceClock()
	points, err := r.points.Points(ctx)
	if err != nil {
		return backup.Point{}, err
	}
	offset, length := s.change()
	s.dirty = append(s.dirty, [2]int64{int64(offset), int64(length)})
	m := backup.Machine{Definition: []byte("<domain/>"), Disks: []backup.Disk{{Name: "vda", Reader: s, Reason: backup.NewDisk}}}
	if len(points) > 0 {
		m.Base, m.Disks[0].Reason = points[backup.Latest(points)], ""
		m.Disks[0].Changed = func(found func(offset, length int64)) error {
			for _, extent := range s.dirty {
				found(extent[0], extent[1])
			}
			return nil
		}
	}
	point, err := r.store(ctx, backup.MachineSource(m))
	if err == nil {
		s.dirty = nil
	}
	return point, err
}

func (s *agedMachine) checkRestore(ctx context.Context, stored storedPoints, p backup.Point) error {
	m, err := stored.OpenMachine(ctx, p)
	if err != nil {
		return err
	}
	defer m.Close()
	data := make([]byte, len(s.data))
	if err := m.Disks["vda"].Read(ctx, data, 0); err != nil {
		return err
	}
	return s.compare(p, data)
}

// agedDatabase writes a piece of its log every pieceInterval. Each position has a known content.
type agedDatabase struct {
	databaseMethod
	*changing
	born time.Time
	// perStream is the number of pieces in a timeline of PostgreSQL, or in a file of MariaDB.
	perStream int
}

const pieceInterval, pieceSize = 20 * time.Minute, 5000

func (s agedDatabase) piece(n int) (dblog.Piece, []byte) {
	from := uint64(n % s.perStream * pieceSize)
	data := make([]byte, pieceSize)
	_, _ = rand.NewChaCha8(sha256.Sum256(fmt.Append(nil, n))).Read(data)
	return dblog.Piece{Stream: fmt.Sprintf("%08d-1", 1+n/s.perStream), From: from, To: from + pieceSize}, data
}

func (s agedDatabase) pieceAt(t time.Time) int { return int(t.Sub(s.born) / pieceInterval) }

func logPosition(stream string, offset uint64) string { return fmt.Sprintf("%s/%016X", stream, offset) }

// stream stores the log until ctx ends. After an outage it catches up.
func (s agedDatabase) stream(ctx context.Context, j *job, to objects.Place) {
	o, _ := s.options(to) // the runs report a missing key
	for n := 0; ; n++ {
		written := s.born.Add(time.Duration(n+1) * pieceInterval)
		piece, _ := s.piece(n)
		for pause := time.Until(written); ; pause = 30 * time.Second {
			if !supervise.Sleep(ctx, pause) {
				return
			} else if s.addPiece(ctx, logAt(o), n) == nil {
				break
			}
		}
		logCopy{job: j}.setPrimary(dblog.Mark{Time: written, Position: logPosition(piece.Stream, piece.To)}, nil)
	}
}

// addPiece stores a piece. If that begins a file of MariaDB, a link leads to it from the end of the former file.
func (s agedDatabase) addPiece(ctx context.Context, log dblog.Log, n int) error {
	piece, data := s.piece(n)
	if n > 0 && piece.From == 0 {
		last, _ := s.piece(n - 1)
		link := dblog.Piece{Stream: last.Stream + "_next", From: last.To, To: last.To + uint64(len(piece.Stream))}
		if err := log.Add(ctx, link, []byte(piece.Stream)); err != nil {
			return err
		}
	}
	return log.Add(ctx, piece, data)
}

func (s agedDatabase) run(ctx context.Context, j *job, r request, p *meter.Progress) result {
	return s.makeBase(ctx, &pointRun{request: r, job: j, progress: p}, s)
}

func (s agedDatabase) backup(ctx context.Context, r *pointRun) (backup.Point, error) {
	defer advanceClock()
	s.change()
	piece, _ := s.piece(s.pieceAt(time.Now()))
	if s.db.Engine == database.MariaDB { // a file is only read from its beginning
		piece.From = 0
	}
	return s.storeBase(ctx, r, &dblog.BaseBackup{Reader: bytes.NewReader(s.data), Position: logPosition(piece.Stream, piece.From), End: piece.To})
}

// checkRestore also reads the log up to the next base backup, or the part that a trimmed base backup keeps.
func (s agedDatabase) checkRestore(ctx context.Context, stored storedPoints, p backup.Point) error {
	var base bytes.Buffer
	if err := errors.Join(stored.CopyFile(ctx, p, BaseName, &base), s.compare(p, base.Bytes())); err != nil {
		return err
	}
	end := p.CompleteAt
	if i := slices.IndexFunc(stored.list, func(o backup.Point) bool { return o.Serial == p.Serial }); i > 0 && !p.Trimmed(stored.list) {
		end = stored.list[i-1].CompleteAt
	} else if i > 0 && time.Since(p.End) < s.Points.Retention.Log {
		return errors.New("its log has expired early")
	}
	var stream, from int
	if _, err := fmt.Sscanf(strings.Replace(p.Position, "/", " ", 1), "%d-1 %X", &stream, &from); err != nil {
		return err
	}
	var read dblog.Piece
	var data []byte
	for n := (stream-1)*s.perStream + from/pieceSize; ; n++ {
		piece, want := s.piece(n)
		if logPosition(piece.Stream, piece.From) >= end {
			return nil
		}
		if read.Stream != piece.Stream || read.To < piece.To {
			var err error
			if read, data, err = readCovering(ctx, logAt(stored.Options()), piece); err != nil {
				return err
			}
		}
		if !bytes.Equal(data[piece.From-read.From:][:pieceSize], want) {
			return fmt.Errorf("found other data in the log at %v", piece)
		}
	}
}

// readCovering reads the first stored piece that has the data of another.
func readCovering(ctx context.Context, log dblog.Log, part dblog.Piece) (dblog.Piece, []byte, error) {
	for p, err := range log.Pieces(ctx, part.Stream, 0) {
		if err != nil {
			return p, nil, err
		}
		if p.From <= part.From && p.To >= part.To {
			data, err := log.Read(ctx, p)
			return p, data, err
		}
	}
	return part, nil, fmt.Errorf("the log lacks %v: %w", part, io.ErrUnexpectedEOF)
}
