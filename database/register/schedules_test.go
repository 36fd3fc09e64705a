package register

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/scloudstack/pharos/integration/tier"
	"github.com/scloudstack/pharos/policy"
)

// TestSchedules lets owners claim and release a register under random faults. No two claims may
// conflict, and after a repair all voters must be in one group with a leader.
func TestSchedules(t *testing.T) {
	tier.Soak(t, time.Minute, tier.AlsoTest, tier.Seeded)
	first := tier.Seed(t)
	for i := range tier.Size(20, 200) {
		t.Run(fmt.Sprint("seed ", first+i), func(t *testing.T) {
			w := newWorld(t, uint64(first+i), []string{"abc", "abcde"}[(first+i)%2])
			h := &history{w: w, open: map[uint64]operation{}}
			w.observe = h.finish
			if (first+i)%5 != 0 { // the others have faults during the first start
				w.awaitGroup()
			}
			for range 20 {
				t.Logf("%s: %s", w.now, w.randomFault())
				for range w.rand.IntN(25) {
					h.beginRandom()
					w.run(100 * time.Millisecond)
				}
			}
			w.repair()
			w.run(4 * time.Second) // late packets arrive
			for _, n := range w.nodes {
				if n.group != nil {
					n.requests = nil
				}
				for _, err := range n.left {
					if strings.Contains(err.Error(), "inconsistent") {
						t.Errorf("%s: %v", n.name, err)
					}
				}
			}
			h.checkClaims()
			w.observe = nil
			leader := w.awaitGroup()
			w.expectEverywhere(w.commit(leader, force("city-a")).register)
		})
	}
}

func (w *world) randomVoter() *node { return w.node(w.voters[w.rand.IntN(len(w.voters))]) }

func (w *world) randomFault() string {
	n, other := w.randomVoter(), w.randomVoter()
	switch w.rand.IntN(16) {
	case 0:
		w.stop(n.name)
		return "stop " + string(n.name)
	case 1:
		w.start(n.name)
		return "restart " + string(n.name)
	case 2:
		w.loseDisk(n.name)
		return "lose the disk of " + string(n.name)
	case 3:
		w.isolate(n.name)
		return "isolate " + string(n.name)
	case 4:
		w.cutLink(n.name, other.name)
		return fmt.Sprintf("cut %s and %s", n.name, other.name)
	case 5:
		w.cut[[2]policy.NodeID{n.name, other.name}] = true
		return fmt.Sprintf("cut from %s to %s", n.name, other.name)
	case 6:
		n.thawsAt = w.now + 2*time.Second
		return "freeze " + string(n.name)
	case 7:
		n.diskFull = true
		return "fill the disk of " + string(n.name)
	case 8:
		w.loss = 0.2
		return "lose and repeat packets"
	case 9:
		for _, i := range w.rand.Perm(len(w.voters))[:len(w.voters)/2+1] {
			w.loseDisk(w.voters[i])
		}
		return "lose most disks"
	case 10:
		if len(w.voters) > 3 {
			w.voters = slices.DeleteFunc(slices.Clone(w.voters), func(name policy.NodeID) bool { return name == n.name })
		} else {
			w.voters = slices.Compact(slices.Sorted(slices.Values(append(slices.Clone(w.voters), w.nodes[w.rand.IntN(5)].name))))
		}
		for _, i := range w.rand.Perm(len(w.nodes)) {
			w.reload(w.nodes[i].name)
			w.run(200 * time.Millisecond)
		}
		return fmt.Sprint("reload with ", w.voters)
	}
	w.repair()
	w.run(time.Duration(w.rand.IntN(4)) * time.Second)
	return "repair"
}

func (w *world) repair() {
	clear(w.cut)
	w.loss = 0
	for _, n := range w.nodes {
		n.diskFull = false
		w.reload(n.name)
	}
}

// history has the operations of all owners, without any knowledge of the Raft log.
type history struct {
	w        *world
	open     map[uint64]operation
	releases []Token // of all that began, because an operation without a result may have an effect

	// Of the newest group that has returned a result:
	group   uint64
	former  []uint64    // the groups before it
	newest  uint64      // index of its newest token
	changes []operation // successful ones
}

type operation struct {
	Change
	group, floor uint64 // history.group and history.newest at its start
	after        Token
}

func (h *history) beginRandom() {
	n := h.w.randomVoter()
	if n.group == nil {
		return
	}
	c := []Change{read, claim("city-a"), claim("city-b"), release(n.registers().get("orders").Token)}[h.w.rand.IntN(4)]
	if c.Kind == Release {
		h.releases = append(h.releases, c.Token)
	}
	if len(n.requests) >= 3 {
		n.cancel(n.requests[0].id)
	}
	h.open[n.propose(c)] = operation{Change: c, group: h.group, floor: h.newest}
}

func (h *history) finish(n *node, r result) {
	op := h.open[r.request]
	if slices.Contains(h.former, n.Group) {
		h.w.t.Fatalf("at %s: %s has a result from a group that was replaced\n%s", h.w.now, n.name, h.w)
	}
	if n.Group != h.group {
		h.checkClaims()
		h.former, h.group, h.newest, h.changes = append(h.former, h.group), n.Group, 0, nil
	}
	op.after = r.register.Token
	if op.group == h.group && op.after.Index < op.floor {
		h.w.t.Fatalf("at %s: %s has the stale result %+v for %+v", h.w.now, n.name, r, op)
	}
	h.newest = max(h.newest, op.after.Index)
	if r.err == nil && op.Kind != Read {
		h.changes = append(h.changes, op)
	}
}

// checkClaims checks that a release lies before the first claim, and between claims of different members.
func (h *history) checkClaims() {
	slices.SortFunc(h.changes, func(a, b operation) int { return int(a.after.Index) - int(b.after.Index) })
	var last operation
	for _, op := range h.changes {
		released := slices.ContainsFunc(h.releases, func(t Token) bool {
			return t.Generation == op.after.Generation && t.Index >= last.after.Index && t.Index < op.after.Index
		})
		if op.after == last.after || op.Kind == Release && op.Token.Index < last.after.Index ||
			op.Kind == Claim && last.Kind != Release && op.Site != last.Site && !released {
			h.w.t.Fatalf("%+v conflicts with %+v", op, last)
		}
		last = op
	}
	if len(h.changes) > 0 {
		h.w.t.Logf("checked %d changes of generation %d", len(h.changes), last.after.Generation)
	}
}
