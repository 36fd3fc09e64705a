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

func (s mariaReader) hidesCommits(ctx context.Context) (bool, error) {
	r, err := one(s.query(ctx, "SELECT count(*) > 0 AS hides FROM information_schema.processlist WHERE state LIKE 'Waiting for semi-sync ACK%' AND time_ms > 500"))
	return r["hides"] == "1", err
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
		tables[quoted] = mariaTable(quoted, rows[0], byTable[1][quoted])
		tables[quoted].chooseKey(byTable[2][quoted])
	}
	return tables, nil
}

func mariaName(name string) string { return "`" + strings.ReplaceAll(name, "`", "``") + "`" }

// mariaTable returns a table without a key, from the rows of mariaTables and mariaColumns.
func mariaTable(quoted string, r row, columns []row) *table {
	t := &table{name: r["s"] + "." + r["t"], quoted: quoted, from: quoted, columns: words.Each(columns, mariaColumn)}
	t.estimate, _ = strconv.ParseInt(r["estimate"], 10, 64)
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
	number := func(value string) string { return cmp.Or(mariaNumber.FindString(value), "NULL") }
	switch kind := r["type"]; {
	case kind == "float" || kind == "double":
	case slices.Contains([]string{"enum", "set", "bit", "year"}, kind): // an index orders them by their numbers
		c.text, c.literal = "hex(concat(cast("+c.quoted+" AS UNSIGNED)))", number
	case slices.Contains(mariaIntegers, kind) || kind == "decimal":
		c.text, c.literal = "hex(concat("+c.quoted+"))", number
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
		name := t.key[i].quoted
		if i == len(t.key)-1 {
			alternatives = append(alternatives, equal+name+" "+operator+" "+value)
		} else if operator != "=" {
			alternatives = append(alternatives, equal+name+" "+operator[:1]+" "+value)
		}
		equal += name + " = " + value + " AND "
	}
	return "(" + strings.Join(alternatives, " OR ") + ")"
}

func (mariaReader) interrupted(err error) bool {
	e, is := errors.AsType[*mysql.MySQLError](err)
	// ER_STATEMENT_TIMEOUT, ER_LOCK_WAIT_TIMEOUT, ER_QUERY_INTERRUPTED, ER_TABLE_DEF_CHANGED
	return is && slices.Contains([]uint16{1969, 1205, 1317, 1412}, e.Number)
}
