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
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/scloudstack/pharos/safeguard/supervise"
)

// dump is a base backup in SQL. mariadb-dump writes only its definitions, because it rounds the values of FLOAT columns.
// The log can't be replayed on rounded rows: without a primary key, it finds a row by all of its values.
type dump struct {
	snapshot      *sql.Conn // has a transaction
	file          string    // of the log, at the time of the snapshot
	offset        uint64
	tables        []dumpedTable
	before, after bytes.Buffer // the definitions that the rows need, and the triggers, which must not fire for them
	lockedRows    bytes.Buffer // of the tables that are locked
	serverNeeds   []string     // the settings that it can't bring along
	settings      mariaSettings
	host          mariaHost
}

// mostLocked is the size in bytes of the MyISAM tables that a dump reads while writes to them wait.
const mostLocked = 64 << 20

type dumpedTable struct {
	name    string // quoted, with the database
	history bool
	locked  bool // it has no snapshots, so it is read under the lock
	shared  bool // the server of a restore has rows in it, which stay
	columns []dumpedColumn
}

type dumpedColumn struct {
	name, selected string
	quote          string // the beginning of a string literal; empty for a number
}

// dumpSession returns the bytes of all values as they are stored, and lifts the limits that would end a long dump.
const dumpSession = `SET sql_mode = '', time_zone = '+00:00', character_set_results = binary, sql_select_limit = 18446744073709551615,
sql_big_selects = 1, max_statement_time = 0, net_write_timeout = 86400, wait_timeout = 86400, idle_transaction_timeout = 0,
idle_readonly_transaction_timeout = 0`

// loadSession accepts all values that a table can have, also from a time when the server was less strict.
const loadSession = `SET NAMES utf8mb4, sql_mode = 'NO_AUTO_VALUE_ON_ZERO,ALLOW_INVALID_DATES', time_zone = '+00:00',
foreign_key_checks = 0, check_constraint_checks = 0, system_versioning_insert_history = 1;
`

// startDump starts a dump of all databases and accounts.
func (m *mariaDB) startDump(ctx context.Context) (*BaseBackup, error) {
	client, err := m.openFor(0)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(ctx)
	d := &dump{}
	var writing supervise.WaitGroup
	out, in := io.Pipe()
	b := &BaseBackup{Reader: out, stop: func() {
		cancel()
		_ = out.Close()
		writing.Wait()
		if d.snapshot != nil {
			_ = d.snapshot.Close()
		}
		_ = client.Close()
	}}
	d.snapshot, err = client.Conn(ctx)
	if err == nil {
		err = m.takeSnapshot(ctx, d)
	}
	var stream string
	if err == nil {
		stream, err = m.streamOf(ctx, d.file)
	}
	if err != nil {
		return nil, errors.Join(err, b.Close())
	}
	b.Position, b.End = position(stream, 0), d.offset
	b.Inexact = m.tablesAtRisk(ctx, func(name, _ string) bool {
		return slices.ContainsFunc(d.tables, func(t dumpedTable) bool { return t.locked && t.name == name })
	})
	b.ServerNeeds = strings.Join(d.serverNeeds, " and ")
	writing.Go(ctx, func() { in.CloseWithError(d.write(ctx, in)) })
	return b, nil
}

// takeSnapshot starts the transaction of a dump, and reads the definitions of that moment.
//
// The lock that keeps definitions from changing also stops all writes to MyISAM tables, and mariadb-dump needs several
// round trips for each table: from another city, a wiki would hang for a minute. So the first attempt reads them
// without the lock, and counts if the log shows no change of a definition since the snapshot.
func (m *mariaDB) takeSnapshot(ctx context.Context, d *dump) error {
	if err := execute(ctx, d.snapshot, "SET NAMES utf8mb4", dumpSession); err != nil {
		return err
	}
	if err := d.checkUnclosed(ctx); err != nil {
		return err
	}
	err := m.withBackupLock(ctx, d.snapshot, func() error { return d.begin(ctx) })
	if err != nil || m.readDefinitions(ctx, d) == nil && d.keptDefinitions(ctx) {
		return err
	}
	if err := execute(ctx, d.snapshot, "ROLLBACK"); err != nil { // a change may wait for its tables
		return err
	}
	return m.withBackupLock(ctx, d.snapshot, func() error {
		if err := d.begin(ctx); err != nil {
			return err
		}
		return m.readDefinitions(ctx, d)
	})
}

