package cluster

import (
	"errors"
	"fmt"
	"time"

	"github.com/scloudstack/pharos/policy"
)

// checkRule returns an error if an entry has a merge rule or a format that its kind can't have.
// Such an entry would win against all valid entries with its key, and have no effect itself. The
// decoder does not check this: a peer of an older release may forward it beside valid entries.
// Only orders have tombstones: any other entry could vanish without a trace, by their collection.
func (s *Sealed) checkRule() error {
	switch info := s.Entry.Kind.Info(); {
	case info.Kind == "":
	case s.rule != info.Merge:
		return fmt.Errorf("found merge rule %d, expected %d", s.rule, info.Merge)
	case s.later:
		return fmt.Errorf("found entry format %d, expected %d", s.leaf[0], leafFormat)
	case s.Entry.Deleted && !info.Order:
		return errors.New("found a tombstone, but only orders can be cleared")
	}
	return nil
}

// checkLead returns an error if the stamp or the rank of an entry is so high that no later entry
// might replace it.
func (s *Sealed) checkLead(now time.Time) error {
	if latest := policy.Horizon(now); s.Entry.Stamp.Time().After(latest) {
		return fmt.Errorf("found a stamp of %s, expected %s at the latest", s.Entry.Stamp.Time().Format(time.DateTime), latest.UTC().Format(time.DateTime))
	}
	if highest := policy.MaxRank(now); s.Entry.Rank > highest {
		return fmt.Errorf("found rank %d, expected %d at most", s.Entry.Rank, highest)
	}
	return nil
}

// withinLimits reports whether a received entry may take part in a merge.
func (r *Replica) withinLimits(s *Sealed, from policy.NodeID, now time.Time) bool {
	err := s.checkRule()
	if err != nil {
		r.unwanted.add(itemOf(s))
	} else {
		err = s.checkLead(now) // the limits rise, so the next exchange tries again
	}
	if err != nil {
		r.refuse(s, from, err)
	}
	return err == nil
}

// refuse reports that a received entry is not stored.
func (r *Replica) refuse(s *Sealed, from policy.NodeID, reason error) {
	r.note(Note{
		Kind: NoteRefused, Node: s.Entry.Stamp.Node, From: from, Key: s.Entry.EntryKey(),
		Title: fmt.Sprintf("%s refused", s), Detail: reason.Error(),
	})
}

// leaveOut reports that an entry on the disk is not loaded.
func (r *Replica) leaveOut(s *Sealed, reason error) {
	r.note(Note{
		Kind: NoteRefused, Node: s.Entry.Stamp.Node, Key: s.Entry.EntryKey(),
		Title: "a stored entry was left out", Detail: fmt.Sprintf("%s: %v", s, reason),
	})
}
