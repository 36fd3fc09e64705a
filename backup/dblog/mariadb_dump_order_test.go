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
