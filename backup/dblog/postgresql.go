package dblog

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/scloudstack/pharos/database"
)

// Segment is the size of a WAL segment file.
const Segment = 16 << 20

// postgreSQL streams the WAL of a server through a replication slot.
type postgreSQL struct {
	Options
	slot string
}

func newPostgreSQL(o Options) Server {
	valid := func(r rune) rune {
		if r >= 'a' && r <= 'z' || r >= '0' && r <= '9' {
			return r
		}
		return '_'
	}
	return &postgreSQL{o, strings.Map(valid, strings.ToLower("pharos_"+o.Dataset+"_"+o.Target))}
}

// stream is a connection.
type stream struct {
	*postgreSQL
	replication, sql *pgconn.PgConn
	name             string // of the stream in the store

	uploads  uploads
	data     []byte    // received, but not on its way to the store
	stored   uint64    // position up to which the log is stored
	received uint64    // position
	mark     time.Time // all commits before it are below markAt
	markAt   uint64
}

// errBranch is the error of a timeline whose end is stored. The next timeline follows.
var errBranch = errors.New("end of the timeline")

// Stream stores the WAL until ctx ends or an error occurs.
func (p *postgreSQL) Stream(ctx context.Context, started func()) error {
	for afterGap := false; ; {
		err := p.stream(ctx, afterGap, started)
		switch {
		case errors.Is(err, errBranch):
		case errors.Is(err, ErrGap) && p.AfterGap && !afterGap:
			afterGap = true
		default:
			return err
		}
	}
}

func (p *postgreSQL) stream(ctx context.Context, afterGap bool, started func()) error {
	s := &stream{postgreSQL: p}
	defer s.close()
	if err := s.start(ctx, afterGap); err != nil {
		return err
	}
	started()
	return s.run(ctx)
}

func (s *stream) run(ctx context.Context) error {
	defer s.uploads.stop()
	next := time.Now().Add(interval)
	burst := false // a piece was full before its interval had ended, so receiving must not wait for the store
	for {
		if err := s.receive(ctx, next); err != nil {
			if ctx.Err() == nil {
				err = errors.Join(err, s.add(ctx, 0)) // the server may be lost
			}
			return err
		}
		due := !time.Now().Before(next)
		if !due && len(s.data) < largest {
			continue
		}
		most := 0
		if burst = burst || !due; burst {
			most = inFlight
		}
		if err := s.store(ctx, most); err != nil {
			return err
		}
		burst = !due
		if due { // a burst has many full pieces in one interval, which must not postpone the commits after it
			next = next.Add(interval)
		}
		if soon := time.Now().Add(interval / 10); next.Before(soon) { // storing took longer: receive the log that has arrived
			next = soon
		}
	}
}

func (s *stream) close() {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	for _, c := range []*pgconn.PgConn{s.replication, s.sql} {
		if c != nil {
			_ = c.Close(ctx)
		}
	}
}

func (s *stream) connectSQL(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, replies)
	defer cancel()
	cfg, err := database.ParsePostgreSQL(s.DSN)
	if err != nil {
		return err
	}
	s.sql, err = pgconn.ConnectConfig(ctx, cfg)
	return err
}

func (s *stream) connect(ctx context.Context) error {
	if err := s.connectSQL(ctx); err != nil {
		return err
	}
	cfg, err := database.ParsePostgreSQL(s.DSN)
	if err != nil {
		return err
	}
	cfg.RuntimeParams["application_name"], cfg.RuntimeParams["replication"] = s.slot, "true"
	ctx, cancel := context.WithTimeout(ctx, replies)
	defer cancel()
	s.replication, err = pgconn.ConnectConfig(ctx, cfg)
	return err
}

// open connects to the server and checks it. name is the identifier of its database system as it is
// used in the names of streams.
func (s *stream) open(ctx context.Context) (system pglogrepl.IdentifySystemResult, name string, err error) {
	if err := s.connect(ctx); err != nil {
		return system, "", err
	}
	if err := s.check(ctx); err != nil {
		return system, "", err
	}
	if system, err = pglogrepl.IdentifySystem(ctx, s.replication); err != nil {
		return system, "", err
	}
	id, err := strconv.ParseUint(system.SystemID, 10, 64)
	return system, fmt.Sprintf("%016X", id), err
}

// value returns the result of a query with one value.
func (s *stream) value(ctx context.Context, query string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, replies) // the server may be unreachable
	defer cancel()
	rows, err := s.sql.Exec(ctx, query).ReadAll()
	if err != nil {
		return "", err
	}
	if len(rows) != 1 || len(rows[0].Rows) != 1 {
		return "", fmt.Errorf("%s: expected one row", query)
	}
	return string(rows[0].Rows[0][0]), nil
}

// position returns the result of a query for a position in the log.
func (s *stream) position(ctx context.Context, query string) (uint64, error) {
	text, err := s.value(ctx, query)
	if err != nil {
		return 0, err
	}
	at, err := pglogrepl.ParseLSN(text)
	return uint64(at), err
}

