package replication

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// snapshot copies a store. The returned function puts that copy in its place.
func (f folders) snapshot(t *testing.T, name string) (revert func()) {
	t.Helper()
	saved := filepath.Join(t.TempDir(), "snapshot")
	if out, err := exec.Command("cp", "-a", f[name], saved).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	return func() {
		if err := errors.Join(os.RemoveAll(f[name]), os.Rename(saved, f[name])); err != nil {
			t.Fatal(err)
		}
	}
}

func (s *siege) expectOlderSource() {
	s.t.Helper()
	time.Sleep(twoRuns)
	got := only(s.t, s.r)
	if got.Condition != Blocked || !strings.Contains(got.Reason, "older than its copy") || !strings.HasSuffix(got.BlockedCommand(), "--dry-run") {
		s.t.Errorf("found %s: %s", got.Condition, got.Reason)
	}
}

// TestOlderSource reverts the source, and the node with it. The application writes to it at once.
func TestOlderSource(t *testing.T) {
	for source, target := range map[string]string{"here": "there", "there": "here"} {
		t.Run(source, func(t *testing.T) {
			besiege(t, func(s *siege) {
				setSource(s.t, s.r, source)
				revert := s.snapshot(s.t, source)
				s.write(s.t, source, "a", "22")
				s.write(s.t, source, "new", "2")
				time.Sleep(twoRuns)
				s.restart("a", false, revert)
				s.write(s.t, source, "later", "3")
				s.expectOlderSource()
				s.restart("b", false, func() {})
				s.expectOlderSource()
				s.folders.expect(s.t, target, "a=22 later=3 new=2")

				order(s.t, s.r, func(o *Orders) { o.Run, o.Accept = o.Run+1, true })
				s.folders.expect(s.t, target, "a=1 later=3")
				s.remove(s.t, source, "later")
				time.Sleep(twoRuns)
				s.folders.expect(s.t, target, "a=1")
			})
		})
	}
}

// TestRenewKeepsNewerCopy follows the advice of the status after the source got a disk from before the reversal.
func TestRenewKeepsNewerCopy(t *testing.T) {
	t.Parallel()
	visit(t, func(t *testing.T, w *town) {
		w.put("a", "x=1")
		time.Sleep(twoTurns)
		mount := w.snapshot(t, "b")
		w.move("b")
		w.put("b", "new=2", "x=22")
		time.Sleep(twoTurns)
		mount()
		time.Sleep(twoTurns)
		if err := w.r.Renew(t.Context(), "photos"); err != nil {
			t.Fatal(err)
		}
		time.Sleep(twoTurns)
		for _, s := range w.r.Status() {
			w.expect(t, s.Target, "new=2 x=22")
			if s.Condition != Blocked || !strings.Contains(s.Reason, "older than its copy") {
				t.Errorf("the copy in %s is %s: %s", s.Target, s.Condition, s.Reason)
			}
		}
	})
}

// TestRepairedSourceNeedsNoAccept gives a reverted source the files of its copy.
func TestRepairedSourceNeedsNoAccept(t *testing.T) {
	besiege(t, func(s *siege) {
		revert := s.snapshot(s.t, "here")
		s.write(s.t, "here", "new", "2")
		time.Sleep(twoRuns)
		revert()
		s.expectOlderSource()
		s.write(s.t, "here", "new", "2")
		time.Sleep(twoRuns)
		s.remove(s.t, "here", "a")
		time.Sleep(twoRuns)
		s.folders.expect(s.t, "there", "new=2")
	})
}

// TestOlderFormerSource reverts a store while its service fails over. The files that it lacks were not deleted there.
func TestOlderFormerSource(t *testing.T) {
	t.Parallel()
	visit(t, func(t *testing.T, w *town) {
		w.put("a", "old=1")
		time.Sleep(twoTurns)
		revert := w.snapshot(t, "a")
		w.put("a", "new=2")
		time.Sleep(3 * twoTurns)
		revert()
		w.move("b")
		time.Sleep(2 * twoTurns)
		w.expect(t, "b", "new=2 old=1")
		w.expect(t, "a", "new=2 old=1")
	})
}
