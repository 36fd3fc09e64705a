package database

import (
	"cmp"
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/scloudstack/pharos/policy/words"
)

var pgComparing = comparing{openPostgreSQLReader, func(s session) tableReader { return pgReader{s} }, pgComparePrivileges}

// pgReader implements tableReader.
type pgReader struct{ session }

func openPostgreSQLReader(ctx context.Context, dsn, catalog string) (session, error) {
	cfg, err := ParsePostgreSQL(dsn)
	if err != nil {
		return nil, &Error{InvalidDSN, err}
	}
	cfg.Database = cmp.Or(catalog, cfg.Database)
	maps.Copy(cfg.RuntimeParams, map[string]string{
		"TimeZone": "UTC", "DateStyle": "ISO, YMD", "IntervalStyle": "postgres", "extra_float_digits": "3", "bytea_output": "hex",
		"lc_monetary": "C", "client_encoding": "UTF8", "quote_all_identifiers": "off",
		"row_security": "off", // a policy then causes an error instead of hiding rows
		// A replica rejects the level serializable.
		"default_transaction_read_only": "on", "default_transaction_isolation": "read committed",
		"statement_timeout": strconv.FormatInt(statementLimit.Milliseconds(), 10), "idle_session_timeout": "0",
		"client_connection_check_interval": "1000", // a canceled comparison must not delay a promotion
		"synchronous_commit":               "off",  // pendingCommits must not wait for a replica itself
		"jit":                              "off", "max_parallel_workers_per_gather": "0",
	})
	s, err := dialPostgreSQL(ctx, cfg)
	if err != nil {
		return nil, err
	}
	s.prepared = map[string]*pgconn.StatementDescription{}
	return s, nil
}

func pgComparePrivileges(ctx context.Context, s session) ([]words.Obstacle, error) {
	return listObstacles(ctx, s, `SELECT 'the account compare lacks the role ' || name AS cause, 'run GRANT ' || name || ' TO ' || quote_ident(current_user) AS next
FROM unnest(ARRAY['pg_read_all_data', 'pg_read_all_stats']) name WHERE NOT pg_has_role(name, 'usage')`)
}

const pgAwaitsLog = `SELECT EXISTS (SELECT FROM pg_stat_activity WHERE backend_type = 'startup' AND wait_event = 'RecoveryWalStream') AS waits`

// state counts the received log as applied if the replica waits for more. The log can end within a record, whose rest an idle
// primary sends only after 15 s. Reading causes such records: it sets hint bits.
func (s pgReader) state(ctx context.Context) (State, error) {
	state, err := readPostgreSQL(ctx, s)
	if err != nil || state.Role != Replica || state.Applied.Covers(state.Received) {
		return state, err
	}
	r, err := one(s.query(ctx, pgAwaitsLog))
	if r["waits"] == "t" {
		state.Applied = state.Received
	}
	return state, err
}

// pendingCommits takes a transaction ID. The primary then writes its log soon, also if it is idle.
func (s pgReader) pendingCommits(ctx context.Context) (string, error) {
	r, err := one(s.query(ctx, "SELECT pg_current_xact_id(), pg_current_wal_insert_lsn() AS position, clock_timestamp() AS now"))
	return fmt.Sprintf(`SELECT (pg_current_wal_flush_lsn() < %s
  OR EXISTS (SELECT FROM pg_stat_activity WHERE wait_event = 'SyncRep' AND query_start < %s))::int AS pending`, pgLiteral(r["position"]), pgLiteral(r["now"])), err
}

func (s pgReader) catalogs(ctx context.Context) ([]catalog, error) {
	rows, err := s.query(ctx, "SELECT datname, datallowconn FROM pg_database WHERE datname NOT IN ('template0', 'template1') AND "+pgValid+" ORDER BY 1")
	return words.Each(rows, func(r row) catalog { return catalog{r["datname"], r["datallowconn"] != "t"} }), err
}

