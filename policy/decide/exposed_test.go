package decide

import (
	"slices"
	"testing"
	"time"

	"github.com/scloudstack/pharos/policy"
)

// withExposed returns three sites, of which two have an exposed node whose name comes first.
func withExposed(self policy.NodeID) *policy.Config {
	cfg := threeSites(bigConfig(1))
	cfg.Nodes = append(cfg.Nodes, policy.Node{ID: "dmz-b", Site: "city-b", Exposed: true}, policy.Node{ID: "dmz-r", Site: "remote", Exposed: true})
	cfg.Self = self
	return cfg
}

// hostileVotes returns votes of the exposed nodes that claim to make moves, and that all targets are down.
func hostileVotes(s *State) (votes VotesReceived) {
	for _, id := range []policy.NodeID{"dmz-b", "dmz-r"} {
		v := Vote{Node: id, Incarnation: 1, Counter: 1, TargetList: s.ix.targetListDigest, States: newStates(len(s.ix.targets)), MakesMoves: true}
		for i := range s.ix.targets {
			v.States.set(i, policy.Down)
		}
		votes = append(votes, v)
	}
	return votes
}

func TestExposedNodesArePassedOver(t *testing.T) {
	s, _ := Start(withExposed("edge"), Stored{LastServed: epochStart}, epochStart)
	Step(s, hostileVotes(s), epochStart)
	if s.quorum || s.targetHealth[0].state != policy.Unknown || !s.siteUnreachable(s.ix.siteOf["city-b"]) {
		t.Errorf("found quorum: %t and the health %s, expected that their votes count for nothing", s.quorum, s.targetHealth[0].state)
	}
	fx := receiveFromPeers(s, 1, epochStart, func(States) {})
	if !slices.ContainsFunc(fx.Store, func(e policy.Entry) bool { return e.Kind == policy.KindMove }) {
		t.Errorf("found %v, expected that the first internal node writes the move at once", fx.Store)
	}
	if !s.SendsNotifications(epochStart.Add(syncWithin)) {
		t.Error("the first internal node leaves the notifications to an exposed node")
	}
}

func TestExposedNodeEndsNoWait(t *testing.T) {
	s, _ := Start(withExposed("edge"), Stored{}, epochStart)
	Step(s, hostileVotes(s), epochStart)
	Step(s, Synced{"dmz-b", "dmz-r"}, epochStart)
	if s.WaitingForPeers() == "" {
		t.Error("the node serves after an exchange with exposed nodes only")
	}
	Step(s, Synced{"edge-b", "edge-r"}, epochStart)
	if s.WaitingForPeers() != "" {
		t.Error("the node still waits after an exchange with all sites")
	}
}

func TestExposedNodeOnlyFollows(t *testing.T) {
	s, _ := Start(withExposed("dmz-b"), Stored{LastServed: epochStart}, epochStart)
	for i := range 5 {
		now := epochStart.Add(time.Duration(i) * time.Second)
		if fx := receiveFromPeers(s, uint64(i+1), now, func(States) {}); len(fx.Store) > 0 || !s.quorum {
			t.Fatalf("found the entries %v and quorum: %t, expected quorum and no entries", fx.Store, s.quorum)
		}
	}
	if s.SendsNotifications(epochStart.Add(syncWithin)) {
		t.Error("it sends notifications")
	}
	move := policy.Move{Service: "s0000", Number: 1, Set: []policy.EndpointID{"10.1.0.0"}}
	Step(s, Merged{{Kind: policy.KindMove, Key: moveKey(&move), Rank: 1, Value: encodeValue(move)}}, s.now)
	if got := s.Status(s.now).Services[0].Names[0].A; !slices.Equal(got, []string{"10.1.0.0"}) {
		t.Errorf("found %v, expected the endpoint of the move", got)
	}
}
