package register

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"path/filepath"
	"slices"
	"sync/atomic"
	"time"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/safeguard/atomicfile"
	"github.com/scloudstack/pharos/safeguard/bounded"
)

const (
	tickInterval = 50 * time.Millisecond
	// staleAfter is the age from which a status has no leader: Run is stopped, or waits for the disk.
	staleAfter = 2 * electionTicks * tickInterval
)

// Config has the settings of a voter.
type Config struct {
	Self   policy.NodeID
	Voters []policy.NodeID // all nodes with the role plan
	Dir    string          // the data folder
}

// Status is the state of the group, as one voter sees it.
type Status struct {
	Leader     policy.NodeID   `json:"leader,omitempty" doc:"absent: this voter reaches no leader"`
	Generation uint64          `json:"generation,omitempty" doc:"absent: this voter has no group"`
	Members    []policy.NodeID `json:"members,omitempty" doc:"the voters that are in the group"`
	Missing    []policy.NodeID `json:"missing,omitempty" doc:"the voters that are unreachable or have another list of voters; no new group forms without them"`
	DiskError  string          `json:"disk_error,omitempty" doc:"this voter takes no part until it can write its file"`
}

// Voter replicates the registers with the other voters. Its methods may be called concurrently.
type Voter struct {
	path string
	send func(to policy.NodeID, message []byte)
	log  *slog.Logger

	inbox  chan received
	calls  chan *call
	voters atomic.Pointer[[]policy.NodeID] // nil unless Run has yet to use a new list
	view   atomic.Pointer[view]

	// Run owns the rest.
	group     *group
	open      map[uint64]*call // by request
	unsaved   []byte           // nil if the newest file is on disk
	nextWrite time.Time        // after a write that failed
	nextLog   time.Time        // of an invalid message
}

type received struct {
	from policy.NodeID
	data []byte
}

type call struct {
	change   Change
	canceled <-chan struct{}
	done     chan result // has room for the result
}

// view is the state that is on disk.
type view struct {
	status    Status
	registers registers
	at        time.Time
}

// NewVoter reads the file of a voter. A file that is damaged or unreadable counts as lost.
// send must not block, and may lose messages.
func NewVoter(cfg Config, send func(to policy.NodeID, message []byte), log *slog.Logger) (*Voter, error) {
	if cfg.Dir == "" {
		return nil, errors.New("a voter needs a data folder")
	}
	v := &Voter{
		path: filepath.Join(cfg.Dir, fileName), send: send, log: log,
		inbox: make(chan received, 256), calls: make(chan *call), open: map[uint64]*call{},
	}
	file, err := bounded.ReadFile(v.path, maxFile)
	v.group = newGroup(cfg.Self, cfg.Voters, file)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		v.group.leave(err)
	}
	v.view.Store(&view{status: v.group.status(), registers: v.group.registers()})
	return v, nil
}

// Run takes part in the group until ctx ends.
func (v *Voter) Run(ctx context.Context) error {
	ticker := time.NewTicker(tickInterval)
	defer ticker.Stop()
	for {
		if voters := v.voters.Swap(nil); voters != nil {
			v.group.setVoters(*voters)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-ticker.C:
			v.group.tick()
		case c := <-v.calls:
			v.open[v.group.propose(c.change)] = c
		case m := <-v.inbox:
			v.step(m)
		}
		for range len(v.inbox) { // one write serves all of them
			v.step(<-v.inbox)
		}
		v.proposeWaiting()
		v.dropCanceled()
		v.deliver(v.group.ready())
	}
}

// proposeWaiting proposes the changes of all callers that wait. The loss of a site brings a claim for each pair.
func (v *Voter) proposeWaiting() {
	for {
		select {
		case c := <-v.calls:
			v.open[v.group.propose(c.change)] = c
		default:
			return
		}
	}
}

