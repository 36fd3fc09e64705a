package dblog

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"iter"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/scloudstack/pharos/safeguard/supervise"
)

const (
	systemDatabases = "('mysql', 'sys', 'information_schema', 'performance_schema')"
	userDatabases   = "SELECT schema_name FROM information_schema.schemata WHERE schema_name NOT IN " + systemDatabases + " ORDER BY 1"
)

// session is a sql.DB or a sql.Conn.
type session interface {
	QueryContext(ctx context.Context, query string, args ...any) (*sql.Rows, error)
	ExecContext(ctx context.Context, query string, args ...any) (sql.Result, error)
}

// query returns the rows of a query as text. NULL is empty.
func query(ctx context.Context, s session, text string) iter.Seq2[[]string, error] {
	return func(yield func([]string, error) bool) {
		rows, err := s.QueryContext(ctx, text)
		if err != nil {
			yield(nil, err)
			return
		}
		defer func() { _ = rows.Close() }()
		names, _ := rows.Columns() // fails only after Close
		values, targets := make([]sql.NullString, len(names)), make([]any, len(names))
		for i := range values {
			targets[i] = &values[i]
		}
		for rows.Next() {
			err, row := rows.Scan(targets...), make([]string, len(values))
			for i, v := range values {
				row[i] = v.String
			}
			if !yield(row, err) {
				return
			}
		}
		if err := rows.Err(); err != nil {
			yield(nil, err)
		}
	}
}

// list returns the first column of a query.
func list(ctx context.Context, s session, text string) (column []string, _ error) {
	for row, err := range query(ctx, s, text) {
		if err != nil {
			return nil, err
		}
		column = append(column, row[0])
	}
	return column, nil
}

func execute(ctx context.Context, s session, statements ...string) error {
	for _, text := range statements {
		if _, err := s.ExecContext(ctx, text); err != nil {
			return fmt.Errorf("%.40s: %w", text, err)
		}
	}
	return nil
}

// waitForStream begins a new file of the log, and returns when it is being stored. Otherwise, the log of a base backup
// could begin after it. The stream may have a backlog, so only a minute without a new piece is an error.
func (m *mariaDB) waitForStream(ctx context.Context, client *sql.DB) error {
	const timeout = time.Minute
	if _, err := client.ExecContext(ctx, "FLUSH BINARY LOGS"); err != nil {
		return err
	}
	var begun string
	for end := time.Now().Add(timeout); ; {
		files, err := binlogFiles(ctx, client)
		if err != nil {
			return err
		}
		newest := files[len(files)-1].name // after a gap, the stream begins there
		begun = cmp.Or(begun, newest)
		for _, file := range slices.Compact([]string{begun, newest}) {
			stream, err := m.streamOf(ctx, file)
			if err != nil {
				return err
			}
			if stored, err := m.Log.Covers(ctx, position(stream, 0), 1); stored || err != nil {
				return err
			}
		}
		if time.Now().After(end) {
			written, err := m.Log.lastWritten(ctx, m.Last.Position)
			if end = written.Add(timeout); err != nil || time.Now().After(end) {
				return cmp.Or(err, errors.New("the log of the database is not stored"))
			}
		}
		if !supervise.Sleep(ctx, interval/2) {
			return ctx.Err()
		}
	}
}

// StartBaseBackup starts a copy of the files of the server if this node can read them, and else a dump.
func (m *mariaDB) StartBaseBackup(ctx context.Context) (*BaseBackup, error) {
	client, err := m.open()
	if err != nil {
		return nil, err
	}
	defer func() { _ = client.Close() }()
	if m, err = m.identified(ctx, client); err != nil {
		return nil, err
	}
	if err := m.waitForStream(ctx, client); err != nil {
		return nil, err
	}
	names, err := list(ctx, client, userDatabases)
	if err == nil && len(names) == 0 {
		err = errors.New("the server has no databases")
	}
	if err != nil {
		return nil, err
	}
	var version, setUp, applied, current string
	if err := client.QueryRowContext(ctx, serverFacts).Scan(&version, &setUp, &applied, &current); err != nil {
		return nil, err
	}
	keys, err := list(ctx, client, tableKeys)
	if err != nil {
		return nil, err
	}
	var tables int64
	_ = client.QueryRowContext(ctx, tableBytes).Scan(&tables) // without statistics, only backups of one method are compared
	// Before the copy begins: it may wait with a lock until it is read.
	inexact := m.tablesAtRisk(ctx, func(_, engine string) bool { return engine == "MyISAM" || engine == "Aria" })
	b, obstacle := m.startFileCopy(ctx, client)
	if obstacle == nil {
		b.Method, b.Inexact = "mariadb-backup", inexact
	} else if b, err = m.startDump(ctx); err == nil {
		b.Method = DumpMethod + ", because " + obstacle.Error()
	} else {
		return nil, err
	}
	b.Version, b.Server, b.Tables = majorOfMariaDB(version), setUp, tables
	b.TableKeys = strings.Join(keys, ", ")
	b.Origin = Origin{Restored: m.restoreID != "", Replicated: applied != "", Transactions: transactions(current)}
	return b, nil
}

// serverFacts also selects the time of mariadb-install-db, because a server has no ID of its own.
const serverFacts = `SELECT @@version, IFNULL(MIN(UNIX_TIMESTAMP(create_time)), ''), @@gtid_slave_pos, @@gtid_current_pos
FROM information_schema.tables WHERE table_schema = 'mysql' AND table_name = 'global_priv'`

// tableKeys selects BaseBackup.TableKeys. It has no row if the server has no keys.
const tableKeys = `SELECT IFNULL(variable_value, CONCAT('the plugin ', plugin_name)) FROM information_schema.plugins
LEFT JOIN information_schema.global_variables ON variable_name = 'file_key_management_filename'
WHERE plugin_type = 'ENCRYPTION' AND plugin_status = 'ACTIVE'`

// tableBytes opens no table, which could make the server repair it. So it counts only InnoDB. It is at least 1, because 0
// means that the size is not known.
const tableBytes = `SELECT IFNULL(SUM(clustered_index_size) * @@innodb_page_size, 1) FROM mysql.innodb_table_stats
WHERE database_name NOT IN ` + systemDatabases

// transactions adds up the sequence numbers of a position such as "0-1-270,1-2-5".
func transactions(position string) (sum uint64) {
	for gtid := range strings.SplitSeq(position, ",") {
		n, _ := strconv.ParseUint(gtid[strings.LastIndex(gtid, "-")+1:], 10, 64) // an empty position has none
		sum += n
	}
	return sum
}
