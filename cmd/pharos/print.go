package main

import (
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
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

// page prints text output: aligned, wrapped, and colored if it goes to a terminal. All text for
// operators goes through a page, so that it fits the width (see wrap.go and table.go).
type page struct {
	w      io.Writer
	color  bool
	width  int   // columns; 0 disables line breaks
	mirror *page // see app.mirror; nil if there is none

	asked []string // the consequences in the last question of a run, which its result does not repeat
	loss  string   // the loss of a planned run, as it was printed after the step redirect
}

func (a *app) page() *page { return a.pageOn(a.out) }

// errPage returns the page for errors, warnings and questions.
func (a *app) errPage() *page { return a.pageOn(a.err) }

func (a *app) pageOn(w io.Writer) *page {
	p := &page{w: w, mirror: a.mirror}
	if a.isTerminal(w) {
		p.color = a.getenv("NO_COLOR") == ""                 // https://no-color.org
		p.width, _, _ = term.GetSize(int(w.(*os.File).Fd())) // 0 on a serial line
	}
	if n, _ := strconv.Atoi(a.getenv("COLUMNS")); n > 0 {
		p.width = n
	}
	p.width = max(cmp.Or(p.width, defaultWidth), leastWidth)
	return p
}

// terminal reports whether the output goes to a terminal.
func (a *app) terminal() bool { return a.isTerminal(a.out) }

func (a *app) isTerminal(w io.Writer) bool {
	f, ok := w.(*os.File)
	return ok && term.IsTerminal(int(f.Fd())) && a.getenv("TERM") != "dumb"
}

// wrapHelp makes the help of all commands fit the width. Their examples stay as they are.
func (a *app) wrapHelp(root *cobra.Command) {
	help := root.HelpFunc()
	root.SetHelpFunc(func(cmd *cobra.Command, args []string) {
		var text strings.Builder
		cmd.SetOut(&text)
		rare := hideRareCommands(cmd)
		help(cmd, args)
		cmd.SetOut(nil)
		p, examples := a.page(), strings.Split(cmd.Example, "\n")
		more := ""
		if len(rare) > 0 {
			more = "\nMore commands:\n  " + strings.Join(rare, ", ") + "\n"
		}
		for line := range strings.Lines(strings.Replace(text.String(), "\nFlags:", more+"\nFlags:", 1)) {
			if line = strings.TrimSuffix(line, "\n"); slices.Contains(examples, line) {
				p.verbatimf("%s", safeText(line))
			} else {
				p.linef("%s", safeText(line))
			}
		}
	})
}

// hideRareCommands hides the subcommands without a group, if the others have groups. It returns their names.
func hideRareCommands(cmd *cobra.Command) (names []string) {
	for _, sub := range cmd.Commands() {
		if len(cmd.Groups()) > 0 && sub.GroupID == "" && !sub.Hidden {
			sub.Hidden, names = true, append(names, sub.Name())
		}
	}
	return names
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

// oneLine is safe for sentences: it joins their lines instead of escaping the line breaks.
func oneLine(text string) safeText {
	return safe(strings.ReplaceAll(words.OneLine(text), "\t", " "))
}

// escaped formats a value, and passes the text through a function.
type escaped struct {
	value  any
	escape func(string) safeText
}

func (v escaped) Format(f fmt.State, verb rune) {
	_, _ = io.WriteString(f, string(v.escape(fmt.Sprintf(fmt.FormatString(f, verb), v.value))))
}

func sprintf(escape func(string) safeText, format string, args ...any) string {
	for i, a := range args {
		if _, ok := a.(safeText); !ok {
			args[i] = escaped{a, escape}
		}
	}
	return fmt.Sprintf(format, args...)
}

// linef prints lines, wrapped at the width. It escapes all arguments except those of type safeText.
func (p *page) linef(format string, args ...any) {
	for line := range strings.SplitSeq(sprintf(oneLine, format, args...), "\n") {
		if p.mirror != nil {
			p.mirror.linef("%s", safeText(line))
		}
		fmt.Fprintln(p.w, wrap(line, p.width))
	}
}

// prompt prints a question, and leaves its line open for the answer.
func (p *page) prompt(text safeText) { fmt.Fprint(p.w, text) }

// verbatimf is linef for commands, file names and other lines that must never be broken.
func (p *page) verbatimf(format string, args ...any) {
	fmt.Fprintln(p.w, sprintf(safe, format, args...))
}

func (p *page) heading(text string) { p.linef("\n%s", p.paint(bold, text)) }

func (p *page) paint(s style, text string) safeText { return p.cell(cs(s, text)) }

func (p *page) cell(c cell) safeText {
	if !p.color || c.style == plain || c.text == "" {
		return c.text
	}
	return "\x1b[" + safeText(c.style) + "m" + c.text + "\x1b[0m"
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

// endpointHealthCell is healthCell with both families of an endpoint, if they differ.
func endpointHealthCell(e policy.EndpointStatus) cell {
	if e.IPv6 != nil {
		return cs(yellow, e.HealthText())
	}
	return healthCell(e.Health)
}

func healthCell(h policy.HealthState) cell { return cs(cmp.Or(healthStyles[h], yellow), h.String()) }
