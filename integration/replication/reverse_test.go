package replication

import (
	mathrand "math/rand/v2"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/scloudstack/pharos/integration/tier"
	"github.com/scloudstack/pharos/store"
	"github.com/scloudstack/pharos/store/storetest"
)

// TestReturningSource reverses a dataset while its source and the node there are down or frozen in the middle of a copy.
// When they return, they must not overwrite the newer objects of their successor, and lose nothing that was not copied.
func TestReturningSource(t *testing.T) {
	tier.System(t)
	t.Parallel()
	for name, failure := range map[string]struct{ fail, resume func(*node, *link) }{
		"killed": {
			func(n *node, l *link) { n.Kill(); l.cut(true) },
			func(n *node, l *link) { l.cut(false); n.Start() },
		},
		"frozen": {
			func(n *node, _ *link) { n.Signal(syscall.SIGSTOP) },
			func(n *node, _ *link) { n.Signal(syscall.SIGCONT) },
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			a, b := storetest.StartServer(t), storetest.StartServer(t)
			wan := newLink(t, strings.TrimPrefix(a.URL, "http://"))
			direct, target := a.Settings(t, "source"), b.Settings(t, "target")
			source := direct
			source.Endpoint = "http://" + wan.Addr().String()
			owner, successor := newNode(t, "edge-a1", source, target, ""), newNode(t, "edge-r1", source, target, "")
			here, there := openBucket(t, direct), openBucket(t, target)

			writeObjects(t, here, 0)
			owner.Start()
			owner.complete()
			successor.Start()
			writeObjects(t, here, 1)
			time.Sleep(mathrand.N(1500 * time.Millisecond)) // the copy begins within a second
			failure.fail(owner, wan)
			storetest.Put(t, here, "lost", "never copied")
			storetest.Put(t, here, "once/0-1", "changed, and never copied")

			successor.reverse("target")
			for _, key := range []string{"again/0", "again/5", "once/0-2", "once/1-7", "new"} {
				storetest.Put(t, there, key, "newer")
			}
			if err := there.Delete(t.Context(), "once/0-3", stat(t, there, "once/0-3").ETag); err != nil {
				t.Fatal(err)
			}
			failure.resume(owner, wan)
			s := successor.until("copy in the other direction", func(s status) bool { return s.Source == "target" && s.State == "in sync" })

			for _, key := range []string{"again/0", "again/5", "once/0-2", "once/1-7", "new"} {
				if got := storetest.Content(t, there, key) + ", " + storetest.Content(t, here, key); got != "newer, newer" {
					t.Errorf("%s: %.60q", key, got)
				}
			}
			if got := storetest.Content(t, here, "lost") + ", " + storetest.Content(t, here, "once/0-1"); got != "never copied, changed, and never copied" {
				t.Errorf("the former source lost a change: %.60q", got)
			}
			want := []string{"* once/0-1"}
			for _, key := range []string{"lost", "once/0-3"} {
				_, err := there.Stat(t.Context(), key)
				if added := err == nil; added && name == "frozen" {
					continue // its run may add objects until it reads the direction again
				}
				want = append(want, "- "+key)
			}
			for _, line := range want {
				if !slices.Contains(s.Kept.First, line) {
					t.Errorf("found the kept objects %+v, want %q among them", s.Kept, line)
				}
			}
			successor.pharos("replication", "run", "all", "--discard", "--to", "source")
			successor.identical(direct)
		})
	}
}

func openBucket(t *testing.T, s store.S3) store.Store {
	t.Helper()
	b, err := store.OpenS3(s)
	if err != nil {
		t.Fatal(err)
	}
	return b
}

func stat(t *testing.T, s store.Store, key string) store.Object {
	t.Helper()
	o, err := s.Stat(t.Context(), key)
	if err != nil {
		t.Fatal(err)
	}
	return o
}

// reverse makes a store the source.
func (n *node) reverse(from string) {
	n.t.Helper()
	n.pharos("replication", "reverse", "all", "--from", from)
}

// pharos runs a command on this node.
func (n *node) pharos(args ...string) {
	n.t.Helper()
	if _, err := n.Run(args...); err != nil {
		n.t.Fatal(err)
	}
}
