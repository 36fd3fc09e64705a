package dblog

import (
	"archive/tar"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/scloudstack/pharos/safeguard/supervise"
)

// settingsFile is added to each base backup, because Debian keeps the configuration outside of the data directory.
const settingsFile = "pharos-settings.conf"

// settingsQuery returns the lines of settingsFile. The server hides paths and secrets from the user for backups.
const settingsQuery = `SELECT coalesce(string_agg(format(E'%s = \'%s\'\n', name, replace(replace(setting, E'\\', E'\\\\'), '''', '''''')), '' ORDER BY name), '')
FROM pg_settings WHERE source IN ('configuration file', 'command line') AND setting <> '(disabled)'`

// StartBaseBackup starts a base backup. The slot retains the log that it needs.
//
// It uses the replication protocol, because pg_basebackup can't write a server with tablespaces to a pipe.
func (p *postgreSQL) StartBaseBackup(ctx context.Context) (*BaseBackup, error) {
	s := &stream{postgreSQL: p}
	system, name, err := s.open(ctx)
	if err == nil {
		name, err = s.awaitJoin(ctx, name, system.Timeline)
	}
	if err == nil {
		_, err = s.createSlot(ctx)
	}
	var settings string
	if err == nil {
		settings, err = s.value(ctx, settingsQuery)
	}
	var begin pglogrepl.LSN
	if err == nil {
		settings += s.extensionsLine(ctx)
		settings += s.collationsLine(ctx) // it must be the last line
		begin, err = requestBase(ctx, s.replication)
	}
	if err != nil {
		s.close()
		return nil, err
	}
	r, w := io.Pipe()
	b := &BaseBackup{Reader: r, Position: position(walStream(name, system.Timeline), uint64(begin)&^(Segment-1))}
	b.Version = firstNumber.FindString(s.replication.ParameterStatus("server_version"))
	ctx, cancel := context.WithCancel(ctx)
	task, ctx := supervise.WithContext(ctx)
	task.Go(func() (err error) {
		defer s.close()
		err = errors.New("internal error") // after a panic
		defer func() { w.CloseWithError(err) }()
		b.End, err = copyBase(ctx, s.replication, settings, w)
		if err != nil {
			return fmt.Errorf("base backup: %w", err)
		}
		return nil
	})
	b.stop = func() {
		cancel()
		_ = r.Close()
		_ = task.Wait() // Read has returned the error
	}
	return b, nil
}

// requestBase starts a base backup, and returns the position from which a restore needs the log. The server begins a new
// segment for it, so the backup does not depend on log that a store has lost.
func requestBase(ctx context.Context, c *pgconn.PgConn) (pglogrepl.LSN, error) {
	// With WAIT, an archive_command that fails would hold up the backup forever.
	c.Frontend().Send(&pgproto3.Query{String: "BASE_BACKUP (LABEL 'pharos', CHECKPOINT 'fast', WAIT false)"})
	err := c.Frontend().Flush()
	for err == nil {
		var m pgproto3.BackendMessage
		m, err = c.ReceiveMessage(ctx)
		switch m := m.(type) {
		case *pgproto3.ErrorResponse:
			err = pgconn.ErrorResponseToPgError(m)
		case *pgproto3.DataRow:
			if len(m.Values) > 0 {
				return pglogrepl.ParseLSN(string(m.Values[0]))
			}
		}
	}
	return 0, fmt.Errorf("base backup: %w", err)
}

