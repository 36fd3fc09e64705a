package database

import (
	"context"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"
)

// TestEnumRanges checks the only form in which MariaDB reads just the rows of a range.
func TestEnumRanges(t *testing.T) {
	kinds := &table{key: []column{
		mariaColumn(row{"name": "e", "type": "enum", "definition": "enum('z','a','m')"}), mariaColumn(row{"name": "i", "type": "int"}),
	}}
	for _, c := range []struct{ operator, key, want string }{
		{">", "k,33,37", "(`e` IN (4) OR `e` = 3 AND `i` > 7)"},
		{"<=", "k,32,37", "(`e` IN (0, 1) OR `e` = 2 AND `i` <= 7)"},
		{"<=", "k,30,37", "(FALSE OR `e` = 0 AND `i` <= 7)"},
		{"=", "k,32,37", "(`e` = 2 AND `i` = 7)"},
	} {
		if found := (mariaReader{}).compareKey(kinds, c.operator, c.key); found != c.want {
			t.Errorf("found %s, expected %s", found, c.want)
		}
	}
}

func TestLargeTableNeedsKey(t *testing.T) {
	large, columns := row{"estimate": "2000000"}, []row{{"name": "id", "type": "int"}}
	if mariaTable("t", large, columns, nil).skipped == "" {
		t.Error("one statement would read the whole table")
	}
	if reason := mariaTable("t", large, columns, []row{{"name": "PRIMARY", "part": "id", "ordered": "1"}}).skipped; reason != "" {
		t.Errorf("a table with a key is skipped: %s", reason)
	}
}

// failingStatements is a session whose first statements fail.
type failingStatements struct {
	pgSession
	code     string
	failures int
}

func (s *failingStatements) query(context.Context, string) ([]row, error) {
	s.failures--
	if s.failures >= 0 {
		return nil, &pgconn.PgError{SeverityUnlocalized: "ERROR", Code: s.code}
	}
	return nil, nil
}

func TestComparisonRepeatsConflicts(t *testing.T) {
	const conflict, timeout = "40001", "57014"
	for _, c := range []struct {
		code     string
		failures int
		fails    bool
	}{{conflict, 2, false}, {conflict, 3, true}, {timeout, 1, true}} {
		s := &side{tableReader: pgReader{}, session: classified{&failingStatements{code: c.code, failures: c.failures}}}
		if _, err := s.query(t.Context(), ""); err != nil != c.fails {
			t.Errorf("%+v: found %v", c, err)
		}
	}
}
