package dblog

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/go-sql-driver/mysql"

	"github.com/scloudstack/pharos/policy/words"
)

// A server checks the references of a definition only when it is created. It keeps the definition if their objects are
// dropped later, and mariadb-dump writes the databases in the order of their names. So a dump creates a stand-in for
// each such object before the definitions, and removes it afterwards. Accounts are rows, which the server does not check.

// Numbers of errors and warnings of the server.
const (
	noDatabase  = 1049
	noTable     = 1146
	invalidView = 1356
	noDefiner   = 1449
)

// hasNumber reports whether an error of the server has one of some numbers.
func hasNumber(err error, numbers ...uint16) bool {
	server, is := errors.AsType[*mysql.MySQLError](err)
	return is && slices.Contains(numbers, server.Number)
}

// allRows returns the rows of a query, so that the session is free for others.
func allRows(ctx context.Context, s session, text string) (rows [][]string, _ error) {
	for row, err := range query(ctx, s, text) {
		if err != nil {
			return nil, err
		}
		rows = append(rows, row)
	}
	return rows, nil
}

// definers selects the accounts whose privileges count for a new view. A role has no host.
const definers = `SELECT definer FROM information_schema.views WHERE table_schema NOT IN ` + systemDatabases + `
UNION SELECT definer FROM mysql.proc WHERE type = 'FUNCTION' AND db NOT IN ` + systemDatabases

// standInAccount has all privileges, but nobody can log in with it.
const standInAccount = `INSERT IGNORE INTO mysql.global_priv VALUES ('%s', '%s',
'{"access":18446744073709551615,"account_locked":true,"is_role":%t,"pharos_stand_in":true}');
`

const removeStandIns = "DELETE FROM mysql.global_priv WHERE JSON_EXISTS(Priv, '$.pharos_stand_in')"

// writeDefiners writes stand-ins for the definers, which writeAccounts replaces.
func (d *dump) writeDefiners(ctx context.Context) error {
	names, err := list(ctx, d.snapshot, definers)
	if err != nil {
		return err
	}
	for _, name := range names {
		userName, hostName, found := strings.CutLast(name, "@")
		if !found {
			return fmt.Errorf("found the definer %q, expected USER@HOST", name)
		}
		user, host := appendEscaped(nil, []byte(userName)), appendEscaped(nil, []byte(hostName))
		isRole := len(host) == 0
		_, _ = fmt.Fprintf(&d.before, standInAccount, host, user, isRole) // a buffer never fails
	}
	d.before.WriteString("FLUSH PRIVILEGES;\n")
	return nil
}

// writeAccounts writes the rows of the grant tables. A server keeps the accounts that it has already.
func (d *dump) writeAccounts(ctx context.Context) error {
	d.before.WriteString(loadSession + removeStandIns + ";\n")
	err := d.writeSystemTables(ctx, "global_priv", "db", "tables_priv", "columns_priv", "procs_priv", "proxies_priv", "roles_mapping")
	d.before.WriteString("FLUSH PRIVILEGES;\n")
	return err
}

const quotedName = "`(?:[^`]|``)+`"

// sequenceCall matches the use of a sequence as the server prints it, with groups for the database and the name.
// It also matches strings and other names, to skip them.
var sequenceCall = regexp.MustCompile(`(?s)'(?:[^'\\]|\\.)*'|` + quotedName +
	`|\b(?:next|last|set)val\((` + quotedName + `)\.(` + quotedName + `)`)

// usedSequences returns the quoted databases and names of the sequences in the defaults of columns, each pair once.
func usedSequences(defaults []string) (used [][2]string) {
	for _, text := range defaults {
		for _, match := range sequenceCall.FindAllStringSubmatch(text, -1) {
			sequence := [2]string{match[1], match[2]}
			if match[1] != "" && !slices.Contains(used, sequence) {
				used = append(used, sequence)
			}
		}
	}
	return used
}

const sequenceDefaults = `SELECT DISTINCT column_default FROM information_schema.columns
WHERE table_schema NOT IN ` + systemDatabases + ` AND column_default LIKE '%val(%'`

// writeSequences writes stand-ins for the sequences in the defaults of columns. mariadb-dump replaces those that exist.
// It returns the statements that remove the others, which must follow the rows.
func (d *dump) writeSequences(ctx context.Context, views []dumpedView) (removal string, _ error) {
	defaults, err := list(ctx, d.snapshot, sequenceDefaults)
	if err != nil {
		return "", err
	}
	for _, used := range usedSequences(defaults) {
		database, sequence := used[0], used[0]+"."+used[1]
		// No server accepts that default without a stand-in, or the view beside a stand-in.
		if slices.ContainsFunc(views, func(v dumpedView) bool { return v.quoted() == sequence }) {
			return "", fmt.Errorf("the default of a column uses the view %s as a sequence: change that default, or rename the view", sequence)
		}
		// A dump has no sequences of these databases, so the stand-in would stay, and repeat the numbers.
		if strings.Contains(systemDatabases, "'"+strings.Trim(database, "`")+"'") {
			d.serverNeeds = append(d.serverNeeds, "the sequence "+sequence)
			continue
		}
		var create string
		err := d.snapshot.QueryRowContext(ctx, "SHOW CREATE DATABASE IF NOT EXISTS "+database).Scan(new(string), &create)
		if err == nil {
			_, err = list(ctx, d.snapshot, "SHOW CREATE TABLE "+sequence)
		}
		switch {
		case hasNumber(err, noDatabase):
			create = "CREATE DATABASE IF NOT EXISTS " + database
			removal += "DROP DATABASE IF EXISTS " + database + ";\n"
		case hasNumber(err, noTable):
			removal += "DROP SEQUENCE IF EXISTS " + sequence + ";\n"
		case err != nil:
			return "", fmt.Errorf("read the sequence %s: %w", sequence, err)
		}
		d.before.WriteString(create + ";\nCREATE SEQUENCE IF NOT EXISTS " + sequence + ";\n")
	}
	return removal, nil
}

