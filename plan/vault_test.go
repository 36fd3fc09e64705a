package plan

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/scloudstack/pharos/database/databasetest"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/replication"
	"github.com/scloudstack/pharos/replication/restorer"
)

// vault is a store with the recovery points of the files uploads and the log of the database orders.
// It also has the places that restore them.
type vault struct {
	states  map[string][]storedState // by dataset, the oldest first
	pending storedState              // the log reaches the store one tick after it was read
	primary policy.SiteID            // whose log is stored
	source  policy.SiteID            // whose files are stored
	since   time.Time                // last change of source
	ordered uint64
	// complete is the last order with a recovery point.
	complete uint64

	uploads   map[policy.SiteID]databasetest.Log
	uploaded  []time.Time // by number of the file
	places    []*simulatedPlace
	takes     time.Duration // to prepare data
	slowUntil time.Time     // an ordered recovery point makes progress until then
	stalled   bool          // the log is not stored
	damaged   bool          // each attempt fails halfway
	untried   error         // the result of trials
	lostFrom  uint64        // the first state in which trials find damage; 0 for none
	needsRows bool          // the program start of uploads fails until the database is open
}

type storedState struct {
	at   time.Time
	data databasetest.Log
}

// simulatedPlace has the rules that package restorer documents.
type simulatedPlace struct {
	restorer.Status
	node      *node
	process   *process // that has begun the preparation
	installs  int
	stopFails bool
}

// pointInterval is the schedule of uploads.
const pointInterval = 10 * time.Second

// withVault gives the plan datasets with recovery points. With a database, remote has no server.
// Without it, the plan has only files.
func (w *world) withVault(database bool) {
	v := &vault{states: map[string][]storedState{}, primary: "city-a", source: "city-a", uploads: map[policy.SiteID]databasetest.Log{}, takes: 5 * time.Second}
	places := []replication.RestorePlace{
		{Node: "edge-a", Site: "city-a", Path: "/a", Stop: []string{"stop"}, Start: []string{"start"}},
		{Node: "edge-r2", Site: "remote", Path: "/r", Stop: []string{"stop"}, Start: []string{"start"}},
	}
	dataset := func(name string, db *replication.Database) replication.Dataset {
		return replication.Dataset{Name: name, Source: storeAt("city-a"), Targets: []replication.Location{{Name: "vault"}}, Points: &replication.Points{Database: db, Places: places}}
	}
	w.vault, w.plan.Restorable = v, []replication.Dataset{dataset("uploads", nil)}
	if database {
		w.plan.Restorable = slices.Insert(w.plan.Restorable, 0, dataset("orders", &replication.Database{Name: "orders", Engine: w.engine}))
		w.sites["remote"].ShutDown(time.Now().Add(24 * time.Hour))
	} else {
		w.plan.Databases = nil
	}
	for _, d := range w.plan.Restorable {
		for _, p := range places {
			i := slices.IndexFunc(w.nodes, func(n *node) bool { return string(n.Name) == p.Node })
			status := restorer.Status{Dataset: d.Name, Node: p.Node, Site: p.Site, Path: p.Path + "/" + d.Name, Destination: roomyDestination}
			v.places = append(v.places, &simulatedPlace{Status: status, node: w.nodes[i]})
		}
	}
}

var roomyDestination = replication.Destination{Free: 1 << 40, Chown: true}

func (v *vault) order() uint64 {
	v.ordered++
	return v.ordered
}

func (v *vault) setSource(site policy.SiteID) {
	if site != v.source {
		v.source, v.since = site, time.Now()
	}
}

// backUp lets clients upload a file, stores recovery points and the log, and lets the places work.
func (w *world) backUp() {
	v := w.vault
	if v == nil {
		return
	}
	if at := w.sites[w.answer]; at.off.IsZero() && !at.paused {
		v.uploads[at.id], v.uploaded = append(slices.Clip(v.uploads[at.id]), len(v.uploaded)), append(v.uploaded, time.Now())
	}
	points := v.states["uploads"]
	if due := len(points) == 0 || time.Since(points[len(points)-1].at) >= pointInterval || v.ordered > v.complete; due && w.sites[v.source].off.IsZero() && past(v.slowUntil) {
		v.states["uploads"], v.complete = append(points, storedState{time.Now(), v.uploads[v.source]}), v.ordered
	}
	for _, id := range allSites {
		if s := w.sites[id]; s.Writable() && !s.Unfenced {
			v.primary = id
		}
	}
	if !v.pending.at.IsZero() {
		v.states["orders"] = append(v.states["orders"], v.pending)
	}
	v.pending = (storedState{})
	if w.sites[v.primary].Up() && !v.stalled {
		v.pending = storedState{time.Now(), w.sites[v.primary].Log}
	}
	for _, p := range v.places {
		if p.node.awake() {
			w.work(p)
		}
	}
	w.runGuests()
}

// task returns the task of a place in the entries of its node.
func (p *simulatedPlace) task() (restorer.Task, bool) {
	for _, e := range p.node.entries {
		var run Run
		if e.Kind != policy.KindRun || json.Unmarshal(e.Value, &run) != nil {
			continue
		}
		for _, t := range run.RestoreTasks() {
			if t.Dataset == p.Dataset && t.Site == p.Site {
				return t, true
			}
		}
	}
	return restorer.Task{}, false
}

