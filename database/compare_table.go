package database

import (
	"context"
	"encoding/hex"
	"fmt"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/scloudstack/pharos/policy/words"
)

// tableReader is a session that reads the tables of one catalog, with the SQL of its engine.
type tableReader interface {
	// state returns the role and the positions of the server.
	state(context.Context) (State, error)
	// pendingCommits returns a query whose column pending is 0 once the commits that are in progress now are complete.
	pendingCommits(context.Context) (string, error)
	catalogs(context.Context) ([]catalog, error)
	// tables returns the tables by their quoted names.
	tables(context.Context) (map[string]*table, error)
	// bound returns the end of a range of about n rows that begins after a key; "" if there are fewer.
	bound(ctx context.Context, t *table, after rowKey, n int) (rowKey, error)
	// compareKey returns the condition that the key of a row is >, <= or = a key.
	compareKey(t *table, operator string, k rowKey) string
	// conflicted reports whether a statement has failed only because of a change at the same time.
	conflicted(error) bool
}

// catalog is a set of tables that one session can read: a database of PostgreSQL, or a whole server of MariaDB.
type catalog struct {
	name   string
	closed bool
}

// table describes a table, and the SQL that reads it.
type table struct {
	name, quoted string
	from         string // follows FROM
	columns      []column
	key          []column // empty if the table is a single range
	checksum     string   // expression for a number that depends on all values of a row
	estimate     int64    // of its rows
	skipped      string   // the reason why it can't be compared; "" if it can
	partly       string   // names the data that the comparison does not see; "" if there is none
}

// column is a column of a table.
type column struct {
	name, quoted string
	definition   string // its type and collation
	// text is an expression for the value of a key in hexadecimal digits. literal turns the decoded digits into SQL.
	text    string
	literal func(value string) string
	// enumerated is at least the number of the values of an ENUM of MariaDB; 0 for other columns.
	enumerated int
}

// rowKey is the key of a row: "k", and for each column a comma and hexadecimal digits. So binary values survive, and an
// empty text is not the zero value, which stands for no key.
type rowKey = string

// keyText returns the expression for the rowKey of a row.
func (t *table) keyText() string {
	return "concat_ws(',', 'k', " + strings.Join(words.Each(t.key, func(c column) string { return c.text }), ", ") + ")"
}

// keyColumns returns the list of the key's columns for SQL.
func (t *table) keyColumns() string {
	return strings.Join(words.Each(t.key, func(c column) string { return c.quoted }), ", ")
}

// values returns a value for each column of the key, also if a server has sent nonsense.
func (t *table) values(k rowKey) []string {
	values, parts := make([]string, len(t.key)), strings.Split(k, ",")[1:]
	for i := range min(len(values), len(parts)) {
		value, _ := hex.DecodeString(parts[i])
		values[i] = string(value)
	}
	return values
}

// literals returns the values of a key as SQL.
func (t *table) literals(k rowKey) []string {
	values := t.values(k)
	for i, c := range t.key {
		values[i] = c.literal(values[i])
	}
	return values
}

// describe returns a condition for operators, such as "id = 7" or "(shop, id) > (2, 7)".
func (t *table) describe(operator string, k rowKey) string {
	values := words.Each(t.values(k), func(v string) string {
		switch {
		case !utf8.ValidString(v) || strings.ContainsFunc(v, func(r rune) bool { return !unicode.IsPrint(r) }):
			return fmt.Sprintf("0x%x", v)
		case v != "" && strings.Trim(v, "-.0123456789") == "":
			return v
		}
		return "'" + strings.ReplaceAll(v, "'", "''") + "'"
	})
	format := "%s %s %s"
	if len(t.key) > 1 {
		format = "(%s) %s (%s)"
	}
	return fmt.Sprintf(format, columnNames(t.key), operator, strings.Join(values, ", "))
}

func columnNames(columns []column) string {
	return strings.Join(words.Each(columns, func(c column) string { return c.name }), ", ")
}

// definition returns everything that must be equal before rows can be compared.
func (t *table) definition() []string {
	return append(words.Each(t.columns, func(c column) string { return c.name + " " + c.definition }), "key ("+columnNames(t.key)+")")
}

// unlike describes how the definition at the replica differs.
func (t *table) unlike(replica *table) string {
	var parts []string
	add := func(side string, has, lacks *table) {
		other := lacks.definition()
		if only := slices.DeleteFunc(has.definition(), func(d string) bool { return slices.Contains(other, d) }); len(only) > 0 {
			parts = append(parts, "only the "+side+" has "+words.And(only))
		}
	}
	add("primary", t, replica)
	add("replica", replica, t)
	if len(parts) == 0 {
		return "the columns have another order"
	}
	return strings.Join(parts, "; ")
}

// keyRange has the rows after one key, up to and including another. The first range of a table has no beginning and the last
// has no end, so that they include the rows that only the replica has.
type keyRange struct{ after, last rowKey }

// condition joins the conditions that format returns for both ends. It returns "" for a whole table.
func (r keyRange) condition(format func(operator string, k rowKey) string) string {
	var parts []string
	if r.after != "" {
		parts = append(parts, format(">", r.after))
	}
	if r.last != "" {
		parts = append(parts, format("<=", r.last))
	}
	return strings.Join(parts, " AND ")
}

// where returns the clause that selects a range.
func where(s tableReader, t *table, r keyRange) string {
	return words.Prefix(" WHERE ", r.condition(func(operator string, k rowKey) string { return s.compareKey(t, operator, k) }))
}

// nthKey implements tableReader.bound with the index of the key. The inner query spares the skipped rows the conversion.
func nthKey(ctx context.Context, s session, r tableReader, t *table, after rowKey, n int) (rowKey, error) {
	rows, err := s.query(ctx, fmt.Sprintf("SELECT %s AS k FROM (SELECT %s FROM %s%s ORDER BY %[2]s LIMIT 1 OFFSET %[5]d) b",
		t.keyText(), t.keyColumns(), t.from, where(r, t, keyRange{after: after}), n-1))
	if err != nil || len(rows) == 0 {
		return "", err
	}
	return rows[0]["k"], nil
}
