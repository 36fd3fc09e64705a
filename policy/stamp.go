package policy

import (
	"cmp"
	"fmt"
	"strconv"
	"strings"
	"time"
)

// Compare orders stamps by time, then by node. It returns -1, 0 or +1, like cmp.Compare.
func (s Stamp) Compare(o Stamp) int {
	return cmp.Or(cmp.Compare(s.Wall, o.Wall), cmp.Compare(s.Logical, o.Logical), cmp.Compare(s.Node, o.Node))
}

// Time returns the wall-clock part of the stamp, or the zero time for a zero stamp.
func (s Stamp) Time() time.Time {
	if s == (Stamp{}) {
		return time.Time{}
	}
	return time.UnixMilli(s.Wall).UTC()
}

// String returns the stamp as it appears in keys: "WALL.LOGICAL.NODE", or "0" for a zero stamp.
func (s Stamp) String() string {
	if s == (Stamp{}) {
		return "0"
	}
	return fmt.Sprintf("%d.%d.%s", s.Wall, s.Logical, s.Node)
}

// ParseStamp parses the format of Stamp.String.
func ParseStamp(text string) (Stamp, error) {
	if text == "0" {
		return Stamp{}, nil
	}
	parts := strings.SplitN(text, ".", 3)
	if len(parts) != 3 {
		return Stamp{}, fmt.Errorf("stamp %q: expected WALL.LOGICAL.NODE", text)
	}
	wall, err := strconv.ParseInt(parts[0], 10, 64)
	if err != nil {
		return Stamp{}, fmt.Errorf("stamp %q: %w", text, err)
	}
	logical, err := strconv.ParseUint(parts[1], 10, 32)
	if err != nil {
		return Stamp{}, fmt.Errorf("stamp %q: %w", text, err)
	}
	return Stamp{Wall: wall, Logical: uint32(logical), Node: NodeID(parts[2])}, nil
}

// Next returns the earliest stamp of a node that is later than s.
func (s Stamp) Next(node NodeID) Stamp {
	if s.Logical == 1<<32-1 {
		return Stamp{Wall: s.Wall + 1, Node: node}
	}
	return Stamp{Wall: s.Wall, Logical: s.Logical + 1, Node: node}
}

// Horizon returns the latest stamp that a node accepts from its peers. The limit rises with the
// clock, because no entry could replace an entry at a fixed limit. It is so far ahead that nodes
// with wrong clocks still accept each other's orders (ADR 28).
func Horizon(now time.Time) time.Time { return now.Add(100 * 365 * 24 * time.Hour) }

// MaxRank returns the highest rank that a node accepts from its peers. It rises like Horizon. The
// term of a run is the upper half of its rank, so the highest term rises every 4 seconds.
func MaxRank(now time.Time) uint64 { return uint64(Horizon(now).UnixMilli()) << 20 }
