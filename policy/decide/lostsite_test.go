package decide

import (
	"testing"
	"time"

	"github.com/scloudstack/pharos/policy"
)

// Entries that were written at a site between its loss and its readmission do not count.
func TestWrittenWhileLost(t *testing.T) {
	now := time.UnixMilli(10_000)
	cfg := &policy.Config{
		Self:  "a",
		Sites: []policy.Site{{ID: "sa", Metro: "m"}, {ID: "sb", Metro: "m"}, {ID: "sc", Metro: "m"}},
		Nodes: []policy.Node{{ID: "a", Site: "sa", Probes: true}, {ID: "b", Site: "sb", Probes: true}, {ID: "c", Site: "sc", Probes: true}},
	}
	s, _ := Start(cfg, Stored{LastServed: now}, now)
	of := func(node policy.NodeID, wall int64) policy.Entry {
		return policy.Entry{Kind: policy.KindOverride, Key: "all", Stamp: policy.Stamp{Wall: wall, Node: node}}
	}
	lost := policy.Entry{Kind: policy.KindSiteLost, Key: "sb", Stamp: policy.Stamp{Wall: 5_000, Node: "a"}, Author: "ann", Reason: "fire"}
	Step(s, Merged{lost}, now)
	if s.WrittenWhileLost(of("b", 4_999)) || !s.WrittenWhileLost(of("b", 5_001)) || s.WrittenWhileLost(of("c", 5_001)) {
		t.Error("while it is lost: what came before, or another site's, is void, or what came after is not")
	}
	Step(s, Merged{{Kind: policy.KindSiteLost, Key: "sb", Stamp: policy.Stamp{Wall: 7_000, Node: "a"}, Author: "ann", Deleted: true, Ends: lost.Stamp}}, now)
	if s.WrittenWhileLost(of("b", 4_999)) || !s.WrittenWhileLost(of("b", 5_001)) || s.WrittenWhileLost(of("b", 7_001)) {
		t.Error("once it is readmitted: other than what was written meanwhile is void")
	}
	drill := policy.Entry{Kind: policy.KindBlock, Key: "b/sa", Stamp: policy.Stamp{Wall: 5_001, Node: "b"}}
	if s.WrittenWhileLost(drill) {
		t.Error("a drill of a node of the site is void")
	}
	Step(s, Resynced{}, now)
	if s.WrittenWhileLost(of("b", 5_001)) || s.IsLost("sb") {
		t.Error("refilled with nothing, it remembers the loss")
	}
}

// TestWhoSendsBesideALostSite checks that the first node by name sends alarms. A node does not send them if it reaches
// no receiver. Nor does it if its site is declared lost and others are reachable: its records of sent alarms are void.
func TestWhoSendsBesideALostSite(t *testing.T) {
	now := time.UnixMilli(10_000)
	lost := policy.Entry{Kind: policy.KindSiteLost, Key: "sa", Stamp: policy.Stamp{Wall: 11_000, Node: "c"}, Author: "ann", Reason: "fire"}
	sends := func(mute policy.NodeID, self policy.NodeID, heard ...policy.NodeID) []bool {
		var list []bool
		cfg := &policy.Config{Self: self, Sites: []policy.Site{{ID: "sa", Metro: "m"}, {ID: "sb", Metro: "m"}, {ID: "sc", Metro: "m"}}}
		for _, n := range []policy.NodeID{"a", "b", "c"} {
			cfg.Nodes = append(cfg.Nodes, policy.Node{ID: n, Site: policy.SiteID("s" + n), Probes: true})
		}
		s, _ := Start(cfg, Stored{LastServed: now}, now)
		var votes VotesReceived
		for _, n := range heard {
			votes = append(votes, Vote{Node: n, Incarnation: 1, Counter: 1, TargetList: s.ix.targetListDigest, States: newStates(len(s.ix.targets)), CannotNotify: n == mute})
		}
		Step(s, votes, now)
		Step(s, NotifierStatus{self == mute}, now)
		list = append(list, s.SendsNotifications(now.Add(syncWithin)))
		Step(s, Merged{lost}, now)
		return append(list, s.SendsNotifications(now.Add(syncWithin)))
	}
	for _, tt := range []struct {
		mute, self    policy.NodeID
		heard         []policy.NodeID
		before, after bool // the loss of a's site
	}{
		{"", "a", []policy.NodeID{"b", "c"}, true, false},
		{"", "b", []policy.NodeID{"a", "c"}, false, true},
		{"", "c", []policy.NodeID{"a", "b"}, false, false},
		{"", "c", []policy.NodeID{"a"}, false, true},
		{"", "a", nil, true, true},
		{"a", "a", []policy.NodeID{"b", "c"}, false, false},
		{"a", "b", []policy.NodeID{"a", "c"}, true, true},
		{"a", "c", []policy.NodeID{"a", "b"}, false, false},
		{"b", "b", []policy.NodeID{"a", "c"}, false, false},
		{"b", "c", []policy.NodeID{"a", "b"}, false, true},
		{"b", "b", []policy.NodeID{"a"}, false, true},
		{"a", "a", nil, true, true},
	} {
		if got := sends(tt.mute, tt.self, tt.heard...); got[0] != tt.before || got[1] != tt.after {
			t.Errorf("%s, which hears %v, while %q is mute: %v, want %v and %v", tt.self, tt.heard, tt.mute, got, tt.before, tt.after)
		}
	}
}

