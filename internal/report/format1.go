package report

import (
	"bytes"
	"cmp"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"
)

// Format 1. Once it is released, no change may alter its output: see the package comment.

const style1 = `@page { margin: 16mm }
body { font: 10.5pt/1.4 system-ui, sans-serif; color: #111; background: #fff; max-width: 60rem; margin: 2rem auto; padding: 0 1rem }
h1 { font-size: 18pt; margin: 0 0 .5rem; overflow-wrap: anywhere }
h2 { font-size: 12.5pt; margin: 1.4rem 0 .3rem; break-after: avoid }
table { border-collapse: collapse; width: 100% }
tr { break-inside: avoid }
th, td { text-align: left; vertical-align: top; padding: .2rem .8rem .2rem 0; border-bottom: 1px solid #ccc; overflow-wrap: anywhere }
th, .short { white-space: nowrap }
th { color: #555; font-weight: 600 }
.facts th { width: 7rem }
.good { color: #0a6b2d } .bad { color: #b3151c } .open { color: #855600 }
td.good, td.bad, td.open { font-weight: 600; white-space: nowrap }
pre { font-size: 8pt; white-space: pre-wrap; overflow-wrap: anywhere }
.note, summary { color: #555; font-size: 9pt }
@media print { body { font-size: 9.5pt; max-width: none; margin: 0; padding: 0 } details { display: none } }
`

// page1 collects a page. Its methods escape all texts.
type page1 struct{ bytes.Buffer }

func renderFormat1(cluster string, entries []entry) ([]byte, error) {
	run, err := decodeRun1(entries[0])
	if err != nil {
		return nil, err
	}
	drills, err := earlierDrills1(run, entries[1:])
	if err != nil {
		return nil, err
	}
	var p page1
	p.head(cluster, run)
	p.facts(cluster, run)
	p.table("Goals and results", []string{"Objective", "Goal", "Result", "Verdict"}, run.results())
	if run.Drill != nil {
		p.drill(run)
		p.steps(run)
	} else {
		p.restores(run)
		p.steps(run)
		p.confirmations(run)
	}
	if run.Plan != "" {
		p.earlierDrills(run, drills)
	}
	p.signatures(entries)
	p.WriteString("</body>\n</html>\n")
	return p.Bytes(), nil
}

// printf writes markup. It escapes all arguments.
func (p *page1) printf(markup string, texts ...string) {
	args := make([]any, len(texts))
	for i, text := range texts {
		args[i] = escape1(text)
	}
	fmt.Fprintf(p, markup, args...)
}

// escape1 returns ASCII, which survives a wrong encoding. It spells out control characters, and
// those that hide or reorder text.
func escape1(text string) string {
	var b strings.Builder
	for _, r := range text {
		switch {
		case r == '\n':
			b.WriteByte('\n')
		case r < ' ', 0x7f <= r && r < 0xa0, r == 0x61c, 0x200b <= r && r <= 0x200f, 0x2028 <= r && r <= 0x202e, 0x2060 <= r && r <= 0x2069, r == 0xfeff:
			fmt.Fprintf(&b, `\u%04x`, r)
		case r > '~', strings.ContainsRune(`<>&"`, r):
			fmt.Fprintf(&b, "&#%d;", r)
		default:
			b.WriteRune(r)
		}
	}
	return b.String()
}

func (p *page1) head(cluster string, r run1) {
	p.printf(`<!DOCTYPE html>
<html lang="en">
<head>
<meta charset="utf-8">
<meta name="pharos-report" content="format 1, cluster %s">
<meta http-equiv="Content-Security-Policy" content="default-src 'none'; style-src 'unsafe-inline'">
<meta name="viewport" content="width=device-width, initial-scale=1">
<title>Report of %s %s</title>
`, cluster, r.Kind, r.ID)
	p.WriteString("<style>\n" + style1 + "</style>\n</head>\n<body>\n")
	outcome := r.outcome()
	p.printf("<h1>Report of %s %s: <span class=\"%s\">%s</span></h1>\n", r.Kind, r.ID, outcome.class, outcome.text)
}

func (p *page1) facts(cluster string, r run1) {
	p.WriteString("<table class=\"facts\">\n")
	for _, fact := range append([][2]string{{"Cluster", cluster}}, r.facts()...) {
		if fact[1] != "" {
			p.printf("<tr><th>%s</th><td>%s</td></tr>\n", fact[0], fact[1])
		}
	}
	p.WriteString("</table>\n")
}

// cell1 is a text with its class in style1.
type cell1 struct{ class, text string }

func text1(text string) cell1 { return cell1{"text", text} }

func short1(text string) cell1 { return cell1{"short", text} }

// verdict1 colors a state or a result. The word alone has the meaning, for printers without color.
func verdict1(word string) cell1 {
	switch word {
	case "ok", "done", "met", "passed":
		return cell1{"good", word}
	case "failed", "missed", "rolled back", "rejected", "missing":
		return cell1{"bad", word}
	}
	return cell1{"open", word}
}

