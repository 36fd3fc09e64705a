package database

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/go-sql-driver/mysql"

	"github.com/scloudstack/pharos/policy/words"
)

var mariaComparing = comparing{openMariaDBReader, func(s session) tableReader { return mariaReader{s} }, mariaComparePrivileges}

// mariaReader implements tableReader.
type mariaReader struct{ session }

func openMariaDBReader(ctx context.Context, dsn, _ string) (session, error) {
	cfg, _, err := ParseMariaDB(dsn)
	if err != nil {
		return nil, &Error{InvalidDSN, err}
	}
	cfg.Params = map[string]string{
		"time_zone": "'+00:00'", "sql_mode": "''", "autocommit": "1", "tx_isolation": "'READ-COMMITTED'", "query_cache_type": "OFF",
		"sql_select_limit": "18446744073709551615", "sql_big_selects": "1", "wait_timeout": "3600",
		"max_statement_time": fmt.Sprint(statementLimit.Seconds()),
	}
	return dialMariaDB(ctx, cfg)
}

func mariaComparePrivileges(ctx context.Context, s session) ([]words.Obstacle, error) {
	missing, grant, err := missingPrivileges(ctx, s, []string{"SELECT", "SLAVE MONITOR", "PROCESS"})
	if len(missing) == 0 {
		return nil, err
	}
	return []words.Obstacle{words.NewObstacle("the account compare lacks "+words.And(missing), "run "+grant)}, nil
}

func (s mariaReader) state(ctx context.Context) (State, error) {
	sources, err := s.query(ctx, mariaReplication)
	if err != nil {
		return State{}, err
	}
	return mariaState(ctx, s, sources)
}

func (s mariaReader) pendingCommits(ctx context.Context) (string, error) {
	r, err := one(s.query(ctx, "SELECT max(query_id) AS newest FROM information_schema.processlist"))
	return "SELECT count(*) AS pending FROM information_schema.processlist WHERE (state = 'Commit' OR state LIKE 'Waiting for semi-sync ACK%') " +
		"AND query_id <= " + mariaNumberOf(r["newest"]), err
}

func (mariaReader) catalogs(context.Context) ([]catalog, error) { return []catalog{{}}, nil }

// The schemas that these queries omit have data that belongs to each server.
const (
	mariaSchemas = " WHERE table_schema NOT IN ('mysql', 'sys', 'information_schema', 'performance_schema', 'pharos')"
	mariaTables  = "SELECT table_schema AS s, table_name AS t, table_type AS type, engine, table_rows AS estimate FROM information_schema.tables" +
		mariaSchemas + " AND table_type NOT IN ('VIEW', 'SEQUENCE', 'TEMPORARY')"
	mariaColumns = "SELECT table_schema AS s, table_name AS t, column_name AS name, data_type AS type, character_set_name AS charset, extra, " +
		"concat_ws(' ', column_type, collation_name, if(is_nullable = 'NO', 'not null', NULL)) AS definition FROM information_schema.columns" +
		mariaSchemas + " ORDER BY ordinal_position"
	// mariaKeys lists the columns of unique indexes. An index that is not ordered would need a sort for each range.
	mariaKeys = "SELECT table_schema AS s, table_name AS t, index_name AS name, column_name AS part, " +
		"nullable = '' AND sub_part IS NULL AND collation = 'A' AND index_type <> 'HASH' AS ordered FROM information_schema.statistics" +
		mariaSchemas + " AND non_unique = 0 ORDER BY index_name <> 'PRIMARY', index_name, seq_in_index"
)

func (s mariaReader) tables(ctx context.Context) (map[string]*table, error) {
	var byTable [3]map[string][]row
	for i, text := range []string{mariaTables, mariaColumns, mariaKeys} {
		rows, err := s.query(ctx, text)
		if err != nil {
			return nil, err
		}
		byTable[i] = map[string][]row{}
		for _, r := range rows {
			quoted := mariaName(r["s"]) + "." + mariaName(r["t"])
			byTable[i][quoted] = append(byTable[i][quoted], r)
		}
	}
	tables := map[string]*table{}
	for quoted, rows := range byTable[0] {
		tables[quoted] = mariaTable(quoted, rows[0], byTable[1][quoted], byTable[2][quoted])
	}
	return tables, nil
}

func mariaName(name string) string { return "`" + strings.ReplaceAll(name, "`", "``") + "`" }

// largestUndivided is the number of rows that one statement may read. While it runs, a change of the table's definition waits,
// and all clients of the table wait behind that.
const largestUndivided = 1_000_000

// mariaTable returns a table from its rows of mariaTables, mariaColumns and mariaKeys.
func mariaTable(quoted string, r row, columns, keys []row) *table {
	t := &table{name: r["s"] + "." + r["t"], quoted: quoted, from: quoted, columns: words.Each(columns, mariaColumn)}
	t.estimate, _ = strconv.ParseInt(r["estimate"], 10, 64)
	t.chooseKey(keys)
	if len(t.key) == 0 && t.estimate > largestUndivided {
		t.skipped = "it is large, and has no key that divides it into ranges"
	}
	if slices.Contains([]string{"FEDERATED", "CONNECT", "SPIDER", "SPHINX", "BLACKHOLE", "MRG_MyISAM"}, r["engine"]) {
		t.skipped = "the engine " + r["engine"] + " stores no rows itself"
	}
	if r["type"] == "SYSTEM VERSIONED" {
		t.partly = "the former versions of its rows"
	}
	values := []string{"''"}
	for _, c := range columns {
		if !strings.Contains(c["extra"], "VIRTUAL") { // it is not stored, and may depend on the time
			values = append(values, "ifnull("+mariaValue(c)+", 'n')")
		}
	}
	// CRC32 is linear, so values that two rows have swapped could cancel each other in a sum. The root prevents that,
	// is the same on all processors, and is much faster than MD5.
	t.checksum = "cast(sqrt(crc32(concat_ws(',', " + strings.Join(values, ", ") + "))) * 1e10 AS UNSIGNED)"
	return t
}

