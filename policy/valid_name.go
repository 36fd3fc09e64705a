package policy

import (
	"regexp"
	"slices"
)

var validName = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9._-]*$`)

// ValidNames reports whether names of plans, runs or sites from another node are safe as a part of the
// commands that operators paste.
func ValidNames[T ~string](names ...T) bool {
	return !slices.ContainsFunc(names, func(name T) bool { return !validName.MatchString(string(name)) })
}
