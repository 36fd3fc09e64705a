package decide

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/scloudstack/pharos/policy"
)

// trio returns a state in a cluster of three sites. All targets are up by this node's checks.
func trio(t *testing.T) (*State, time.Time) {
	t.Helper()
	cfg := threeSites(bigConfig(2))
	s, _ := Start(cfg, Stored{LastServed: epochStart}, epochStart)
	var all Observed
	for _, tg := range s.ix.targets {
		all = append(all, policy.Observation{Target: tg.ID, At: epochStart})
	}
	Step(s, all, epochStart)
	return s, epochStart
}

// A vote with an unknown target list does not count until the list has arrived. Targets that are
// missing in one of the lists are unknown.
func TestUnknownTargetList(t *testing.T) {
	s, now := trio(t)
	list := []policy.TargetID{"of-tomorrow", s.ix.targets[3].ID, s.ix.targets[1].ID}
	v := Vote{Node: "edge-b", Incarnation: 1, Counter: 1, TargetList: TargetListDigest(list), States: newStates(3)}
	for i := range 3 {
		v.States.set(i, policy.Up)
	}
	fx := Step(s, VotesReceived{v}, now)
	if len(fx.ListRequests) != 1 || fx.ListRequests[0] != (ListRequest{"edge-b", v.TargetList}) {
		t.Fatalf("asks %v", fx.ListRequests)
	}
	v.Counter++
	if fx := Step(s, VotesReceived{v}, now.Add(time.Second)); len(fx.ListRequests) != 0 {
		t.Errorf("asks %v again within a second", fx.ListRequests)
	}
	Step(s, TargetListReceived{"some", "other"}, now.Add(time.Second))
	v.Counter++
	if fx := Step(s, VotesReceived{v}, now.Add(listRequestInterval)); len(fx.ListRequests) != 1 {
		t.Fatalf("asks %v after %v without an answer", fx.ListRequests, listRequestInterval)
	}
	for i := range s.targetHealth {
		if s.targetHealth[i].state != policy.Unknown {
			t.Fatalf("%s is %s without a list", s.ix.targets[i].ID, s.targetHealth[i].state)
		}
	}
	Step(s, TargetListReceived(list), now.Add(time.Second))
	for i := range s.targetHealth {
		want := policy.Unknown
		if i == 1 || i == 3 {
			want = policy.Up
		}
		if s.targetHealth[i].state != want {
			t.Errorf("%s is %s, want %s", s.ix.targets[i].ID, s.targetHealth[i].state, want)
		}
	}
	// An unused list is deleted, and states that are too short do not count.
	v.Counter, v.TargetList, v.States = v.Counter+1, s.ix.targetListDigest, States{0xff}
	Step(s, VotesReceived{v}, now.Add(2*time.Second))
	if got := s.peers[1].states.At(0); got != policy.Unknown {
		t.Errorf("states of another length read as %s", got)
	}
	Step(s, Tick{}, now.Add(time.Minute))
	if len(s.targetLists.known)+len(s.targetLists.requested) != 0 {
		t.Errorf("lists %v", s.targetLists)
	}
}

// The last vote of an unreachable node stays assigned to the right targets, also after a reload.
func TestVotesOfUnreachableNodeAfterReload(t *testing.T) {
	s, now := trio(t)
	down := s.ix.targets[1].ID
	receiveFromPeers(s, 1, now, func(st States) { st.set(1, policy.Down) })
	now = now.Add(time.Minute)
	Step(s, Tick{}, now)
	first := policy.Target{ID: "0", Site: "city-a", Address: "10.9.9.9", Fall: 3, Rise: 3}
	cfg := threeSites(bigConfig(2))
	cfg.Targets[first.ID] = first
	cfg.Services[0].Endpoints[0].At[0].Targets = append(cfg.Services[0].Endpoints[0].At[0].Targets, first.ID)
	Step(s, Reconfigured{cfg}, now)
	for i, tg := range s.ix.targets {
		want := policy.Up
		switch tg.ID {
		case first.ID:
			want = policy.Unknown
		case down:
			want = policy.Down
		}
		if v := s.nodeVote(1, i); v.State != want || v.Why != "unreachable" {
			t.Errorf("%s is shown as %s (%s), want %s", tg.ID, v.State, v.Why, want)
		}
	}
}

