package backup

import (
	"fmt"
	"slices"
	"sync"

	"golang.org/x/sys/unix"
)

// needs collects the facts about a source that decide whether a host can restore it. A dry run can't list all files.
type needs struct {
	mu     sync.Mutex
	owners [][2]int
	holes  int64
}

func (n *needs) add(h handle, f file) {
	const mostOwners, large = 8, 1 << 20
	var holes int64
	if s := new(unix.Stat_t); f.size >= large && unix.Fstat(h.fd(), s) == nil {
		holes = max(0, f.size-s.Blocks*512)
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.holes += holes
	if owner := [2]int{f.user, f.group}; len(n.owners) < mostOwners && !slices.Contains(n.owners, owner) {
		n.owners = append(n.owners, owner)
	}
}

// result returns note.Owners and note.Holes.
func (n *needs) result() (owners []string, holes int64) {
	for _, owner := range n.owners {
		owners = append(owners, fmt.Sprintf("%d:%d", owner[0], owner[1]))
	}
	slices.Sort(owners)
	return owners, n.holes
}