// crashedNumbers are HA_ERR_CRASHED_ON_REPAIR and HA_ERR_CRASHED_ON_USAGE, and their counterparts with ER_.
var crashedNumbers = []uint16{144, 145, 1195, 1194}

// repairAdvice is the next step for a crashed table. A repair can drop rows, so it is left to an operator.
func repairAdvice(table string) string {
	return "run REPAIR TABLE " + table + ", and compare the replicas"
}

// checkedTables opens none of the tables that it selects.
const checkedTables = `SELECT table_schema, table_name FROM information_schema.tables
WHERE table_schema NOT IN ` + systemDatabases + ` AND engine IN ('MyISAM', 'Aria') AND table_type <> 'TEMPORARY'`

// checkUnclosed returns an error if a table that a crash has left open is damaged. Any statement but CHECK TABLE would
// let the server repair it, by its myisam_recover_options.
func (d *dump) checkUnclosed(ctx context.Context) error {
	var names []string
	for row, err := range query(ctx, d.snapshot, checkedTables) {
		if err != nil {
			return err
		}
		names = append(names, quoteName(row[0])+"."+quoteName(row[1]))
	}
	for _, name := range names {
		// FAST skips a table that was closed properly. Together with MEDIUM, it would still scan all partitions.
		unclosed, err := d.checkTable(ctx, name, "FAST")
		if unclosed && err == nil { // FAST has not read rows of a fixed length
			_, err = d.checkTable(ctx, name, "MEDIUM")
		}
		if err != nil {
			return fmt.Errorf("check %s: %w", name, err)
		}
	}
	return nil
}

// checkTable runs CHECK TABLE with an option. It returns an error for damage. A table that was left open gives a warning.
func (d *dump) checkTable(ctx context.Context, name, option string) (warned bool, err error) {
	for row, err := range query(ctx, d.snapshot, "CHECK TABLE "+name+" "+option) {
		if err != nil {
			return false, err
		}
		switch kind, text := row[2], row[3]; kind {
		case "error": // a table that was just dropped has "Error"
			return false, fmt.Errorf("%s: %s", text, repairAdvice(name))
		case "warning":
			warned = true
		}
	}
	return warned, nil
}

// lockPatience is the time for which a dump keeps its lock while it waits for a table, or while this node is silent.
const lockPatience = 10 * time.Second

// withBackupLock calls work, which uses a session, while no definition and no row of a MyISAM table can change. Other
// rows can.
func (m *mariaDB) withBackupLock(ctx context.Context, working session, work func() error) error {
	lock, err := m.openFor(0)
	if err != nil {
		return err
	}
	defer func() { _ = lock.Close() }() // releases the lock
	locked, err := lock.Conn(ctx)
	if err != nil {
		return err
	}
	defer func() { _ = locked.Close() }()
	seconds := strconv.Itoa(int(lockPatience.Seconds()))
	// The holder of a table may wait for the backup lock. The server can't see that deadlock between two sessions.
	if err := execute(ctx, working, "SET lock_wait_timeout = "+seconds); err != nil {
		return err
	}
	// A MyISAM table stays locked while the server waits to send its rows.
	if err := execute(ctx, working, "SET net_write_timeout = "+seconds); err != nil {
		return err
	}
	// With wait_timeout, the server releases the lock of a node that is frozen or cut off.
	err = execute(ctx, locked, dumpSession, "SET lock_wait_timeout = 60, wait_timeout = "+seconds, "BACKUP STAGE START", "BACKUP STAGE BLOCK_DDL")
	if err != nil {
		return err
	}
	if err := whilePinging(ctx, locked, work); err != nil {
		return err
	}
	// It fails if the lock was lost meanwhile.
	if err := execute(ctx, locked, "BACKUP STAGE END"); err != nil {
		return err
	}
	return execute(ctx, working, "SET lock_wait_timeout = DEFAULT", dumpSession)
}

// whilePinging calls work, and keeps an idle session open meanwhile.
func whilePinging(ctx context.Context, idle *sql.Conn, work func() error) error {
	pausing, stop := context.WithCancel(ctx)
	var pinging supervise.WaitGroup
	defer pinging.Wait()
	defer stop()
	pinging.Go(ctx, func() {
		for supervise.Sleep(pausing, lockPatience/5) {
			_ = idle.PingContext(ctx) // a canceled ping would close the session. Its next statement reports a failure
		}
	})
	return work()
}

