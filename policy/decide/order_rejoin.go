package decide

import (
	"cmp"
	"errors"
	"fmt"

	"github.com/scloudstack/pharos/policy"
)

// rejoinKind ends a node's wait for peers.
type rejoinKind struct{ plainKind }

func (rejoinKind) entry(s *State, o policy.Order, e *policy.Entry) error {
	e.Key = cmp.Or(o.Key, string(s.ix.cfg.Self))
	switch {
	case o.Clear:
		return errors.New("a rejoin can't be cleared: the node already serves")
	case e.Key != string(s.ix.cfg.Self):
		return fmt.Errorf("rejoin applies only to this node, %s; run it on %s instead", s.ix.cfg.Self, e.Key)
	case s.peerWait == nil:
		return fmt.Errorf("node %s does not wait for peers: it already serves", e.Key)
	}
	return nil
}

func (rejoinKind) merged(st *step, e policy.Entry, given bool) {
	if given && e.Key == string(st.ix.cfg.Self) && !e.Deleted {
		st.endPeerWait("ended by " + e.Author + " (" + e.Reason + ")")
	}
}

func (rejoinKind) text(_ policy.Entry, keys string) string {
	return "cluster rejoin " + keys + " alone"
}
