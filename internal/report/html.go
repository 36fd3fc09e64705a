package report

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/scloudstack/pharos/policy/words"
)

const style = `@page { margin: 16mm }
body { font: 10.5pt/1.4 system-ui, sans-serif; color: #111; background: #fff; max-width: 60rem; margin: 2rem auto; padding: 0 1rem }
h1 { font-size: 18pt; margin: 0 0 .5rem; overflow-wrap: anywhere }
h1 ~ h1 { margin-top: 3rem; break-before: page }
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

// page collects the HTML of a report. Its methods escape all texts.
type page struct{ bytes.Buffer }

// writeHTML returns the page with the sections that follow from the entries.
func writeHTML(e Evidence, sections []Section, entries []entry) []byte {
	subject := "run"
	if e.Group {
		subject = "group"
	}
	var p page
	p.printf(`<!DOCTYPE html>
<html lang="en">
<head>
<meta charset="utf-8">
<meta name="pharos-report" content="%s, cluster %s">
<meta http-equiv="Content-Security-Policy" content="default-src 'none'; style-src 'unsafe-inline'">
<meta name="viewport" content="width=device-width, initial-scale=1">
<title>%s</title>
`, subject, e.Cluster, sections[0].Title)
	p.WriteString("<style>\n" + style + "</style>\n</head>\n<body>\n")
	for _, s := range sections {
		if s.Columns == nil {
			p.facts(s)
		} else {
			p.table(s)
		}
	}
	p.signatures(entries)
	p.WriteString("</body>\n</html>\n")
	return p.Bytes()
}

// printf writes markup. It escapes all arguments.
func (p *page) printf(markup string, texts ...string) {
	args := make([]any, len(texts))
	for i, text := range texts {
		args[i] = escape(text)
	}
	fmt.Fprintf(p, markup, args...)
}

// escape returns ASCII, which survives a wrong encoding. It spells out control characters, and
// those that hide or reorder text.
func escape(text string) string {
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

// facts begins the part of a run or a group.
func (p *page) facts(s Section) {
	p.printf("<h1>%s: <span class=\"%s\">%s</span></h1>\n<table class=\"facts\">\n", s.Title, s.Outcome.class, s.Outcome.Text)
	for _, row := range s.Rows {
		p.printf("<tr><th>%s</th><td>%s</td></tr>\n", row[0].Text, row[1].Text)
	}
	p.WriteString("</table>\n")
}

// table writes a section. Without rows, it says so: a missing section would prove nothing.
func (p *page) table(s Section) {
	p.printf("<h2>%s</h2>\n", s.Title)
	if len(s.Rows) == 0 {
		p.WriteString("<p>None.</p>\n")
		return
	}
	p.WriteString("<table>\n<thead><tr>")
	for _, name := range s.Columns {
		p.printf("<th>%s</th>", name)
	}
	p.WriteString("</tr></thead>\n")
	for _, row := range s.Rows {
		p.WriteString("<tr>")
		for _, c := range row {
			p.printf("<td class=\"%s\">%s</td>", c.class, c.Text)
		}
		p.WriteString("</tr>\n")
	}
	p.WriteString("</table>\n")
}

func (p *page) signatures(entries []entry) {
	s := Section{Title: "Signed entries", Columns: []string{"Entry", "Written", "Signed by"}}
	for _, e := range entries {
		signer := string(e.Entry.Stamp.Node) + words.Prefix(", with a former key; countersigned by ", string(e.Entry.Countersigner))
		s.add(text(string(e.Entry.Kind)+" "+e.Entry.Key), short(utc(e.Entry.Stamp.Time())), text(signer))
	}
	p.table(s)
	p.WriteString(`<p class="note">This page is made only from these entries, which the file contains. To check it, run
<code>pharos plan verify FILE --config FILE</code>. A printout can't be checked.
The signatures do not prove that no other entry exists, or that the nodes measured correctly.
Times within evidence are as the node wrote them. All other times are UTC.</p>
`)
	for _, e := range entries {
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