var (
	mariaIntegers = []string{"tinyint", "smallint", "mediumint", "int", "bigint"}
	mariaNumber   = regexp.MustCompile(`^-?\d+(\.\d+)?$`)
	mariaCharset  = regexp.MustCompile(`^\w+$`)
)

// mariaNumberOf returns a number that a server has sent as SQL.
func mariaNumberOf(value string) string { return cmp.Or(mariaNumber.FindString(value), "NULL") }

// mariaValue returns a number for the value of a column. Texts could contain the separator, have collations that can't be
// mixed, or exceed max_allowed_packet together.
func mariaValue(r row) string {
	switch name := mariaName(r["name"]); {
	case slices.Contains(mariaIntegers, r["type"]):
		return name
	case r["type"] == "float" || r["type"] == "double": // the text of a float has only six digits
		return "cast(" + name + " AS DOUBLE)"
	default:
		return "crc32(" + name + ")"
	}
}

// mariaColumn returns a column. Its literal is nil if it can't bound a range.
func mariaColumn(r row) column {
	c := column{name: r["name"], quoted: mariaName(r["name"]), definition: r["definition"]}
	switch kind := r["type"]; {
	case kind == "float" || kind == "double" || kind == "set":
	case kind == "enum" || kind == "bit" || kind == "year": // an index orders them by their numbers
		c.text, c.literal = "hex(concat(cast("+c.quoted+" AS UNSIGNED)))", mariaNumberOf
		if kind == "enum" {
			c.enumerated = strings.Count(c.definition, ",") + 1
		}
	case slices.Contains(mariaIntegers, kind) || kind == "decimal":
		c.text, c.literal = "hex(concat("+c.quoted+"))", mariaNumberOf
	default: // the collation of the column takes precedence over that of a literal
		charset := cmp.Or(mariaCharset.FindString(r["charset"]), "latin1")
		if strings.HasSuffix(kind, "binary") || strings.HasSuffix(kind, "blob") {
			charset = "binary"
		}
		c.text, c.literal = "hex(concat("+c.quoted+"))", func(value string) string { return fmt.Sprintf("_%s X'%x'", charset, value) }
	}
	return c
}

// chooseKey makes the first usable index in rows of mariaKeys the key of a table.
func (t *table) chooseKey(rows []row) {
	for _, index := range words.Unique(words.Each(rows, func(r row) string { return r["name"] })) {
		var key []column
		usable := true
		for _, r := range slices.DeleteFunc(slices.Clone(rows), func(r row) bool { return r["name"] != index }) {
			i := slices.IndexFunc(t.columns, func(c column) bool { return c.name == r["part"] })
			if i >= 0 { // system versioning adds a hidden column
				key, usable = append(key, t.columns[i]), usable && r["ordered"] == "1" && t.columns[i].literal != nil
			}
		}
		if usable && len(key) > 0 {
			t.key, t.from = key, t.quoted+" FORCE INDEX ("+mariaName(index)+")"
			return
		}
	}
}

func (s mariaReader) bound(ctx context.Context, t *table, after rowKey, n int) (rowKey, error) {
	return nthKey(ctx, s, s, t, after, n)
}

// compareKey compares column by column, because MariaDB uses no index for (a, b) > (1, 2).
func (mariaReader) compareKey(t *table, operator string, k rowKey) string {
	var alternatives []string
	equal := ""
	for i, value := range t.literals(k) {
		if i == len(t.key)-1 {
			alternatives = append(alternatives, equal+mariaCompare(t.key[i], operator, value))
		} else if operator != "=" {
			alternatives = append(alternatives, equal+mariaCompare(t.key[i], operator[:1], value))
		}
		equal += t.key[i].quoted + " = " + value + " AND "
	}
	return "(" + strings.Join(alternatives, " OR ") + ")"
}

// mariaCompare returns a condition for a column. It lists the values of an ENUM, because MariaDB would read the whole table for
// < and >. The list for > ends with a number that no row has: with a single value left, MariaDB would sort the rows.
func mariaCompare(c column, operator, value string) string {
	n, err := strconv.Atoi(value)
	if c.enumerated == 0 || operator == "=" || err != nil {
		return c.quoted + " " + operator + " " + value
	}
	var numbers []string
	for i := range c.enumerated + 2 { // 0 stands for invalid values
		above := i > n && operator == ">"
		below := i < n && operator != ">"
		equal := i == n && operator == "<="
		if above || below || equal {
			numbers = append(numbers, strconv.Itoa(i))
		}
	}
	if len(numbers) == 0 {
		return "FALSE"
	}
	return c.quoted + " IN (" + strings.Join(numbers, ", ") + ")"
}

func (mariaReader) conflicted(err error) bool {
	e, is := errors.AsType[*mysql.MySQLError](err)
	return is && (e.Number == 1213 || e.Number == 1412) // ER_LOCK_DEADLOCK, ER_TABLE_DEF_CHANGED
}
