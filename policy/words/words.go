// Package words formats durations, numbers and lists for messages, so that the command line, the
// dashboard and the alarms show a value in the same way. It imports only the standard library, and
// every package may import it.
package words

import (
	"fmt"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"
)

// Capital returns text with its first letter in upper case.
func Capital(text string) string {
	if text == "" {
		return ""
	}
	first, size := utf8.DecodeRuneInString(text)
	return string(unicode.ToUpper(first)) + text[size:]
}

// Sentence returns text, such as that of an error, with a capital letter and a period.
func Sentence(text string) string { return Capital(strings.TrimSuffix(text, ".")) + "." }

// Prefix returns prefix+text, or "" if text is empty.
func Prefix(prefix, text string) string {
	if text == "" {
		return ""
	}
	return prefix + text
}

// Plural returns singular if n is 1, and plural otherwise.
func Plural(n int, singular, plural string) string {
	if n == 1 {
		return singular
	}
	return plural
}

// Count returns a number with a noun whose plural ends in "s": "1 zone", "3 zones".
func Count(n int, noun string) string { return fmt.Sprintf("%d %s", n, Plural(n, noun, noun+"s")) }

// Thousands returns a count with separators: "1,204".
func Thousands(n int64) string {
	s := fmt.Sprint(n)
	for i := len(s) - 3; i > 0; i -= 3 {
		s = s[:i] + "," + s[i:]
	}
	return s
}

// Bytes returns a size in decimal units: "512 B", "3.1 GB".
func Bytes(n float64) string {
	for _, unit := range []string{"B", "kB", "MB", "GB"} {
		if n < 1000 {
			return strings.TrimSuffix(fmt.Sprintf("%.1f", n), ".0") + " " + unit
		}
		n /= 1000
	}
	return fmt.Sprintf("%.1f TB", n)
}

// Each returns the text, or another value, for each element of a list.
func Each[T, U any](list []T, text func(T) U) []U {
	all := make([]U, len(list))
	for i, element := range list {
		all[i] = text(element)
	}
	return all
}

// Unique returns a list without the elements that repeat an earlier element.
func Unique[T comparable](list []T) []T {
	seen := map[T]bool{}
	return slices.DeleteFunc(slices.Clone(list), func(element T) bool {
		again := seen[element]
		seen[element] = true
		return again
	})
}

// Join is strings.Join for names of any string type.
func Join[T ~string](names []T, separator string) string {
	return strings.Join(Each(names, func(name T) string { return string(name) }), separator)
}

// And returns names as "a", "a and b" or "a, b and c", each once.
func And[T ~string](names []T) string { return series(names, " and ") }

// Or returns names as "a", "a or b" or "a, b or c".
func Or[T ~string](names []T) string { return series(names, " or ") }

func series[T ~string](names []T, conjunction string) string {
	if names = Unique(names); len(names) < 2 {
		return Join(names, "")
	}
	last := len(names) - 1
	return Join(names[:last], ", ") + conjunction + string(names[last])
}

// Some returns the first names of a list, and the number of the others.
func Some(names []string) string {
	const most = 3
	if len(names) <= most {
		return strings.Join(names, ", ")
	}
	return fmt.Sprintf("%s and %d more", strings.Join(names[:most], ", "), len(names)-most)
}
