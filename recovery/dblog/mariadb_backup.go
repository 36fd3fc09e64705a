package dblog

import (
	"bufio"
	"bytes"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"io"
	"regexp"
	"strconv"
	"strings"
	"time"
)

const userDatabases = `SELECT schema_name FROM information_schema.schemata
WHERE schema_name NOT IN ('mysql', 'sys', 'information_schema', 'performance_schema') ORDER BY 1`

// databases returns the names of all databases that are not part of the server itself.
func databases(ctx context.Context, client *sql.DB) ([]string, error) {
	rows, err := client.QueryContext(ctx, userDatabases)
	if err != nil {
		return nil, err
	}
	defer func() { _ = rows.Close() }()
	var names []string
	for rows.Next() {
		var name string
		if err := rows.Scan(&name); err != nil {
			return nil, err
		}
		names = append(names, name)
	}
	return names, rows.Err()
}

// waitForStream begins a new file of the log, and returns when it is being stored. Otherwise, the log of a base backup
// could begin after it.
func (m *mariaDB) waitForStream(ctx context.Context, client *sql.DB) error {
	const patience = time.Minute
	if _, err := client.ExecContext(ctx, "FLUSH BINARY LOGS"); err != nil {
		return err
	}
	for end := time.Now().Add(patience); ; {
		files, err := binlogFiles(ctx, client)
		if err != nil {
			return err
		}
		stream, err := m.streamOf(ctx, files[len(files)-1].name)
		if err != nil {
			return err
		}
		if stored, err := m.Log.Covers(ctx, position(stream, 0), 1); stored || err != nil {
			return err
		}
		if time.Now().After(end) {
			return errors.New("the log of the database is not stored")
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(interval / 2):
		}
	}
}

// largestPacket is the largest limit that MariaDB has for a statement. A dump has a statement for each large row, in which binary
// values need twice their size.
const largestPacket = 1 << 30

var maxAllowedPacket = fmt.Sprint("--max-allowed-packet=", largestPacket)

// StartBaseBackup starts a dump of all databases and accounts, while Stream stores the log.
func (m *mariaDB) StartBaseBackup(ctx context.Context) (*BaseBackup, error) {
	client, err := m.open()
	if err != nil {
		return nil, err
	}
	defer func() { _ = client.Close() }()
	if err := m.waitForStream(ctx, client); err != nil {
		return nil, err
	}
	names, err := databases(ctx, client)
	if err == nil && len(names) == 0 {
		err = errors.New("the server has no databases")
	}
	if err != nil {
		return nil, err
	}
	b := &BaseBackup{}
	// --insert-ignore keeps the accounts that a new server has already. Comments would put the name of a database before
	// the position in the log. Without "--", a name could be an option.
	b.cmd, err = m.command(ctx, "mariadb-dump", append([]string{
		"--single-transaction", "--master-data=2", "--gtid", "--routines", "--events", "--triggers", "--hex-blob", "--insert-ignore", "--system=users",
		"--skip-comments", maxAllowedPacket, "--databases", "--",
	}, names...)...)
	if err != nil {
		return nil, err
	}
	b.cmd.Stderr = &b.errors
	out, err := b.cmd.StdoutPipe()
	if err != nil {
		return nil, err
	}
	if err := b.cmd.Start(); err != nil {
		return nil, fmt.Errorf("mariadb-dump: %w: install the package mariadb-client", err)
	}
	dump, file, offset, err := startOfDump(out)
	if err != nil {
		_ = b.Close()
		return nil, fmt.Errorf("mariadb-dump: %w: %s", err, strings.TrimSpace(b.errors.String()))
	}
	stream, err := m.streamOf(ctx, file)
	if err != nil {
		return nil, errors.Join(err, b.Close())
	}
	b.Reader, b.Position, b.End = dump, position(stream, 0), offset
	return b, nil
}

var dumpPosition = regexp.MustCompile(`^-- CHANGE MASTER TO MASTER_LOG_FILE='([^']+)', MASTER_LOG_POS=(\d+)`)

// startOfDump returns the position in the log at which a dump was made, and a reader of the whole dump.
func startOfDump(dump io.Reader) (whole io.Reader, file string, offset uint64, err error) {
	var head bytes.Buffer
	r := bufio.NewReader(dump)
	for head.Len() < 64<<10 {
		line, err := r.ReadBytes('\n')
		head.Write(line)
		if m := dumpPosition.FindSubmatch(line); m != nil {
			offset, err := strconv.ParseUint(string(m[2]), 10, 64)
			return io.MultiReader(&head, r), string(m[1]), offset, err
		}
		if err != nil {
			return nil, "", 0, err
		}
	}
	return nil, "", 0, errors.New("the dump has no position in the log")
}
