package main

import (
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"strings"
	"time"
	"unicode/utf8"

	"golang.org/x/term"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

// style is the parameter of an ANSI escape sequence (SGR).
type style string

const (
	plain  style = ""
	bold   style = "1"
	dim    style = "2"
	red    style = "31"
	green  style = "32"
	yellow style = "33"
	blue   style = "36"
)

// page prints text output: aligned, and colored if it goes to a terminal.
type page struct {
	w     io.Writer
	color bool
	width int // columns of the terminal; 0 disables line breaks, so that grep finds whole sentences
}

func (a *app) page() *page {
	p := &page{w: a.out, color: a.terminal() && a.getenv("NO_COLOR") == ""} // https://no-color.org
	if f, ok := a.out.(*os.File); ok && a.terminal() {
		p.width, _, _ = term.GetSize(int(f.Fd()))
	}
	return p
}

// terminal reports whether the output goes to a terminal.
func (a *app) terminal() bool {
	f, ok := a.out.(*os.File)
	return ok && term.IsTerminal(int(f.Fd())) && a.getenv("TERM") != "dumb"
}

// clearScreen clears a terminal for the next page. JSON is a stream of documents instead.
func (a *app) clearScreen() {
	if a.output != "json" && a.terminal() {
		fmt.Fprint(a.out, "\x1b[H\x1b[2J")
	}
}

func (a *app) printJSON(v any) error {
	enc := json.NewEncoder(a.out)
	enc.SetIndent("", "  ")
	enc.SetEscapeHTML(false)
	return enc.Encode(v)
}

// printResult prints v as JSON with -o json, and calls printText otherwise.
func (a *app) printResult(v any, printText func(p *page)) error {
	if a.output == "json" {
		return a.printJSON(v)
	}
	printText(a.page())
	return nil
}

// safeText is text that needs no escaping: its control characters come from this program.
type safeText string

// safe escapes control characters. Text from the node may contain entries of a faulty or hostile
// peer, which must not forge lines or control the terminal.
func safe(text string) safeText { return safeText(policy.Printable(text)) }

// escaped formats a value with its control characters escaped.
type escaped struct{ value any }

func (v escaped) Format(f fmt.State, verb rune) {
	_, _ = io.WriteString(f, policy.Printable(fmt.Sprintf(fmt.FormatString(f, verb), v.value)))
}

// linef prints a line. It escapes all arguments except those of type safeText.
func (p *page) linef(format string, args ...any) {
	for i, a := range args {
		if _, ok := a.(safeText); !ok {
			args[i] = escaped{a}
		}
	}
	fmt.Fprintf(p.w, format+"\n", args...)
}

// wrap breaks s at the width of the terminal. s starts at column after; the other lines are
// indented.
func (p *page) wrap(s string, after, indent int) safeText {
	text := policy.Printable(s)
	if p.width < indent+40 {
		return safeText(text)
	}
	var b strings.Builder
	for i, word := range strings.Split(text, " ") {
		n := utf8.RuneCountInString(word)
		switch {
		case i == 0:
		case after+1+n > p.width:
			b.WriteString("\n" + strings.Repeat(" ", indent))
			after = indent
		default:
			b.WriteByte(' ')
			after++
		}
		b.WriteString(word)
		after += n
	}
	return safeText(b.String())
}

func (p *page) heading(text string) { p.linef("\n%s", p.paint(bold, text)) }

func (p *page) paint(s style, text string) safeText { return p.cell(cs(s, text)) }

func (p *page) cell(c cell) safeText {
	if !p.color || c.style == plain || c.text == "" {
		return c.text
	}
	return "\x1b[" + safeText(c.style) + "m" + c.text + "\x1b[0m"
}

// cell is a field of a table. c, cf and cs make cells from text, a format, and styled text.
type cell struct {
	text  safeText
	style style
}

func c(text string) cell { return cell{text: safe(text)} }

func cf(format string, args ...any) cell { return c(fmt.Sprintf(format, args...)) }

func cs(s style, text string) cell { return cell{safe(text), s} }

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

func (p *page) table(t *table) {
	var width []int
	for _, row := range t.rows {
		for i, cell := range row {
			if i == len(width) {
				width = append(width, 0)
			}
			if i < len(row)-1 {
				width[i] = max(width[i], utf8.RuneCountInString(string(cell.text)))
			}
		}
	}
	for _, row := range t.rows {
		var b strings.Builder
		b.WriteString(t.indent)
		for i, cell := range row {
			b.WriteString(string(p.cell(cell)))
			if i < len(row)-1 {
				b.WriteString(strings.Repeat(" ", width[i]-utf8.RuneCountInString(string(cell.text))+2))
			}
		}
		p.linef("%s", safeText(strings.TrimRight(b.String(), " ")))
	}
}

// since returns the time from t to now, or "" if t is zero. Both are times of the node's clock, but
// t may come from another node whose clock is ahead.
func since(now, t time.Time) string {
	switch {
	case t.IsZero():
		return ""
	case t.Sub(now) >= clockTolerance:
		return "0s, from a clock that is " + words.Duration(t.Sub(now)) + " ahead"
	}
	return words.Duration(now.Sub(t))
}

// ago returns the age of t, such as "5m ago", by the node's clock.
func ago(now, t time.Time) string {
	if t.Sub(now) >= clockTolerance {
		return words.Duration(t.Sub(now)) + " ahead of this clock"
	}
	return words.Duration(now.Sub(t)) + " ago"
}

// clockTolerance is the difference at which another node's clock is reported as ahead. Synchronized
// clocks differ by less.
const clockTolerance = time.Second

// clockTime returns the local time of t, with the date if it is not today.
func clockTime(now, t time.Time) string {
	if now.Local().Format(time.DateOnly) == t.Local().Format(time.DateOnly) {
		return localTime(t, time.TimeOnly)
	}
	return localTime(t, time.DateTime)
}

var healthStyles = map[policy.HealthState]style{policy.Up: green, policy.Down: red}

func healthCell(h policy.HealthState) cell { return cs(cmp.Or(healthStyles[h], yellow), h.String()) }
