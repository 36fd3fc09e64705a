package register

import (
	"encoding/binary"
	"encoding/json"
	"fmt"
	"slices"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/scloudstack/pharos/policy"
)

// retryTicks is the time after which a request is repeated. Raft drops requests without notice.
const retryTicks = 5

// group is one voter's part in the Raft group. The caller must call ready after its other methods.
type group struct {
	self policy.NodeID
	identity
	replica  *replica // nil if the voter has no group
	peers    peers
	requests []*request

	ticks     int
	hopeless  int  // ticks for which the group has been unable to elect a leader
	outranked int  // ticks for which another member has reached more voters than this leader
	saveNow   bool // the output depends on a state that is not on disk
	saveSoon  bool // only the commit index is not on disk, so no result has to wait for it
	out       ready
}

// ready is the output of a group. Messages, results and registers may be used only after the
// newest file is on disk. Until then, the caller must discard them.
type ready struct {
	file     []byte // nil if it is unchanged
	messages []envelope
	results  []result
	left     error // the reason why the voter has discarded its Raft data; nil if it has not
}

type envelope struct {
	to   policy.NodeID
	data []byte
}

// request is a change of this voter that has no result yet.
type request struct {
	id     uint64
	change Change
	readAt uint64 // index from which a read is linearizable; 0 if it is unknown
	// The last attempt:
	tick int
	lead uint64
	seen Token
}

type result struct {
	request  uint64
	register Register
	err      error
}

// newGroup starts from the last saved file, which is nil at the first start.
func newGroup(self policy.NodeID, voters []policy.NodeID, file []byte) *group {
	g := &group{self: self, ID: newID(self), saveNow: true}
	g.setVoters(voters)
	if file == nil {
		return g
	}
	stored, state, err := decodeFile(self, file)
	if err != nil {
		g.leave(err)
		return g
	}
	g.identity = stored
	if g.Group != 0 {
		g.guard(func() { g.replica = newReplica(stored, state) })
	}
	return g
}

// guard runs f, and leaves the group if Raft finds its log inconsistent. This happens if an old copy
// of the file was restored: the voter has then forgotten entries that it had acknowledged.
func (g *group) guard(f func()) {
	defer func() {
		if cause := recover(); cause != nil {
			g.leave(fmt.Errorf("the Raft log is inconsistent: %v", cause))
		}
	}()
	f()
}

func (g *group) setVoters(voters []policy.NodeID) { g.peers.configure(g.self, voters) }

// tick advances the time by tickInterval.
func (g *group) tick() {
	g.ticks++
	g.saveNow = g.saveNow || g.saveSoon
	g.peers.tick()
	if !g.peers.isVoter(g.self) {
		return
	}
	g.guard(func() {
		g.adapt()
		if g.replica != nil && (!g.replica.isForming() || g.allJoined()) {
			g.replica.Tick()
		}
	})
	if g.ticks%helloTicks == 1 {
		g.sendHellos()
	}
}

// step handles a message. It returns an error if the message is invalid.
func (g *group) step(from policy.NodeID, data []byte) error {
	if from == g.self || !g.peers.isVoter(from) || !g.peers.isVoter(g.self) {
		return nil // the nodes reload their configuration at different times
	}
	m, err := decodeMessage(from, data)
	switch {
	case err != nil:
		return err
	case m.raft == nil:
		g.receiveHello(from, m.hello)
	case g.replica == nil || m.group != g.Group || m.raft.GetTo() != g.ID: // for a former ID
	case m.raft.GetType() == pb.MsgAppResp && m.raft.GetIndex() > g.replica.lastIndex(): // for entries that this log lacks
	default:
		g.guard(func() {
			_ = g.replica.Step(m.raft) // an error means that Raft has dropped the message
			g.advance()
		})
	}
	return nil
}

// propose begins a request, and returns its number. It is repeated until it has a result or is canceled.
func (g *group) propose(c Change) uint64 {
	id := random() // a result can arrive after a restart
	g.requests = append(g.requests, &request{id: id, change: c})
	return id
}

// cancel ends a request, and reports whether it was open. Its change may still be committed.
func (g *group) cancel(id uint64) bool {
	open := len(g.requests)
	g.requests = slices.DeleteFunc(g.requests, func(r *request) bool { return r.id == id })
	return len(g.requests) < open
}