// begin starts the transaction, and reads the tables that have no snapshots. It needs the lock.
func (d *dump) begin(ctx context.Context) error {
	*d = dump{snapshot: d.snapshot}
	err := execute(ctx, d.snapshot, "SET TRANSACTION ISOLATION LEVEL REPEATABLE READ", "START TRANSACTION WITH CONSISTENT SNAPSHOT")
	if err != nil {
		return err
	}
	var name string
	err = errors.Join(
		d.snapshot.QueryRowContext(ctx, "SHOW STATUS LIKE 'binlog_snapshot_file'").Scan(&name, &d.file),
		d.snapshot.QueryRowContext(ctx, "SHOW STATUS LIKE 'binlog_snapshot_position'").Scan(&name, &d.offset),
		d.listTables(ctx))
	if err != nil {
		return err
	}
	return d.writeTables(ctx, &d.lockedRows, true)
}

// readDefinitions writes the statements before and after the rows, in an order in which a server accepts them.
func (m *mariaDB) readDefinitions(ctx context.Context, d *dump) error {
	names, err := list(ctx, d.snapshot, userDatabases)
	if err != nil {
		return err
	}
	views, err := d.readViews(ctx)
	if err != nil {
		return err
	}
	d.before.WriteString(loadSession)
	if err := cmp.Or(d.readServerState(ctx), d.writeDefiners(ctx)); err != nil {
		return err
	}
	dropSequences, err := d.writeSequences(ctx, views)
	if err != nil {
		return err
	}
	// --insert-ignore keeps the foreign servers that a new server has already.
	tables, err := m.dumpDefinitions(ctx, names, views, "--skip-triggers", "--routines", "--events", "--system=servers", "--insert-ignore")
	if err != nil {
		return err
	}
	// A column can have an invalid date as its default.
	d.before.WriteString(strings.Replace(tables, "SQL_MODE='NO_AUTO_VALUE_ON_ZERO'", "SQL_MODE='NO_AUTO_VALUE_ON_ZERO,ALLOW_INVALID_DATES'", 1))
	d.writeViews(views)
	if err := cmp.Or(d.writeAccounts(ctx), m.writeTriggers(ctx, d, views)); err != nil {
		return err
	}
	d.after.WriteString(dropSequences)
	return nil
}

func (m *mariaDB) writeTriggers(ctx context.Context, d *dump, views []dumpedView) error {
	databases, addColumns, dropColumns, err := d.triggerNeeds(ctx)
	if err != nil || len(databases) == 0 {
		return err
	}
	triggers, err := m.dumpDefinitions(ctx, databases, views, "--triggers", "--no-create-info", "--no-create-db")
	d.after.WriteString(addColumns + triggers + dropColumns)
	return err
}

// onlyControl matches the statements in a log of rows that change no definition.
var onlyControl = regexp.MustCompile(`^(BEGIN|COMMIT|ROLLBACK|SAVEPOINT|XA)\b`)

// keptDefinitions reports whether the log certainly has no change of a definition since the snapshot. The server logs
// such a change before other sessions can see it.
func (d *dump) keptDefinitions(ctx context.Context) bool {
	for file, offset := d.file, d.offset; file != ""; offset = 4 {
		events := fmt.Sprintf("SHOW BINLOG EVENTS IN '%s' FROM %d", appendEscaped(nil, []byte(file)), offset)
		file = ""
		for row, err := range query(ctx, d.snapshot, events) {
			if err != nil {
				return false
			}
			switch kind, text := row[2], row[5]; {
			case kind == "Rotate":
				file, _, _ = strings.Cut(text, ";pos=")
			case strings.HasPrefix(kind, "Query") && !onlyControl.MatchString(text):
				return false
			}
		}
	}
	return true
}

// dumpDefinitions returns the output of mariadb-dump for some databases, without their views.
func (m *mariaDB) dumpDefinitions(ctx context.Context, databases []string, views []dumpedView, options ...string) (string, error) {
	for _, v := range views {
		options = append(options, "--ignore-table="+v.database+"."+v.name)
	}
	options = append(options, "--no-data", "--no-tablespaces", "--skip-lock-tables", "--skip-comments", "--default-character-set=utf8mb4", "--databases", "--")
	cmd, err := m.command(ctx, "mariadb-dump", append(options, databases...)...)
	if err != nil {
		return "", err
	}
	var output strings.Builder
	err = runProgram(cmd, &output)
	return output.String(), err
}

