package dblog

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"os/exec"
	"strings"

	"github.com/scloudstack/pharos/database"
)

// ErrNeedsDirectory is the error of a restore of a copy of files to a running server.
var ErrNeedsDirectory = errors.New("the base backup was made with mariadb-backup, so it can only be restored to a data directory")

// largestPacket is the largest limit that MariaDB has for a statement. A dump has a statement for each large row.
const largestPacket = 1 << 30

var maxAllowedPacket = fmt.Sprint("--max-allowed-packet=", largestPacket)

// Restore restores a base backup, and replays the log up to its first transaction that is not before r.At. Times in the log have a
// resolution of one second.
func (m *mariaDB) Restore(ctx context.Context, r Restore) (done Replayed, err error) {
	if r.DSNFile == "" {
		return m.restoreDirectory(ctx, r)
	}
	empty := &mariaDB{Options{Log: m.Log}}
	empty.DSN, err = database.ReadDSN(r.DSNFile)
	if err != nil {
		return done, err
	}
	base := bufio.NewReader(r.Base)
	if hasFiles(base) {
		return done, ErrNeedsDirectory
	}
	from, err := startOfDump(base)
	if err = cmp.Or(err, installed("mariadb", "mariadb-binlog"), empty.checkEmpty(ctx, dumpSettings(base))); err != nil {
		return done, err
	}
	merged, err := empty.newAccountFinder(ctx)
	if err != nil {
		return done, err
	}
	host := dumpHost(base)
	r.Base = io.TeeReader(base, merged)
	done, err = empty.load(ctx, r, from)
	if err != nil {
		return done, err
	}
	done.Warnings = append(merged.warnings(), host.warningsFor(ctx, empty)...)
	return done, nil
}

// installed returns an error unless the programs are there.
func installed(programs ...string) error {
	for _, name := range programs {
		if _, err := exec.LookPath(name); err != nil {
			return fmt.Errorf("%s is missing: install the packages mariadb-server and mariadb-backup", name)
		}
	}
	return nil
}

// checkEmpty returns an error unless a dump with some settings can be loaded into the server.
func (m *mariaDB) checkEmpty(ctx context.Context, wanted mariaSettings) error {
	client, err := m.open()
	if err != nil {
		return err
	}
	defer func() { _ = client.Close() }()
	for _, check := range [][2]string{
		{userDatabases, "the server has the databases %s: expected an empty one"},
		{"SHOW ALL SLAVES STATUS", "the server is a replica%.0s: expected one without a primary"},
		{"SELECT @@secure_timestamp FROM DUAL WHERE @@secure_timestamp = 'YES'", "found secure_timestamp = %s, expected NO: the log sets the time"},
	} {
		found, err := list(ctx, client, check[0])
		if err != nil {
			return err
		}
		if len(found) > 0 {
			return fmt.Errorf(check[1], strings.Join(found, ", "))
		}
	}
	return checkSettings(ctx, client, wanted)
}

const (
	// The transactions have the numbers of the former server, which this server may have used for others.
	// The server must accept all tables and changes that it has accepted there.
	beforeBase = "SET SESSION sql_log_bin = 0, max_statement_time = 0, wait_timeout = 86400, innodb_strict_mode = OFF, system_versioning_alter_history = KEEP;\n"
	// dropRoot precedes a dump in a server that the restore has installed, because a dump keeps existing accounts.
	dropRoot = "DROP USER root@localhost;\n"
	// The log can grant any role, which only an administrator of that role may do.
	beforeLog = `
SET NAMES utf8mb4;
INSERT INTO mysql.roles_mapping SELECT SUBSTRING_INDEX(CURRENT_USER, '@', -1), SUBSTRING_INDEX(CURRENT_USER, '@', 1), User, 'Y'
FROM mysql.global_priv WHERE JSON_VALUE(Priv, '$.is_role') IN ('1', 'true') AND User <> 'PUBLIC' ON DUPLICATE KEY UPDATE Admin_option = 'Y';
FLUSH PRIVILEGES;
`
	// EnableEvents enables the scheduled events that a restore has disabled.
	EnableEvents = "UPDATE mysql.event SET status = 'ENABLED', created = created WHERE status = 'SLAVESIDE_DISABLED';"
	// ALTER EVENT would change the definer.
	disableEvents = "UPDATE mysql.event SET status = 'SLAVESIDE_DISABLED', created = created WHERE status = 'ENABLED'"
)

// load executes r.Base and the log from a position. No scheduled event runs meanwhile or afterwards.
func (m *mariaDB) load(ctx context.Context, r Restore, from logPosition) (done Replayed, err error) {
	client, err := m.open()
	if err != nil {
		return done, err
	}
	defer func() { _ = client.Close() }()
	client.SetMaxIdleConns(0) // a restore can take hours
	if err := execute(ctx, client, "SET GLOBAL event_scheduler = OFF"); err != nil {
		return done, err
	}
	limit, err := limitPackets(ctx, client, largestPacket)
	if err != nil {
		return done, err
	}
	err = m.pipe(ctx, func(in io.Writer) (err error) {
		if _, err = io.Copy(in, io.MultiReader(strings.NewReader(beforeBase), r.Base, strings.NewReader(beforeLog))); err == nil {
			done, err = m.replay(ctx, in, r, from)
		}
		return err
	})
	ctx = context.WithoutCancel(ctx) // a failed restore has events too
	_, _ = limitPackets(ctx, client, limit)
	const unlogged = "SET STATEMENT sql_log_bin = 0 FOR "
	if err != nil { // the dump may have stopped before it has replaced its stand-ins, which have all privileges
		err = errors.Join(err, execute(ctx, client, unlogged+removeStandIns, "FLUSH LOCAL PRIVILEGES"))
	}
	result, failed := client.ExecContext(ctx, unlogged+disableEvents)
	if failed == nil {
		events, _ := result.RowsAffected() // the driver always has it
		done.Events = int(events)
	}
	return done, cmp.Or(err, failed)
}

