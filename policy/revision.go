package policy

import (
	"maps"
	"net/netip"
	"slices"
	"time"
)

// Revision has the answers for all steered names, and the records that entries give to other
// names. It is immutable.
type Revision struct {
	Number  uint64             // increases by one; each node counts on its own
	Digest  [32]byte           // equal on all nodes with the same answers; lowered TTLs and TXT values are not included
	Made    time.Time          // time of the decision
	Groups  []Group            // client groups; Groups[i] has the number i+1, and 0 stands for all other clients
	Answers map[string]*Answer // by canonical name; unchanged answers are the same pointers as in the previous revision
	Records map[string]Records // by canonical name; nil if there are none
	VIPs    []VIP              // VIPs of this node's site, in the order of Config.VIPs
}

// Group is a set of clients with their own answers.
type Group struct {
	Site     SiteID
	Prefixes []netip.Prefix
}

// Answer has the A and AAAA records of a steered name.
type Answer struct {
	Name    string // canonical name
	Service ServiceID
	Fail    bool   // answer A and AAAA queries with SERVFAIL
	TTL     uint32 // in seconds
	NegTTL  uint32 // in seconds; the longest time that resolvers may cache a NODATA answer
	PickBy  PickBy // selects a member if the members have weights
	// FullTTL and FullNegTTL are TTL and NegTTL while no change is pending. Signatures are made for
	// them, so that a lowered TTL needs no new signature.
	FullTTL, FullNegTTL uint32
	// Choices has the records for each client group: [0] for clients of no group, [i] for
	// Groups[i-1]. A single element is for all clients.
	Choices []Choice
	// Last is set with Fail, for secondaries, which can't answer with SERVFAIL. It has the records of
	// all_down: last for clients of no group. It is nil while the node waits for peers.
	Last *Choice
}

// Choice has the records for a client group.
//
// If all weights of a family are zero, the answer has the addresses of all members, in rotating
// order. Otherwise, each answer has the addresses of one member, selected by weight. If that member
// has no address of the family, the answer is NODATA. Both families then list the same sites in the
// same order.
type Choice struct {
	A, AAAA []Member
}

// Member is an endpoint of a choice.
type Member struct {
	Site   SiteID // to count answers per site; "" for an address that belongs to no endpoint
	Weight uint32
	Addrs  []netip.Addr
}

// SoleSite returns the site of all addresses that are answered for some names, or "" if there is no such site.
func (r *Revision) SoleSite(names []string) SiteID {
	var sites []SiteID
	for _, name := range names {
		if a := r.Answers[name]; a != nil && !a.Fail {
			for _, c := range a.Choices {
				for _, m := range slices.Concat(c.A, c.AAAA) {
					sites = append(sites, m.Site)
				}
			}
		}
	}
	if sites = slices.Compact(sites); len(sites) != 1 {
		return ""
	}
	return sites[0]
}

// Next returns the revision after r. It has the changed answers, by name, and all other answers of
// r. A nil answer removes the name. If r is nil, Next returns the first revision.
func (r *Revision) Next(changed map[string]*Answer) *Revision {
	next := &Revision{Number: 1, Answers: map[string]*Answer{}}
	if r != nil {
		next.Number, next.Answers = r.Number+1, maps.Clone(r.Answers)
	}
	for name, answer := range changed {
		if answer == nil {
			delete(next.Answers, name)
		} else {
			next.Answers[name] = answer
		}
	}
	return next
}
