package exclude

import (
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/bmatcuk/doublestar/v4"
)

// Ineffective returns an error if the pattern at an index begins with "!", but the others still
// exclude its files. Git has the same rules, but there such a mistake loses no data.
//
// The glob of the pattern stands for the paths that it matches: its wildcards count as names.
func (all Patterns) Ineffective(index int) error {
	p := all[index]
	if !p.includes {
		return nil
	}
	if by, found := all.excludedFolderOf(p); found {
		const format = `%q can't bring back files from the folders that %q excludes: include those folders too, ` +
			`or exclude only their entries, as in ["/var/*", "!/var/uploads/"]`
		return fmt.Errorf(format, p, by)
	}
	key := p.glob
	if p.onlyFolders {
		key += "/"
	}
	if by, found := all.excluding(key); found {
		return fmt.Errorf("%q has no effect, because the last pattern that matches decides: move it behind %q", p, by)
	}
	folder := p.glob + "/"
	if by, found := all.excluding(folder + "*"); found && p.namesFolder() && !all.includesBelow(folder) {
		return fmt.Errorf("%q brings back only an empty folder, because %q excludes its files: add %q", p, by, "!/"+folder+"**")
	}
	return nil
}

// namesFolder reports whether a pattern seems to be meant for a folder with its files.
func (p Pattern) namesFolder() bool {
	if strings.HasSuffix(p.glob, "*") { // "!*/" only opens the folders for other patterns
		return false
	}
	return p.onlyFolders || path.Ext(p.glob) == ""
}

// excludedFolderOf returns the pattern that excludes a folder on the way to the entries of p.
func (all Patterns) excludedFolderOf(p Pattern) (_ Pattern, found bool) {
	for i := range len(p.glob) {
		if p.glob[i] != '/' {
			continue
		}
		folder := p.glob[:i+1]
		by, found := all.excluding(folder)
		// A pattern for all depths need not apply everywhere, but it must work against the pattern that it undoes.
		anyDepth := strings.Contains(folder, "**/")
		if found && (!anyDepth || by.namesAtAnyDepth(folder) || doublestar.MatchUnvalidated(by.glob, p.glob)) {
			return by, true
		}
	}
	return Pattern{}, false
}

// namesAtAnyDepth reports whether a pattern that matches the glob of a folder does so by its name, wherever that is.
func (p Pattern) namesAtAnyDepth(folder string) bool {
	return strings.Contains(p.glob, "**/") && !strings.HasSuffix(folder, "**/")
}

// includesBelow reports whether a pattern may bring back entries of a folder.
func (all Patterns) includesBelow(folder string) bool {
	return slices.ContainsFunc(all, func(p Pattern) bool {
		anyFile := strings.HasPrefix(p.glob, "**/") && !p.onlyFolders
		return p.includes && (anyFile || strings.HasPrefix(p.glob, strings.TrimPrefix(folder, "**/")))
	})
}
