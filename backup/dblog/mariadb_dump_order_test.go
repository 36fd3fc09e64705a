package dblog

import (
	"testing"

	"github.com/google/go-cmp/cmp"
)

func TestHiddenPeriodIsNotMissing(t *testing.T) {
	table := newDumpedTable("`app`.`t`", true, [][]string{{"n", "int", ""}})
	got := table.missingColumns([]string{"SET @a = OLD.row_start, @b = OLD.`ROW_END`, @c = OLD.gone"})
	if diff := cmp.Diff([]string{"`gone`"}, got); diff != "" {
		t.Error(diff)
	}
}

func TestUsedSequences(t *testing.T) {
	const call = "nextval(`app`.`s`)"
	for text, want := range map[string]int{
		call:                           1,
		call + " + " + call:            1,
		"'" + call + "'":               0,
		"'it''s " + call + "'":         0,
		`concat('\'', '` + call + "')": 0,
		`concat('\\', ` + call + ")":   1,
		"`it's` + " + call + " + '1'":  1,
		"`nextval(``app``.``s``)` + 1": 0,
	} {
		if got := usedSequences([]string{text}); len(got) != want {
			t.Errorf("%s: found %q, want %d", text, got, want)
		}
	}
}
