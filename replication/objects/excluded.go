package objects

import (
	"slices"

	"github.com/scloudstack/pharos/store/exclude"
)

// A complete pass says nothing about the keys that it has excluded: a store can lack such an object although nobody has
// deleted it. So each pass leaves its patterns for the next one, in Findings.Excluded.

// mostExclusions limits the lists of patterns that are noted, and so the size of a lease.
const mostExclusions = 8

// exclusions are the patterns of earlier passes.
type exclusions struct {
	lists []exclude.Patterns // not joined, because "!" applies only within its list
	kept  bool               // this pass has kept an object that they cover. Pass.mu guards it
}

// wasExcluded reports whether earlier passes have left out a key that this pass lists.
func (r *Pass) wasExcluded(key string) bool {
	return slices.ContainsFunc(r.exclusions.lists, func(list exclude.Patterns) bool { return list.Covers(key) })
}

// targetBeforeReversal reports whether the target of a pair may have been written before the last change of the direction.
func (r *Pass) targetBeforeReversal(p pair) bool {
	return r.reversed && p.target.Modified.Before(r.opts.Since.Add(clockError))
}

// formerExclusions returns the lists of the findings, except for that of this pass: it covers no listed key.
func (r *Pass) formerExclusions(s *Findings) []exclude.Patterns {
	return slices.DeleteFunc(slices.Clone(s.Excluded), func(list exclude.Patterns) bool { return slices.Equal(list, r.opts.Exclude) })
}

// excludedAfter returns the next Findings.Excluded. Former patterns stay until both stores have the same objects there.
func (r *Pass) excludedAfter(complete bool) (lists []exclude.Patterns) {
	if !complete || r.exclusions.kept {
		lists = slices.Clone(r.exclusions.lists)
	}
	if len(r.opts.Exclude) > 0 {
		lists = append(lists, r.opts.Exclude)
	}
	return lists[max(0, len(lists)-mostExclusions):]
}