func (w *world) work(p *simulatedPlace) {
	task, given := p.task()
	now, size := p.Task, int64(w.vault.takes/tick)
	switch {
	case now != nil && now.Phase == restorer.Installing && p.stopFails:
	case now != nil && now.Phase == restorer.Installing:
		w.install(p)
	case !given:
		if now != nil && now.Phase != restorer.Installed {
			p.Task = nil
		}
	case now == nil || now.Run != task.Run || now.Phase == restorer.Preparing && (p.process != p.node.process || !now.Choice.Equal(task.Choice)):
		p.Task, p.process = &restorer.TaskStatus{Run: task.Run, Choice: task.Choice, Phase: restorer.Preparing, Bytes: size}, p.node.process
	case now.Phase == restorer.Preparing && w.vault.damaged && now.DoneBytes > size/2:
		now.DoneBytes, now.Error, now.Failures = 0, "a block is damaged", now.Failures+1
	case now.Phase == restorer.Preparing:
		now.DoneBytes++
		if now.DoneBytes >= size {
			now.Phase, now.Prepared = restorer.Prepared, replication.Prepared{Size: 12e9, LastCommit: now.Choice.Until}
		}
	case now.Phase == restorer.Prepared && !now.Choice.Equal(task.Choice):
		p.Task = nil
	case now.Phase == restorer.Prepared && task.Install:
		now.Phase = restorer.Installing
		if p.Dataset == "orders" && !w.sites[policy.SiteID(p.Site)].Kept {
			w.sites[policy.SiteID(p.Site)].ShutDown(time.Now().Add(24 * time.Hour))
		}
	}
}

func (w *world) install(p *simulatedPlace) {
	at, data := w.sites[policy.SiteID(p.Site)], w.vault.states[p.Dataset][p.Task.Choice.Serial].data
	p.Task.Swapped = time.Now().Add(-time.Hour) // the clock of that host is behind
	if p.Dataset != "orders" {
		w.vault.uploads[at.id] = data
	} else if !at.Kept {
		*at.Server = databasetest.Server{Log: data, Fenced: true, Boots: at.Boots + 1, Started: p.Task.Swapped}
	}
	p.Task.Starting = w.vault.needsRows && p.Dataset == "uploads" && !at.Writable()
	if p.Task.Starting {
		return
	}
	p.Task.Phase, p.Task.Former = restorer.Installed, p.Path+".before-RUN"
	p.installs++
	w.logf("%s has installed %s of %s", p.Node, p.Dataset, p.Task.Run)
}

func (w *world) reportedPlaces() (list []restorer.Status) {
	w.locked(func() {
		if w.vault == nil {
			return
		}
		for _, p := range w.vault.places {
			s := p.Status
			if p.Task != nil {
				s.Task = new(*p.Task)
			}
			list = append(list, s)
		}
	})
	return list
}

func (p *process) Choose(_ context.Context, datasets []string, _ string, at, asOf time.Time, damaged ...replication.Choice) (list []replication.Choice, err error) {
	err = p.do("choose", func() error {
		if at.After(time.Now()) {
			return errors.New("that time is in the future")
		}
		for _, name := range datasets {
			states := p.w.vault.states[name]
			i := len(states) - 1
			for limit := cmp.Or(at, asOf); i >= 0 && !limit.IsZero() && states[i].at.After(limit); {
				i--
			}
			for slices.ContainsFunc(damaged, func(c replication.Choice) bool { return c.Dataset == name && int(c.Serial) == i }) {
				i--
			}
			if i < 0 {
				return fmt.Errorf("%s has no recovery point before that time", name)
			}
			c := replication.Choice{Dataset: name, Store: "vault", Point: states[i].at.UTC(), Serial: uint64(i), Until: states[i].at.UTC(), AsOf: asOf}
			if name == "orders" && !at.IsZero() {
				c.Until = at
			}
			list = append(list, c)
		}
		return nil
	})
	return list, err
}

func (p *process) try(_ context.Context, _ string, c replication.Choice) error {
	return p.do("", func() error {
		if p.w.vault.lostFrom > 0 && c.Serial >= p.w.vault.lostFrom {
			return restorer.ErrDamaged
		}
		return p.w.vault.untried
	})
}

func (p *process) AcceptRestored(ctx context.Context, dataset, target string) (uint64, error) {
	return p.RunNow(ctx, dataset, target)
}

func (p *process) Restored(context.Context, replication.Choice, string, time.Time) (order uint64, err error) {
	err = p.do("restored", func() error {
		order = p.w.vault.order()
		return nil
	})
	return order, err
}

// judgeUploads compares the files at the site that serves the clients with the losses that were accepted.
func (w *world) judgeUploads(run Run) {
	v := w.vault
	if run.State == Done && v.source != run.To {
		w.violate("the %s is done, but the recovery points are made at %s", run.Kind, v.source)
	}
	if w.sites[w.answer].paused && len(w.faults) == 0 {
		w.violate("the %s is %s, but the applications at %s are stopped", run.Kind, run.State, w.answer)
	}
	for id, at := range v.uploaded {
		stated := slices.ContainsFunc(w.accepted, func(l policy.Loss) bool { return l.Object == "uploads" && !at.Before(l.Since) })
		if _, has := slices.BinarySearch(v.uploads[w.answer], id); !has && !stated {
			w.violate("the %s is %s, but %s lacks the upload at %s", run.Kind, run.State, w.answer, at.Sub(w.began))
		}
	}
	for _, p := range v.places {
		if p.Task != nil && p.Task.Run == run.ID && (p.Task.Phase != restorer.Installed || run.Promoting.IsZero()) {
			w.violate("the %s is %s, but %s is %s at %s", run.Kind, run.State, p.Dataset, p.Task.Phase, p.Site)
		}
	}
}
