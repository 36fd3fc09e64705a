package serial

import (
	"math/bits"
	"net/netip"
	"slices"
	"time"

	"github.com/scloudstack/pharos/policy"
)

// Cluster is the state of the cluster, as one node sees it.
type Cluster struct {
	Self  policy.NodeID
	Nodes []policy.NodeID // all configured nodes, sorted
	// Ready has the nodes whose entries count, sorted: see decide.State.ReadyNodes.
	Ready   []policy.NodeID
	Reports map[policy.NodeID]Report // the last report of each reachable node, also of Self
	Quorum  bool                     // Self reaches most of the voting sites
	// Shared is set if most of the voting sites have voted with the answers of Self.
	Shared bool
	// VoteTTL is the time for which Quorum stays set after the start of a partition.
	VoteTTL time.Duration
	// Unreachable has the voting sites that Self does not reach.
	Unreachable []policy.SiteID
	// Split is set if a node is unreachable. It may still write versions for the same secondaries.
	Split bool
	// Orders is a checksum of the entries with which operators change answers. It is 0 while they
	// are the same as at the start of the node, unless one of them was given just before its stop.
	Orders uint64
	// NewestOrder is the stamp of the newest of them; zero if there is none.
	NewestOrder policy.Stamp
	// OwnOrder is set if the newest of them is from Self, or from a reachable node. At the end of a
	// partition, the orders of the majority arrive before its nodes count as reachable.
	OwnOrder bool
	// Rejoined is the last time that Self returned with a data folder that was empty or old; zero if it never did.
	Rejoined time.Time
}

// Report is the section of a node in its node report.
type Report struct {
	CannotStore bool `json:"cannot_store,omitzero"` // its disk fails
	NoQuorum    bool `json:"no_quorum,omitzero"`
	// Zones has the zones with secondaries that the node serves, with the serial that it transfers, or 0.
	Zones map[string]uint32 `json:"zones,omitzero"`
	// Rejecting has the secondaries that reject a NOTIFY of the node, sorted.
	Rejecting []netip.AddrPort `json:"rejecting,omitzero"`
}

// allRejected reports whether a secondary rejects a NOTIFY of each reachable node that serves a zone. It need not
// accept all nodes: internal ones are often hidden.
func (c Cluster) allRejected(zone string, secondary netip.AddrPort) bool {
	for _, r := range c.Reports {
		if _, serves := r.Zones[zone]; serves && !slices.Contains(r.Rejecting, secondary) {
			return false
		}
	}
	return true
}

// Writer returns the node that writes the versions of a zone, or "" if no node can. It is the first
// candidate with quorum, or else the first candidate.
func (c Cluster) Writer(zone string) (first policy.NodeID) {
	for _, node := range c.Ready {
		switch {
		case !c.isCandidate(node, zone):
		case !c.Reports[node].NoQuorum:
			return node
		case first == "":
			first = node
		}
	}
	return first
}

// isCandidate reports whether a node is ready, serves a zone and can store entries. A node without a
// report is not passed over, because its first report may be under way.
func (c Cluster) isCandidate(node policy.NodeID, zone string) bool {
	r, reported := c.Reports[node]
	_, serves := r.Zones[zone]
	able := serves && !r.CannotStore
	return slices.Contains(c.Ready, node) && (!reported || able)
}

// modulus returns the number of nodes, rounded up to a power of two. It divides 2³², so the remainder
// of a serial stays the same when it wraps around.
func (c Cluster) modulus() uint64 { return 1 << bits.Len(uint(max(len(c.Nodes), 1)-1)) }

// numberAfter returns the first number above n that has the remainder of this node. It leaves out
// the serial 0, which some servers treat as no serial (RFC 1982 §7).
func (c Cluster) numberAfter(n uint64) uint64 {
	modulus, remainder := c.modulus(), uint64(max(slices.Index(c.Nodes, c.Self), 0))
	next := n + 1 + (remainder-n-1)%modulus
	if uint32(next) == 0 {
		next += modulus
	}
	return next
}

// Limits of the number of versions that a node assumes to have lost with its disk.
const (
	minLost = 1 << 10
	maxLost = 1 << 16
)

// lostAfter returns how many numbers above a version this node may have used before it lost its disk.
// An unreachable node or secondary can still have them. The count grows by one version per second, so
// that a node that loses its disk twice does not choose the same number twice.
func (c Cluster) lostAfter(v Version) uint64 {
	if v.Number == 0 || !c.Rejoined.After(v.Written) {
		return 0
	}
	return min(minLost+uint64(c.Rejoined.Sub(v.Written)/time.Second), maxLost) * c.modulus()
}