// pgColumns lists the columns of all tables. A partitioned table has no rows: its partitions are tables. place is the position in
// the primary key. A type is ordered if the operators of pg_catalog can use its index; others may be the code of an application.
const pgColumns = `
SELECT format('%I.%I', nspname, relname) AS quoted, concat_ws('.', current_database(), nspname, relname) AS name, relkind, relpersistence,
  relispopulated, greatest(reltuples, 0)::bigint AS estimate, attname, quote_ident(attname) AS identifier, format_type(atttypid, atttypmod) AS type,
  (SELECT n FROM pg_index i, unnest(i.indkey) WITH ORDINALITY k(number, n) WHERE indrelid = c.oid AND indisprimary AND number = attnum AND n <= indnkeyatts) AS place,
  (SELECT t.typtype = 'e' OR b.typnamespace = 'pg_catalog'::regnamespace FROM pg_type t JOIN pg_type b ON b.oid = coalesce(nullif(t.typbasetype, 0), t.oid)
    WHERE t.oid = atttypid) AS ordered
FROM pg_class c JOIN pg_namespace s ON s.oid = relnamespace
  LEFT JOIN pg_attribute ON attrelid = c.oid AND attnum > 0 AND NOT attisdropped AND attgenerated <> 'v'
WHERE relkind IN ('r', 'm', 'f') AND relpersistence <> 't' AND (nspname NOT IN ('pg_catalog', 'information_schema')
  OR relname = 'pg_largeobject' AND EXISTS (SELECT FROM pg_largeobject_metadata))
ORDER BY c.oid, attnum`

func (s pgReader) tables(ctx context.Context) (map[string]*table, error) {
	rows, err := s.query(ctx, pgColumns)
	byTable, tables := map[string][]row{}, map[string]*table{}
	for _, r := range rows {
		byTable[r["quoted"]] = append(byTable[r["quoted"]], r)
	}
	for quoted, columns := range byTable {
		tables[quoted] = pgTable(columns)
	}
	return tables, err
}

// pgColumn returns a column. concat uses the output function of a type, whereas an application can define a cast.
func pgColumn(r row) column {
	return column{name: r["attname"], quoted: r["identifier"], definition: r["type"], text: "encode(textsend(concat(" + r["identifier"] + ")), 'hex')", literal: pgLiteral}
}

// pgPlace is the key of a table without a usable primary key. A replica has each row in the same place as its primary.
const pgPlace = "ctid"

// pgTable returns a table from its rows of pgColumns.
func pgTable(rows []row) *table {
	first := rows[0]
	t := &table{name: first["name"], quoted: first["quoted"], from: "ONLY " + first["quoted"]}
	t.estimate, _ = strconv.ParseInt(first["estimate"], 10, 64)
	switch {
	case first["relkind"] == "f":
		t.skipped = "a foreign table has its rows on another server"
	case first["relpersistence"] == "u":
		t.skipped = "an unlogged table is not replicated"
	case first["relispopulated"] != "t":
		t.skipped = "the materialized view is not populated"
	}
	t.columns = words.Each(slices.DeleteFunc(slices.Clone(rows), func(r row) bool { return r["attname"] == "" }), pgColumn)
	// The text of a row distinguishes NULL from an empty value, and quotes its separators.
	t.checksum = `hashtextextended(concat(ROW(` + strings.Join(words.Each(t.columns, func(c column) string { return c.quoted }), ", ") + `)) COLLATE "C", 0)`
	key := slices.DeleteFunc(rows, func(r row) bool { return r["place"] == "" })
	slices.SortFunc(key, func(a, b row) int { return inOrder("", a["place"], "", b["place"]) })
	if len(key) == 0 || slices.ContainsFunc(key, func(r row) bool { return r["ordered"] != "t" }) {
		key = []row{{"attname": pgPlace, "identifier": pgPlace}}
	}
	t.key = words.Each(key, pgColumn)
	return t
}

func (s pgReader) bound(ctx context.Context, t *table, after rowKey, n int) (rowKey, error) {
	if t.key[0].name != pgPlace {
		return nthKey(ctx, s, s, t, after, n)
	}
	const rowsInPage = 100 // at most 291
	var page int64
	_, _ = fmt.Sscanf(t.values(after)[0], "(%d,", &page) // the first range begins at 0
	page += int64(max(1, n/rowsInPage))
	r, err := one(s.query(ctx, fmt.Sprintf("SELECT pg_relation_size(%s) / current_setting('block_size')::int > %d AS more", pgLiteral(t.quoted), page)))
	if r["more"] != "t" {
		return "", err
	}
	return "k," + hex.EncodeToString(fmt.Appendf(nil, "(%d,0)", page)), nil
}

func (pgReader) compareKey(t *table, operator string, k rowKey) string {
	return fmt.Sprintf("(%s) %s (%s)", t.keyColumns(), operator, strings.Join(t.literals(k), ", "))
}

func (pgReader) conflicted(err error) bool {
	e, is := errors.AsType[*pgconn.PgError](err)
	if !is {
		return false
	}
	recoveryConflict := e.Code == "40001" || e.Code == "40P01"
	return recoveryConflict && e.SeverityUnlocalized == "ERROR"
}
