package faults

import (
	"context"
	"crypto/ed25519"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/scloudstack/pharos/integration/lab/lab"
	"github.com/scloudstack/pharos/integration/tier"
	"github.com/scloudstack/pharos/internal/node"
	"github.com/scloudstack/pharos/policy"
)

// TestGossipKeyRotation replaces the gossip key of three live nodes as 'cluster gossip-key --help' says. Every node
// stays reachable for every other one during all steps, and a step that comes too early is refused.
func TestGossipKeyRotation(t *testing.T) {
	tier.System(t)
	t.Parallel()
	l := together(t, lab.Default())
	a, b, far := l.Node("edge-a1"), l.Node("edge-b1"), l.Node("edge-r1")
	shared := filepath.Join(l.Dir(), "gossip.keys")
	text, err := os.ReadFile(shared)
	if err != nil {
		t.Fatal(err)
	}
	old, fresh := string(text), do(t, a, "cluster", "gossip-key", "new")
	file := func(n *lab.Node) string { return filepath.Join(n.Dir(), "own.keys") }
	write := func(n *lab.Node, keys string) {
		t.Helper()
		if err := os.WriteFile(file(n), []byte(keys), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	step := func(n *lab.Node, keys string) {
		t.Helper()
		write(n, keys)
		l.Eventually(20*time.Second, func() error { // refused until it knows that the others took the step before
			if out := n.CLI("reload"); out.Code != 0 {
				return fmt.Errorf("reload on %s: %+v", n.Name(), out)
			}
			return nil
		})
	}
	refused := func(n *lab.Node, keys, why string) {
		t.Helper()
		write(n, keys)
		if out := n.CLI("reload"); out.Code != 1 || !strings.Contains(out.Stdout+out.Stderr, why) {
			t.Errorf("reload on %s: %+v, expected a refusal with %q", n.Name(), out, why)
		}
	}
	for _, n := range l.Nodes() {
		edit(t, n, shared, filepath.Base(file(n))) // relative to the configuration, which thus stays the same on all nodes
	}

	watching, stop := context.WithCancel(t.Context())
	var watch sync.WaitGroup
	for _, n := range l.Nodes() {
		watch.Go(func() {
			for watching.Err() == nil {
				for _, other := range l.Nodes() {
					if err := state(n, other.Name(), "alive")(); err != nil {
						t.Error(err)
						return
					}
				}
			}
		})
	}
	refused(a, fresh+old, "these nodes do not have it: edge-b1, edge-r1")
	for _, n := range l.Nodes() {
		step(n, old+fresh)
	}
	step(a, fresh+old)
	step(b, fresh+old)
	refused(a, fresh, "these nodes still send with: edge-r1")
	step(far, fresh+old)
	for _, n := range l.Nodes() {
		step(n, fresh)
	}
	l.Eventually(20*time.Second, oneGossipKey(l))
	do(t, a, "override", "set", steered, "198.18.2.1", "--unlisted", "--reason", "all nodes get it")
	l.Eventually(5*time.Second, l.Answers(steered, "198.18.2.1"))
	stop()
	watch.Wait()

	for _, n := range l.Nodes() { // they start with the new key alone
		n.Stop()
		n.Start()
	}
	l.Eventually(20*time.Second, calm(l))
	l.Eventually(5*time.Second, agree(l))
	verified(t, l)
}

// oneGossipKey, for Eventually: every node reports the same single gossip key for all nodes.
func oneGossipKey(l *lab.Lab) func() error {
	return func() error {
		seen := map[string]bool{}
		for _, n := range l.Nodes() {
			var s struct{ Members []struct{ Keys []string } }
			if err := read(n, &s, "cluster", "status"); err != nil {
				return err
			}
			for _, m := range s.Members {
				seen[strings.Join(m.Keys, " ")] = true
			}
			if len(seen) != 1 || seen[""] || len(s.Members[0].Keys) != 1 {
				return fmt.Errorf("%s reports the gossip keys %+v", n.Name(), s.Members)
			}
		}
		return nil
	}
}

// TestNodeKeyReplaced gives a node another key of its own, as after a theft, in the configuration
// of all nodes: once taken by reload, once by restarts and with the node's folder lost. Its earlier
// orders and records stay, on nodes that start anew and on one that lost its folder, and what is
// signed with the old key from then on is refused.
func TestNodeKeyReplaced(t *testing.T) {
	tier.System(t)
	t.Parallel()
	l := together(t, lab.Default())
	a, b, far := l.Node("edge-a1"), l.Node("edge-b1"), l.Node("edge-r1")
	do(t, b, "override", "set", "shop.example", "198.18.3.1", "--unlisted", "--reason", "by the old key")
	l.Eventually(5*time.Second, l.Answers("shop.example.", "198.18.3.1"))
	stolen := ownKey(t, b)
	fresh := newKey(t)
	key, err := node.LoadIdentity(fresh)
	if err != nil {
		t.Fatal(err)
	}
	for _, n := range l.Nodes() {
		edit(t, n, publicText(stolen), publicText(key))
	}
	b.Stop()
	withKey(t, b, fresh)
	do(t, a, "reload")
	do(t, far, "reload")
	b.Start()
	l.Eventually(20*time.Second, state(a, "edge-b1", "alive"))
	do(t, b, "override", "set", steered, "198.18.3.2", "--unlisted", "--reason", "by the new key")
	l.Eventually(5*time.Second, l.Answers(steered, "198.18.3.2"))
	l.Steady(time.Second, l.Answers("shop.example.", "198.18.3.1"))

	far.Stop()
	far.Start()
	a.Stop()
	a.EmptyDataDir()
	a.Start()
	l.Eventually(20*time.Second, l.Answers("shop.example.", "198.18.3.1"))
	l.Eventually(20*time.Second, l.Answers(steered, "198.18.3.2"))
	l.Eventually(20*time.Second, agree(l))
	l.Eventually(20*time.Second, sameAudit(l))
	l.Eventually(20*time.Second, calm(l)) // the first votes follow the entries within a second
	l.Steady(3*time.Second, calm(l))

	last := newKey(t)
	lastKey, err := node.LoadIdentity(last)
	if err != nil {
		t.Fatal(err)
	}
	for _, n := range l.Nodes() {
		edit(t, n, publicText(key), publicText(lastKey))
	}
	b.Stop()
	edit(t, b, fresh, last)
	b.EmptyDataDir()
	for _, n := range []*lab.Node{a, far} {
		n.Stop()
		n.Start()
		l.Eventually(20*time.Second, l.Answers(steered, "198.18.3.2"))
	}
	b.Start()
	l.Eventually(20*time.Second, l.Answers("shop.example.", "198.18.3.1"))
	l.Eventually(20*time.Second, l.Answers(steered, "198.18.3.2"))
	l.Eventually(20*time.Second, agree(l))
	l.Eventually(20*time.Second, sameAudit(l))
	l.Eventually(20*time.Second, calm(l))

	thief := impostor(t, l, "edge-b1", stolen)
	out, err := thief.Write([]policy.Entry{override("edge-b1", "198.18.6.6", time.Now())}, time.Now())
	send(t, l, l.Site("city-a"), packets(t, out, err))
	l.Eventually(5*time.Second, alarmed(far, "entries/refused/edge-b1", "sign"))
	l.Steady(2*time.Second, l.Answers(steered, "198.18.3.2"))
	verified(t, l)
}

// publicText is a key's public half, as the configuration has it.
func publicText(key ed25519.PrivateKey) string {
	return node.PublicText(key.Public().(ed25519.PublicKey))
}