// A vote that is not newer than the last one does not make its node reachable.
func TestOldVotesDoNotMakeReachable(t *testing.T) {
	s, now := trio(t)
	receiveFromPeers(s, 7, now, func(States) {})
	for range 4 {
		now = now.Add(time.Second)
		receiveFromPeers(s, 7, now, func(States) {})
		receiveFromPeers(s, 6, now, func(st States) { st.set(0, policy.Down) })
	}
	if s.peers[1].reachable || s.quorum {
		t.Error("a replayed vote keeps a node alive")
	}
	v := Vote{Node: "edge-b", Incarnation: 2, Counter: 1, TargetList: s.ix.targetListDigest, States: newStates(len(s.ix.targets))}
	Step(s, VotesReceived{v}, now)
	if !s.peers[1].reachable {
		t.Error("a node that started again is not heard")
	}
}

// While a target fails on this node, a down vote from before the first failure does not count. It
// counts again after its next repetition.
func TestVotesBeforeLinkFailure(t *testing.T) {
	s, now := trio(t)
	receiveFromPeers(s, 1, now, func(st States) { st.set(0, policy.Down) })
	if s.targetHealth[0].state != policy.Down { // by the votes of both peers
		t.Fatalf("%s, want down", s.targetHealth[0].state)
	}
	receiveFromPeers(s, 2, now, func(States) {})
	now = now.Add(time.Second)
	one := func(counter uint64) {
		v := Vote{Node: "edge-b", Incarnation: 1, Counter: counter, TargetList: s.ix.targetListDigest, States: slices.Clone(s.peers[1].states)}
		v.States.set(0, policy.Down)
		Step(s, VotesReceived{v}, now)
	}
	one(3)
	for range 3 {
		now = now.Add(200 * time.Millisecond)
		Step(s, Observed{{Target: s.ix.targets[0].ID, At: now, Outcome: policy.Refused}}, now)
	}
	if s.targets[0].state != policy.Down || s.targetHealth[0].state == policy.Down {
		t.Fatalf("own %s, verdict %s: a vote from before the first failure counts", s.targets[0].state, s.targetHealth[0].state)
	}
	one(4)
	if s.targetHealth[0].state != policy.Down {
		t.Errorf("%s after the vote was refreshed", s.targetHealth[0].state)
	}
}

func TestDivergenceIsShown(t *testing.T) {
	cfg := threeSites(bigConfig(1))
	cfg.Digest = [8]byte{1}
	s, _ := Start(cfg, Stored{LastServed: epochStart}, epochStart)
	Step(s, ZonesLoaded{Digest: [8]byte{7}}, epochStart)
	now := epochStart
	tell := func(counter uint64, config, zones byte) Effects {
		v := Vote{Node: "edge-b", Incarnation: 1, Counter: counter, TargetList: s.ix.targetListDigest, States: newStates(len(s.ix.targets))}
		v.Config[0], v.Zones[0] = config, zones
		return Step(s, VotesReceived{v}, now)
	}
	for i := range uint64(20) {
		tell(i+1, 2, 0)
		now = now.Add(time.Second)
	}
	if m := s.Status(now).Members[1]; m.SameConfig || !m.SameZones {
		t.Errorf("%+v", m)
	}
	tell(30, 1, 7)
	if m := s.Status(now).Members[1]; !m.SameConfig || !m.SameZones {
		t.Errorf("%+v", m)
	}
}

