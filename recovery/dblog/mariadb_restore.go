package dblog

import (
	"bytes"
	"context"
	"database/sql"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/scloudstack/pharos/database"
)

// Restore loads a dump into an empty server, and replays all transactions of the log that began before r.At. Times in the
// log have a resolution of one second.
func (m *mariaDB) Restore(ctx context.Context, r Restore) (done Replayed, err error) {
	dsn, err := database.ReadDSN(r.To)
	if err != nil {
		return done, err
	}
	empty := &mariaDB{Options{DSN: dsn, Log: m.Log}}
	err = empty.load(ctx, r, &done)
	return done, err
}

func (m *mariaDB) load(ctx context.Context, r Restore, done *Replayed) error {
	client, err := m.open()
	if err != nil {
		return err
	}
	defer func() { _ = client.Close() }()
	client.SetMaxIdleConns(0) // a restore can take hours
	names, err := databases(ctx, client)
	if err != nil {
		return err
	}
	if len(names) > 0 {
		return fmt.Errorf("the server has the databases %s: expected an empty one", strings.Join(names, ", "))
	}
	dump, _, offset, err := startOfDump(r.Base)
	if err != nil {
		return err
	}
	limit, err := limitPackets(ctx, client, largestPacket)
	if err != nil {
		return err
	}
	defer func() { _, _ = limitPackets(context.WithoutCancel(ctx), client, limit) }()
	cmd, err := m.loadCommand(ctx)
	if err != nil {
		return err
	}
	in, err := cmd.StdinPipe()
	if err != nil {
		return err
	}
	var messages bytes.Buffer
	cmd.Stderr = &messages
	if err := cmd.Start(); err != nil {
		return fmt.Errorf("mariadb: %w: install the package mariadb-client", err)
	}
	// The transactions have the numbers of the former server, which this server may have used for others.
	_, err = io.WriteString(in, "SET SESSION sql_log_bin = 0;\n")
	if err == nil {
		_, err = io.Copy(in, dump)
	}
	if err == nil {
		*done, err = m.replay(ctx, in, r, offset)
	}
	err = errors.Join(err, in.Close())
	if failed := cmd.Wait(); failed != nil { // it is the cause of the others
		return fmt.Errorf("mariadb: %w: %s", failed, strings.TrimSpace(messages.String()))
	}
	return err
}

// loadCommand returns the program that executes the SQL of a restore.
func (m *mariaDB) loadCommand(ctx context.Context) (*exec.Cmd, error) {
	return m.command(ctx, "mariadb", "--binary-mode", maxAllowedPacket)
}

// limitPackets sets the limit of new connections to the server, and returns the former limit.
func limitPackets(ctx context.Context, client *sql.DB, limit int) (before int, err error) {
	if err := client.QueryRowContext(ctx, "SELECT @@GLOBAL.max_allowed_packet").Scan(&before); err != nil {
		return 0, err
	}
	if _, err := client.ExecContext(ctx, fmt.Sprint("SET GLOBAL max_allowed_packet = ", limit)); err != nil {
		return 0, fmt.Errorf("change max_allowed_packet: %w", err)
	}
	return before, nil
}

// replay writes the transactions of the log as SQL, file by file. It begins at an offset in the first file.
func (m *mariaDB) replay(ctx context.Context, to io.Writer, r Restore, offset uint64) (done Replayed, err error) {
	folder, err := os.MkdirTemp("", "pharos-restore-")
	if err != nil {
		return done, err
	}
	defer func() { _ = os.RemoveAll(folder) }()
	path, at := filepath.Join(folder, "binlog"), r.At
	stream, _, _ := strings.Cut(r.Position, "/")
	for stream != "" {
		stored, err := m.fetch(ctx, stream, path, r.Progress)
		if err != nil {
			return done, fmt.Errorf("%s: %w", stream, err)
		}
		size, latest, err := truncate(path)
		if err == nil && size > offset {
			err = convert(ctx, path, offset, at, to)
		}
		if err != nil {
			return done, fmt.Errorf("%s: %w", stream, err)
		}
		if done.End.Position = position(stream, stored); latest.After(done.End.Time) {
			done.End.Time = latest
		}
		done.Reached = !at.IsZero() && done.End.Time.Unix() >= at.Unix()
		if stream, err = m.successor(ctx, stream, stored); err != nil {
			return done, err
		}
		if created, err := strconv.ParseInt(stream[:min(8, len(stream))], 16, 64); err == nil && !at.IsZero() && created > at.Unix() {
			done.Reached = true
			break
		}
		offset = 0
	}
	return done, nil
}

// fetch writes a file of the log, and returns its size.
func (m *mariaDB) fetch(ctx context.Context, stream, path string, progress func(bytes int)) (size uint64, err error) {
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	for data, err := range m.Log.data(ctx, stream, 0) {
		if err != nil {
			return 0, err
		}
		if _, err := f.Write(data); err != nil {
			return 0, err
		}
		size += uint64(len(data))
		progress(len(data))
	}
	return size, nil
}

// successor returns the stream of the next file, or "" unless a file is known to end at this size.
func (m *mariaDB) successor(ctx context.Context, stream string, size uint64) (string, error) {
	for p, err := range m.Log.Pieces(ctx, linkStream(stream), size) {
		if err != nil || p.From != size {
			return "", err
		}
		next, err := m.Log.Read(ctx, p)
		return string(next), err
	}
	return "", nil
}

// convert writes the transactions of a file as SQL.
func convert(ctx context.Context, path string, offset uint64, at time.Time, to io.Writer) error {
	args := []string{"--no-defaults"}
	if offset > 0 {
		args = append(args, fmt.Sprint("--start-position=", offset))
	}
	if !at.IsZero() {
		args = append(args, "--stop-datetime="+at.UTC().Format(time.DateTime))
	}
	cmd := exec.CommandContext(ctx, "mariadb-binlog", append(args, path)...)
	cmd.Env = append(os.Environ(), "TZ=UTC")
	return runProgram(cmd, to)
}

// truncate removes an incomplete event from the end of a file, and returns the new size and the latest time of an event.
func truncate(path string) (_ uint64, latest time.Time, err error) {
	f, err := os.OpenFile(path, os.O_RDWR, 0)
	if err != nil {
		return 0, latest, err
	}
	defer func() { _ = f.Close() }()
	info, err := f.Stat()
	if err != nil {
		return 0, latest, err
	}
	const magic, header = 4, 19
	end := int64(magic)
	for event := make([]byte, header); ; {
		if _, err := f.ReadAt(event, end); err != nil {
			break
		}
		size := int64(binary.LittleEndian.Uint32(event[9:]))
		if size < header || end+size > info.Size() {
			break
		}
		if t := time.Unix(int64(binary.LittleEndian.Uint32(event)), 0); t.After(latest) {
			latest = t
		}
		end += size
	}
	return uint64(end), latest, f.Truncate(end)
}