// pipe executes the SQL that a function writes.
func (m *mariaDB) pipe(ctx context.Context, write func(io.Writer) error) error {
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
		return err
	}
	err = errors.Join(write(in), in.Close())
	if failed := cmd.Wait(); failed != nil { // it is the cause of the others
		return fmt.Errorf("mariadb: %w: %s", failed, lastLines(messages.String()))
	}
	return err
}

// loadCommand returns the program that executes the SQL of a restore.
func (m *mariaDB) loadCommand(ctx context.Context) (*exec.Cmd, error) {
	return m.command(ctx, "mariadb", "--binary-mode", "--comments", "--skip-reconnect", maxAllowedPacket)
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

// replay writes the transactions of the log from a position as SQL.
func (m *mariaDB) replay(ctx context.Context, to io.Writer, r Restore, from logPosition) (Replayed, error) {
	return m.eachFile(ctx, r, from, os.TempDir(), func(f *os.File, offset uint64) error { return convert(ctx, f, offset, to) })
}

// eachFile passes the files of the log from a position to use, each as a temporary file in a folder. The last one is cut at
// r.At. r.Position can be in an earlier file.
func (m *mariaDB) eachFile(ctx context.Context, r Restore, from logPosition, folder string, use func(f *os.File, offset uint64) error) (done Replayed, err error) {
	f, err := os.CreateTemp(folder, "pharos-restore-")
	if err != nil {
		return done, err
	}
	defer func() { _ = f.Close() }()
	if err := os.Remove(f.Name()); err != nil { // a restore that is killed leaves nothing
		return done, err
	}
	stream, _, _ := strings.Cut(r.Position, "/")
	for stream != "" {
		end := replayEnd{at: r.At, from: math.MaxUint64, done: &done} // the base backup has all of an earlier file
		if from.file == "" || strings.HasSuffix(stream, "-"+from.file) {
			end.from, from = from.offset, logPosition{}
		}
		if err := f.Truncate(0); err != nil {
			return done, err
		}
		gap := m.scanFile(ctx, stream, &end, counted{io.NewOffsetWriter(f, 0), r.Progress})
		if gap != nil && !isGap(gap) {
			return done, fmt.Errorf("%s: %w", stream, gap)
		}
		done.End.Position = position(stream, end.size)
		if end.cut() > max(end.from, uint64(len(binlogMagic))) && r.blockedBy(gap, done) == nil {
			if err := f.Truncate(int64(end.cut())); err != nil {
				return done, err
			}
			if err := use(f, end.from); err != nil {
				return done, fmt.Errorf("%s: %w", stream, err)
			}
		}
		if gap != nil || done.Reached {
			return done, r.blockedBy(gap, done)
		}
		if stream, err = m.successor(ctx, stream, end.size); isGap(err) {
			return done, r.blockedBy(err, done)
		}
	}
	return done, err
}

// scanFile writes a file of the log and passes it to end, as far as that needs it.
func (m *mariaDB) scanFile(ctx context.Context, stream string, end *replayEnd, to io.Writer) error {
	for c, err := range m.Log.data(ctx, stream, 0) {
		if err == nil {
			_, err = to.Write(c.data)
		}
		if err != nil {
			return err
		}
		end.scan(c)
		if end.proven {
			break
		}
	}
	return nil
}

// successor returns the stream of the next file, or "" unless a file is known to end at this size.
func (m *mariaDB) successor(ctx context.Context, stream string, size uint64) (_ string, damage error) {
	for p, err := range m.Log.Pieces(ctx, linkStream(stream), size) {
		if err != nil || p.From != size {
			return "", cmp.Or(err, damage)
		}
		var next []byte
		if next, damage = m.Log.Read(ctx, p); !isGap(damage) {
			return string(next), damage
		}
	}
	return "", damage
}

// convertOptions returns the options of mariadb-binlog for the transactions from an offset.
func convertOptions(offset uint64) []string {
	args := []string{"--no-defaults", "--skip-gtid-strict-mode"} // by default, servers accept GTIDs in any order
	if offset > 0 {
		args = append(args, fmt.Sprint("--start-position=", offset))
	}
	return args
}

// convert writes the transactions of a file as SQL.
func convert(ctx context.Context, f *os.File, offset uint64, to io.Writer) error {
	cmd := exec.CommandContext(ctx, "mariadb-binlog", append(convertOptions(offset), "/dev/fd/3")...)
	cmd.ExtraFiles = []*os.File{f}
	cmd.Env = append(os.Environ(), "TZ=UTC")
	return runProgram(cmd, to)
}