// Obsolete does not depend on the order in which the entries arrive. Entries of unknown orders are
// kept.
func TestObsolete(t *testing.T) {
	s, now := trio(t)
	at := func(sec int64, node policy.NodeID) policy.Stamp {
		return policy.Stamp{Wall: now.UnixMilli() + 1000*sec, Node: node}
	}
	move := func(epoch, inside policy.Stamp) policy.Entry {
		m := policy.Move{Service: "s0000", Epoch: epoch, Override: inside, Number: 1, Set: []policy.EndpointID{s.ix.services[0].eps[0].ID}, OverrideKey: "service/s0000"}
		if inside == (policy.Stamp{}) {
			m.OverrideKey = ""
		}
		return policy.Entry{Kind: policy.KindMove, Key: moveKey(&m), Rank: 1, Stamp: at(50, "edge-b"), Value: encodeValue(m)}
	}
	metro := func(sec int64) policy.Entry {
		return policy.Entry{Kind: policy.KindActiveMetro, Key: "s0000", Stamp: at(sec, "edge-r"), Author: "ann", Value: encodeValue(policy.ActiveMetro{Metro: "city"})}
	}
	override := policy.Entry{Kind: policy.KindOverride, Key: "service/s0000", Stamp: at(3, "edge-r"), Author: "ann", Value: encodeValue(policy.Override{Site: "city-b"})}
	fall := policy.Entry{Kind: policy.KindOverrideEnd, Key: at(3, "edge-r").String(), Stamp: at(9, "edge-r"), Value: encodeValue(policy.OverrideEnd{Override: "service/s0000"})}
	later := override
	later.Stamp = at(8, "edge-r")
	for _, tt := range []struct {
		name  string
		after []policy.Entry
		e     policy.Entry
		want  bool
	}{
		{"of this epoch", []policy.Entry{metro(1)}, move(at(1, "edge-r"), policy.Stamp{}), false},
		{"of an epoch not known yet", nil, move(at(1, "edge-r"), policy.Stamp{}), false},
		{"of an earlier epoch", []policy.Entry{metro(2)}, move(at(1, "edge-r"), policy.Stamp{}), true},
		{"of no epoch", []policy.Entry{metro(2)}, move(policy.Stamp{}, policy.Stamp{}), true},
		{"inside an override", []policy.Entry{override}, move(policy.Stamp{}, override.Stamp), false},
		{"inside one not known yet", nil, move(policy.Stamp{}, override.Stamp), false},
		{"inside one that was replaced", []policy.Entry{later}, move(policy.Stamp{}, override.Stamp), true},
		{"inside one that fell", []policy.Entry{override, fall}, move(policy.Stamp{}, override.Stamp), true},
		{"fall", []policy.Entry{override}, fall, false},
		{"fall not known yet", nil, fall, false},
		{"fall of one that was replaced", []policy.Entry{later}, fall, true},
		{"order", []policy.Entry{later}, override, false},
		{"broken", nil, policy.Entry{Kind: policy.KindMove, Key: "s0000/in/x"}, false},
	} {
		f := s.fork()
		Step(f, Merged(tt.after), now)
		if got := f.Obsolete(tt.e); got != tt.want {
			t.Errorf("%s: %v", tt.name, got)
		}
		fx := Step(f, Merged{tt.e}, now)
		if dropped := slices.Contains(fx.Drop, tt.e.EntryKey()); dropped != tt.want {
			t.Errorf("%s: dropped %v", tt.name, dropped)
		}
		// Now the move arrives before the end of its override.
		g := s.fork()
		Step(g, Merged{tt.e}, now)
		fx = Step(g, Merged(tt.after), now)
		if _, held := g.entries[tt.e.EntryKey()]; tt.want && held {
			t.Errorf("%s: it stays after its end (drops %v)", tt.name, fx.Drop)
		}
	}
}

