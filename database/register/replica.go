package register

import (
	"encoding/json"
	"fmt"
	"io"
	"log"
	"maps"
	"math"
	"slices"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"
)

const (
	heartbeatTicks = 2
	electionTicks  = 10 // the library waits for 1 to 2 times as long
	keptEntries    = 32 // applied entries in memory; a voter that lacks older ones gets a snapshot
)

// registers is an immutable copy of all registers of a group.
type registers struct {
	generation, group uint64
	byDatabase        map[string]Register
}

func (r registers) get(database string) Register {
	if found, ok := r.byDatabase[database]; ok {
		return found
	}
	return Register{Token: r.token(0)}
}

func (r registers) token(index uint64) Token {
	return Token{Generation: r.generation, Group: r.group, Index: index}
}

// replica is a voter's Raft log, and the registers that follow from it. Its methods panic if the
// log contradicts the messages of the group.
type replica struct {
	*raft.RawNode
	storage   *raft.MemoryStorage // its snapshot is always at applied
	hard      *pb.HardState
	lead      uint64
	applied   uint64
	members   []uint64 // empty until the first snapshot arrives
	registers registers
}

// newReplica starts from a state that has the form of replica.state.
func newReplica(self identity, state *pb.Message) *replica {
	r := &replica{
		storage:   raft.NewMemoryStorage(),
		hard:      &pb.HardState{Term: state.Term, Vote: state.Vote, Commit: state.Commit},
		registers: registers{generation: self.Generation, group: self.Group},
	}
	r.store(raft.Ready{HardState: r.hard, Snapshot: state.GetSnapshot(), Entries: state.GetEntries()})
	var err error
	r.RawNode, err = raft.NewRawNode(&raft.Config{
		ID: self.ID, Storage: r.storage, Applied: r.applied,
		HeartbeatTick: heartbeatTicks, ElectionTick: electionTicks,
		PreVote: true, CheckQuorum: true, StepDownOnRemoval: true,
		MaxSizePerMsg:   768, // fits into a datagram
		MaxInflightMsgs: 16, MaxUncommittedEntriesSize: 64 << 10,
		Logger: &raft.DefaultLogger{Logger: log.New(io.Discard, "", 0)},
	})
	check(err)
	return r
}

// firstState returns the state of the founder of a group.
func firstState(members []uint64) *pb.Message {
	one := new(uint64(1))
	return &pb.Message{Term: one, Commit: one, Snapshot: &pb.Snapshot{
		Data:     []byte("{}"),
		Metadata: &pb.SnapshotMetadata{Index: one, Term: one, ConfState: &pb.ConfState{Voters: members}},
	}}
}

// isForming reports whether this is the founder of a group that has had no election yet.
func (r *replica) isForming() bool { return len(r.members) > 0 && r.hard.GetTerm() == 1 }

func (r *replica) hasMember(id uint64) bool { return slices.Contains(r.members, id) }

func (r *replica) lastIndex() uint64 {
	last, err := r.storage.LastIndex()
	check(err)
	return last
}

// state returns the part that must survive a restart: the hard state, a snapshot, and later entries.
func (r *replica) state() *pb.Message {
	state := &pb.Message{Term: r.hard.Term, Vote: r.hard.Vote, Commit: r.hard.Commit}
	var err error
	state.Snapshot, err = r.storage.Snapshot()
	check(err)
	if last := r.lastIndex(); last > r.applied {
		state.Entries, err = r.storage.Entries(r.applied+1, last+1, math.MaxUint64)
		check(err)
	}
	return state
}

func (r *replica) store(rd raft.Ready) {
	if rd.SoftState != nil {
		r.lead = rd.Lead
	}
	if !raft.IsEmptySnap(rd.Snapshot) {
		var err error
		r.registers.byDatabase, err = decodeSnapshot(rd.Snapshot)
		check(err)
		check(r.storage.ApplySnapshot(rd.Snapshot))
		r.applied, r.members = rd.Snapshot.GetMetadata().GetIndex(), rd.Snapshot.GetMetadata().GetConfState().GetVoters()
	}
	if !raft.IsEmptyHardState(rd.HardState) {
		r.hard = rd.HardState
		check(r.storage.SetHardState(r.hard))
	}
	check(r.storage.Append(rd.Entries))
}

// apply applies committed entries, compacts the log, and returns the results of all proposals.
func (r *replica) apply(entries []*pb.Entry) (results []result) {
	if len(entries) == 0 {
		return nil
	}
	for _, e := range entries {
		p, cc, err := decodeEntry(e)
		check(err)
		r.applied = e.GetIndex()
		if cc != nil {
			r.members = r.ApplyConfChange(cc).GetVoters()
		} else if p != nil && p.Seen == r.registers.get(p.Change.Database).Token {
			after, err := r.change(p.Change)
			results = append(results, result{p.Request, after, err})
		}
	}
	_, err := r.storage.CreateSnapshot(r.applied, &pb.ConfState{Voters: r.members}, must(json.Marshal(r.registers.byDatabase)))
	check(err)
	if first, _ := r.storage.FirstIndex(); r.applied >= first+keptEntries {
		check(r.storage.Compact(r.applied - keptEntries))
	}
	return results
}

func (r *replica) change(c Change) (Register, error) {
	before := r.registers.get(c.Database)
	after, err := before.Apply(c, r.registers.token(r.applied))
	if err != nil {
		return before, err
	}
	next := map[string]Register{}
	maps.Copy(next, r.registers.byDatabase)
	next[c.Database] = after
	if len(next) > maxRegisters {
		return before, fmt.Errorf("%w: the voters have registers for %d databases, which is the limit", ErrRefused, maxRegisters)
	}
	r.registers.byDatabase = next
	return after, nil
}

// check reports an inconsistent log as the library does. group.guard handles both.
func check(err error) {
	if err != nil {
		panic(err)
	}
}
