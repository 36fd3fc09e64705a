package exclude

import (
	"fmt"
	"strings"
	"testing"
)

func TestIneffective(t *testing.T) {
	const inFolder, overruled, empty = "can't bring back files", "has no effect", "only an empty folder"
	for _, c := range []struct {
		lines string
		file  string // the one that the last "!" is meant for
		want  string // empty if the file is included
	}{
		{"/var/ !/var/uploads/", "var/uploads/a", inFolder},
		{"/var/* !/var/lib/uploads/", "var/lib/uploads/a", inFolder},
		{"/var/** !/var/uploads/**", "var/uploads/a", inFolder},
		{"/users/* !/users/*/keep", "users/a/keep", inFolder},
		{"* !*.pdf", "docs/a.pdf", inFolder},
		{"/var/** !/var/**/*.pdf", "var/docs/a.pdf", inFolder},
		{"cache/ !**/cache/keep", "a/cache/keep", inFolder},
		{"cache !/var/**/cache/keep", "var/a/cache/keep", inFolder},
		{"cache/ !**/cache/**/*.pdf", "cache/a.pdf", inFolder},
		{"!keep.tmp *.tmp", "keep.tmp", overruled},
		{"!/var/uploads/ /var/*", "var/uploads/a", overruled},
		{"* !/uploads/", "uploads/a", empty},
		{"* !/uploads", "uploads/a", empty},
		{"* !uploads/", "uploads/a", inFolder},
		{"/var/** !/var/uploads/", "var/uploads/a", empty},

		{"*.tmp !keep.tmp", "a/keep.tmp", ""},
		{"/var/* !/var/uploads/", "var/uploads/a", ""},
		{"/* !/uploads/ *.tmp !keep.tmp", "uploads/keep.tmp", ""},
		{"/* !/var/ /var/* !/var/uploads/", "var/uploads/a", ""},
		{"/* !/uploads", "uploads/a", ""},
		{"* !/settings.php", "settings.php", ""},
		{"* !*/ !*.pdf", "docs/a.pdf", ""},
		{"* !/uploads/ !/uploads/**", "uploads/a/b", ""},
		{"/var/** !/var/uploads/ !/var/uploads/** *.tmp", "var/uploads/a/b", ""},
		{"**/cache/* !**/cache/keep", "a/cache/keep", ""},
		{"/*/cache/ keep !**/cache/keep", "cache/keep", ""},
		{"cache/ *.log !audit.log", "a/audit.log", ""},
	} {
		var all Patterns
		for line := range strings.FieldsSeq(c.lines) {
			p, err := Parse(line)
			if err != nil {
				t.Fatal(err)
			}
			all = append(all, p)
		}
		found := ""
		for i := range all {
			if err := all.Ineffective(i); err != nil {
				found += fmt.Sprintln(err)
			}
		}
		excluded := all.Covers(c.file)
		if !strings.Contains(found, c.want) || (found != "") != excluded {
			t.Errorf("%s: found %q, want %q; %s is excluded: %v", c.lines, found, c.want, c.file, excluded)
		}
	}
}
