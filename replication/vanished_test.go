package replication

import (
	"errors"
	"os"
	"strings"
	"testing"
	"time"
)

// unmount leaves an empty folder in the place of a store, until the returned function is called.
func (f folders) unmount(t *testing.T, name string) (mount func()) {
	t.Helper()
	restore := f.lose(t, name)
	if err := os.Mkdir(f[name], 0o700); err != nil {
		t.Fatal(err)
	}
	return func() {
		if err := os.RemoveAll(f[name]); err != nil {
			t.Fatal(err)
		}
		restore()
	}
}

func TestUnmountedTarget(t *testing.T) {
	for _, repair := range []string{"mount", "renew"} {
		t.Run(repair, func(t *testing.T) {
			besiege(t, func(s *siege) {
				var mount func()
				s.restart("a", true, func() { mount = s.unmount(s.t, "there") })
				s.write(s.t, "here", "new", "2")
				time.Sleep(twoRuns)
				s.folders.expect(s.t, "there", "")
				alarms := Alarms(Config{}, s.r.Status(), nil, time.Now())
				if len(alarms) != 1 || !strings.Contains(alarms[0].Reason, "mount") || strings.Contains(alarms[0].Command, "renew") {
					s.t.Errorf("found the alarms %+v", alarms)
				}
				if repair == "mount" {
					mount()
				} else {
					s.renew()
				}
				time.Sleep(twoRuns)
				s.expectStates("here to there in sync")
				s.folders.expect(s.t, "there", "a=1 new=2")
			})
		})
	}
}

// TestMoveLeavesUnmountedTarget changes the direction, which replaces other records that can't be trusted.
func TestMoveLeavesUnmountedTarget(t *testing.T) {
	t.Parallel()
	visit(t, func(t *testing.T, w *town) {
		w.put("a", "x=1")
		time.Sleep(twoTurns)
		mount := w.unmount(t, "r")
		w.move("b")
		w.expectSource("b")
		time.Sleep(twoTurns)
		if _, err := os.Stat(w.folders["r"] + "/x"); !errors.Is(err, os.ErrNotExist) {
			t.Errorf("the mount point was filled: %v", err)
		}
		mount()
		w.put("b", "y=2")
		time.Sleep(twoTurns)
		w.expectAll("x=1 y=2")
	})
}
