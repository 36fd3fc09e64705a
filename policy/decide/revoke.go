package decide

import (
	"time"

	"github.com/scloudstack/pharos/policy"
)

// discardEntries removes void or revoked entries. The entries that they had replaced are gone.
func (st *step) discardEntries(keys []policy.EntryKey) {
	for _, key := range keys {
		delete(st.entries, key)
		delete(st.conflicts, key)
		if override, err := policy.ParseStamp(key.Key); err == nil && key.Kind == policy.KindOverrideEnd {
			// No node waits for its turn: an override that has expired must not return meanwhile.
			st.endingOverrides[override] = time.Time{}
		}
	}
	st.loadChains()
	st.loadAddresses()
	st.ordersChanged = true
	st.touchAll()
}

// setCountersigners changes the countersigners of stored entries, for the status.
func (st *step) setCountersigners(list []policy.Entry) {
	for _, e := range list {
		if st.entries[e.EntryKey()].Stamp == e.Stamp {
			st.entries[e.EntryKey()] = e
		}
	}
	st.ordersChanged = true
	st.touchAll()
}

// PreviewDiscard is the dry run of a revocation that discards entries. It returns the answers of
// their names and all others that change. No safety rule rejects a revocation.
func (s *State) PreviewDiscard(list []policy.Entry, now time.Time) policy.Preview {
	before := s.fork()
	Step(before, Tick{}, now)
	var keys Discarded
	var orders []policy.Entry
	for _, e := range list {
		keys = append(keys, e.EntryKey())
		if e.Kind.Info().Order {
			orders = append(orders, e)
		}
	}
	after := before.fork()
	Step(after, keys, now)
	p := policy.Preview{Role: policy.Approve, Names: before.compareAnswers(after, orders), Warnings: after.nodeWarnings()}
	before.addApproval(after, "users", &p)
	return p
}