// ready returns the output since its last call.
func (g *group) ready() ready {
	if g.replica != nil {
		g.guard(func() {
			g.advance() // first, because a sole voter would answer reads before its first commit
			g.submitRequests()
			g.advance()
		})
	}
	if g.saveNow {
		state := &pb.Message{}
		if g.replica != nil {
			state = g.replica.state()
		}
		g.out.file, g.saveNow, g.saveSoon = encodeFile(g.identity, state), false, false
	}
	out := g.out
	g.out = ready{}
	return out
}

// submitRequests passes new requests to Raft, and those whose last attempt may have had no effect.
func (g *group) submitRequests() {
	lead := g.replica.lead
	for _, r := range g.requests {
		seen := g.replica.registers.get(r.change.Database).Token
		inFlight := r.lead == lead && r.seen == seen && g.ticks < r.tick+retryTicks
		if lead == raft.None || inFlight {
			continue
		}
		r.tick, r.lead, r.seen = g.ticks, lead, seen
		if r.change.Kind == Read {
			g.replica.ReadIndex(binary.BigEndian.AppendUint64(nil, r.id))
		} else {
			_ = g.replica.Propose(must(json.Marshal(proposal{r.id, seen, r.change})))
		}
	}
}

// advance moves the output of Raft to that of the group.
func (g *group) advance() {
	for g.replica.HasReady() {
		rd := g.replica.Ready()
		members := g.replica.members
		g.replica.store(rd)
		g.finish(g.replica.apply(rd.CommittedEntries))
		g.finishReads(rd.ReadStates)
		// A voter that restarted with former members could be elected by a former majority.
		membersChanged := !slices.Equal(members, g.replica.members)
		raftNeedsSave := rd.MustSync || !raft.IsEmptySnap(rd.Snapshot)
		g.saveNow = g.saveNow || raftNeedsSave || membersChanged
		g.saveSoon = g.saveSoon || len(rd.CommittedEntries) > 0
		g.replica.Advance(rd)
		for _, m := range rd.Messages {
			if to := g.peers.nameOf(m.GetTo()); to != "" {
				g.send(to, message{group: g.Group, raft: m})
			}
			if m.GetType() == pb.MsgSnap { // or else Raft would wait forever if it is lost
				g.replica.ReportSnapshot(m.GetTo(), raft.SnapshotFinish)
			}
		}
	}
}

func (g *group) finishReads(states []raft.ReadState) {
	var results []result
	for _, r := range g.requests {
		for _, s := range states {
			if r.change.Kind == Read && binary.BigEndian.Uint64(s.RequestCtx) == r.id {
				r.readAt = s.Index
			}
		}
		if r.readAt != 0 && r.readAt <= g.replica.applied {
			results = append(results, result{request: r.id, register: g.replica.registers.get(r.change.Database)})
		}
	}
	g.finish(results)
}

// finish passes on the results that belong to open requests of this voter.
func (g *group) finish(results []result) {
	for _, r := range results {
		if g.cancel(r.request) {
			g.out.results = append(g.out.results, r)
		}
	}
}

func (g *group) send(to policy.NodeID, m message) {
	g.out.messages = append(g.out.messages, envelope{to, m.encode()})
}

func (g *group) registers() registers {
	if g.replica == nil {
		return registers{}
	}
	return g.replica.registers
}

// leader returns the leader, or "" unless messages pass both ways between it and this member.
func (g *group) leader() policy.NodeID {
	if g.replica == nil || !g.replica.hasMember(g.ID) || !g.peers.isVoter(g.self) {
		return ""
	}
	name := g.peers.nameOf(g.replica.lead)
	if h, ok := g.reachable(name); name == g.self || ok && h.ID == g.replica.lead {
		return name
	}
	return ""
}

func (g *group) status() Status {
	s := Status{Leader: g.leader(), Generation: g.registers().generation}
	for _, name := range g.peers.voters {
		if g.replica != nil && slices.ContainsFunc(g.replica.members, func(id uint64) bool { return owns(name, id) && !g.isLost(id) }) {
			s.Members = append(s.Members, name)
		}
		if h, ok := g.reachable(name); name != g.self && (!ok || h.Voters != g.peers.checksum) {
			s.Missing = append(s.Missing, name)
		}
	}
	return s
}
