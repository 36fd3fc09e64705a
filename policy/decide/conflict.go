package decide

import (
	"bytes"
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/scloudstack/pharos/policy"
)

// maxConflicts limits the conflicts that are kept for an object.
const maxConflicts = 16

// conflict is a pair of orders for the same object, given without knowledge of each other.
type conflict struct {
	winner, loser policy.Entry
	since         time.Time
}

// detectConflict records a conflict if two entries with the same key are operator orders and the
// author of the winner did not know the loser.
func (st *step) detectConflict(won, lost policy.Entry) {
	byOperators := won.Kind.Info().Conflicts && won.Author != machine && lost.Author != machine
	seen := won.Stamp.Node == lost.Stamp.Node || won.Replaces.Compare(lost.Stamp) >= 0 || won.Ends == lost.Stamp
	if !byOperators || seen {
		return
	}
	if won.Deleted == lost.Deleted && bytes.Equal(won.Value, lost.Value) && won.Expires.Equal(lost.Expires) {
		return // both have the same effect
	}
	known := st.conflicts[won.EntryKey()]
	if len(known) < maxConflicts && !slices.ContainsFunc(known, func(c conflict) bool { return c.loser.Stamp == lost.Stamp }) {
		st.conflicts[won.EntryKey()] = append(slices.Clip(known), conflict{winner: won, loser: lost, since: st.now})
	}
}

// Conflicts returns the orders that lost against others.
func (s *State) Conflicts() []policy.ConflictStatus {
	list := []policy.ConflictStatus{}
	for key, conflicts := range s.conflicts {
		for _, c := range conflicts {
			list = append(list, policy.ConflictStatus{Kind: key.Kind, Key: key.Key, Winner: contender(c.winner), Loser: contender(c.loser), Since: c.since})
		}
	}
	slices.SortFunc(list, func(a, b policy.ConflictStatus) int {
		return cmp.Or(cmp.Compare(a.Kind, b.Kind), cmp.Compare(a.Key, b.Key), cmp.Compare(a.Loser, b.Loser))
	})
	return list
}

// contender describes a side of a conflict: the operator's choice, with author and time.
func contender(e policy.Entry) string {
	text := verb(e, orderKinds[e.Kind].choice(e), "the clearing")
	if !e.Expires.IsZero() {
		text += " until " + e.Expires.UTC().Format(time.DateTime)
	}
	text += fmt.Sprintf(" by %s on %s at %s", e.Author, e.Stamp.Node, e.Stamp.Time().Format(time.DateTime))
	if e.Reason == "" { // the end of an order needs none
		return text
	}
	return fmt.Sprintf("%s (%s)", text, e.Reason)
}
