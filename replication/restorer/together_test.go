package restorer

import (
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/scloudstack/pharos/replication"
)

// withAccounts adds a second place of the same service, and returns the tasks of both.
func (r *rig) withAccounts() []Task {
	at := replication.RestorePlace{Node: "r1", Site: "remote", Path: filepath.Join(r.dir, "accounts"), Stop: []string{"halt"}, Start: []string{"start"}}
	r.cfg.Datasets = append(r.cfg.Datasets, replication.Dataset{Name: "accounts", Points: &replication.Points{Places: []replication.RestorePlace{at}}})
	r.write("accounts", "old")
	second := task("a", true)
	second.Dataset = "accounts"
	return []Task{task("a", true), second}
}

func TestPlacesOfARunAreReplacedTogether(t *testing.T) {
	withRig(t, func(r *rig) {
		rename := "rename " + r.dir + "/accounts " + r.dir + "/accounts.before-a"
		tasks := r.withAccounts()
		r.failing.Store("halt", true)
		r.failing.Store(rename, true)
		r.start()
		r.set(tasks...)
		if strings.Contains(r.data(), "before") {
			r.t.Errorf("data is replaced before all places are stopped: %q", r.events)
		}
		r.failing.Store("halt", false)
		r.pass(time.Minute)
		if slices.Contains(r.events, "start") {
			r.t.Errorf("a place is started before all are replaced: %q", r.events)
		}
		r.failing.Store(rename, false)
		r.pass(time.Minute)
		r.expect(Installed, "accounts=new accounts.before-a=old "+replaced)
	})
}

// TestProgramStartsWhileItsPlaceWaits lets the host start the program again, while the stop of another place fails.
func TestProgramStartsWhileItsPlaceWaits(t *testing.T) {
	for name, stopFails := range map[string]bool{"it is stopped again": false, "it can't be stopped again": true} {
		withRig(t, func(r *rig) {
			tasks := r.withAccounts()
			r.failing.Store("halt", true)
			r.start()
			r.set(tasks...)
			r.events = nil // the program starts now
			r.failing.Store("stop", stopFails)
			r.failing.Store("halt", false)
			r.pass(time.Minute)
			stopped, renamed := slices.Index(r.events, "stop"), slices.Index(r.events, "rename ./data ./data.before-a")
			if stopped < 0 || stopFails != (renamed < 0) || !stopFails && renamed < stopped {
				r.t.Errorf("%s: found %q, expected a rename only after another stop", name, r.events)
			}
			if stopFails && !strings.Contains(r.data(), "accounts=old") {
				r.t.Errorf("%s: found %q, expected the old accounts", name, r.data())
			}
			r.failing.Store("stop", false)
			r.pass(time.Minute)
			r.expect(Installed, "accounts=new accounts.before-a=old "+replaced)
		})
	}
}

// The wait for a second stop that fails has no limit either, so the places take turns at waiting.
func TestStopsFailInTurn(t *testing.T) {
	withRig(t, func(r *rig) {
		tasks := r.withAccounts()
		r.failing.Store("halt", true)
		r.start()
		r.set(tasks...)
		for _, turn := range [][2]string{{"stop", "halt"}, {"halt", "stop"}, {"stop", "halt"}} {
			r.failing.Store(turn[0], true)
			r.failing.Store(turn[1], false)
			r.pass(time.Minute)
			if strings.Contains(r.data(), "before") {
				r.t.Fatalf("data is replaced while %s fails: %q", turn[0], r.events)
			}
		}
		r.failing.Store("stop", false)
		r.pass(time.Minute)
		r.expect(Installed, "accounts=new accounts.before-a=old "+replaced)
	})
}

func TestRunEndsDuringTheSecondStop(t *testing.T) {
	withRig(t, func(r *rig) {
		tasks := r.withAccounts()
		r.failing.Store("halt", true)
		r.start()
		r.set(tasks...)
		r.during.Store("stop", func() {
			time.Sleep(time.Second) // the other place goes as far as it can
			r.Set(nil)
		})
		r.failing.Store("halt", false)
		r.pass(time.Minute)
		r.expect("", "accounts=old data=old")
		if !r.running {
			r.t.Errorf("the service is stopped: %q", r.events)
		}
	})
}

func TestVolumeIsMountedWhileItsPlaceWaits(t *testing.T) {
	withRig(t, func(r *rig) {
		tasks := r.withAccounts()
		r.failing.Store("halt", true)
		r.start()
		r.set(tasks...)
		r.mounts.Store(filepath.Join(r.dir, "data"), "uploads")
		r.failing.Store("halt", false)
		r.pass(time.Minute)
		if !strings.Contains(r.data(), "data=old") {
			r.t.Errorf("the path is replaced with a volume in it: %q", r.events)
		}
	})
}

func TestRunEndsWhileAPlaceWaits(t *testing.T) {
	withRig(t, func(r *rig) {
		tasks := r.withAccounts()
		r.failing.Store("halt", true)
		r.start()
		r.set(tasks...)
		r.set()
		r.expect("", "accounts=old data=old")
		if !r.running {
			r.t.Errorf("the service is stopped: %q", r.events)
		}
	})
}

func TestCrashAtEachPointOfTwoPlaces(t *testing.T) {
	t.Parallel()
	for n, crashed := 0, true; crashed && !t.Failed(); n++ {
		withRig(t, func(r *rig) {
			tasks := r.withAccounts()
			r.left = n
			r.start()
			r.set(tasks...)
			r.stop()
			crashed, r.left = r.left < 0, -1
			r.during.Store("start", func() {
				if found := r.data(); found != "accounts=new accounts.before-a=old "+replaced {
					r.t.Errorf("after a crash at operation %d, the service starts on %q", n, found)
				}
			})
			r.start()
			r.set(tasks...)
			r.expect(Installed, "accounts=new accounts.before-a=old "+replaced)
			if !r.running {
				r.t.Errorf("the service is stopped: %q", r.events)
			}
		})
	}
}
