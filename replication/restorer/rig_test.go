package restorer

import (
	"context"
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/scloudstack/pharos/replication"
	"github.com/scloudstack/pharos/replication/meter"
)

// rig is a host with the place "data" and a service that uses it. Its time is simulated.
type rig struct {
	*Restorer
	t    *testing.T
	dir  string // above the place
	cfg  replication.Config
	stop func() // ends the node

	operating sync.Mutex // several places work at the same time

	running bool     // the service
	failing sync.Map // true for "prepare", "stop" or "start"
	mounts  sync.Map // Destination.Mounts, by the path
	during  sync.Map // a func() that is called while a program runs, by its name
	slow    bool     // the preparation does not end
	secrets bool     // the names beside the place have their secret
	events  []string // operations, without those on the journal
	left    int      // operations until the node crashes; negative: it does not
}

// withRig runs a test with a place that has the data "old".
func withRig(t *testing.T, test func(*rig)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		r := &rig{t: t, dir: t.TempDir(), running: true, left: -1, stop: func() {}}
		at := replication.RestorePlace{Node: "r1", Site: "remote", Path: filepath.Join(r.dir, "data"), Stop: []string{"stop"}, Start: []string{"start"}}
		r.cfg = replication.Config{Node: "r1", Site: "remote", Folder: t.TempDir(), Datasets: []replication.Dataset{
			{Name: "files", Points: &replication.Points{Places: []replication.RestorePlace{at}}},
		}}
		r.write("data", "old")
		defer func() { r.stop() }()
		test(r)
	})
}

func task(run string, install bool) Task {
	return Task{Run: run, Dataset: "files", Store: "vault", Point: time.Unix(1e9, 0), Site: "remote", Install: install}
}

// start starts a new process of the node.
func (r *rig) start() {
	r.stop()
	ctx, cancel := context.WithCancel(r.t.Context())
	r.Restorer = New(r.cfg, func() {}, slog.New(slog.DiscardHandler))
	r.system = r.fakeSystem(ctx, cancel)
	ended := make(chan error, 1)
	go func() { ended <- r.Run(ctx) }()
	r.stop = func() { cancel(); r.must(<-ended); r.stop = func() {} }
	synctest.Wait()
}

func (r *rig) fakeSystem(alive context.Context, crash func()) system {
	do := func(event string, f func() error) error {
		r.operating.Lock()
		defer r.operating.Unlock()
		r.left--
		if r.left == -1 {
			crash()
		}
		if alive.Err() != nil {
			return alive.Err()
		}
		if !strings.Contains(event, r.cfg.Folder) {
			r.events = append(r.events, strings.ReplaceAll(event, r.dir, "."))
		}
		if fails, _ := r.failing.Load(event); fails == true {
			return errors.New("exit status 1")
		}
		return f()
	}
	return system{
		prepare: func(_ replication.Dataset, ctx context.Context, _ replication.Choice, dir string, p *meter.Progress) (replication.Prepared, error) {
			r.write(strings.TrimPrefix(dir, r.dir), "half")
			p.Done(1, 2)
			if r.slow {
				<-ctx.Done()
				return replication.Prepared{}, ctx.Err()
			}
			return replication.Prepared{Size: 3}, do("prepare", func() error { r.write(strings.TrimPrefix(dir, r.dir), "new"); return nil })
		},
		try: func(replication.Dataset, context.Context, replication.Choice) error {
			return do("try", func() error { return nil })
		},
		lookPath: func(program string) (string, error) { return program, nil },
		inspect: func(_ replication.Dataset, path string) replication.Destination {
			found, _ := r.mounts.Load(path)
			mounts, _ := found.(string)
			return replication.Destination{Mounts: mounts}
		},
		run: func(_ context.Context, argv []string) (string, error) {
			if f, found := r.during.Load(argv[0]); found {
				f.(func())()
			}
			return "output", do(argv[0], func() error { r.running = argv[0] == "start"; return nil })
		},
		rename: func(from, to string) error {
			return do("rename "+from+" "+to, func() error {
				if r.running && strings.HasPrefix(from, r.dir+"/") {
					r.t.Errorf("%s is renamed while the service runs", from)
				}
				return os.Rename(from, to)
			})
		},
		sync: func(path string) error { return do("sync "+path, func() error { return nil }) },
		secret: func() string {
			if r.secrets {
				return newSecret()
			}
			return ""
		},
	}
}

func (r *rig) must(err error) {
	r.t.Helper()
	if err != nil {
		r.t.Error(err)
	}
}

// set changes the tasks, and waits until the node has nothing to do.
func (r *rig) set(tasks ...Task) {
	r.Set(tasks)
	synctest.Wait()
}

// pass lets retries run. Their timers synchronize nothing, so the lock orders them after the test's last use of the events.
func (r *rig) pass(d time.Duration) {
	r.operating.Lock()
	passed := time.After(d)
	r.operating.Unlock()
	<-passed
	synctest.Wait()
}

// write creates a folder with one file.
func (r *rig) write(folder, content string) {
	r.must(os.MkdirAll(filepath.Join(r.dir, folder), 0o700))
	r.must(os.WriteFile(filepath.Join(r.dir, folder, "file"), []byte(content), 0o600))
}

// data returns the content of each folder, such as "data=new data.before-a=old".
func (r *rig) data() string {
	var all []string
	r.must(fs.WalkDir(os.DirFS(r.dir), ".", func(name string, e fs.DirEntry, err error) error {
		if err == nil && e.Type().IsRegular() {
			var content []byte
			content, err = os.ReadFile(filepath.Join(r.dir, name))
			all = append(all, filepath.Dir(name)+"="+string(content))
		}
		return err
	}))
	return strings.Join(all, " ")
}

// expect checks the phase of the task, "" for none, and the data.
func (r *rig) expect(phase Phase, data string) {
	r.t.Helper()
	var got TaskStatus
	if s := r.Status()[0]; s.Task != nil {
		got = *s.Task
	}
	if got.Phase != phase || r.data() != data {
		r.t.Errorf("found %+v with %q, expected %q with %q; events: %q", got, r.data(), phase, data, r.events)
	}
}

// expectEvents checks the events since its last call.
func (r *rig) expectEvents(want ...string) {
	r.t.Helper()
	if diff := cmp.Diff(want, r.events); diff != "" {
		r.t.Errorf("events (-want +got):\n%s", diff)
	}
	r.events = nil
}
