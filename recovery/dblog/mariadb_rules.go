package dblog

import (
	"context"
	"database/sql"
	"fmt"
	"strings"
	"time"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/safeguard/supervise"
)

// statementMemory is the time for which a statement in the log counts. Its session may write more of them.
const statementMemory = time.Minute

// rules checks the conditions of an exact log, which docs/recovery.md lists.
type rules struct {
	only, ignored string    // binlog_do_db and binlog_ignore_db
	statement     time.Time // when the log last changed rows by a statement
}

// Transaction IDs differ in a replay, and the server logs changes of tables that are versioned by them as statements.
// The Aria tables of deploy/databases/mariadb.sql have no data of applications.
const inexactTables = `SELECT CONCAT(table_schema, '.', table_name, ' (', engine, ')') FROM information_schema.tables
WHERE table_schema NOT IN ` + systemDatabases + ` AND engine <> 'InnoDB' AND table_type <> 'TEMPORARY' AND table_schema <> 'pharos'
UNION ALL SELECT CONCAT(table_schema, '.', table_name, ' (versioned by transaction IDs)') FROM information_schema.columns
WHERE table_schema NOT IN ` + systemDatabases + ` AND generation_expression = 'ROW START' AND data_type = 'bigint' ORDER BY 1`

// broken returns the rules that the server breaks, or "".
func (r *rules) broken(ctx context.Context, client *sql.DB) (string, error) {
	var version, format string
	if err := client.QueryRowContext(ctx, "SELECT @@version, @@GLOBAL.binlog_format").Scan(&version, &format); err != nil {
		return "", err
	}
	return r.describe(version, format, time.Now()), nil
}

// watchTables reports the tables at risk until ctx ends. It runs beside the copy of the log, which must neither wait for it
// nor fail with it. It takes at most 2 % of the time, because the server opens each table for it.
func (m *mariaDB) watchTables(ctx context.Context) {
	const shortestPause = 5 * time.Second
	for {
		started := time.Now()
		reason := m.tablesAtRisk(ctx)
		if ctx.Err() != nil {
			return
		}
		m.TablesAtRisk(reason)
		if !supervise.Sleep(ctx, min(max(50*time.Since(started), shortestPause), time.Hour)) {
			return
		}
	}
}

// tablesAtRisk returns a text that names the tables that a base backup may not copy exactly, or "" if there are none.
func (m *mariaDB) tablesAtRisk(ctx context.Context) string {
	var tables []string
	client, err := m.openFor(10 * time.Minute)
	if err == nil {
		defer func() { _ = client.Close() }()
		tables, err = list(ctx, client, "SET STATEMENT max_statement_time = 0 FOR "+inexactTables)
	}
	if err != nil {
		return "the engines of the tables could not be checked: " + err.Error()
	}
	if len(tables) == 0 {
		return ""
	}
	const most = 10
	names := strings.Join(tables[:min(len(tables), most)], ", ")
	if len(tables) > most {
		names += fmt.Sprintf(" and %d more", len(tables)-most)
	}
	return "found the tables " + names + ", expected InnoDB, with versions only by time"
}

func (r *rules) describe(version, format string, now time.Time) string {
	found := words.Each(database.MariaDBLogObstacles(version, format, r.only+r.ignored != ""), words.Obstacle.Cause)
	if format == "ROW" && now.Sub(r.statement) < statementMemory {
		found = append(found, "a session logs statements instead of rows: reconnect the clients, and let none set binlog_format")
	}
	return strings.Join(found, "; ")
}
