package register

import (
	"fmt"
	"hash/crc32"
	"slices"

	"github.com/scloudstack/pharos/policy"
)

const (
	helloTicks  = 4  // between two hellos
	recentTicks = 20 // for which a hello counts
)

// peers has the configured voters, and their recent hellos.
type peers struct {
	voters   []policy.NodeID // sorted
	others   []policy.NodeID // without this node
	checksum uint32          // of voters
	recent   map[policy.NodeID]*recentHello
}

type recentHello struct {
	hello
	age int // in ticks
}

func (p *peers) configure(self policy.NodeID, voters []policy.NodeID) {
	p.voters = slices.Compact(slices.Sorted(slices.Values(voters)))
	p.others = slices.DeleteFunc(slices.Clone(p.voters), func(name policy.NodeID) bool { return name == self })
	p.checksum = crc32.ChecksumIEEE(fmt.Append(nil, p.voters))
	if p.recent == nil {
		p.recent = map[policy.NodeID]*recentHello{}
	}
}

func (p *peers) tick() {
	for name, h := range p.recent {
		h.age++
		if h.age > recentTicks {
			delete(p.recent, name)
		}
	}
}

func (p *peers) isVoter(name policy.NodeID) bool { return slices.Contains(p.voters, name) }

// nameOf returns the voter that has a Raft ID, or "" if it is not configured.
func (p *peers) nameOf(id uint64) policy.NodeID {
	for _, name := range p.voters {
		if owns(name, id) {
			return name
		}
	}
	return ""
}
