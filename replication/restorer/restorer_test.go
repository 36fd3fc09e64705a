package restorer

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/replication"
)

const replaced = "data=new data.before-a=old"

func TestInstallation(t *testing.T) {
	withRig(t, func(r *rig) {
		r.start()
		r.set(task("a", false))
		r.expect(Prepared, "data=old data.restore-a=new")
		r.start()
		r.set(task("a", true))
		r.expect(Installed, replaced)
		r.expectEvents("prepare", "stop", "rename ./data ./data.before-a", "sync .", "rename ./data.restore-a ./data", "sync .", "start")

		r.set()
		r.start()
		r.set(task("a", true)) // a new owner repeats the step
		r.expectEvents()
		s := r.Status()[0]
		if size, _ := s.FormerSize(); size != 3 || s.Task.Former != s.Path+".before-a" || s.Former[0].Path != s.Task.Former || s.Task.Prepared.Size != 3 || s.Task.Swapped.IsZero() {
			t.Errorf("found %+v with %+v", s, s.Task)
		}
		r.must(os.RemoveAll(s.Task.Former))
		r.pass(inspectEvery)
		if r.Status()[0].Former != nil {
			t.Error("deleted data is still listed")
		}
	})
}

// afterEachCrash calls check for a crash before each operation of a restore, also those on the journal.
func afterEachCrash(t *testing.T, check func(r *rig, vacated bool)) {
	for n, crashed := 0, true; crashed && !t.Failed(); n++ {
		withRig(t, func(r *rig) {
			r.left = n
			r.start()
			r.set(task("a", true))
			r.stop()
			crashed, r.left = r.left < 0, -1
			check(r, slices.Contains(r.events, "rename ./data ./data.before-a"))
		})
	}
}

func TestCrashAtEachPoint(t *testing.T) {
	t.Parallel()
	afterEachCrash(t, func(r *rig, _ bool) {
		started := slices.Contains(r.events, "start")
		r.events = nil
		r.start()
		r.set(task("a", true))
		r.expect(Installed, replaced)
		if !r.running || started && slices.Contains(r.events, "stop") {
			r.t.Errorf("the service is stopped: %q", r.events)
		}
	})
}

// The host starts the service again, which creates its folder if that is missing.
func TestRebootAtEachPoint(t *testing.T) {
	t.Parallel()
	afterEachCrash(t, func(r *rig, _ bool) {
		want := replaced
		r.running = true
		if !strings.Contains(r.data(), "data=") {
			r.write("data", "empty")
			want += " data.before-a.2=empty"
		}
		r.start()
		r.set(task("a", true))
		r.expect(Installed, want)
		if former := r.Status()[0].Task.Former; filepath.Base(former) != "data.before-a" {
			r.t.Errorf("the former data is said to be in %s", former)
		}
	})
}

// The data at the path may have been in use for days when the node returns.
func TestRunEndsAfterACrashAtEachPoint(t *testing.T) {
	t.Parallel()
	afterEachCrash(t, func(r *rig, vacated bool) {
		r.start()
		if vacated {
			r.expect(Installed, replaced) // before the tasks are known
		}
		r.set(task("a", false)) // the record of the run may be outdated
		r.set()
		if !vacated {
			r.expect("", "data=old")
		}
		if !r.running {
			r.t.Errorf("the service is stopped: %q", r.events)
		}
	})
}

func TestFailingStopRenamesNothing(t *testing.T) {
	withRig(t, func(r *rig) {
		r.failing.Store("stop", true)
		r.start()
		r.set(task("a", true))
		if alarms := Alarms(r.Status()); alarms != nil {
			t.Errorf("found %+v after one failure", alarms)
		}
		r.pass(time.Minute)
		r.expect(Installing, "data=old data.restore-a=new")
		if r.Status()[0].Task.Starting {
			t.Error("the former data counts as restored")
		}
		if a := Alarms(r.Status()); len(a) != 1 || a[0].Severity != policy.Critical || a[0].Error != "stop (stop): exit status 1: output" {
			t.Errorf("found the alarms %+v", a)
		}

		r.must(os.RemoveAll(filepath.Join(r.dir, "data.restore-a"))) // the old data must not count as installed
		r.failing.Store("stop", false)
		r.pass(lastRetry)
		r.expect(Installed, replaced)
		if alarms := Alarms(r.Status()); alarms != nil {
			t.Errorf("found %+v after the installation", alarms)
		}
	})
}

func TestAbandonedDatabaseIsNotStarted(t *testing.T) {
	withRig(t, func(r *rig) {
		r.cfg.Datasets[0].Points.Database = &replication.Database{}
		r.failing.Store("stop", true)
		r.start()
		r.set(task("a", true))
		r.set()
		r.expect("", "data=old")
		r.expectEvents("prepare", "stop")
	})
}