// A node that has just started sends nothing before it has the entries of the other sites.
func TestNotificationsWaitForPeers(t *testing.T) {
	s, now := trio(t)
	for n := range s.peers {
		s.peers[n].synced = false
	}
	s.started = now
	if s.SendsNotifications(now.Add(time.Second)) {
		t.Error("the node sends before it has exchanged entries")
	}
	if !s.SendsNotifications(now.Add(syncWithin)) {
		t.Error("the node never sends without its peers")
	}
}

// giveLoss declares the site sb lost, or readmits it.
func giveLoss(t *testing.T, s *State, readmit bool, now time.Time) {
	t.Helper()
	o := policy.Order{Kind: policy.KindSiteLost, Key: "sb", Clear: readmit, Author: "ann", Reason: "fire"}
	p, err := s.PreviewOrder(o, now)
	if err != nil {
		t.Fatal(err)
	}
	Step(s, Ordered(p.Entries), now)
}

// threeVoters returns the state of the node a, in a cluster with the sites sa, sb and sc.
func threeVoters(now time.Time) *State {
	cfg := &policy.Config{Self: "a"}
	for _, n := range []policy.NodeID{"a", "b", "c"} {
		site := policy.SiteID("s" + n)
		cfg.Sites = append(cfg.Sites, policy.Site{ID: site, Metro: "m"})
		cfg.Nodes = append(cfg.Nodes, policy.Node{ID: n, Site: site, Probes: true})
	}
	s, _ := Start(cfg, Stored{LastServed: now}, now)
	return s
}

func drainBy(node policy.NodeID, key string, second int64) policy.Entry {
	return policy.Entry{Kind: policy.KindDrain, Key: key, Stamp: policy.Stamp{Wall: 1000 * second, Node: node}, Author: "ann"}
}

// A node that was cut off during both losses can still offer an order from the first.
func TestOrderOfAnEarlierLossStaysVoid(t *testing.T) {
	s := threeVoters(time.Unix(1, 0))
	for i := range int64(5) {
		giveLoss(t, s, i%2 == 1, time.Unix(10+10*i, 0))
		for second := int64(5); second <= 15+10*i; second += 10 {
			want := second%20 == 15
			if got := s.WrittenWhileLost(drainBy("b", "site/sc", second)); got != want {
				t.Errorf("after %d orders: the entry of second %d is void: %t, expected %t", i+1, second, got, want)
			}
		}
	}
}

func TestVoidEntries(t *testing.T) {
	now := time.Unix(10, 0)
	s := threeVoters(now)
	ahead := drainBy("b", "node/a", 3600) // the declaring node has it, so it is older than the loss
	Step(s, Merged{drainBy("b", "node/b", 5), ahead}, now)
	giveLoss(t, s, false, now)
	if list := s.VoidEntries(); len(list) > 0 {
		t.Errorf("found %v, expected no entry from before the declaration", list)
	}
	void, primary := drainBy("b", "node/c", 3601), drainBy("b", "orders", 3602)
	primary.Kind = policy.KindPrimary
	Step(s, Merged{void, primary, drainBy("c", "site/sc", 3603)}, now)
	for _, when := range []string{"during the loss", "after the readmission"} {
		if list := s.VoidEntries(); len(list) != 1 || list[0].Stamp != void.Stamp {
			t.Errorf("%s: found %v, expected only %v", when, list, void)
		}
		giveLoss(t, s, s.IsLost("sb"), time.Unix(4000, 0))
	}
}

func TestTimeOfDifferentAnswers(t *testing.T) {
	s := threeVoters(time.Unix(1, 0))
	same, other := [8]byte(s.rev.Digest[:8]), [8]byte{1}
	for i, step := range []struct {
		second int64
		vote   Vote
		since  int64 // 0: no difference
	}{
		{2, Vote{Digest: other}, 2},
		{3, Vote{Digest: other}, 2},
		{4, Vote{Digest: same}, 0},
		{5, Vote{Digest: other, WaitingForPeers: true}, 0},
		{6, Vote{Digest: other}, 6},
		{60, Vote{Digest: other}, 60}, // it was unreachable meanwhile
	} {
		now, v := time.Unix(step.second, 0), step.vote
		v.Node, v.Incarnation, v.Counter, v.TargetList = "b", 1, uint64(i+1), s.ix.targetListDigest
		Step(s, Tick{}, now)
		Step(s, VotesReceived{v}, now)
		if got := s.Status(now).Members[1].DiffersSince; max(got.Unix(), 0) != step.since {
			t.Errorf("second %d: found %v, expected second %d", step.second, got, step.since)
		}
	}
}
