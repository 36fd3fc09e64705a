package cluster

import (
	"time"

	"github.com/scloudstack/pharos/policy"
)

// Clock is a hybrid logical clock. The zero Clock with a Node is ready for use.
type Clock struct {
	Node policy.NodeID
	last policy.Stamp
}

// Stamp returns a stamp for now that is later than every stamp that the clock has returned or seen.
// The exception is a stamp more than maxSkew ahead: it is from a time when the clock was wrong.
func (c *Clock) Stamp(now time.Time) policy.Stamp {
	s := policy.Stamp{Wall: now.UnixMilli(), Node: c.Node}
	if s.Compare(c.last) <= 0 && c.last.Wall <= now.Add(maxSkew).UnixMilli() {
		s = policy.Stamp{Wall: c.last.Wall, Logical: c.last.Logical + 1, Node: c.Node}
		if s.Logical == 0 {
			s.Wall++
		}
	}
	c.last = s
	return s
}

// See advances the clock to a stamp, unless the stamp is more than maxSkew ahead of now.
func (c *Clock) See(s policy.Stamp, now time.Time) {
	if s.Compare(c.last) > 0 && s.Wall <= now.Add(maxSkew).UnixMilli() {
		c.last = s
	}
}
