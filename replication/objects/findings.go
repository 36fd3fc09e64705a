package objects

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/store/exclude"
)

// Findings are the facts about a target that each pass leaves for the next pass, and for operators.
type Findings struct {
	Overwrites int      `json:"pending_overwrites,omitempty"` // of a blocked run
	Deletes    int      `json:"pending_deletes,omitempty"`
	Pending    []string `json:"pending,omitempty"` // some of them: "* KEY" is overwritten, "- KEY" deleted
	// KeepBefore is the start of the first run after the direction was changed. Objects at the target that are older, and
	// were never copied to the new source, are kept until an operator discards them. It is zero if there are none.
	KeepBefore time.Time `json:"keep_before,omitzero"`
	// Kept are objects from before the first run in this direction that the source lacks; nil if there are none.
	Kept *Kept `json:"kept,omitempty"`
	// Foreign are objects that another program created or changed at the target later; nil if there are none.
	Foreign *Kept         `json:"foreign,omitempty"`
	History TargetHistory `json:"history,omitzero"`
	// Closed are the entries that chmod has closed at a former source, and that are still open at the present source; nil
	// if there are none.
	Closed *Kept `json:"closed,omitzero"`
	// Conflicts are the versions that lost against the serving site, as "* STORE/KEY"; nil if there are none.
	Conflicts *Kept `json:"conflicts,omitempty"`
	// Arrived are the files that were written at the target while it was the source, and have reached the present source
	// only since the change of the direction; nil if there are none.
	Arrived *Kept `json:"arrived,omitempty"`
	// Missing are such files that the last run found at the target, but could not bring to the source; nil if there are none.
	Missing *Kept `json:"missing,omitempty"`
	// Special are the sockets, pipes and devices at the source, which no copy has; nil if there are none.
	Special *Kept `json:"special,omitempty"`
	// Volumes are the mount points inside of the dataset, by the name of their store. They outlast a change of the direction.
	Volumes map[string][]string `json:"volumes,omitzero"`
	// Excluded are the lists of patterns whose keys the stores have not compared. They outlast a change of the direction.
	Excluded []exclude.Patterns `json:"excluded,omitzero"`
	// Collected has a time for each store that the application uses, or may still use. Both stores of the last complete run
	// have the files that were written there before. It is nil unless the dataset follows a service.
	Collected map[string]time.Time `json:"collected,omitempty"`
}

// brief is the number of keys in each list of Brief.
const brief = 3

// Brief returns the findings with the first keys of each list.
func (f Findings) Brief() Findings {
	f.Pending = f.Pending[:min(brief, len(f.Pending))]
	f.Kept, f.Foreign, f.Conflicts, f.Arrived = f.Kept.brief(), f.Foreign.brief(), f.Conflicts.brief(), f.Arrived.brief()
	f.Missing, f.Special, f.Closed = f.Missing.brief(), f.Special.brief(), f.Closed.brief()
	f.Volumes, f.Excluded = nil, nil // only runs need them
	return f
}

// Text returns the first keys, and the number of the others.
func (k *Kept) Text() string {
	first := slices.Clone(k.brief().First)
	if more := k.Count - len(first); more > 0 {
		first = append(first, fmt.Sprintf("%d more", more))
	}
	return words.And(first)
}

// plus returns the objects of both lists, or nil if there are none. k may be nil.
func (k *Kept) plus(other Kept) *Kept {
	if other.Count == 0 {
		return k
	}
	if k != nil {
		other = Kept{k.Count + other.Count, slices.Concat(k.First, other.First)}
	}
	return &Kept{other.Count, other.First[:min(sampled, len(other.First))]}
}

func (k *Kept) brief() *Kept {
	if k == nil {
		return nil
	}
	return &Kept{k.Count, k.First[:min(brief, len(k.First))]}
}

// BlockedError is the reason why a run did not apply its overwrites and deletes.
type BlockedError struct {
	Reason              string
	Overwrites, Deletes int
	Sample              []string // "* KEY" is overwritten, "- KEY" deleted
}

func (b *BlockedError) Error() string { return b.Reason }

// Failed are the objects that a run could not copy.
type Failed struct {
	Count int
	First map[string]string // errors by key
}

func (f *Failed) Error() string {
	key := slices.Min(slices.Collect(maps.Keys(f.First)))
	if f.Count == 1 {
		return key + ": " + f.First[key]
	}
	return fmt.Sprintf("%s failed; %s: %s", words.Count(int(f.Count), "object"), key, f.First[key])
}

// Add counts an object, and notes its error if it is among the first.
func (f *Failed) Add(key string, err error) {
	if f.First == nil {
		f.First = map[string]string{}
	}
	f.Count++
	if len(f.First) < sampled {
		f.First[key] = err.Error()
	}
}

func (f *Failed) clone() *Failed {
	if f == nil {
		return nil
	}
	return &Failed{f.Count, maps.Clone(f.First)}
}

// Brief returns the count with the first keys. f may be nil.
func (f *Failed) Brief() *Failed {
	if f == nil {
		return nil
	}
	first := map[string]string{}
	for _, key := range slices.Sorted(maps.Keys(f.First))[:min(brief, len(f.First))] {
		first[key] = f.First[key]
	}
	return &Failed{f.Count, first}
}
