package policy

import (
	"maps"
	"net/netip"
	"slices"
	"sort"
	"time"
)

// Revision has the answers for all steered names. It is immutable.
type Revision struct {
	Number  uint64             // increases by one; each node counts on its own
	Digest  [32]byte           // equal on all nodes with the same answers; lowered TTLs are not included
	Made    time.Time          // time of the decision
	Groups  []Group            // client groups; Groups[i] has the number i+1, and 0 stands for all other clients
	Answers map[string]*Answer // by canonical name; unchanged answers are the same pointers as in the previous revision
	VIPs    []VIP              // VIPs of this node's site, in the order of Config.VIPs

	self, after *byte    // identify the previous revision without keeping it in memory
	changed     []string // names whose answers differ from the previous revision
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
	// Choices has the records for each client group: [0] for clients of no group, [i] for
	// Groups[i-1]. A single element is for all clients.
	Choices []Choice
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

// Next returns the revision after r. It has the changed answers, by name, and all other answers of
// r. A nil answer removes the name. If r is nil, Next returns the first revision.
func (r *Revision) Next(changed map[string]*Answer) *Revision {
	next := &Revision{Number: 1, self: new(byte)}
	if r == nil {
		next.Answers = make(map[string]*Answer, len(changed))
	} else {
		next.Number, next.after = r.Number+1, r.self
		next.Answers = maps.Clone(r.Answers)
		next.changed = slices.Collect(maps.Keys(changed))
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

// AnswerChange has the answers of a name in two revisions.
type AnswerChange struct {
	Name   string
	Before *Answer // nil if the name is new
	After  *Answer // nil if the name was removed
}

// Changes returns the names whose answers differ from those of prev, sorted by name. A nil prev has
// no answers. The cost depends on the number of changes if prev is the previous revision, otherwise
// on the number of names.
func (r *Revision) Changes(prev *Revision) []AnswerChange {
	var list []AnswerChange
	add := func(name string) {
		before, after := (*Answer)(nil), r.Answers[name]
		if prev != nil {
			before = prev.Answers[name]
		}
		if before != after {
			list = append(list, AnswerChange{name, before, after})
		}
	}
	if prev != nil && r.after != nil && r.after == prev.self {
		for _, name := range r.changed {
			add(name)
		}
	} else {
		for name := range r.Answers {
			add(name)
		}
		if prev != nil {
			for name := range prev.Answers {
				if _, ok := r.Answers[name]; !ok {
					add(name)
				}
			}
		}
	}
	sort.Slice(list, func(i, j int) bool { return list[i].Name < list[j].Name })
	return list
}
