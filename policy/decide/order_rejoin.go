package decide

import (
	"errors"
	"fmt"

	"github.com/scloudstack/pharos/policy"
)

// rejoinEntry validates an order that ends this node's wait for peers.
func (s *State) rejoinEntry(o policy.Order, e *policy.Entry) error {
	if e.Key = o.Key; e.Key == "" {
		e.Key = string(s.ix.cfg.Self)
	}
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
