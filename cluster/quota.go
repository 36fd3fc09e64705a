package cluster

import (
	"fmt"

	"github.com/scloudstack/pharos/policy"
)

// Limits of the stored entries of one key of an author, in bytes of memory. They are far above the needs of
// a node. Each kind has its own limit, so that a flood of alarms can't keep out orders.
const (
	kindQuota    = 64 << 20  // for each known kind
	unknownQuota = 4 << 20   // for all unknown kinds together
	revokeQuota  = 256 << 10 // for about 400 revocations, which are never removed
	recordQuota  = 2 << 10   // added for each audit record that a node keeps
	entryCost    = 512       // of an entry, beside its leaf
)

// newcomerKeys is the number of full quotas that all former keys together may use on a node without
// history. It can't check these keys, so a peer could invent any number of them.
const newcomerKeys = 4

// quota has the size of the stored entries of each account.
type quota map[account]int

type account struct {
	author policy.NodeID // "" for the sum of all former keys
	former string        // "" for the current key
	kind   policy.Kind   // "" for all unknown kinds
}

func accountOf(s *Sealed) account {
	return account{s.Entry.Stamp.Node, string(s.former), s.Entry.Kind.Info().Kind}
}

func (q quota) add(s *Sealed)    { q.book(accountOf(s), entryCost+len(s.leaf)) }
func (q quota) remove(s *Sealed) { q.book(accountOf(s), -entryCost-len(s.leaf)) }

func (q quota) book(a account, size int) {
	q[a] += size
	if a.former != "" {
		q[account{kind: a.kind}] += size
	}
}

// check returns an error if there is no room for s in place of held, which may be nil. records is
// the number of audit records that a node keeps. newcomer is set if the node can't check the former
// key of s.
func (q quota) check(s, held *Sealed, records int, newcomer bool) error {
	a := accountOf(s)
	limit := kindQuota
	switch a.kind {
	case "":
		limit = unknownQuota
	case policy.KindRevoke:
		limit = revokeQuota
	case policy.KindAudit:
		limit += records * recordQuota
	}
	growth := entryCost + len(s.leaf)
	if held != nil && accountOf(held) == a {
		growth = len(s.leaf) - len(held.leaf)
	}
	switch {
	case growth <= 0:
	case q[a]+growth > limit:
		return fmt.Errorf("such entries have reached their limit of %d KiB", limit>>10)
	case newcomer && q[account{kind: a.kind}]+growth > newcomerKeys*limit:
		return fmt.Errorf("such entries of all former keys have reached their limit of %d KiB", newcomerKeys*limit>>10)
	}
	return nil
}