// Moves of one decision are stored in one batch: at once by the first node by name, one second
// later by the next.
func TestMovesInOneBatch(t *testing.T) {
	for _, tt := range []struct {
		first string // name of another node that makes moves
		after time.Duration
	}{{"zz", 0}, {"aa", time.Second}} {
		cfg := threeSites(bigConfig(100))
		cfg.Nodes[1].ID = policy.NodeID(tt.first)
		s, now := upState(cfg)
		tell := func(counter uint64, state policy.HealthState, decides bool) (list []Effects) {
			for _, id := range []policy.NodeID{cfg.Nodes[1].ID, "edge-r"} {
				v := Vote{Node: id, Incarnation: 1, Counter: counter, TargetList: s.ix.targetListDigest, States: newStates(len(s.ix.targets)), MakesMoves: decides && id != "edge-r"}
				for i, tg := range s.ix.targets {
					v.States.set(i, policy.Up)
					if tg.Site == "city-a" {
						v.States.set(i, state)
					}
				}
				list = append(list, Step(s, VotesReceived{v}, now))
			}
			return list
		}
		s.peerWait = nil
		tell(1, policy.Up, true)
		now = now.Add(2 * time.Second)
		Step(s, Tick{}, now)
		digest := s.rev.Digest
		fx := tell(2, policy.Down, true)[1]
		if s.rev.Digest == digest {
			t.Fatal("nothing moved")
		}
		if tt.after > 0 {
			if len(fx.Store) != 0 || s.Status(now).Services[0].Pending != true {
				t.Fatalf("%d entries out of turn", len(fx.Store))
			}
			now = now.Add(tt.after)
			fx = Step(s, Tick{}, now)
		}
		moves := 0
		for _, e := range fx.Store {
			if e.Kind == policy.KindMove {
				moves++
			}
		}
		if moves != 100 {
			t.Errorf("%s first: %d moves in one batch", tt.first, moves)
		}
		if again := Step(s, Tick{}, now.Add(100*time.Millisecond)); len(again.Store) != 0 {
			t.Errorf("%d entries more", len(again.Store))
		}
	}
}

// The first stored move wins, also over a move of this node that is not stored yet.
func TestFirstStoredMoveWins(t *testing.T) {
	cfg := threeSites(bigConfig(1))
	cfg.Nodes[1].ID = "aa" // first by name
	s, now := upState(cfg)
	s.peerWait = nil
	eps := s.ix.services[0].eps
	votes := func(counter uint64, down ...int) {
		for _, id := range []policy.NodeID{"aa", "edge-r"} {
			v := Vote{Node: id, Incarnation: 1, Counter: counter, TargetList: s.ix.targetListDigest, States: newStates(len(s.ix.targets)), MakesMoves: true}
			for i, tg := range s.ix.targets {
				v.States.set(i, policy.Up)
				for _, e := range down {
					if eps[e].At[0].Targets[0] == tg.ID {
						v.States.set(i, policy.Down)
					}
				}
			}
			Step(s, VotesReceived{v}, now)
		}
	}
	votes(1)
	now = now.Add(1500 * time.Millisecond)
	Step(s, Tick{}, now)
	now = now.Add(1500 * time.Millisecond)
	votes(2)
	votes(3, 0)
	c := s.svcs[0].main
	if c.madeAt.IsZero() || slices.Contains(c.move.Set, eps[0].ID) {
		t.Fatalf("no move of its own: %+v", c)
	}
	theirs := *c.move
	theirs.Set, theirs.Cause = []policy.EndpointID{eps[2].ID}, "theirs"
	fx := Step(s, Merged{{Kind: policy.KindMove, Key: moveKey(&theirs), Rank: theirs.Number, Stamp: policy.Stamp{Wall: now.UnixMilli(), Node: "aa"}, Value: encodeValue(theirs)}}, now)
	if got := s.svcs[0].main; !got.madeAt.IsZero() || got.move.Cause != "theirs" || len(fx.Store) != 0 {
		t.Errorf("answers by %+v, stores %v", got.move, fx.Store)
	}
	// One second later, this node may make its own move.
	now = now.Add(writeDelay)
	Step(s, Tick{}, now)
	if got := s.svcs[0].main; got.move.Number != theirs.Number+1 {
		t.Errorf("still %+v", got.move)
	}
}

