package summary

import (
	"fmt"
	"strings"

	"github.com/scloudstack/pharos/policy/words"
)

// shorten returns the first names and the number of the others.
func shorten(names []string) string {
	const most = 3
	if names = words.Unique(names); len(names) <= most {
		return words.And(names)
	}
	return fmt.Sprintf("%s and %d more", strings.Join(names[:most], ", "), len(names)-most)
}

// addSentence appends a sentence to a text.
func addSentence(text, next string) string { return strings.TrimSpace(text + " " + next) }

// after returns text between two others, or "" if text is empty.
func after(before, text, behind string) string {
	if text == "" {
		return ""
	}
	return before + text + behind
}
