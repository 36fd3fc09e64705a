package zones

import (
	"bufio"
	"bytes"
	"errors"
	"io"
	"strings"
)

// maxEntry limits a record in a master file, including comments and newlines. The longest rdata
// takes 262,140 bytes if every octet is written as \DDD.
const maxEntry = 1 << 20

// Errors of unreadable entries. After the first two, the next entry can't be found.
var (
	errLongEntry = errors.New("a record longer than 1 MiB; is a parenthesis not closed?")
	errOpenParen = errors.New(`"(" is not closed: expected ")" before the end of the file`)
	errOpenQuote = errors.New("a quoted string is not closed: expected '\"' before the end of the line")
	errCloses    = errors.New(`")" closes nothing: expected "(" before it`)
	errEscape    = errors.New(`found a backslash before a digit: expected three digits, at most \255`)
	errLeadParen = errors.New(`"(" at the beginning of a line: expected a name, a blank or a directive`)
	errBOM       = errors.New("the file begins with a byte order mark: expected plain text")
)

// entry is a line of a master file, or several lines in parentheses (RFC 1035 §5.1). Splitting the
// file into entries confines each error to its entry, and gives each record a line number.
type entry struct {
	text   []byte // ends with a newline
	line   int    // number of its first line
	syntax lineScan
}

// entries reads the entries of a file.
type entries struct {
	r    *bufio.Reader
	line int    // lines read
	text []byte // the entry, reused
	cut  bool   // the last line had no newline
}

// next returns the next entry that is not blank, or io.EOF. Its text is valid until the next call.
func (e *entries) next() (entry, error) {
	for {
		e.text = e.text[:0]
		n := entry{line: e.line + 1}
		for {
			at := len(e.text)
			if err := e.readLine(); err != nil {
				if err == io.EOF && at > 0 {
					err = errOpenParen
				}
				return n, err
			}
			if e.line == 1 && bytes.HasPrefix(e.text, []byte("\ufeff")) {
				return n, errBOM
			}
			if err := n.syntax.scan(e.text[at:]); err != nil {
				return n, err
			}
			if n.syntax.parens == 0 {
				break
			}
		}
		n.text = e.text
		switch {
		case !n.syntax.hasContent:
			continue
		case n.text[0] == '(':
			return n, errLeadParen
		}
		return n, nil
	}
}

// readLine appends a line to e.text. It adds a newline if the file ends without it.
func (e *entries) readLine() error {
	begun := false
	for {
		part, err := e.r.ReadSlice('\n')
		e.text = append(e.text, part...)
		begun = begun || len(part) > 0
		switch {
		case len(e.text) > maxEntry:
			return errLongEntry
		case err == bufio.ErrBufferFull:
			continue
		case err == io.EOF && begun:
			e.text = append(e.text, '\n')
			e.cut = true
		case err != nil:
			return err
		}
		e.line++
		return nil
	}
}

// lineScan is the result of scanning an entry.
type lineScan struct {
	hasContent  bool // more than blanks and comments
	parens      int  // number of open parentheses
	grouped     bool // there are parentheses
	nested      bool // parentheses in parentheses
	glued       bool // a quoted string without a blank before or after it
	unprintable bool // octets other than printable ASCII
	cr          bool // carriage returns
}

// scan updates s with the next line of the entry.
func (s *lineScan) scan(line []byte) error {
	quoted := false
	for i := 0; i < len(line); i++ {
		switch c := line[i]; c {
		case '\\':
			s.hasContent = true
			if !goodEscape(line[i+1:]) {
				return errEscape
			}
			i++
		case '"':
			s.hasContent = true
			if quoted = !quoted; quoted {
				s.glued = s.glued || i > 0 && strings.IndexByte(" \t(=", line[i-1]) < 0
			} else {
				s.glued = s.glued || strings.IndexByte(" \t\r\n();\"", line[i+1]) < 0
			}
		case ';':
			if !quoted {
				return nil
			}
		case '(':
			if !quoted {
				s.hasContent = true
				s.parens++
				s.grouped = true
				s.nested = s.nested || s.parens > 1
			}
		case ')':
			if !quoted {
				s.parens--
				if s.parens < 0 {
					return errCloses
				}
			}
		case '\n':
			if quoted {
				return errOpenQuote
			}
		case '\r':
			s.cr = true
		case ' ', '\t':
		default:
			s.hasContent = true
			s.unprintable = s.unprintable || c < ' ' || c > '~'
		}
	}
	return nil
}

// goodEscape reports whether a valid escape follows a backslash: \DDD or \X (RFC 1035 §5.1).
func goodEscape(b []byte) bool {
	if len(b) == 0 || !isDigit(b[0]) {
		return true
	}
	threeDigits := len(b) >= 3 && isDigit(b[1]) && isDigit(b[2])
	return threeDigits && int(b[0]-'0')*100+int(b[1]-'0')*10+int(b[2]-'0') <= 255
}

func isDigit(c byte) bool { return '0' <= c && c <= '9' }

func isBlank(c byte) bool { return c == ' ' || c == '\t' }
