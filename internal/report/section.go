package report

import (
	"time"

	"github.com/scloudstack/pharos/policy/words"
)

// Section is a table of a report. A section without columns begins the part of a run or a group:
// it has an outcome, and each row has the name and the value of a fact.
type Section struct {
	Title   string   `json:"title"`
	Outcome Cell     `json:"outcome,omitzero"`
	Columns []string `json:"columns,omitempty"`
	Rows    [][]Cell `json:"rows"`
}

func (s *Section) add(row ...Cell) { s.Rows = append(s.Rows, row) }

// addFact adds a fact, unless its value is empty.
func (s *Section) addFact(name, value string) {
	if value != "" {
		s.add(short(name), text(value))
	}
}

// Cell is a text of a report. In JSON, it is a string.
type Cell struct {
	Text  string
	class string // in the style of the page
}

// MarshalText returns the text.
func (c Cell) MarshalText() ([]byte, error) { return []byte(c.Text), nil }

func text(s string) Cell { return Cell{s, "text"} }

func short[T ~string](s T) Cell { return Cell{string(s), "short"} }

// verdict colors a state or a result. The word alone has the meaning, for printers without color.
func verdict[T ~string](word T) Cell {
	switch word {
	case "ok", "done", "met", "passed":
		return Cell{string(word), "good"}
	case "failed", "missed", "rolled back", "rejected", "missing":
		return Cell{string(word), "bad"}
	}
	return Cell{string(word), "open"}
}

// utc returns "" for the zero time.
func utc(t time.Time) string { return when(!t.IsZero(), t.UTC().Format(time.DateTime+" UTC")) }

// precise is utc with milliseconds, unless they are zero.
func precise(t time.Time) string { return when(!t.IsZero(), t.UTC().Format(time.DateTime+".999 UTC")) }

// duration rounds up, so that a result which misses its goal never reads as equal to it.
func duration(d time.Duration) string {
	unit := time.Second
	if d < time.Minute {
		unit = 100 * time.Millisecond
	}
	return words.Exact((max(0, d) + unit - 1).Truncate(unit))
}

func list[T ~string](names []T) string { return words.Join(names, ", ") }

// when returns text if a condition holds, otherwise "".
func when(condition bool, text string) string {
	if condition {
		return text
	}
	return ""
}
