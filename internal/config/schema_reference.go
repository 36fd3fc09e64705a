package config

import (
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// referenceRow describes a key in docs/config.md. The cells are Markdown.
type referenceRow struct{ typ, byDefault, meaning, example string }

// rowName returns the name of a key in docs/config.md. schema is the heading of its table.
func rowName(schema, key string) string { return strings.TrimPrefix(schema+"."+key, ".") }

var (
	markdownLink = regexp.MustCompile(`\[([^\[\]]*)\]\([^)]*\)`)
	singleValue  = regexp.MustCompile("^(?:`([^` ]+)`|([0-9]+))$")
)

// parseReference returns the rows of docs/config.md by name, without links.
func parseReference(text string) map[string]referenceRow {
	rows := make(map[string]referenceRow)
	schema := ""
	for line := range strings.Lines(text) {
		line = markdownLink.ReplaceAllString(strings.TrimSpace(line), "$1")
		if strings.HasPrefix(line, "##") {
			schema = strings.TrimPrefix(strings.Trim(line, "#` "), "Sections")
		}
		cells := strings.Split(strings.ReplaceAll(line, `\|`, "\x00"), "|")
		for i, cell := range cells {
			cells[i] = strings.ReplaceAll(strings.TrimSpace(cell), "\x00", "|")
		}
		if len(cells) == 7 && strings.HasPrefix(cells[1], "`") {
			rows[rowName(schema, strings.Trim(cells[1], "`"))] = referenceRow{cells[2], cells[3], cells[4], cells[5]}
		}
	}
	return rows
}

// annotate adds the descriptions and defaults of all keys in s.
func (s *shape) annotate(rows map[string]referenceRow) {
	s.walk(func(s *shape) {
		row, known := rows[s.row]
		if !known {
			return
		}
		lines := []string{row.meaning, "Type: " + row.typ}
		if need, is := strings.CutPrefix(row.byDefault, "*required*"); is {
			lines = append(lines, "Required"+need)
		} else if row.byDefault != "" {
			lines = append(lines, "Default: "+row.byDefault)
		}
		if strings.HasPrefix(row.example, "`") {
			lines = append(lines, "Example: "+row.example)
		}
		s.Description = strings.ReplaceAll(strings.TrimSpace(strings.Join(lines, "\n\n")), "`", "")
		// Editors insert a default with its key, so it must be a value and not a sentence or another key.
		if m := singleValue.FindStringSubmatch(row.byDefault); m != nil {
			s.Default = s.value(m[1] + m[2])
		}
	})
}

// value returns a text as a value of s, or nil if it has the wrong type.
func (s *shape) value(text string) any {
	has := func(typ string) bool {
		return slices.ContainsFunc(s.forms, func(f *form) bool { return f.Type == typ })
	}
	if number, err := strconv.Atoi(text); err == nil && has("integer") {
		return number
	}
	switch {
	case has("boolean"):
		return text == "true"
	case has("integer"), has("object"):
		return nil
	}
	return text
}

// walk calls visit for s and all shapes in it.
func (s *shape) walk(visit func(*shape)) {
	visit(s)
	for _, f := range s.forms {
		if f.Items != nil {
			f.Items.walk(visit)
		}
		if entry, ok := f.Others.(*shape); ok {
			entry.walk(visit)
		}
		for _, value := range f.Properties {
			value.walk(visit)
		}
	}
}