// table writes a section. Without rows, it says so: a missing section would prove nothing.
func (p *page1) table(title string, columns []string, rows [][]cell1) {
	p.printf("<h2>%s</h2>\n", title)
	if len(rows) == 0 {
		p.WriteString("<p>None.</p>\n")
		return
	}
	p.WriteString("<table>\n<thead><tr>")
	for _, name := range columns {
		p.printf("<th>%s</th>", name)
	}
	p.WriteString("</tr></thead>\n")
	for _, row := range rows {
		p.WriteString("<tr>")
		for _, c := range row {
			p.printf("<td class=\"%s\">%s</td>", c.class, c.text)
		}
		p.WriteString("</tr>\n")
	}
	p.WriteString("</table>\n")
}

func (p *page1) restores(r run1) {
	var rows [][]cell1
	for _, s := range r.Restores {
		rows = append(rows, s.row(r.step("promote").Step != ""))
	}
	if len(rows) > 0 {
		p.table("Restored data", restoreColumns1, rows)
	}
}

func (p *page1) steps(r run1) {
	var rows [][]cell1
	for _, s := range r.Steps {
		took := "-"
		if !s.Ended.IsZero() {
			took = duration1(s.Ended.Sub(s.Started))
		}
		rows = append(rows, []cell1{short1(time1(s.Started)), short1(s.Step), verdict1(cmp.Or(s.Result, "not ended")), short1(took), text1(s.Evidence)})
	}
	for _, name := range r.Sequence {
		if r.step(name).Step == "" {
			rows = append(rows, []cell1{short1("-"), short1(name), verdict1("not begun"), short1("-"), text1("")})
		}
	}
	p.table("Steps", []string{"Start", "Step", "Result", "Took", "Evidence"}, rows)
}

func (p *page1) confirmations(r run1) {
	var rows [][]cell1
	for _, c := range r.Confirmed {
		for _, sentence := range c.sentences() {
			rows = append(rows, []cell1{short1(time1(c.At)), text1(c.Author), text1(sentence)})
		}
	}
	p.table("Confirmations", []string{"Time", "Operator", "Confirmed"}, rows)
}

func (p *page1) signatures(entries []entry) {
	var rows [][]cell1
	for _, e := range entries {
		signer := string(e.Entry.Stamp.Node)
		if by := e.Entry.Countersigner; by != "" {
			signer += ", with a former key; countersigned by " + string(by)
		}
		rows = append(rows, []cell1{text1(string(e.Entry.Kind) + " " + e.Entry.Key), short1(time1(e.Entry.Stamp.Time())), text1(signer)})
	}
	p.table("Signed entries", []string{"Entry", "Written", "Signed by"}, rows)
	p.WriteString(`<p class="note">This page is made only from these entries, which the file contains. To check it, run
<code>pharos plan verify FILE --config FILE</code>. A printout can't be checked.
The signatures do not prove that no other entry exists, or that the nodes measured correctly.
Times within evidence are as the node wrote them.</p>
`)
	for _, e := range entries {
		// The record also shows the fields that later releases add.
		var record bytes.Buffer
		_ = json.Indent(&record, e.Entry.Value, "", "  ") // it has been decoded
		p.printf("<details>\n<summary>Record and signature of %s</summary>\n<pre>%s</pre>\n", e.Entry.Key, record.String())
		p.printf("<pre class=\"sealed\" title=\"ed25519:%s\">\n", base64.StdEncoding.EncodeToString(e.key))
		for line := range slices.Chunk(e.Bytes(), 75) {
			p.WriteString(base64.StdEncoding.EncodeToString(line) + "\n")
		}
		p.WriteString("</pre>\n</details>\n")
	}
}

// time1 returns "" for the zero time.
func time1(t time.Time) string {
	if t.IsZero() {
		return ""
	}
	return t.UTC().Format("2006-01-02 15:04:05 UTC")
}

// precise1 is time1 with milliseconds, unless they are zero.
func precise1(t time.Time) string {
	return when1(!t.IsZero(), t.UTC().Format("2006-01-02 15:04:05.999 UTC"))
}

// duration1 rounds up, so that a result which misses its goal never reads as equal to it.
func duration1(d time.Duration) string {
	unit := time.Second
	if d < time.Minute {
		unit = 100 * time.Millisecond
	}
	return exact1((max(0, d) + unit - 1).Truncate(unit))
}

// exact1 returns a duration without units that are zero at its end: "1h", "1m30s".
func exact1(d time.Duration) string {
	text := d.String()
	if strings.HasSuffix(text, "m0s") {
		text = strings.TrimSuffix(text, "0s")
	}
	if strings.HasSuffix(text, "h0m") {
		text = strings.TrimSuffix(text, "0m")
	}
	return text
}

// size1 returns bytes in decimal units, rounded down to tenths.
func size1(n int64) string {
	unit, name := int64(1), "B"
	for _, larger := range []string{"kB", "MB", "GB", "TB"} {
		if n/unit >= 1000 {
			unit, name = unit*1000, larger
		}
	}
	return fmt.Sprint(n/unit) + when1(unit > 1, fmt.Sprintf(".%d", n%unit*10/unit)) + " " + name
}

func list1(names []string) string { return strings.Join(names, ", ") }

// when1 returns text if a condition holds, otherwise "".
func when1(condition bool, text string) string {
	if condition {
		return text
	}
	return ""
}
