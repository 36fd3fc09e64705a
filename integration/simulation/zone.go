package simulation

import (
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strconv"
	"time"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/zones/serial"
)

const (
	zoneName     = "example."
	firstSerial  = math.MaxUint32 - 20 // of the first zone file, so that the serial wraps around
	refreshEvery = 10 * time.Second    // of a secondary without NOTIFY
	// followWithin limits the time from the heal until all secondaries have the content of the nodes. A
	// secondary with a higher serial is found within a minute.
	followWithin = 90 * time.Second
)

// content is a zone: the edition of its file, and the digest of its steered answers.
type content struct {
	file    int
	answers [32]byte
}

func (c content) String() string {
	return fmt.Sprintf("file %d with answers %x", c.file, c.answers[:4])
}

func (c content) identify() serial.Content {
	return serial.Content{Digest: sha256.Sum256(fmt.Append(nil, c.file, c.answers)), FileSerial: firstSerial + uint32(c.file), Answers: binary.BigEndian.Uint64(c.answers[:])}
}

// zone has the secondaries, and checks these rules:
//
//	S1  No serial has two contents, unless its author has lost its disk.
//	S2  No IXFR starts from another content than the secondary has.
//	S3  After the heal, all nodes transfer the same version, and all secondaries have it.
//	S4  A node without quorum writes no version, unless it has an order that was given
//	    without quorum, or just before its loss or the stop of a node.
//	S5  At rest, a secondary has the answers of a side that it reaches and that has quorum or such an order.
type zone struct {
	w           *World
	rand        *rand.Rand // of its own, so that it changes no delay of the cluster
	secondaries []*secondary
	unplugged   map[plug]bool
	contents    map[uint32]content // of each serial that a node has offered
	authors     map[uint32]*node
	healed      time.Duration
	lastAction  time.Duration
	alone       map[policy.Stamp]bool // the orders that were given without quorum, and whether they have changed the answers
}

// plug is the connection between a node and a secondary.
type plug struct {
	node      *node
	secondary int
}

// secondary behaves like BIND: it asks the nodes in order, and transfers any higher serial.
type secondary struct {
	number  int
	loaded  bool
	serial  uint32
	content content
}

func newZone(w *World, s *Schedule) *zone {
	z := &zone{
		w: w, rand: rand.New(rand.NewPCG(s.Seed, 12)),
		unplugged: map[plug]bool{}, contents: map[uint32]content{}, authors: map[uint32]*node{}, alone: map[policy.Stamp]bool{},
	}
	for i := range s.Secondaries {
		z.secondaries = append(z.secondaries, &secondary{number: i})
		z.refreshRegularly(z.secondaries[i])
	}
	return z
}

func (z *zone) delay() time.Duration {
	return time.Duration(z.rand.Int64N(int64(30 * time.Millisecond)))
}

func (z *zone) ids() (list []serial.Secondary) {
	for i := range z.secondaries {
		list = append(list, serial.Secondary{Name: strconv.Itoa(i)})
	}
	return list
}

func (z *zone) connected(n *node, s *secondary) bool {
	return n.life != nil && n.serving && !n.stopped() && !z.unplugged[plug{n, s.number}]
}

// ask sends the query of a node for the serial of a secondary.
func (z *zone) ask(n *node, id serial.Secondary) {
	s := z.secondaries[slices.Index(z.ids(), id)]
	found, delay, err := s.serial, z.delay(), error(nil)
	if !z.connected(n, s) {
		delay, err = time.Second, errors.New("timeout")
	} else if !s.loaded {
		err = errors.New("SERVFAIL")
	}
	n.after(delay, func() {
		n.primary.rules.Answered(id, found, err, n.time())
		n.wakePublisher()
	})
}

