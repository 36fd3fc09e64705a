// Package exclude selects the entries of a dataset that copies and recovery points leave out.
//
// Its patterns are those of gitignore(5), relative to the top folder of the dataset.
package exclude

import (
	"fmt"
	"slices"
	"strings"

	"github.com/bmatcuk/doublestar/v4"
)

// Patterns is a list of patterns, of which the last one that matches decides. nil excludes nothing.
type Patterns []Pattern

// Pattern is a line of a .gitignore file.
type Pattern struct {
	text        string // as it was configured
	glob        string // for the whole path
	includes    bool   // it begins with "!"
	onlyFolders bool   // it ends with "/"
}

// Parse returns the pattern in a line. Unlike Git, it rejects a line that can match nothing.
func Parse(line string) (Pattern, error) {
	p := Pattern{text: line}
	glob := trimSpaces(line)
	glob, p.includes = strings.CutPrefix(glob, "!")
	glob, p.onlyFolders = strings.CutSuffix(glob, "/")
	anchored := strings.Contains(glob, "/")
	glob = strings.TrimPrefix(glob, "/")

	names := strings.Split(glob, "/")
	impossible := func(name string) bool { return name == "" || name == "." || name == ".." }
	if strings.HasPrefix(line, "#") || slices.ContainsFunc(names, impossible) {
		return Pattern{}, invalid(line)
	}
	if !anchored {
		glob = "**/" + glob
	}
	if strings.HasSuffix(glob, "/**") { // in Git, it does not match the folder itself
		glob += "/*"
	}
	p.glob = escapeBraces(glob)
	if !doublestar.ValidatePattern(p.glob) || strings.Contains(glob, "[:") { // it has no classes such as [:digit:]
		return Pattern{}, invalid(line)
	}
	return p, nil
}

func invalid(line string) error {
	return fmt.Errorf(`found %q, expected a pattern as in .gitignore, such as "/cache/", "*.tmp" or "!keep.tmp"`, line)
}

// trimSpaces removes the spaces at the end of a line, unless a backslash protects them.
func trimSpaces(line string) string {
	for strings.HasSuffix(line, " ") && !strings.HasSuffix(line, `\ `) {
		line = line[:len(line)-1]
	}
	return line
}

// escapeBraces makes braces plain characters, as they are in Git.
func escapeBraces(glob string) string {
	return strings.NewReplacer(`\\`, `\\`, `\{`, `\{`, `\}`, `\}`, "{", `\{`, "}", `\}`).Replace(glob)
}

func (p Pattern) String() string { return p.text }

// MarshalText returns the line of the pattern.
func (p Pattern) MarshalText() ([]byte, error) { return []byte(p.text), nil }

// UnmarshalText is Parse.
func (p *Pattern) UnmarshalText(line []byte) (err error) {
	*p, err = Parse(string(line))
	return err
}

// Match reports whether an entry is excluded, given that its folder is not. The key of a folder ends with "/".
func (all Patterns) Match(key string) bool {
	_, found := all.excluding(key)
	return found
}

// excluding is Match, and also returns the pattern that decides.
func (all Patterns) excluding(key string) (_ Pattern, found bool) {
	path, isFolder := strings.CutSuffix(key, "/")
	for _, p := range slices.Backward(all) {
		if (isFolder || !p.onlyFolders) && doublestar.MatchUnvalidated(p.glob, path) {
			return p, !p.includes
		}
	}
	return Pattern{}, false
}

// MayInclude reports whether the patterns may let an entry through that former ones have excluded.
func (all Patterns) MayInclude(former Patterns) bool {
	lost := func(p Pattern) bool { return !p.includes && !slices.Contains(all, p) }
	added := func(p Pattern) bool { return p.includes && !slices.Contains(former, p) }
	return slices.ContainsFunc(former, lost) || len(former) > 0 && slices.ContainsFunc(all, added)
}

// Covers reports whether an entry or one of its folders is excluded.
func (all Patterns) Covers(key string) bool {
	if len(all) == 0 {
		return false
	}
	for i := range len(key) {
		if (key[i] == '/' || i == len(key)-1) && all.Match(key[:i+1]) {
			return true
		}
	}
	return false
}