const dumpedColumns = `SELECT table_schema, table_name, column_name, data_type, IFNULL(generation_expression, '')
FROM information_schema.columns WHERE table_schema NOT IN ` + systemDatabases

// dumpedTables leaves out the tables whose rows are in other tables or servers.
const dumpedTables = `SELECT table_schema, table_name, table_type, engine, data_length, table_comment FROM information_schema.tables
WHERE table_schema NOT IN ` + systemDatabases + ` AND table_type <> 'VIEW'
AND IFNULL(engine, '') NOT IN ('MRG_MyISAM', 'CONNECT', 'OQGRAPH', 'SPIDER', 'FEDERATED', 'S3') ORDER BY 1, 2`

func (d *dump) listTables(ctx context.Context) error {
	columns := map[string][][]string{}
	for row, err := range query(ctx, d.snapshot, dumpedColumns) {
		if err != nil {
			return err
		}
		name := quoteName(row[0]) + "." + quoteName(row[1])
		columns[name] = append(columns[name], row[2:])
	}
	room := mostLocked
	for row, err := range query(ctx, d.snapshot, dumpedTables) {
		if err != nil {
			return err
		}
		name := quoteName(row[0]) + "." + quoteName(row[1])
		if row[3] == "" { // the comment has the error. Outside of the lock, the next attempt to open it could repair it
			return fmt.Errorf("open %s: %s: if it has crashed, %s", name, row[5], repairAdvice(name))
		}
		t := newDumpedTable(name, row[2] == "SYSTEM VERSIONED", columns[name])
		if size, err := strconv.Atoi(row[4]); err == nil && row[3] == "MyISAM" && size <= room {
			t.locked, room = true, room-size
		}
		d.tables = append(d.tables, t)
	}
	return nil
}

// newDumpedTable returns a table with columns, each of which has a name, a type and the expression that generates it.
func newDumpedTable(name string, versioned bool, columns [][]string) dumpedTable {
	t := dumpedTable{name: name, history: versioned}
	hiddenPeriod := versioned
	for _, c := range columns {
		column, kind, generated := quoteName(c[0]), c[1], c[2]
		if generated == "ROW START" || generated == "ROW END" {
			hiddenPeriod, t.history = false, kind == "timestamp" // transaction IDs can't be loaded
			if t.history {
				generated = ""
			}
		}
		if generated != "" {
			t.columns = append(t.columns, dumpedColumn{column, "'DEFAULT'", ""})
		} else {
			t.columns = append(t.columns, exactColumn(column, kind))
		}
	}
	if hiddenPeriod {
		t.columns = append(t.columns, exactColumn("`row_start`", "timestamp"), exactColumn("`row_end`", "timestamp"))
	}
	return t
}

// exactColumn returns the way to read a column so that loading the text stores the same bytes.
func exactColumn(name, kind string) dumpedColumn {
	switch kind {
	case "float": // only an underflow stores a negative zero
		return dumpedColumn{name, fmt.Sprintf("IF(%[1]s = 0 AND ATAN2(%[1]s, -1) < 0, '-1e-60', %s)", name, exactText(name)), ""}
	case "double":
		return dumpedColumn{name, exactText(name), ""}
	case "enum", "set", "bit": // the names of members are ambiguous
		return dumpedColumn{name, "CAST(" + name + " AS UNSIGNED)", ""}
	case "tinyint", "smallint", "mediumint", "int", "bigint", "decimal", "year":
		return dumpedColumn{name, "CAST(" + name + " AS CHAR)", ""}
	case "date", "time", "datetime", "timestamp", "uuid", "inet4", "inet6":
		return dumpedColumn{name, "CAST(" + name + " AS CHAR)", "'"}
	}
	return dumpedColumn{name, name, "_binary'"}
}

// exactText returns an expression with all digits of a number. The driver would parse a number, and format it again.
func exactText(name string) string { return "CAST(CAST(" + name + " AS DOUBLE) AS CHAR)" }

func quoteName(name string) string { return "`" + strings.ReplaceAll(name, "`", "``") + "`" }