// offered checks a version that a node starts to transfer, and sends NOTIFY.
func (z *zone) offered(n *node, number uint32, c content) {
	if before, used := z.contents[number]; used && before != c {
		z.w.fail("S1", "%s offers serial %d as %v, which was %v", n.id, number, c, before)
	}
	z.contents[number] = c
	for _, s := range z.secondaries {
		if z.connected(n, s) {
			z.w.after(z.delay(), func() { z.refresh(s) })
		}
	}
}

// forgetDisk permits another content for the serials that a node has written.
func (z *zone) forgetDisk(n *node) {
	for number, author := range z.authors {
		if author == n {
			delete(z.contents, number)
		}
	}
}

func (z *zone) refreshRegularly(s *secondary) {
	z.w.after(refreshEvery, func() {
		z.refresh(s)
		z.refreshRegularly(s)
	})
}

func (z *zone) refresh(s *secondary) {
	for _, n := range z.w.nodes {
		if !z.connected(n, s) || !n.primary.transfers || s.loaded && int32(n.primary.serial-s.serial) <= 0 {
			continue
		}
		if base, incremental := n.primary.history[s.serial]; s.loaded && incremental && base != s.content {
			z.w.fail("S2", "secondary %d has serial %d as %v, but the IXFR of %s starts from %v", s.number, s.serial, s.content, n.id, base)
		}
		s.loaded, s.serial, s.content = true, n.primary.serial, n.primary.history[n.primary.serial]
		z.w.say("secondary %d has serial %d from %s", s.number, s.serial, n.id)
	}
}

func (w *World) doDeploy(a Action) {
	n := w.node(a.Args[0])
	n.file, _ = strconv.Atoi(a.Args[1])
	n.wakePublisher()
}

func (w *World) doUnplug(a Action) {
	number, _ := strconv.Atoi(a.Args[1])
	w.zone.unplugged[plug{w.node(a.Args[0]), number}] = true
}

// heal connects all secondaries, and completes the deployment of the newest zone file.
func (z *zone) heal() {
	clear(z.unplugged)
	z.healed = z.w.now
	newest := slices.MaxFunc(z.w.nodes, func(a, b *node) int { return a.file - b.file }).file
	for _, n := range z.w.nodes {
		n.file = newest
	}
}

// checkEnd checks S3. It continues the schedule until that rule holds, or followWithin has passed.
func (z *zone) checkEnd() {
	for z.w.check.violation == nil && z.lagging() != "" {
		if z.w.now > z.healed+followWithin {
			z.w.fail("S3", "%s", z.lagging())
		}
		z.w.run(z.w.now + time.Second)
	}
}

// lagging describes a secondary without the content of a node whose entries count; "" if there is none.
func (z *zone) lagging() string {
	for _, s := range z.secondaries {
		for _, n := range z.w.nodes {
			if slices.Contains(n.State.ReadyNodes(), n.id) && (!n.primary.transfers || s.serial != n.primary.serial || s.content != n.content()) {
				return fmt.Sprintf("secondary %d has serial %d as %v, but %s has serial %d as %v", s.number, s.serial, s.content, n.id, n.primary.serial, n.content())
			}
		}
	}
	return ""
}

// addSecondaries gives a schedule two secondaries, an uneven deployment of zone files, and cuts between
// nodes and secondaries.
func addSecondaries(s *Schedule) {
	r := rand.New(rand.NewPCG(s.Seed, 13))
	s.Secondaries = 2
	for i := range r.IntN(12) {
		site := s.Sites[r.IntN(len(s.Sites))]
		a := Action{At: time.Duration(r.Int64N(int64(s.End))).Truncate(10 * time.Millisecond), Verb: "deploy"}
		number := 1 + i/3
		if r.IntN(3) == 0 {
			a.Verb, number = "unplug", r.IntN(s.Secondaries)
		}
		a.Args = []string{site.Name + strconv.Itoa(1+r.IntN(site.Nodes)), strconv.Itoa(number)}
		s.Actions = append(s.Actions, a)
	}
	slices.SortStableFunc(s.Actions, func(a, b Action) int { return int(a.At - b.At) })
}
