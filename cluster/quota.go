package cluster

import (
	"fmt"

	"github.com/scloudstack/pharos/policy"
)

// Limits of the stored entries of one author, in bytes of memory. They are far above the needs of
// a node. Each kind has its own limit, so that a flood of alarms can't keep out orders.
const (
	kindQuota    = 64 << 20 // for each known kind
	unknownQuota = 4 << 20  // for all unknown kinds together
	recordQuota  = 2 << 10  // added for each audit record that a node keeps
	entryCost    = 512      // of an entry, beside its leaf
)

// quota has the size of the stored entries of each account.
type quota map[account]int

type account struct {
	author policy.NodeID // "" for all countersigned entries, whose authors a new node can't check
	kind   policy.Kind   // "" for all unknown kinds
}

func accountOf(s *Sealed) account {
	a := account{kind: s.Entry.Kind.Info().Kind}
	if s.countSig == nil {
		a.author = s.Entry.Stamp.Node
	}
	return a
}

func (q quota) add(s *Sealed)    { q[accountOf(s)] += entryCost + len(s.leaf) }
func (q quota) remove(s *Sealed) { q[accountOf(s)] -= entryCost + len(s.leaf) }

// check returns an error if there is no room for s in place of held, which may be nil. records is
// the number of audit records that a node keeps.
func (q quota) check(s, held *Sealed, records int) error {
	a := accountOf(s)
	limit := kindQuota
	switch a.kind {
	case "":
		limit = unknownQuota
	case policy.KindAudit:
		limit += records * recordQuota
	}
	growth := entryCost + len(s.leaf)
	if held != nil && accountOf(held) == a {
		growth = len(s.leaf) - len(held.leaf)
	}
	if growth > 0 && q[a]+growth > limit {
		return fmt.Errorf("such entries have reached their limit of %d MiB", limit>>20)
	}
	return nil
}