// TestStartOfAnotherServer has a program start that succeeds before any server uses the restored data.
func TestStartOfAnotherServer(t *testing.T) {
	for _, file := range []string{"postmaster.pid", "ibtmp1", "ddl_recovery.log"} {
		withRig(t, func(r *rig) {
			r.cfg.Datasets[0].Points.Database = &replication.Database{}
			r.must(os.WriteFile(filepath.Join(r.dir, "data", file), nil, 0o600)) // of the former server
			r.start()
			r.set(task("a", true))
			if s := r.Status()[0].Task; s.Phase != Installing || !strings.Contains(s.Error, "no server runs in "+r.dir+"/data:") {
				r.t.Errorf("found %+v without %s, expected an error", s, file)
			}
			r.must(os.WriteFile(filepath.Join(r.dir, "data", file), nil, 0o600))
			r.pass(firstRetry)
			if s := r.Status()[0].Task; s.Phase != Installed || s.Error != "" || len(formerPaths(r.dir+"/data")) != 1 {
				r.t.Errorf("found %+v with %s and the data %q, expected one installation", s, file, r.data())
			}
		})
	}
}

func TestFailingStartDoesNotBlockTheNextRun(t *testing.T) {
	withRig(t, func(r *rig) {
		r.failing.Store("start", true)
		r.start()
		r.set(task("a", true))
		r.pass(time.Minute)
		r.expect(Installing, replaced)
		if !r.Status()[0].Task.Starting {
			t.Error("the run can't tell that only start is missing")
		}
		r.set(task("b", false))
		r.expect(Prepared, replaced+" data.restore-b=new")
		r.failing.Store("start", false)
		r.set(task("b", true))
		r.expect(Installed, replaced+" data.before-b=new")
	})
}

func TestPreparation(t *testing.T) {
	withRig(t, func(r *rig) {
		r.slow = true
		r.start()
		r.set(task("a", true))
		r.expect(Preparing, "data=old data.restore-a=half")
		if done := r.Status()[0].Task.DoneBytes; done != 2 {
			t.Errorf("found %d bytes done", done)
		}
		r.must(os.Chmod(filepath.Join(r.dir, "data.restore-a"), 0o500))
		r.slow = false
		r.failing.Store("prepare", true)
		r.set(task("b", true))
		r.pass(time.Minute)
		r.expect(Preparing, "data=old data.restore-b=half")
		if a := Alarms(r.Status()); len(a) != 1 || a[0].Severity != policy.Warning {
			t.Errorf("found the alarms %+v", a)
		}

		r.cfg.Datasets = nil
		r.start()
		r.set(task("b", true))
		if r.data() != "data=old" {
			t.Errorf("found %s after the place has left the configuration", r.data())
		}
	})
}

func TestKindsOfPaths(t *testing.T) {
	link := func(r *rig) {
		r.must(os.Mkdir(filepath.Join(r.dir, "volume"), 0o700))
		r.must(os.Rename(filepath.Join(r.dir, "data"), filepath.Join(r.dir, "volume/x")))
		r.must(os.Symlink("volume/x", filepath.Join(r.dir, "data")))
	}
	for name, tc := range map[string]struct {
		arrange      func(*rig)
		data, former string
	}{
		"missing":       {func(r *rig) { r.must(os.RemoveAll(filepath.Join(r.dir, "data"))) }, "data=new", ""},
		"link":          {link, "volume/x=new volume/x.before-a=old", "/volume/x.before-a"},
		"dangling link": {func(r *rig) { link(r); r.must(os.RemoveAll(filepath.Join(r.dir, "volume/x"))) }, "volume/x=new", ""},
		"name in use":   {func(r *rig) { r.write("data.before-a", "older") }, "data=new data.before-a=older data.before-a.2=old", "/data.before-a.2"},
	} {
		t.Run(name, func(t *testing.T) {
			withRig(t, func(r *rig) {
				tc.arrange(r)
				r.start()
				r.set(task("a", true))
				r.expect(Installed, tc.data)
				if former := strings.TrimPrefix(r.Status()[0].Task.Former, r.dir); former != tc.former {
					r.t.Errorf("the former data is said to be in %q", former)
				}
			})
		})
	}
}

func TestTasksNameNoPaths(t *testing.T) {
	withRig(t, func(r *rig) {
		elsewhere, unknown := task("a", true), task("a", true)
		elsewhere.Site, unknown.Dataset = "city-a", "../files"
		r.start()
		r.set(task("a/../data", true), elsewhere, unknown)
		r.expect("", "data=old")
		r.expectEvents()
	})
}

// TestRestoresTakeTurns has six restores that do not end.
func TestRestoresTakeTurns(t *testing.T) {
	withRig(t, func(r *rig) {
		var tasks []Task
		for _, name := range []string{"f", "e", "d", "c", "b", "a"} {
			at := replication.RestorePlace{Node: "r1", Site: "remote", Path: filepath.Join(r.dir, name)}
			r.cfg.Datasets = append(r.cfg.Datasets, replication.Dataset{Name: name, Points: &replication.Points{Places: []replication.RestorePlace{at}}})
			tasks = append(tasks, task("run-"+name, false))
			tasks[len(tasks)-1].Dataset = name
		}
		expectQueued := func(want string) {
			t.Helper()
			got := ""
			for _, s := range r.Status() {
				if s.Task != nil && (s.Task.Queued || s.Task.Error != "") {
					got += s.Dataset + s.Task.Error
				}
			}
			if got != want {
				t.Errorf("found %q in the queue, expected %q", got, want)
			}
		}
		r.slow = true
		r.start()
		r.set(tasks[:4]...)
		r.set(tasks...)
		expectQueued("ab")
		r.set(tasks[1:]...)
		expectQueued("a")
		tasks[2].Paused = true
		r.set(tasks[1:]...)
		expectQueued("d")
		r.set(tasks[2:]...)
		expectQueued("")
	})
}
