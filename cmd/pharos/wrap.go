package main

import (
	"regexp"
	"strings"
	"unicode"
)

// Widths of text output, in columns.
const (
	defaultWidth = 100 // unless it goes to a terminal, or COLUMNS is set
	leastWidth   = 40
)

var colorCode = regexp.MustCompile("\x1b\\[[0-9;]*m")

// columns returns the width of a text on a terminal.
func columns[T ~string](text T) (n int) {
	for _, r := range colorCode.ReplaceAllString(string(text), "") {
		switch {
		case unicode.Is(unicode.Mn, r): // an accent above the previous character
		case unicode.In(r, unicode.Han, unicode.Hiragana, unicode.Katakana, unicode.Hangul):
			n += 2
		default:
			n++
		}
	}
	return n
}

var (
	// commandStart matches the first word of a command or an SQL statement in a sentence.
	commandStart = regexp.MustCompile(`^[('"` + "`" + `]?(pharos|sudo|systemctl|openssl|chmod|chown|sysctl|setcap|mariadb-\w+|` +
		`ALTER|CHANGE|COMMIT|CREATE|DROP|GRANT|RESET|REVOKE|ROLLBACK|SELECT|SET|SHOW|START|STOP)$`)
	// afterCommand matches the words with which a sentence continues after a command.
	afterCommand = regexp.MustCompile(`^(on|or|and|there|to|if|for|before|after|in|as|instead|again|first|shows|lists|\(.*)$`)
	// valueStart and valueEnd match the words of "3.1 GB", "2026-11-23 12:00:00" and "--to city-b".
	valueStart = regexp.MustCompile(`^\(?([\d.,:-]+|--[a-z-]+)$`)
	valueEnd   = regexp.MustCompile(`^(([kMGT]i?)?B(/s)?|[µm]?s|%|UTC|\d\d:\d\d(:\d\d)?)\W*$`)
	wordStart  = regexp.MustCompile(` *[^ ]+`)
)

// unbreakable splits a line into the parts that must stay whole, each with the spaces before it:
// words, commands, quotations, and values with their units.
func unbreakable(line string) (parts []string) {
	list := wordStart.FindAllString(line, -1)
	bare := make([]string, len(list))
	for i, w := range list {
		bare[i] = strings.TrimSpace(colorCode.ReplaceAllString(w, ""))
	}
	for i := 0; i < len(list); {
		n := 1
		switch {
		case i == 0 && bare[0] == "→": // the next command
			n = len(list)
		case commandStart.MatchString(bare[i]):
			n = commandLength(bare[i:])
		case bare[i] == "run" && i+1 < len(list) && strings.HasPrefix(bare[i+1], "/"):
			n = 1 + commandLength(bare[i+1:])
		case quotation(bare[i:]) > 1 && columns(strings.Join(list[i:i+quotation(bare[i:])], "")) <= 60: // a longer one is prose
			n = quotation(bare[i:])
		case i+1 < len(list) && valueStart.MatchString(bare[i]) && valueEnd.MatchString(bare[i+1]):
			n = 2
		case i+1 < len(list) && valueStart.MatchString(bare[i]) && strings.HasPrefix(bare[i], "--") && list[i+1][1] != ' ':
			n = 1 + max(1, quotation(bare[i+1:]))
		}
		parts, i = append(parts, strings.Join(list[i:i+n], "")), i+n
	}
	return parts
}

// quotation returns the number of words in the quotation that starts a list, or 0 if there is none.
func quotation(list []string) int {
	first := strings.TrimPrefix(list[0], "(")
	if first == "" || !strings.ContainsRune("'\"`", rune(first[0])) {
		return 0
	}
	for i, w := range list {
		if i == 0 {
			w = first[1:]
		}
		if strings.HasSuffix(strings.TrimRight(w, ".,:;)?"), first[:1]) {
			return i + 1
		}
	}
	return 0
}

// commandLength returns the number of words in the command that starts a list. In doubt it is too
// high: a long line does less harm than a command that can't be pasted.
func commandLength(list []string) int {
	if n := quotation(list); n > 0 {
		return n
	}
	sql := unicode.IsUpper(rune(strings.TrimLeft(list[0], "('\"`")[0]))
	for n := 1; n < len(list); {
		if afterCommand.MatchString(list[n]) && !strings.HasPrefix(list[n-1], "--") && (!sql || list[n][0] != '(') {
			return n
		}
		n += max(1, quotation(list[n:]))
		last := list[n-1]
		inList := sql && strings.HasSuffix(last, ",") && n < len(list) && list[n] != "then" && !afterCommand.MatchString(list[n])
		if strings.ContainsAny(last[len(last)-1:], ".,:;") && !strings.HasSuffix(last, "*.") && !inList {
			return n
		}
	}
	return len(list)
}

// breakLines breaks a line so that the first part fits into first columns, and the others into rest.
// An unbreakable part that is wider gets a line of its own.
func breakLines(line string, first, rest int) (lines []string) {
	if columns(line) <= first {
		return []string{line}
	}
	current, used, room := "", 0, first
	for _, part := range unbreakable(line) {
		if used > 0 && used+columns(part) > room {
			lines, current, used, room = append(lines, current), "", 0, rest
			part = strings.TrimLeft(part, " ")
		}
		current, used = current+part, used+columns(part)
	}
	return append(lines, current)
}

// hangsAt matches the start of a line up to its text: indentation, numbers of lists, and columns
// that end with two spaces.
var hangsAt = regexp.MustCompile(`^ *(\d+\. |.{1,44}  +)?`)

// wrap breaks a line at a width. The other lines are indented, so that no text of a peer can pass as
// the start of a line.
func wrap(line string, width int) string {
	if width == 0 || columns(line) <= width {
		return line
	}
	start := hangsAt.FindStringSubmatch(colorCode.ReplaceAllString(line, ""))
	least := len(line) - len(strings.TrimLeft(line, " ")) + 2
	indent := columns(start[0])
	if start[1] == "" || width-indent < leastWidth {
		indent = least
	}
	lines := breakLines(line, width, width-indent)
	for i := 1; i < len(lines); i++ {
		if indent+columns(lines[i]) > width { // a long command
			lines[i] = strings.Repeat(" ", least) + lines[i]
		} else {
			lines[i] = strings.Repeat(" ", indent) + lines[i]
		}
	}
	return strings.Join(lines, "\n")
}
