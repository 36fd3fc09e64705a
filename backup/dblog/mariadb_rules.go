package dblog

import (
	"context"
	"database/sql"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/policy/words"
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
const withoutSnapshots = `SELECT table_schema, table_name, engine FROM information_schema.tables
WHERE table_schema NOT IN ` + systemDatabases + ` AND engine <> 'InnoDB' AND table_type <> 'TEMPORARY' AND table_schema <> 'pharos'
UNION ALL SELECT table_schema, table_name, 'versioned by transaction IDs' FROM information_schema.columns
WHERE table_schema NOT IN ` + systemDatabases + ` AND generation_expression = 'ROW START' AND data_type = 'bigint' ORDER BY 1, 2`

// broken returns the rules that the server breaks, or "".
func (r *rules) broken(ctx context.Context, client *sql.DB) (string, error) {
	var version, format string
	if err := client.QueryRowContext(ctx, "SELECT @@version, @@GLOBAL.binlog_format").Scan(&version, &format); err != nil {
		return "", err
	}
	return r.describe(version, format, time.Now()), nil
}

// tablesAtRisk returns a text that names the tables that a base backup may not have exactly, or "" if there are none.
// locked reports whether the backup has read a table that has no snapshots while nobody could write to it.
func (m *mariaDB) tablesAtRisk(ctx context.Context, locked func(quotedName, engine string) bool) string {
	const unknown = "the engines of the tables could not be checked: "
	client, err := m.openFor(10 * time.Minute)
	if err != nil {
		return unknown + err.Error()
	}
	defer func() { _ = client.Close() }()
	var tables []string
	for row, err := range query(ctx, client, "SET STATEMENT max_statement_time = 0 FOR "+withoutSnapshots) {
		if err != nil {
			return unknown + err.Error()
		}
		name, engine := row[0]+"."+row[1], row[2]
		if !locked(quoteName(row[0])+"."+quoteName(row[1]), engine) && !slices.Contains(m.InexactTables, name) {
			tables = append(tables, name+" ("+engine+")")
		}
	}
	if len(tables) == 0 {
		return ""
	}
	const most = 10
	names := strings.Join(tables[:min(len(tables), most)], ", ")
	if len(tables) > most {
		names += fmt.Sprintf(" and %d more", len(tables)-most)
	}
	return names + " can't be copied at one instant, so a restore can have wrong rows there, or stop at a change of them"
}

func (r *rules) describe(version, format string, now time.Time) string {
	found := words.Each(database.MariaDBLogObstacles(version, format, r.only+r.ignored != ""), words.Obstacle.Cause)
	if format == "ROW" && now.Sub(r.statement) < statementMemory {
		found = append(found, "a session logs statements instead of rows: reconnect the clients, and let none set binlog_format")
	}
	return strings.Join(found, "; ")
}