// start connects, creates the slot if there is none, and starts at the end of the stored log, or
// after a gap at the beginning of the server's log.
func (s *stream) start(ctx context.Context, afterGap bool) error {
	system, name, err := s.open(ctx)
	if err != nil {
		return err
	}
	name, line, err := s.join(ctx, name, system.Timeline)
	if err != nil {
		return err
	}
	// The store is read before the slot exists: otherwise the slot would retain the log while the store is unreachable.
	timeline, end, err := s.end(ctx, name, line, uint64(system.XLogPos))
	if err != nil && !(afterGap && errors.Is(err, ErrGap)) {
		return err
	}
	if timeline == system.Timeline && end > uint64(system.XLogPos) {
		if err := s.checkNotRolledBack(ctx, name, timeline, end); err != nil {
			return err
		}
	}
	created, err := s.createSlot(ctx)
	if err != nil {
		return err
	}
	// Without the slot, the server may have run with wal_level = minimal. No restore can continue through such a log.
	promoted := len(line) > 1 && end <= line[len(line)-2].end
	if created && !promoted && !s.AfterGap {
		return fmt.Errorf("the replication slot %s was dropped, so it is assumed that %w", s.slot, ErrGap)
	}
	if afterGap {
		timeline = system.Timeline
		if end, err = s.begin(ctx, line); err != nil {
			return err
		}
	}
	s.name, s.stored, s.received = walStream(name, timeline), end, end
	return checkGap(pglogrepl.StartReplication(ctx, s.replication, s.slot, pglogrepl.LSN(end), pglogrepl.StartReplicationOptions{Mode: pglogrepl.PhysicalReplication, Timeline: timeline}))
}

// checkGap adds ErrGap to the error of a server that has deleted the requested log.
func checkGap(err error) error {
	const undefinedFile = "58P01"
	if e := new(pgconn.PgError); errors.As(err, &e) && e.Code == undefinedFile {
		return fmt.Errorf("%w: %w", ErrGap, err)
	}
	return err
}

// end returns the end of the stored log and its timeline, or ErrGap if nothing is stored. If the timeline is stored
// completely, that is the beginning of the next timeline.
func (s *stream) end(ctx context.Context, system string, line []branch, newest uint64) (int32, uint64, error) {
	for i, b := range slices.Backward(line) {
		end, err := s.Log.last(ctx, walStream(system, b.timeline), min(b.end, newest))
		switch {
		case err != nil:
			return 0, 0, err
		case end == 0:
		case end < b.end:
			return b.timeline, end, nil
		default:
			return line[i+1].timeline, b.end &^ (Segment - 1), nil
		}
	}
	return 0, 0, ErrGap
}

// begin returns the first complete segment that the slot retains of the current timeline.
func (s *stream) begin(ctx context.Context, line []branch) (uint64, error) {
	retained, err := s.position(ctx, "SELECT restart_lsn FROM pg_replication_slots WHERE slot_name = '"+s.slot+"'")
	if err != nil {
		return 0, err
	}
	if len(line) > 1 {
		retained = max(retained, line[len(line)-2].end)
	}
	return retained &^ (Segment - 1), nil
}

// receive reads a message, or none until the deadline.
func (s *stream) receive(ctx context.Context, deadline time.Time) error {
	limited, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()
	m, err := s.replication.ReceiveMessage(limited)
	if err != nil {
		if pgconn.Timeout(err) && ctx.Err() == nil {
			return nil
		}
		return err
	}
	switch m := m.(type) {
	case *pgproto3.ErrorResponse: // ReceiveMessage returns no error for it
		return checkGap(pgconn.ErrorResponseToPgError(m))
	case *pgproto3.CopyDone:
		return errors.Join(errBranch, s.store(ctx, 0))
	case *pgproto3.CopyData:
		if m.Data[0] != pglogrepl.XLogDataByteID {
			return nil
		}
		x, err := pglogrepl.ParseXLogData(m.Data[1:])
		if err != nil {
			return err
		}
		if uint64(x.WALStart) != s.received {
			return fmt.Errorf("received WAL at %v, expected %v", x.WALStart, pglogrepl.LSN(s.received))
		}
		s.data = append(s.data, x.WALData...)
		s.received += uint64(len(x.WALData))
	}
	return nil
}

// store stores the received log, and confirms it to the server. It returns when at most so many pieces are on their way.
func (s *stream) store(ctx context.Context, most int) error {
	if err := s.checkSynchronous(ctx); err != nil { // it can be changed at any time
		return err
	}
	if s.mark.IsZero() {
		now := time.Now()
		at, err := s.position(ctx, "SELECT pg_current_wal_flush_lsn()")
		if err != nil {
			return err
		}
		s.mark, s.markAt = now, at
	}
	if err := s.add(ctx, most); err != nil {
		return err
	}
	if s.stored >= s.markAt {
		s.Complete(Mark{s.mark, position(s.name, s.stored)})
		s.mark = time.Time{}
	}
	return s.confirm(ctx)
}

// add sends the received log as a piece. While the store is unreachable, the server retains the log: see LimitLog.
func (s *stream) add(ctx context.Context, most int) error {
	if len(s.data) > 0 {
		s.uploads.add(ctx, s.Log, Piece{Stream: s.name, From: s.received - uint64(len(s.data)), To: s.received}, content{data: s.data})
		s.data = make([]byte, 0, len(s.data))
	}
	last, err := s.uploads.wait(ctx, most, func() error {
		if err := s.checkSynchronous(ctx); err != nil {
			return err
		}
		return s.confirm(ctx)
	})
	s.stored = max(s.stored, last.To)
	return err
}

// confirm sends the server the position up to which its log is stored.
func (s *stream) confirm(ctx context.Context) error {
	return pglogrepl.SendStandbyStatusUpdate(ctx, s.replication, pglogrepl.StandbyStatusUpdate{WALWritePosition: pglogrepl.LSN(s.stored)})
}