func (d *dump) write(ctx context.Context, to io.Writer) error {
	w := bufio.NewWriterSize(to, 1<<20) // it keeps the first error
	_, _ = fmt.Fprintf(w, "-- CHANGE MASTER TO MASTER_LOG_FILE='%s', MASTER_LOG_POS=%d;", d.file, d.offset)
	_, _ = fmt.Fprintf(w, "%s %s%s%s\n%s", settingsOfDump, strings.Join(d.settings, " "), d.host.comment(), d.before.Bytes(), loadSession)
	_, _ = d.lockedRows.WriteTo(w)
	if err := d.writeTables(ctx, w, false); err != nil {
		return err
	}
	_, _ = fmt.Fprintf(w, "SET system_versioning_insert_history = 0;\n%s", d.after.Bytes())
	return w.Flush()
}

// writeTables writes the rows of the tables that are locked, or of the others.
func (d *dump) writeTables(ctx context.Context, w io.Writer, locked bool) error {
	for _, t := range d.tables {
		if t.locked != locked {
			continue
		}
		err := t.write(ctx, d.snapshot, w)
		if hasNumber(err, crashedNumbers...) {
			err = fmt.Errorf("%w: %s", err, repairAdvice(t.name))
		}
		if err != nil {
			return fmt.Errorf("dump %s: %w", t.name, err)
		}
	}
	return nil
}

// write writes the rows in statements of about a megabyte.
func (t dumpedTable) write(ctx context.Context, from *sql.Conn, w io.Writer) error {
	var names, selected []string
	values, targets := make([]sql.RawBytes, len(t.columns)), make([]any, len(t.columns))
	for i, c := range t.columns {
		names, selected, targets[i] = append(names, c.name), append(selected, c.selected), &values[i]
	}
	text := "SELECT SQL_NO_CACHE " + strings.Join(selected, ", ") + " FROM " + t.name
	if t.history {
		text += " FOR SYSTEM_TIME ALL"
	}
	rows, err := from.QueryContext(ctx, text)
	if err != nil {
		return err
	}
	defer func() { _ = rows.Close() }()
	verb := "INSERT"
	if t.shared {
		verb = "INSERT IGNORE"
	}
	insert := verb + " INTO " + t.name + " (" + strings.Join(names, ", ") + ") VALUES\n"
	statement := []byte(insert)
	for more := rows.Next(); more; {
		if err := rows.Scan(targets...); err != nil {
			return err
		}
		statement = t.appendRow(statement, values)
		if more = rows.Next(); more && len(statement) < 1<<20 {
			statement = append(statement, ",\n"...)
			continue
		}
		if _, err := w.Write(append(statement, ";\n"...)); err != nil {
			return err
		}
		statement = statement[:len(insert)]
	}
	return rows.Err()
}

func (t dumpedTable) appendRow(to []byte, values []sql.RawBytes) []byte {
	to = append(to, '(')
	for i, v := range values {
		switch quote := t.columns[i].quote; {
		case v == nil:
			to = append(to, "NULL"...)
		case quote == "":
			to = append(to, v...)
		default:
			to = append(appendEscaped(append(to, quote...), v), '\'')
		}
		to = append(to, ',')
	}
	return append(to[:len(to)-1], ')')
}

var escapes = [256]byte{0: '0', '\n': 'n', '\r': 'r', '\'': '\'', '\\': '\\'}

func appendEscaped(to, value []byte) []byte {
	for _, c := range value {
		if escapes[c] != 0 {
			to, c = append(to, '\\'), escapes[c]
		}
		to = append(to, c)
	}
	return to
}

var dumpPosition = regexp.MustCompile(`^-- CHANGE MASTER TO MASTER_LOG_FILE='([^']+)', MASTER_LOG_POS=(\d+)`)

// startOfDump returns the position in the log at which a dump was made. It leaves all of the dump in the reader.
func startOfDump(dump *bufio.Reader) (logPosition, error) {
	head, err := dump.Peek(1024)
	if err != nil && err != io.EOF {
		return logPosition{}, err
	}
	return findPosition(dumpPosition, head)
}

// logPosition is a position in the log as the server names it.
type logPosition struct {
	file   string
	offset uint64
}

// findPosition returns the position in a text. The pattern has groups for the file and the offset.
func findPosition(pattern *regexp.Regexp, text []byte) (logPosition, error) {
	found := pattern.FindSubmatch(text)
	if found == nil {
		return logPosition{}, errors.New("the base backup has no position in the log")
	}
	offset, err := strconv.ParseUint(string(found[2]), 10, 64)
	return logPosition{string(found[1]), offset}, err
}
