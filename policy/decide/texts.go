package decide

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/scloudstack/pharos/policy"
)

// Each TXT value of an update is an entry in a slot. A node has policy.MaxTexts slots for each key
// and name. Only that node puts a new value there. Any node may renew or delete it.
// So values that are added at the same time never replace each other, and no flood of updates makes
// the entries grow: see ADR 71.

// text is a TXT value that has not expired.
type text struct {
	policy.Text
	entry policy.Entry
}

// readText adds the value of an entry, unless its slot is empty or its key may no longer have it.
func (s *State) readText(o *orders, e policy.Entry) {
	if e.Expires.IsZero() || s.expired(e, s.now) {
		return
	}
	v, ok := decodeValue[policy.Text](e)
	permitted := slices.Contains(s.ix.cfg.TextKeys[v.Name], v.Key)
	if ok && permitted && len(v.Value) <= math.MaxUint8 {
		o.texts = append(o.texts, text{v, e})
		o.wakeAt(s.now, e.Expires)
	}
}

// textShare returns the number of values that one key may have at a name. A key can't use up the
// room of another.
func (s *State) textShare(name string) int {
	return policy.MaxTexts / max(1, len(s.ix.cfg.TextKeys[name]))
}

// collectRecords returns the records of the overrides of plain names, and the TXT values. It returns
// nil if there are none.
func (s *State) collectRecords(o *orders) map[string]policy.Records {
	records := map[string]policy.Records{}
	for _, v := range o.overrides {
		if v.plain != "" {
			records[v.plain] = v.plainRecords()
		}
	}
	// Nodes that don't reach each other can exceed a share together. The newest values count.
	slices.SortFunc(o.texts, func(a, b text) int {
		return cmp.Or(b.entry.Stamp.Compare(a.entry.Stamp), cmp.Compare(a.entry.Key, b.entry.Key))
	})
	used := map[[2]string]int{}
	for _, t := range o.texts {
		account := [2]string{t.Key, t.Name}
		used[account]++
		r := records[t.Name]
		at, present := slices.BinarySearch(r.Texts, string(t.Value))
		if !present && used[account] <= s.textShare(t.Name) {
			r.Texts = slices.Insert(r.Texts, at, string(t.Value))
			records[t.Name] = r
		}
	}
	if len(records) == 0 {
		return nil
	}
	return records
}

// UpdateEntries returns the entries of an update, with their stamps. The caller stores them like an
// order. Its error wraps policy.ErrTooManyTexts.
func (s *State) UpdateEntries(u policy.Update, now time.Time) ([]policy.Entry, error) {
	held := map[string]policy.Text{} // by slot
	for _, t := range s.orders.texts {
		if t.Key == u.Key {
			held[t.entry.Key] = t.Text
		}
	}
	changed := map[string]bool{}
	for _, c := range u.Changes {
		ofName, ofValue := matchingSlots(held, c)
		switch {
		case c.Action == policy.DeleteTexts:
			ofValue = ofName
		case c.Action == policy.DeleteText, len(ofValue) > 0:
		case len(ofName) >= s.textShare(c.Name):
			return nil, fmt.Errorf("%w at %s: the key has %d, which is its limit; delete some first", policy.ErrTooManyTexts, c.Name, len(ofName))
		default:
			slot := s.freeSlot(u.Key, c.Name, held, now)
			held[slot] = policy.Text{Key: u.Key, Name: c.Name, Value: []byte(c.Value)}
			ofValue = []string{slot}
		}
		// A value that is added again is written again: its 24 hours begin anew.
		for _, slot := range ofValue {
			changed[slot] = true
			if c.Action != policy.AddText {
				delete(held, slot)
			}
		}
	}
	var list []policy.Entry
	for _, slot := range slices.Sorted(maps.Keys(changed)) {
		e := policy.Entry{Kind: policy.KindText, Key: slot, Author: machine}
		if v, filled := held[slot]; filled {
			e.Value = encodeValue(v)
			e.Expires = later(now, s.expiry.agreed).Add(policy.TextLifetime)
		}
		list = append(list, s.Stamp(e, now))
	}
	return list, nil
}

// matchingSlots returns the slots with the name of a change, and those that also have its value.
func matchingSlots(held map[string]policy.Text, c policy.TextChange) (ofName, ofValue []string) {
	for slot, t := range held {
		if t.Name != c.Name {
			continue
		}
		ofName = append(ofName, slot)
		if string(t.Value) == c.Value {
			ofValue = append(ofValue, slot)
		}
	}
	return ofName, ofValue
}

// freeSlot returns a slot of this node that is not held. There must be one.
//
// It avoids slots that were written recently. A node that is cut off may still see their former
// value, and would delete the new value with it.
func (s *State) freeSlot(key, name string, held map[string]policy.Text, now time.Time) string {
	oldest, written := "", policy.Stamp{}
	for i := range policy.MaxTexts {
		slot := fmt.Sprintf("%s/%s/%s/%d", key, name, s.ix.cfg.Self, i)
		if _, taken := held[slot]; taken {
			continue
		}
		stamp := s.entries[policy.EntryKey{Kind: policy.KindText, Key: slot}].Stamp
		if now.Sub(stamp.Time()) > policy.TextLifetime {
			return slot
		}
		if oldest == "" || stamp.Compare(written) < 0 {
			oldest, written = slot, stamp
		}
	}
	return oldest
}
