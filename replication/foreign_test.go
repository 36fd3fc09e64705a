package replication

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
)

// writeNow writes a file, and lets the virtual clock advance.
func (f folders) writeNow(t *testing.T, in, key, text string) {
	t.Helper()
	f.write(t, in, key, text)
	time.Sleep(5 * time.Second)
}

func keptObjects(r *Replicator) string {
	text := ""
	for _, s := range r.Status() {
		text += fmt.Sprintf("%s %s %v %v; ", s.Target, s.Condition, s.Kept, s.Foreign)
	}
	return strings.NewReplacer("<nil>", "none", "&", "").Replace(strings.TrimSuffix(text, "; "))
}

func expectKept(t *testing.T, r *Replicator, want string) {
	t.Helper()
	if diff := cmp.Diff(want, keptObjects(r)); diff != "" {
		t.Errorf("target, state, kept and foreign objects (-want +got):\n%s", diff)
	}
}

// TestFailoverWithoutReverse lets a service write to a target while the source is lost. Another node finds that when the
// source returns.
func TestFailoverWithoutReverse(t *testing.T) {
	b, real := newBench(t), time.Now()
	f := newFolders(t, b)
	synctest.Test(t, func(t *testing.T) {
		now(real.Add(time.Hour)) // files have the later one of this time and the real one
		for _, key := range []string{"a", "both", "c"} {
			f.writeNow(t, "here", key, "1")
		}
		_, stop := b.node(t, "a")
		time.Sleep(twoRuns)
		stop()
		f.writeNow(t, "here", "both", "at here")
		f.writeNow(t, "here", "late", "1")
		f.writeNow(t, "there", "a", "2")
		f.writeNow(t, "there", "both", "at there")
		f.writeNow(t, "there", "upload", "2")
		r, stop := b.node(t, "b")
		defer stop()
		time.Sleep(twoRuns)
		order(t, r, func(o *Orders) { o.Run, o.Full, o.Accept = o.Run+1, true, true })
		const there = "a=2 both=at there c=1 late=1 upload=2"
		f.expect(t, "there", there)
		expectKept(t, r, "there blocked none {3 [* a * both - upload]}; cloud in sync none none")

		setSource(t, r, "there")
		f.expect(t, "there", there)
		f.expect(t, "here", "a=2 both=at here c=1 late=1 upload=2")
		f.writeNow(t, "here", "stray", "3")
		time.Sleep(twoRuns)
		if s := r.Status()[0]; s.ReverseCommand() != "pharos replication reverse photos --from here" {
			t.Errorf("found the command %q", s.ReverseCommand())
		}
		expectKept(t, r, "here blocked {1 [* both]} {1 [- stray]}; cloud in sync {1 [* both]} none") // its copy is younger than the source

		order(t, r, func(o *Orders) { o.Run, o.Full, o.Accept, o.Discard = o.Run+1, false, false, true })
		f.remove(t, "there", "c") // the former source has the originals of these
		f.remove(t, "there", "late")
		time.Sleep(twoRuns)
		for _, name := range []string{"here", "cloud"} {
			f.expect(t, name, "a=2 both=at there upload=2")
		}
		expectKept(t, r, "here in sync none none; cloud in sync none none")
	})
}

// TestEarlierObjectsWithoutDeletes checks that runs which delete nothing do not turn an unknown object into a copy.
func TestEarlierObjectsWithoutDeletes(t *testing.T) {
	b, real := newBench(t), time.Now()
	f := newFolders(t, b)
	b.cfg.Datasets[0].Deletes = false
	synctest.Test(t, func(t *testing.T) {
		now(real.Add(time.Hour))
		f.writeNow(t, "here", "a", "1")
		f.writeNow(t, "there", "unknown", "1")
		r, stop := b.node(t, "a")
		defer stop()
		time.Sleep(2 * twoRuns)
		expectKept(t, r, "there in sync {1 [- unknown]} none; cloud in sync none none")
	})
}

// TestTargetWithEarlierObjects begins with a target that another tool has filled.
func TestTargetWithEarlierObjects(t *testing.T) {
	b, real := newBench(t), time.Now()
	f := newFolders(t, b)
	synctest.Test(t, func(t *testing.T) {
		now(real.Add(time.Hour))
		f.writeNow(t, "here", "equal", "1")
		f.writeNow(t, "there", "equal", "1")
		f.writeNow(t, "there", "older", "1")
		f.writeNow(t, "here", "older", "2")
		f.writeNow(t, "cloud", "unknown", "1")
		r, stop := b.node(t, "a")
		defer stop()
		time.Sleep(twoRuns)
		f.expect(t, "there", "equal=1 older=2")
		f.remove(t, "here", "equal")
		time.Sleep(twoRuns)
		f.expect(t, "there", "older=2")
		f.expect(t, "cloud", "older=2 unknown=1")
		expectKept(t, r, "there in sync none none; cloud in sync {1 [- unknown]} none")
	})
}