// A pending move is in effect. An endpoint that it added leaves only if it is down: neither missing
// votes nor a hold changes the set.
func TestPendingMoveStays(t *testing.T) {
	cfg := threeSites(bigConfig(1))
	cfg.Nodes[1].ID = "aa" // first by name
	cfg.Sites[2] = policy.Site{ID: "remote", Metro: "city"}
	cfg.Services[0].Endpoints[9].At[0].Site = "remote" // a third place
	s, now := upState(cfg)
	s.peerWait = nil
	var first, brought []policy.EndpointID
	counter := uint64(0)
	votes := func(of func(policy.EndpointID) policy.HealthState) {
		counter++
		now = now.Add(100 * time.Millisecond)
		for _, id := range []policy.NodeID{"aa", "edge-r"} {
			v := Vote{Node: id, Incarnation: 1, Counter: counter, TargetList: s.ix.targetListDigest, States: newStates(len(s.ix.targets)), MakesMoves: true}
			for _, ep := range s.ix.services[0].eps {
				v.States.set(s.ix.targetOf[ep.At[0].Targets[0]], of(ep.ID))
			}
			Step(s, VotesReceived{v}, now)
		}
	}
	say := func(now policy.HealthState) func(policy.EndpointID) policy.HealthState {
		return func(id policy.EndpointID) policy.HealthState {
			switch {
			case slices.Contains(first, id):
				return policy.Down
			case slices.Contains(brought, id):
				return now
			}
			return policy.Up
		}
	}
	votes(func(policy.EndpointID) policy.HealthState { return policy.Up })
	now = now.Add(1500 * time.Millisecond)
	Step(s, Tick{}, now)
	votes(func(policy.EndpointID) policy.HealthState { return policy.Up })
	first = s.svcs[0].main.move.Set
	votes(say(policy.Up))
	move := s.svcs[0].main.move
	brought = move.Set
	for _, health := range []policy.HealthState{policy.Unknown, policy.Up} {
		votes(say(health))
		c := s.svcs[0].main
		if c.madeAt.IsZero() || !slices.Equal(c.move.Set, brought) || !c.move.Start.Equal(move.Start) {
			t.Errorf("%s of what it brought in changed the pending move from %+v to %+v", health, move, c.move)
		}
	}
	votes(say(policy.Down))
	if c := s.svcs[0].main; slices.Equal(c.move.Set, brought) && !c.move.NoneUp {
		t.Errorf("still answers what is down: %+v", c.move)
	}
}