// triggerColumn matches a column of NEW or OLD, whose name is its group. It also matches strings and comments, to skip them.
var triggerColumn = regexp.MustCompile(`(?is)'(?:[^'\\]|\\.)*'|"(?:[^"\\]|\\.)*"|/\*[^!].*?\*/|(?:--\s|#)[^\n]*|` +
	"(?:\\b(?:new|old)|`(?:new|old)`)" + `\s*\.\s*(` + quotedName + `|[\w$\x{80}-\x{ffff}]+)|` + quotedName)

// missingColumns returns the quoted names of the columns that the bodies of triggers use, but their table lacks.
func (t dumpedTable) missingColumns(bodies []string) (missing []string) {
	known := words.Each(t.columns, func(c dumpedColumn) string { return c.name })
	for _, body := range bodies {
		for _, match := range triggerColumn.FindAllStringSubmatch(body, -1) {
			name := match[1]
			if name == "" {
				continue
			}
			if name[0] != '`' {
				name = quoteName(name)
			}
			if !slices.ContainsFunc(known, func(other string) bool { return strings.EqualFold(name, other) }) {
				known, missing = append(known, name), append(missing, name)
			}
		}
	}
	return missing
}

const triggerBodies = `SELECT trigger_schema, event_object_table, action_statement FROM information_schema.triggers
WHERE trigger_schema NOT IN ` + systemDatabases

// triggerNeeds returns the databases with triggers, and the statements that add and remove stand-ins for dropped columns.
func (d *dump) triggerNeeds(ctx context.Context) (databases []string, addition, removal string, _ error) {
	bodies := map[string][]string{}
	for row, err := range query(ctx, d.snapshot, triggerBodies) {
		if err != nil {
			return nil, "", "", err
		}
		table := quoteName(row[0]) + "." + quoteName(row[1])
		databases, bodies[table] = append(databases, row[0]), append(bodies[table], row[2])
	}
	for _, t := range d.tables {
		for _, column := range t.missingColumns(bodies[t.name]) {
			// Without IF NOT EXISTS: the removal must never reach a column with data.
			addition += "ALTER TABLE " + t.name + " ADD COLUMN " + column + " INT;\n"
			removal += "ALTER TABLE " + t.name + " DROP COLUMN " + column + ";\n"
		}
	}
	return words.Unique(databases), addition, removal, nil
}

// dumpedView is read without mariadb-dump, which needs the privilege EXECUTE for a view that calls a function.
type dumpedView struct {
	database, name     string
	definition         string
	charset, collation string // of the session that has created it
}

func (v dumpedView) quoted() string { return quoteName(v.database) + "." + quoteName(v.name) }

const viewNames = "SELECT table_schema, table_name FROM information_schema.tables WHERE table_type = 'VIEW' AND table_schema NOT IN " + systemDatabases

// readViews returns all views, or an error if no server would accept one of them.
func (d *dump) readViews(ctx context.Context) (views []dumpedView, _ error) {
	// The server leaves the current database out of the names in a definition.
	if err := execute(ctx, d.snapshot, "USE mysql", "SET sql_quote_show_create = 1"); err != nil {
		return nil, err
	}
	names, err := allRows(ctx, d.snapshot, viewNames+" ORDER BY 1, 2")
	if err != nil {
		return nil, err
	}
	for _, row := range names {
		v := dumpedView{database: row[0], name: row[1]}
		if err := v.read(ctx, d); err != nil {
			return nil, err
		}
		views = append(views, v)
	}
	return views, nil
}

func (v *dumpedView) read(ctx context.Context, d *dump) error {
	err := d.snapshot.QueryRowContext(ctx, "SHOW CREATE VIEW "+v.quoted()).Scan(new(string), &v.definition, &v.charset, &v.collation)
	if err != nil {
		return fmt.Errorf("read the view %s: %w", v.quoted(), err)
	}
	warnings, err := allRows(ctx, d.snapshot, "SHOW WARNINGS")
	if err != nil {
		return err
	}
	numbers := words.Each(warnings, func(row []string) string { return row[1] })
	if slices.Contains(numbers, fmt.Sprint(invalidView)) {
		return fmt.Errorf("the view %s is invalid, because a table, column or function of it is missing: repair or drop the view", v.quoted())
	}
	if !slices.Contains(numbers, fmt.Sprint(noDefiner)) {
		return nil
	}
	// The server has stopped its check at the missing definer.
	if _, err := list(ctx, d.snapshot, "SHOW COLUMNS FROM "+v.quoted()); err != nil {
		return fmt.Errorf("the view %s is invalid without a definer, and can't be checked: %w: create that account, or drop the view", v.quoted(), err)
	}
	return nil
}

// writeViews writes each view after the views that it selects from.
func (d *dump) writeViews(views []dumpedView) {
	begun := make([]bool, len(views))
	names := words.Each(views, dumpedView.quoted)
	var write func(i int)
	write = func(i int) {
		if begun[i] {
			return
		}
		begun[i] = true
		v := views[i]
		for other, name := range names {
			if strings.Contains(v.definition, name) {
				write(other)
			}
		}
		// A definition names the functions of its own database without that database.
		_, _ = fmt.Fprintf(&d.before, "SET NAMES utf8mb4;\nUSE %s;\nSET character_set_client = %s, collation_connection = %s;\n%s;\n",
			quoteName(v.database), v.charset, v.collation, v.definition)
	}
	for i := range views {
		write(i)
	}
}
