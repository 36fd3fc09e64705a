package decide

import (
	"slices"
	"testing"
	"time"

	"github.com/scloudstack/pharos/policy"
)

// The revoked node wrote the end of an override long ago. This node is not the first by name, and
// would wait a second before it ends the override again.
func TestAnExpiredOverrideDoesNotReturnWithTheRevocationOfItsEnd(t *testing.T) {
	cfg := threeSites(bigConfig(1))
	cfg.Nodes[1].ID = "aa"
	s, now := upState(cfg)
	s.peerWait = nil
	for _, id := range []policy.NodeID{"aa", "edge-r"} {
		v := Vote{Node: id, Incarnation: 1, Counter: 1, TargetList: s.ix.targetListDigest, States: newStates(len(s.ix.targets)), MakesMoves: true}
		for i := range s.ix.targets {
			v.States.set(i, policy.Up)
		}
		Step(s, VotesReceived{v}, now)
	}
	override := policy.Entry{
		Kind: policy.KindOverride, Key: "all", Stamp: policy.Stamp{Wall: 1, Node: "aa"}, Author: "ann", Expires: now.Add(-time.Hour),
		Value: encodeValue(policy.Override{Addresses: addrs("192.0.2.66"), Unlisted: true}),
	}
	end := policy.Entry{Kind: policy.KindOverrideEnd, Key: override.Stamp.String(), Stamp: policy.Stamp{Wall: 2, Node: "stolen"}, Value: encodeValue(policy.OverrideEnd{Override: "all"})}
	Step(s, Merged{end, override}, now)
	before := s.answersDigest
	fx := Step(s, Discarded{end.EntryKey()}, now)
	if s.answersDigest != before || !slices.ContainsFunc(fx.Store, func(e policy.Entry) bool { return e.EntryKey() == end.EntryKey() }) {
		t.Errorf("found the overrides %+v and the new entries %v, expected a new end at once", s.Status(now).Overrides, fx.Store)
	}
}