func (v *Voter) step(m received) {
	if err := v.group.step(m.from, m.data); err != nil && time.Now().After(v.nextLog) {
		v.nextLog = time.Now().Add(time.Minute)
		v.log.Warn("rejected an invalid message of a voter", "node", m.from, "error", err)
	}
}

func (v *Voter) dropCanceled() {
	for id, c := range v.open {
		select {
		case <-c.canceled:
			v.group.cancel(id)
			delete(v.open, id)
		default:
		}
	}
}

// deliver saves the file, and then passes on the rest of the output.
func (v *Voter) deliver(rd ready) {
	if rd.left != nil {
		v.log.Warn("this voter has discarded its Raft data, and joins again under a new ID", "error", rd.left)
	}
	if rd.file != nil {
		v.unsaved = rd.file
	}
	if v.unsaved != nil && !v.save() {
		for id := range v.open {
			v.group.cancel(id)
			v.finish(result{request: id, err: fmt.Errorf("this voter can't save its Raft data: %s", v.view.Load().status.DiskError)})
		}
		return
	}
	before, s := v.view.Load().status, v.group.status()
	groupChanged := s.Leader != before.Leader || s.Generation != before.Generation || !slices.Equal(s.Members, before.Members)
	diskRecovered := before.DiskError != ""
	if groupChanged || diskRecovered {
		v.log.Info("the group of voters has changed", "leader", s.Leader, "generation", s.Generation, "members", s.Members)
	}
	v.view.Store(&view{s, v.group.registers(), time.Now()})
	for _, m := range rd.messages {
		v.send(m.to, m.data)
	}
	for _, r := range rd.results {
		v.finish(r)
	}
}

// save writes the file, and reports whether it is on disk. After a failure, it tries once a second.
func (v *Voter) save() bool {
	if time.Now().Before(v.nextWrite) {
		return false
	}
	err := atomicfile.Write(v.path, v.unsaved, 0o600)
	if err == nil {
		v.unsaved = nil
		return true
	}
	v.nextWrite = time.Now().Add(time.Second)
	failed := *v.view.Load()
	if failed.status.DiskError == "" {
		v.log.Error("this voter takes no part until it can save its Raft data: repair the data folder", "error", err)
	}
	failed.status.Leader, failed.status.DiskError = "", err.Error()
	v.view.Store(&failed)
	return false
}

func (v *Voter) finish(r result) {
	if c := v.open[r.request]; c != nil {
		c.done <- r
		delete(v.open, r.request)
	}
}

// Receive passes on a message whose sender is authenticated. It never blocks, and can drop the message.
func (v *Voter) Receive(from policy.NodeID, message []byte) {
	select {
	case v.inbox <- received{from, slices.Clone(message)}:
	default:
	}
}

// SetVoters replaces the configured voters. The leader then adapts the group.
func (v *Voter) SetVoters(voters []policy.NodeID) { v.voters.Store(new(slices.Clone(voters))) }

// Get returns this voter's copy of a register, which may be stale.
func (v *Voter) Get(database string) Register { return v.view.Load().registers.get(database) }

// Commit returns the register after a majority has stored a change. A Read is linearizable, and writes
// nothing. After an error other than ErrRefused, the change may still be committed, but only as the
// next change of its register.
func (v *Voter) Commit(ctx context.Context, change Change) (Register, error) {
	if err := checkTexts(change.Database, string(change.Site), change.Started, change.Holder); err != nil {
		return Register{}, fmt.Errorf("%w: %w", ErrRefused, err)
	}
	c := &call{change: change, canceled: ctx.Done(), done: make(chan result, 1)}
	select {
	case v.calls <- c:
	case <-ctx.Done():
	}
	select {
	case r := <-c.done:
		return r.register, r.err
	case <-ctx.Done():
		return Register{}, fmt.Errorf("no majority of the voters has answered: %w", ctx.Err())
	}
}

// Status returns the state of the group.
func (v *Voter) Status() Status {
	view := v.view.Load()
	s := view.status
	if time.Since(view.at) > staleAfter {
		s.Leader = ""
	}
	return s
}
