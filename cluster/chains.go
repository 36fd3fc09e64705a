package cluster

import (
	"errors"
	"strconv"
	"strings"

	"github.com/scloudstack/pharos/policy"
)

const maxForks = 256

// signedChain names the records of a chain that a key has signed. Only that key deletes them, so a
// stolen former key can't delete the records of the current key.
type signedChain struct{ name, key string }

func (r *Replica) chainOf(s *Sealed) (chain signedChain, number uint64, ok bool) {
	name, number, ok := parseRecordKey(s.Entry.Key)
	return signedChain{name, string(r.ring.signer(s))}, number, ok
}

// acceptsRecord reports whether an audit record is valid in its chain: only the owner of a chain
// writes it, and deleted records must not return.
func (r *Replica) acceptsRecord(s *Sealed, from policy.NodeID) bool {
	e := s.Entry
	chain, number, ok := r.chainOf(s)
	if !ok || !strings.HasPrefix(chain.name, string(e.Stamp.Node)+"/") {
		r.unwanted.add(itemOf(s))
		r.refuse(s, from, errors.New("its key is not of a chain of its author"))
		return false
	}
	if number <= r.cuts[chain] {
		r.unwanted.add(itemOf(s))
		return false
	}
	return true
}

// wasCut reports whether retention has deleted a record.
func (r *Replica) wasCut(s *Sealed) bool {
	if s.Entry.Kind != policy.KindAudit {
		return false
	}
	chain, number, ok := r.chainOf(s)
	return ok && number <= r.cuts[chain]
}

// applyCut removes the records that the owner of a chain has deleted, when their summary arrives. It
// removes all older records, because the summaries of earlier deletions may arrive later or never.
func (r *Replica) applyCut(s *Sealed) {
	rec, err := decodeRecord(s.Entry)
	chain, number, ok := r.chainOf(s)
	if err != nil || !ok || rec.Cut == nil {
		return
	}
	before, through := r.cuts[chain], rec.Cut.Through
	if through >= number || through <= before {
		return
	}
	r.cuts[chain] = through
	if through-before > uint64(r.tree.root.count) {
		r.forgetCut()
		return
	}
	for n := before + 1; n <= through; n++ {
		key := policy.EntryKey{Kind: policy.KindAudit, Key: chain.name + "/" + strconv.FormatUint(n, 10)}
		if held := r.entries.get(key); held != nil && r.wasCut(held) {
			r.forget(key)
		}
	}
}

// forgetCut removes all records that their owners have deleted.
func (r *Replica) forgetCut() {
	var over []policy.EntryKey
	for it := range r.tree.under(prefix{}) {
		if r.wasCut(it.sealed) {
			over = append(over, it.sealed.Entry.EntryKey())
		}
	}
	for _, key := range over {
		r.forget(key)
	}
}

// keepFork keeps the loser of two records that a node signed with the same number.
func (r *Replica) keepFork(loser *Sealed) {
	if len(r.forks) == maxForks {
		r.forks = r.forks[1:]
	}
	r.forks = append(r.forks, loser)
}