func TestJudgeClusterRefuses(t *testing.T) {
	cfg := threeSites(bigConfig(2))
	cfg.Sites[2].Role = policy.Witness
	s, now := upState(cfg)
	s.peerWait = nil
	Step(s, Tick{}, now)
	by := func(o policy.Order) policy.Order { o.Author, o.Reason = "ann", "test"; return o }
	for _, tt := range []struct {
		order policy.Order
		want  string
	}{
		{policy.Order{Kind: policy.KindSiteLost, Key: "city-x"}, `did you mean "city-a"?`},
		{policy.Order{Kind: policy.KindSiteLost, Key: "city-a"}, "is this node's own"},
		{policy.Order{Kind: policy.KindSiteLost, Sites: []policy.SiteID{"city-b", "city-b"}}, "is given twice"},
		{policy.Order{Kind: policy.KindSiteLost, Key: "remote", Sites: []policy.SiteID{"city-b"}}, "not in both"},
		{policy.Order{Kind: policy.KindSiteLost, Key: "city-b", Clear: true}, "no sites are declared lost"},
		{policy.Order{Kind: policy.KindSiteLost, Key: "city-b", For: time.Hour}, "can have a duration"},
		{policy.Order{Kind: policy.KindActiveMetro, Key: "s0000", Metro: "city"}, "expected service/SERVICE or all"},
		{policy.Order{Kind: policy.KindActiveMetro, Key: "service/s000", Metro: "far"}, `did you mean "s0000"?`},
		{policy.Order{Kind: policy.KindActiveMetro, Key: "service/s0000", Metro: "fra"}, `did you mean "far"?`},
		{policy.Order{Kind: policy.KindActiveMetro, Key: "service/s0000", Metro: "far"}, "it has no endpoint in metro far, only at city-a, city-b"},
		{policy.Order{Kind: policy.KindActiveMetro, Key: "service/s0000", Metro: "city"}, "is already its active metro"},
		{policy.Order{Kind: policy.KindActiveMetro, Key: "all", Metro: "far"}, "no service can fail over to metro far"},
		{policy.Order{Kind: policy.KindActiveMetro, Key: "service/s0000", Clear: true}, "can't be cleared"},
		{policy.Order{Kind: policy.KindRejoin}, "node edge does not wait for peers"},
		{policy.Order{Kind: policy.KindRejoin, Key: "edge-b"}, "rejoin applies only to this node"},
		{policy.Order{Kind: policy.KindBlock, Key: "city-b", For: time.Minute}, "set cluster.drills: true"},
	} {
		if p, err := s.PreviewOrder(by(tt.order), now); err == nil || !strings.Contains(err.Error(), tt.want) {
			t.Errorf("%+v: %v, want %q (%+v)", tt.order, err, tt.want, p)
		}
	}
	if _, err := s.PreviewOrder(policy.Order{Kind: policy.KindSiteLost, Key: "city-b", Author: "ann"}, now); err == nil || !strings.Contains(err.Error(), "needs a reason") {
		t.Errorf("without a reason: %v", err)
	}
}

// A configuration without drills ends running drills, also on a node that starts with it.
func TestReloadWithoutDrillsEndsDrill(t *testing.T) {
	cfg := threeSites(bigConfig(2))
	cfg.Drills = true
	s, now := upState(cfg)
	p, err := s.PreviewOrder(policy.Order{Kind: policy.KindBlock, Key: "city-b", For: time.Hour, Author: "ann", Reason: "test"}, now)
	if err != nil {
		t.Fatal(err)
	}
	if fx := Step(s, Ordered(p.Entries), now); !slices.Equal(fx.Block, []policy.SiteID{"city-b"}) {
		t.Fatalf("blocked: %v", fx.Block)
	}
	without := *cfg
	without.Drills = false
	now = now.Add(time.Minute)
	if fx := Step(s, Reconfigured{&without}, now); fx.Block == nil || len(fx.Block) > 0 {
		t.Errorf("after the reload: %v blocked, an empty list expected", fx.Block)
	}
	if list := s.Status(now).Blocks; len(list) != 1 || !list[0].Ignored {
		t.Errorf("shown: %+v, expected that it is not obeyed", list)
	}
	if _, fx := Start(&without, Stored{Entries: p.Entries, LastServed: now}, now); len(fx.Block) > 0 {
		t.Errorf("after a start: %v blocked", fx.Block)
	}
	if _, err := s.PreviewOrder(policy.Order{Kind: policy.KindBlock, Key: "city-b", Clear: true, Author: "ann"}, now); err != nil {
		t.Errorf("it can't be ended: %v", err)
	}
	if fx := Step(s, Reconfigured{cfg}, now); !slices.Equal(fx.Block, []policy.SiteID{"city-b"}) {
		t.Errorf("allowed again within its time: %v blocked", fx.Block)
	}
}

