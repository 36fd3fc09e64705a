package cluster

import (
	"strings"
	"testing"
	"time"

	"github.com/scloudstack/pharos/policy"
)

// renamed returns a cluster whose node n3 has given an order, and is now n4 with the key of a seed.
// n4 has not started yet.
func renamed(t *testing.T, seed int) *rig {
	g := newRig(t, 3, 1)
	g.upAll()
	g.write(g.nodes["n3"], g.entry(g.nodes["n3"], policy.KindDrain, "site/s1", "{}"))
	g.mustAgree(time.Second)
	member := g.members["n3"]
	g.rekey("n3", 0)
	g.members["n4"] = member
	g.rekey("n4", seed)
	g.order = append(g.order, "n4")
	g.reload("n1", "n2")
	return g
}

func TestOrdersOutlastARename(t *testing.T) {
	for name, seed := range map[string]int{"same key": 3, "new key": 4} {
		t.Run(name, func(t *testing.T) {
			g := renamed(t, seed)
			for _, id := range []policy.NodeID{"n4", "n2", "n1"} { // the renamed node, then resets of the others
				g.startEmpty(id)
				g.upAll()
				g.run(2 * time.Second)
				g.wantDrains("site/s1 n3", id)
				g.start(id, g.nodes[id].disk)
				g.wantDrains("site/s1 n3", id)
			}
		})
	}
}

// n4 has kept its key, and a new node has its former name. A reset alone does not help then.
func TestRefusalOfAKeyThatHasMoved(t *testing.T) {
	g := renamed(t, 3)
	g.members["n3"] = Member{Site: "s3", Address: "127.1.0.9:7946", PublicKey: publicOf(9)}
	g.reload("n1", "n2")
	n := g.startEmpty("n4")
	g.upAll()
	g.run(time.Second)
	notes := n.notes(NoteRefused)
	if len(notes) == 0 || !strings.Contains(notes[0].Text(), "give that node a new key") {
		t.Errorf("found %v, expected the advice to replace the key", notes)
	}
}
