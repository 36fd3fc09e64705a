package main

import (
	"fmt"
	"slices"
	"strings"
)

// cell is a field of a table. c, cf and cs make cells from text, a format, and styled text.
type cell struct {
	text  safeText
	style style
}

func c(text string) cell { return cs(plain, text) }

func cf(format string, args ...any) cell { return c(fmt.Sprintf(format, args...)) }

func cs(s style, text string) cell { return cell{oneLine(text), s} }

// table aligns its columns. The last cell of a row does not widen its column.
type table struct {
	indent string
	rows   [][]cell
}

// newTable returns a table that starts with a row of column names, if there are any.
func newTable(indent string, columns ...string) *table {
	t := &table{indent: indent}
	var head []cell
	for _, name := range columns {
		head = append(head, cs(dim, name))
	}
	if head != nil {
		t.add(head...)
	}
	return t
}

func (t *table) add(cells ...cell) { t.rows = append(t.rows, cells) }

const (
	columnGap  = 2
	leastProse = 20     // columns that a wrapped text keeps
	ampleProse = 30     // columns of the last column with which no other column wraps
	foldIndent = "    " // of the columns that continue below their row
)

// table prints a table. If it is too wide, its widest texts wrap within their columns. If that is not
// enough, the last columns continue in a line below each row.
func (p *page) table(t *table) {
	if p.mirror != nil {
		p.mirror.table(t)
	}
	var groups [][]int // the widths of the columns in each line of a row
	wanted, least := t.widths()
	for room := p.width - len(t.indent); len(wanted) > 0; room = p.width - len(t.indent+foldIndent) {
		group := wanted
		if p.width > 0 {
			group = fit(wanted, least, room)
		}
		groups, wanted, least = append(groups, group), wanted[len(group):], least[len(group):]
	}
	for _, row := range t.rows {
		indent := t.indent
		for _, widths := range groups {
			n := min(len(row), len(widths))
			if indent == t.indent || slices.ContainsFunc(row[:n], func(c cell) bool { return c.text != "" }) {
				p.row(indent, row[:n], widths)
			}
			indent, row = t.indent+foldIndent, row[n:]
		}
	}
}

// widths returns the width of each column without line breaks, and its least width with them.
func (t *table) widths() (wanted, least []int) {
	count := 0
	for _, row := range t.rows {
		count = max(count, len(row))
	}
	wanted, least = make([]int, count), make([]int, count)
	for _, row := range t.rows {
		for i, cell := range row {
			if i == len(row)-1 && i < count-1 {
				continue
			}
			n := columns(cell.text)
			wanted[i], least[i] = max(wanted[i], n), max(least[i], min(n, leastProse))
			if n > leastProse && i < count-1 { // the last cell can move below its row instead
				least[i] = max(least[i], widestPart(cell.text))
			}
		}
	}
	return wanted, least
}

func widestPart(text safeText) (n int) {
	for _, part := range unbreakable(string(text)) {
		n = max(n, columns(strings.TrimLeft(part, " ")))
	}
	return n
}

// fit returns the widths of as many columns as fit into room, and at least of one.
func fit(wanted, least []int, room int) []int {
	total := func(widths []int) int {
		sum := columnGap * (len(widths) - 1)
		for _, w := range widths {
			sum += w
		}
		return sum
	}
	n := len(wanted)
	if total(wanted)-wanted[n-1]+ampleProse <= room {
		return wanted
	}
	for n > 1 && total(least[:n]) > room {
		n--
	}
	widths := slices.Clone(wanted[:n])
	for excess := total(widths) - room; excess > 0; excess-- {
		widest := -1
		for i, w := range widths {
			if w > least[i] && (widest < 0 || w > widths[widest]) {
				widest = i
			}
		}
		if widest < 0 {
			break
		}
		widths[widest]--
	}
	return widths
}

// row prints cells side by side. The last cell has the rest of the line.
func (p *page) row(indent string, cells []cell, widths []int) {
	var lines []string
	at := len(indent)
	for i, one := range cells {
		room := widths[i]
		if i == len(cells)-1 {
			room = p.width - at
		}
		parts := []string{string(one.text)}
		if p.width > 0 && columns(one.text) > room {
			if i > 0 && widestPart(one.text) > room {
				defer p.row(indent+foldIndent, cells[i:], widths[i:])
				break
			}
			parts = breakLines(string(one.text), room, room)
		}
		for j, text := range parts {
			if j == len(lines) {
				lines = append(lines, "")
			}
			lines[j] += strings.Repeat(" ", max(0, at-columns(lines[j]))) + string(p.cell(cell{safeText(text), one.style}))
		}
		at += widths[i] + columnGap
	}
	for _, line := range lines {
		fmt.Fprintln(p.w, strings.TrimRight(line, " "))
	}
}
