package policy

import (
	"cmp"
	"regexp"
	"strings"
	"unicode/utf8"
)

// MaxTitle is the longest title of an alarm, in characters. With a mark and a duration, it fits into 100 columns.
const MaxTitle = 80

// Headline joins the title and the detail of an alarm. An empty separator means ": ".
func Headline(title, separator, detail string) string {
	if detail == "" {
		return title
	}
	return title + cmp.Or(separator, ": ") + detail
}

// Fault is an error with a title and a detail, so that an alarm can have both as separate fields.
type Fault struct {
	Title     string
	Separator string // see Headline
	Detail    string // "" if there is none
}

// Error returns the title and the detail as one line.
func (f Fault) Error() string { return Headline(f.Title, f.Separator, f.Detail) }

// clauseEnd matches the end of a clause. Its groups are the separator.
var clauseEnd = regexp.MustCompile(`([.;:] )|(, )(?:and|but|so|which|although) |( )(?:\(|unless |but |since )`)

// Short returns the fault with a title of at most MaxTitle characters and without a raw error. The
// rest moves to the detail. Names and the texts of other nodes can make any title too long.
func (f Fault) Short() Fault {
	const shortest = 24 // the clause before that only names the object: "database shopdb: "
	limit := len(f.Title)
	if runes := []rune(f.Title); len(runes) > MaxTitle {
		limit = len(string(runes[:MaxTitle]))
	}
	if raw := rawErrorStart.FindStringIndex(f.Title); raw != nil && raw[0] > shortest {
		limit = min(limit, raw[0])
	}
	if limit == len(f.Title) {
		return f
	}
	end, next := 0, 0
	for _, m := range clauseEnd.FindAllStringSubmatchIndex(f.Title, -1) {
		if m[0] >= shortest && m[0] <= limit {
			end, next = m[0], max(m[3], m[5], m[7])
		}
	}
	if end > 0 {
		return Fault{f.Title[:end], f.Title[end:next], Headline(f.Title[next:], f.Separator, f.Detail)}
	}
	_, size := utf8.DecodeLastRuneInString(f.Title[:limit]) // room for the ellipsis
	if end = strings.LastIndexByte(f.Title[:limit], ' '); end < shortest {
		end = limit - size
	}
	return Fault{f.Title[:end] + "…", " ", "…" + Headline(strings.TrimSpace(f.Title[end:]), f.Separator, f.Detail)}
}

// Errors reach alarms as parts of texts, through stored runs and the reports of other nodes. So they
// are recognized by their words. That only affects the layout: an unknown error stays in its text.
var (
	rawErrorStart = regexp.MustCompile(`\b(?:` + strings.Join([]string{
		"failed to connect to `", `failed to (?:receive|write|deallocate) `, `(?:server error: )?(?:ERROR|FATAL|PANIC): `, `conn (?:closed|busy)`, // pgx
		`Error \d{4}\b`, `invalid connection`, `driver: bad connection`, `error (?:re)?connecting to master`, // MariaDB
		`(?:Get|Head|Put|Post|Delete) "https?:`, `(?:dial|read|write|listen) (?:tcp|udp|unix)`, `lookup \S+(?: on \S+)?: `, `(?:tls|x509): `,
		`(?:timeout: )?context deadline exceeded`, `unexpected EOF`,
		`(?:open|openat|read|write|stat|lstat|mkdir|rename|remove|sync|fork/exec) /\S*(?: /\S*)?: `, `exit status \d`, `signal: `, `exec: "`,
	}, "|") + `)`)
	// rawErrorEnd matches the words with which Pharos continues after an error.
	rawErrorEnd = regexp.MustCompile(`\. (?:To|Repair|Stop|Changes|Possible|Find|The next|It is possible|Warning:) |` +
		`[:,] (?:then )?(?:run|repair|see|start|install|set|check) |; (?:the|it|no|and) | \((?:changes of|last seen|and \d+ more)`)
)

// CutError separates the raw errors of drivers, stores and programs from Pharos's own words in a
// text. known is a raw error that the text may contain, or "".
func CutError(text, known string) (own, raw string) {
	var errs []string
	cut := func(start, end int) {
		before, found, after := text[:start], text[start:end], text[end:]
		if strings.HasSuffix(before, "(") && strings.HasSuffix(found, ")") {
			before, found = strings.TrimSuffix(before, "("), strings.TrimSuffix(found, ")")
		}
		if before = strings.TrimRight(before, ":; "); before == "" {
			after = strings.TrimLeft(after, ".:;, ")
		}
		if text = before + after; !strings.Contains(strings.Join(errs, "; "), found) {
			errs = append(errs, found)
		}
	}
	if i := strings.Index(text, known); known != "" && i >= 0 {
		cut(i, i+len(known))
	}
	for start := rawErrorStart.FindStringIndex(text); start != nil; start = rawErrorStart.FindStringIndex(text) {
		end := len(text)
		if m := rawErrorEnd.FindStringIndex(text[start[1]:]); m != nil {
			end = start[1] + m[0]
		}
		cut(start[0], end)
	}
	return text, strings.Join(errs, "; ")
}
