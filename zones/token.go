package zones

import (
	"math"
	"strings"

	"github.com/miekg/dns"
)

// maxTTL is the largest valid TTL (RFC 2181 §8).
const maxTTL = math.MaxInt32

// textWord is a word of an entry: escapes are kept as they are.
type textWord struct {
	text   string // without quotes
	quoted bool
	glued  bool // there is no blank before it
}

// splitWords splits an entry at blanks, parentheses and quotes. It drops comments.
func splitWords(text []byte) []textWord {
	var (
		words  []textWord
		word   []byte
		quoted bool
		begun  bool
		glued  bool
	)
	begin := func(i int) {
		if !begun {
			glued = i > 0 && strings.IndexByte(" \t\r\n()", text[i-1]) < 0
		}
		begun = true
	}
	end := func(quoted bool) {
		if begun {
			words = append(words, textWord{string(word), quoted, glued})
		}
		word, begun = word[:0], false
	}
	for i := 0; i < len(text); i++ {
		switch c := text[i]; {
		case c == '\\' && i+1 < len(text) && text[i+1] != '\n':
			begin(i)
			word = append(word, c, text[i+1])
			i++
		case c == '"':
			end(quoted)
			if quoted = !quoted; quoted {
				begin(i)
			}
		case quoted:
			word = append(word, c)
		case c == ';':
			for i+1 < len(text) && text[i+1] != '\n' {
				i++
			}
		case c == ' ', c == '\t', c == '\r', c == '\n', c == '(', c == ')':
			end(false)
		default:
			begin(i)
			word = append(word, c)
		}
	}
	end(quoted)
	return words
}

// fields is splitWords without the quotes.
func fields(text []byte) []string {
	var fs []string
	for _, w := range splitWords(text) {
		fs = append(fs, w.text)
	}
	return fs
}

// absoluteName appends the origin, which must end with a dot, to a relative name in presentation
// form. It reports whether the result is a valid name.
func absoluteName(name, origin string) (string, bool) {
	if name == "@" {
		return origin, true
	}
	if name == "" || strings.ContainsAny(name, " \t\r\n()\";") {
		return "", false
	}
	if !dns.IsFqdn(name) {
		if origin == "." {
			name += "."
		} else {
			name += "." + origin
		}
	}
	_, err := NameToWire(name)
	return name, err == nil
}