// An order that would leave no voting site is rejected. If two such orders meet, one is suspended.
func TestLastVotingSiteStays(t *testing.T) {
	s, now := trio(t)
	var list Merged
	for i, id := range []string{"city-b", "remote", "city-a"} {
		list = append(list, policy.Entry{Kind: policy.KindSiteLost, Key: id, Author: "bob", Stamp: policy.Stamp{Wall: now.UnixMilli() + int64(i), Node: "edge-b"}})
	}
	slices.Reverse(list)
	now = now.Add(time.Minute)
	Step(s, list, now)
	if s.votingSiteCount != 1 || !s.votingSites[0] || s.orders.lost["city-a"].suspended == "" {
		t.Errorf("%d seats, %v, lost %+v", s.votingSiteCount, s.votingSites, s.orders.lost["city-a"])
	}
	if list := s.Status(now).Suspended; len(list) != 1 || list[0].Key != "city-a" {
		t.Errorf("suspended %+v", list)
	}
	g := s.fork()
	Step(g, Merged{{Kind: policy.KindSiteLost, Key: "city-b", Deleted: true, Ends: list[2].Stamp, Author: "bob", Stamp: policy.Stamp{Wall: now.UnixMilli(), Node: "edge-b"}}}, now)
	if g.votingSiteCount != 2 || g.orders.lost["city-a"].suspended == "" {
		t.Errorf("the readmission of another wakes what was suspended: %d seats", g.votingSiteCount)
	}
}

// The evidence of a peer is bounded and shown.
func TestReasonsOfPeers(t *testing.T) {
	s, now := trio(t)
	receiveFromPeers(s, 1, now, func(st States) { st.set(0, policy.Down) })
	id := s.ix.targets[0].ID
	Step(s, ReasonsReceived{"edge-b", []Reason{{id, policy.Down, "503 after 12 ms", now}}}, now)
	Step(s, ReasonsReceived{"nobody", []Reason{{id, policy.Down, "x", now}}}, now)
	if got := s.targetReason(0); got != "503 after 12 ms, says edge-b" {
		t.Errorf("reason %q", got)
	}
}

// A node without the probe role shows the votes of others and their reasons.
func TestTargetsCheckedByOthers(t *testing.T) {
	cfg := threeSites(bigConfig(2))
	cfg.Nodes[0].Probes = false
	s, _ := Start(cfg, Stored{LastServed: epochStart}, epochStart)
	now := epochStart
	target := s.ix.cfg.Services[0].Endpoints[0].At[0].Targets[0]
	look := func() (policy.TargetStatus, string) {
		ex, err := s.Explain(policy.Query{Name: s.ix.services[0].Names[0]}, now)
		if err != nil {
			t.Fatal(err)
		}
		for _, ep := range ex.Endpoints {
			for _, st := range ep.Targets {
				if st.Target == target {
					return st, ep.Detail
				}
			}
		}
		t.Fatalf("explain tells nothing of %s", target)
		panic("unreachable")
	}
	if st, _ := look(); st.Probed || st.Detail != "not probed by this node: no site says anything" {
		t.Errorf("before anybody spoke: %+v", st)
	}
	receiveFromPeers(s, 1, now, func(States) {})
	if st, detail := look(); st.Health != policy.Up || st.Detail != "not probed by this node: up for city-b, remote" || detail != st.Detail {
		t.Errorf("up: %+v, %q", st, detail)
	}
	i := s.ix.targetOf[target]
	receiveFromPeers(s, 2, now, func(st States) { st.set(i, policy.Down) })
	Step(s, ReasonsReceived{"edge-b", []Reason{{target, policy.Down, "503 from 203.0.113.10:443", now}}}, now)
	if st, _ := look(); st.Health != policy.Down || st.Reason != "503 from 203.0.113.10:443, says edge-b" || st.Detail != "not probed by this node: down for city-b, remote" {
		t.Errorf("down: %+v", st)
	}
	cfg = bigConfig(2)
	cfg.Nodes[0].Probes = false
	if s, _ = Start(cfg, Stored{LastServed: epochStart}, epochStart); s.targetDetail(0) != "not probed by this node, nor by another" {
		t.Errorf("alone: %q", s.targetDetail(0))
	}
}
