package register

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"testing/cryptotest"
	"time"

	"github.com/scloudstack/pharos/policy"
)

const worldStep = 10 * time.Millisecond

// world runs groups on a virtual clock, network and disks. The seed determines everything.
type world struct {
	t       testing.TB
	rand    *rand.Rand
	now     time.Duration
	voters  []policy.NodeID // the newest configuration
	nodes   []*node
	packets []packet
	cut     map[[2]policy.NodeID]bool // from, to
	loss    float64                   // share of the packets that is lost; as many are repeated late
	drop    func(packet) bool         // nil drops none
	results map[uint64]result
	observe func(*node, result) // may be nil
}

type node struct {
	name     policy.NodeID
	*group          // nil while it is stopped
	file     []byte // on its disk
	unsaved  []byte
	diskFull bool
	thawsAt  time.Duration
	writes   int
	left     []error
}

type packet struct {
	at       time.Duration
	from, to policy.NodeID
	data     []byte
}

// names returns one node for each letter.
func names(letters string) (list []policy.NodeID) {
	for _, letter := range strings.Split(letters, "") {
		list = append(list, policy.NodeID(letter))
	}
	return list
}

// newWorld has the nodes a to e, and starts the voters.
func newWorld(t *testing.T, seed uint64, voters string) *world {
	cryptotest.SetGlobalRandom(t, seed) // IDs and election timeouts
	w := &world{
		t: t, rand: rand.New(rand.NewPCG(seed, 1)), voters: names(voters),
		cut: map[[2]policy.NodeID]bool{}, results: map[uint64]result{},
	}
	for _, name := range names("abcde") {
		w.nodes = append(w.nodes, &node{name: name})
	}
	for _, name := range w.voters {
		w.start(name)
	}
	return w
}

func (w *world) node(name policy.NodeID) *node { return w.nodes[name[0]-'a'] }

func (w *world) start(name policy.NodeID) {
	n := w.node(name)
	n.group, n.unsaved = newGroup(name, w.voters, n.file), nil
}

func (w *world) stop(name policy.NodeID) { w.node(name).group = nil }

func (w *world) loseDisk(name policy.NodeID) {
	w.node(name).file = nil
	w.start(name)
}

// reload gives a node the newest configuration. Only voters run.
func (w *world) reload(name policy.NodeID) {
	if n := w.node(name); !slices.Contains(w.voters, name) {
		w.stop(name)
	} else if n.group == nil {
		w.start(name)
	} else {
		n.setVoters(w.voters)
	}
}

func (w *world) configure(voters string) {
	w.voters = names(voters)
	for _, n := range w.nodes {
		w.reload(n.name)
	}
}

func (w *world) cutLink(a, b policy.NodeID) {
	w.cut[[2]policy.NodeID{a, b}], w.cut[[2]policy.NodeID{b, a}] = true, true
}

func (w *world) isolate(name policy.NodeID) {
	for _, n := range w.nodes {
		w.cutLink(name, n.name)
	}
}

func (w *world) run(d time.Duration) {
	for end := w.now + d; w.now < end; {
		w.now += worldStep
		due := w.packets
		w.packets = nil
		for _, p := range due {
			if n := w.node(p.to); p.at > w.now || n.thawsAt > w.now {
				w.packets = append(w.packets, p)
			} else if n.group != nil {
				if err := n.step(p.from, p.data); err != nil {
					w.t.Fatalf("%s rejects a message of %s: %v", p.to, p.from, err)
				}
				w.flush(n)
			}
		}
		for i, n := range w.nodes {
			if n.group != nil && n.thawsAt <= w.now && (w.now+time.Duration(i)*worldStep)%tickInterval == 0 {
				n.tick()
				w.flush(n)
			}
		}
	}
}

// flush does the duties of the caller of ready.
func (w *world) flush(n *node) {
	rd := n.ready()
	if rd.left != nil {
		n.left = append(n.left, rd.left)
	}
	if rd.file != nil {
		n.unsaved = rd.file
	}
	if n.unsaved != nil {
		if n.diskFull {
			return
		}
		n.file, n.unsaved = n.unsaved, nil
		n.writes++
	}
	for _, m := range rd.messages {
		p := packet{w.now + time.Duration(w.rand.IntN(3))*worldStep, n.name, m.to, m.data}
		if w.cut[[2]policy.NodeID{p.from, p.to}] || w.rand.Float64() < w.loss || w.drop != nil && w.drop(p) {
			continue
		}
		w.packets = append(w.packets, p)
		if w.rand.Float64() < w.loss {
			p.at += time.Duration(w.rand.IntN(300)) * worldStep
			w.packets = append(w.packets, p)
		}
	}
	for _, r := range rd.results {
		w.results[r.request] = r
		if w.observe != nil {
			w.observe(n, r)
		}
	}
}

func (w *world) await(limit time.Duration, what string, done func() bool) {
	w.t.Helper()
	for end := w.now + limit; !done(); w.run(worldStep) {
		if w.now >= end {
			w.t.Fatalf("at %s: expected %s within %s\n%s", w.now, what, limit, w)
		}
	}
}

// awaitGroup waits until all voters are the members of one group, and returns its leader.
func (w *world) awaitGroup() policy.NodeID {
	w.t.Helper()
	first := w.node(w.voters[0])
	w.await(20*time.Second, "one group of all voters", func() bool {
		return !slices.ContainsFunc(w.voters, func(name policy.NodeID) bool {
			n := w.node(name)
			s := n.status()
			return s.Leader == "" || s.Leader != first.leader() || n.Group != first.Group || len(s.Missing) > 0 ||
				!slices.Equal(s.Members, w.voters) || len(n.replica.members) != len(w.voters)
		})
	})
	return first.leader()
}

// followers returns the voters other than the leader, once the group is complete.
func (w *world) followers() []policy.NodeID {
	leader := w.awaitGroup()
	return slices.DeleteFunc(slices.Clone(w.voters), func(name policy.NodeID) bool { return name == leader })
}

// commit returns the result of a change, which must arrive within the default of failover.after.
func (w *world) commit(name policy.NodeID, c Change) result {
	w.t.Helper()
	id := w.node(name).propose(c)
	w.flush(w.node(name))
	w.await(2*time.Second, fmt.Sprintf("a result of %+v at %s", c, name), func() bool { return w.results[id].request == id })
	return w.results[id]
}

func (w *world) String() string {
	var b strings.Builder
	for _, n := range w.nodes {
		if n.group != nil {
			fmt.Fprintf(&b, "%s: %x %+v, left %v\n", n.name, n.identity, n.status(), n.left)
		}
	}
	return b.String()
}