// copyBase writes a base backup as one tar archive, with each tablespace in pg_tblspc/OID. It returns the position up to which
// a restore needs the log.
func copyBase(ctx context.Context, c *pgconn.PgConn, settings string, to io.Writer) (uint64, error) {
	from, w := &archives{ctx: ctx, conn: c}, tar.NewWriter(to)
	for {
		if _, err := io.Copy(io.Discard, from); err != nil { // the messages before the next archive
			return 0, err
		}
		if from.done {
			break
		}
		folder := ""
		if from.next != "base.tar" {
			folder = "pg_tblspc/" + strings.TrimSuffix(from.next, ".tar") + "/"
		}
		from.next = ""
		if err := appendArchive(w, tar.NewReader(from), folder); err != nil {
			return 0, err
		}
	}
	end, err := pglogrepl.ParseLSN(from.lastValue)
	if err != nil {
		return 0, err
	}
	if err := w.WriteHeader(&tar.Header{Name: settingsFile, Mode: 0o600, Size: int64(len(settings)), Uname: "postgres", ModTime: time.Now()}); err != nil {
		return 0, err
	}
	_, err = io.WriteString(w, settings)
	return uint64(end), errors.Join(err, w.Close())
}

// appendArchive copies the entries of an archive into a folder of another archive.
func appendArchive(w *tar.Writer, r *tar.Reader, folder string) error {
	buffer := make([]byte, 128<<10)
	for first := true; ; first = false {
		h, err := r.Next()
		if err == io.EOF {
			return nil
		}
		if err != nil {
			return err
		}
		if h.Typeflag == tar.TypeSymlink { // to the live directory of a tablespace
			continue
		}
		if first && folder != "" {
			own := *h // with its owner
			own.Name, own.Typeflag, own.Mode, own.Size = folder, tar.TypeDir, 0o700, 0
			if err := w.WriteHeader(&own); err != nil {
				return err
			}
		}
		h.Name, h.Format = folder+h.Name, tar.FormatUnknown
		if err := w.WriteHeader(h); err != nil {
			return err
		}
		if _, err := io.CopyBuffer(w, r, buffer); err != nil {
			return err
		}
	}
}

// archives reads the reply to BASE_BACKUP: see "Streaming Replication Protocol" in the manual of PostgreSQL.
type archives struct {
	ctx       context.Context
	conn      *pgconn.PgConn
	data      []byte // received, but not read
	next      string // the name of the next archive; Read returns io.EOF until it is reset
	lastValue string // the first column of the last row; finally, the end of the backup in the log
	done      bool   // the server has completed the backup
}

func (a *archives) Read(p []byte) (int, error) {
	for len(a.data) == 0 {
		if a.done || a.next != "" {
			return 0, io.EOF
		}
		m, err := a.conn.ReceiveMessage(a.ctx)
		if err != nil {
			return 0, err
		}
		switch m := m.(type) {
		case *pgproto3.ErrorResponse:
			return 0, pgconn.ErrorResponseToPgError(m)
		case *pgproto3.ReadyForQuery:
			a.done = true
		case *pgproto3.DataRow:
			if len(m.Values) > 0 {
				a.lastValue = string(m.Values[0])
			}
		case *pgproto3.CopyData:
			if data, is := bytes.CutPrefix(m.Data, []byte("d")); is {
				a.data = data
			} else if names, is := bytes.CutPrefix(m.Data, []byte("n")); is {
				a.next, _, _ = strings.Cut(string(names), "\x00")
			}
		}
	}
	n := copy(p, a.data)
	a.data = a.data[n:]
	return n, nil
}

// createSlot creates the slot if there is none, or if the server has invalidated it because of max_slot_wal_keep_size.
func (s *stream) createSlot(ctx context.Context) (created bool, err error) {
	const duplicate = "42710"
	invalid, err := s.value(ctx, "SELECT count(*) FROM pg_replication_slots WHERE restart_lsn IS NULL AND slot_name = '"+s.slot+"'")
	if err == nil && invalid != "0" {
		err = s.drop(ctx)
	}
	if err != nil {
		return false, err
	}
	_, err = pglogrepl.CreateReplicationSlot(ctx, s.replication, s.slot, "", pglogrepl.CreateReplicationSlotOptions{Mode: pglogrepl.PhysicalReplication, SnapshotAction: "RESERVE_WAL"})
	if known := new(pgconn.PgError); errors.As(err, &known) && known.Code == duplicate {
		return false, nil
	}
	return err == nil, err
}
