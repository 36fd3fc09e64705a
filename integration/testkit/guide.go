package testkit

import (
	"fmt"
	"regexp"
	"strings"
)

// Instruction matches a comment of a guide with its action and its hosts, such as <!-- on: city-a -->, and the language
// and the text of the block below it.
var Instruction = regexp.MustCompile("(?s)<!-- ([a-z ]+)(?:: ([a-z -]+))? -->\n(?:```([a-z]*)\n(.*?)```)?")

// varying matches the parts of an output that differ between two runs: times, durations, and numbers
// with several digits.
var varying = regexp.MustCompile(`\d\d:\d\d:\d\d|\b(\d+m)?[\d.]+ ?(ms|µs|s)\b|\d[\d,]*\d`)

// Shows returns nil if an output has all expected lines in their order. "..." stands for any text.
func Shows(output, expected string) error {
	normalize := func(s string) string { return strings.Join(strings.Fields(varying.ReplaceAllString(s, "N")), " ") }
	rest := " " + normalize(output)
	for line := range strings.Lines(strings.ReplaceAll(expected, "...", "\n")) {
		want := normalize(line)
		_, after, found := strings.Cut(rest, want)
		if !found {
			return fmt.Errorf("found no %q in:\n%s", strings.TrimSpace(line), output)
		}
		rest = after
	}
	return nil
}

// Section returns the part of a page below a heading of the second level, or "" if the page has no such heading.
func Section(page, title string) string {
	_, section, _ := strings.Cut(page, "\n## "+title+"\n")
	section, _, _ = strings.Cut(section, "\n## ")
	return section
}
