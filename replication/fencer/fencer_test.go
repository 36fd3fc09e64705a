package fencer

import (
	"context"
	"log/slog"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/scloudstack/pharos/machine"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/replication"
)

var quiet = slog.New(slog.DiscardHandler)

func writeFile(path string, text []byte) error { return os.WriteFile(path, text, 0o600) }

// configOf returns the configuration of a node, whose name starts with its site. The machine web runs at city, and has
// places on city-1 and remote-1.
func configOf(node, folder string, uri machine.URI) replication.Config {
	site, _, _ := strings.Cut(node, "-")
	dataset := func(name string) replication.Dataset {
		return replication.Dataset{
			Name: name, Source: replication.Location{Settings: replication.Settings{Site: "city"}},
			Points: &replication.Points{
				Machine: &replication.Machine{Name: name, Hypervisors: map[string]machine.URI{node: uri}},
				Places:  []replication.RestorePlace{{Node: "city-1", Site: "city"}, {Node: "remote-1", Site: "remote"}},
			},
		}
	}
	return replication.Config{Node: node, Site: site, Folder: folder, Datasets: []replication.Dataset{dataset("web"), dataset("other")}}
}

func TestWhichMachineIsReplaced(t *testing.T) {
	moved := Order{Home: Home{"run-2", "remote"}, Restores: []string{"run-1", "run-2"}}
	from := func(run string) machine.Origin { return machine.Origin{Dataset: "web", Run: run} }
	const current, replaced, unrelated = "current", "replaced", "unrelated"
	for name, c := range map[string]struct {
		node   string
		order  Order
		origin machine.Origin
		vacant bool
		want   string
	}{
		"the original before any run":             {node: "city-2", want: current},
		"the original after a run":                {node: "city-2", order: moved, want: replaced},
		"the original, defined again":             {node: "city-2", order: moved, vacant: true, want: replaced},
		"the machine of an earlier run":           {node: "city-1", order: moved, origin: from("run-1"), want: replaced},
		"the machine of a run that is not known":  {node: "city-1", order: moved, origin: from("run-3"), want: current},
		"the restored machine":                    {node: "remote-1", order: moved, origin: from("run-2"), want: current},
		"the restored machine after a migration":  {node: "remote-2", order: moved, origin: from("run-2"), want: current},
		"the restored machine without its origin": {node: "remote-1", order: moved, want: current},
		"the same after a migration":              {node: "remote-2", order: moved, vacant: true, want: current},
		"an earlier machine beside the place":     {node: "remote-2", order: moved, origin: from("run-1"), want: replaced},
		"a namesake beside the place":             {node: "remote-2", order: moved, want: unrelated},
		"the machine of another dataset":          {node: "city-1", order: moved, origin: machine.Origin{Dataset: "other", Run: "run-1"}, want: unrelated},
	} {
		cfg := configOf(c.node, "", "qemu:///system")
		g := &guest{cfg: cfg, dataset: cfg.Datasets[0], order: c.order, journal: journal{Vacant: c.vacant}}
		got := current
		if !g.belongs(c.origin) {
			got = unrelated
		} else if g.replaced(found{origin: c.origin}) {
			got = replaced
		}
		if got != c.want {
			t.Errorf("%s: found %s, expected %s", name, got, c.want)
		}
	}
}

func TestWhichNodesWatch(t *testing.T) {
	for node, want := range map[string]bool{"city-2": true, "remote-2": true, "third-1": false} {
		cfg := configOf(node, "", "qemu:///system")
		d := cfg.Datasets[0]
		if Watches(d, node, cfg.Site) != want {
			t.Errorf("%s: expected %t", node, want)
		}
		if Watches(d, "no-hypervisor", cfg.Site) {
			t.Errorf("a node at %s watches without a hypervisor", cfg.Site)
		}
		d.Points.Places = nil
		if Watches(d, node, cfg.Site) {
			t.Errorf("%s watches a machine that no plan can move", node)
		}
	}
}

// A run must never take the silence of libvirt for a fence.
func TestMachineWithoutLibvirtIsNotStopped(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		var changes atomic.Int32
		cfg := configOf("city-1", dir, "qemu:///system?socket=/no/such/socket")
		cfg.Datasets = cfg.Datasets[:1]
		f := New(cfg, writeFile, func() { changes.Add(1) }, quiet)
		defer start(t, f)()
		synctest.Wait()
		if all := f.Status(); len(all) > 0 {
			t.Fatalf("found %+v before the first orders", all)
		}

		f.Set(map[string]Order{"web": {Run: "run-1", Do: Pause, Awaited: true}})
		time.Sleep(time.Minute)
		all := f.Status()
		if len(all) != 1 || all[0].Stopped || all[0].Current() || all[0].Run != "run-1" || !strings.Contains(all[0].Error, "can't reach libvirt") {
			t.Fatalf("found %+v, expected an error for run-1", all)
		}
		if n := changes.Load(); n != 1 {
			t.Errorf("found %d changes, expected 1", n)
		}

		f.Reconfigure(replication.Config{Node: cfg.Node, Site: cfg.Site})
		time.Sleep(time.Minute)
		if all := f.Status(); len(all) > 0 {
			t.Errorf("found %+v after the dataset was removed", all)
		}
	})
}

// start runs a Fencer until stop is called.
func start(t *testing.T, f *Fencer) (stop func()) {
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() {
		if err := f.Run(ctx); err != nil {
			t.Error(err)
		}
	})
	return func() { cancel(); running.Wait() }
}

func TestJournalEndsWithTheNextRestore(t *testing.T) {
	dir := t.TempDir()
	cfg := configOf("city-1", dir, "qemu:///system?socket=/no/such/socket")
	load := func() *guest {
		g := &guest{file: dir + "/fences/web.json", write: writeFile, log: quiet, cfg: cfg, dataset: cfg.Datasets[0]}
		g.load()
		return g
	}
	at := time.Date(2026, 3, 1, 12, 0, 0, 0, time.UTC)
	want := journal{Home: "run-1", Vacant: true, Intruded: at, Fence: fence{Autostart: true, Running: 3, Paused: 4, Asked: at, Off: true}}
	g := load()
	g.journal, g.order = want, Order{Home: Home{"run-1", "city"}}
	g.reconcile(t.Context())
	if g = load(); g.journal != want {
		t.Errorf("found %+v after a restart, expected %+v", g.journal, want)
	}
	g.order.Home = Home{"run-2", "remote"}
	g.reconcile(t.Context())
	if g = load(); g.journal != (journal{Home: "run-2"}) {
		t.Errorf("found %+v, with which a later rollback could start the replaced machine", g.journal)
	}
}

func TestAlarmsOfReplacedMachines(t *testing.T) {
	home, since := Home{"run-1", "remote"}, time.Date(2026, 3, 1, 12, 0, 0, 0, time.UTC)
	all := Alarms([]Status{
		{Dataset: "off", Replaced: home, Stopped: true},
		{Dataset: "paused", Replaced: home, Intruded: since, Stopped: true},
		{Dataset: "running", Replaced: home, Intruded: since, Error: "no permission"},
	})
	if len(all) != 2 || all[0].Severity != policy.Warning || all[1].Severity != policy.Critical || all[1].Error != "no permission" ||
		all[0].Cause == all[1].Cause || all[0].Code != policy.AlarmMachineReplaced || !all[0].Since.Equal(since) {
		t.Errorf("found %+v, expected a warning and a critical alarm", all)
	}
}
