package fencer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/scloudstack/pharos/machine"
	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/replication"
)

const (
	attemptTimeout = 20 * time.Second
	// askInterval is the time between two requests to shut down. A guest that boots, or is frozen, misses them.
	askInterval = 5 * time.Second
	// lateShutdown is the time for which a guest may still obey such a request after a rollback.
	lateShutdown = 10 * time.Minute
	maxError     = 300 // characters in the node report
)

// guest is the machine of one dataset on this hypervisor. It belongs to one goroutine.
type guest struct {
	file  string
	write func(path string, text []byte) error
	log   *slog.Logger

	cfg            replication.Config
	dataset        replication.Dataset
	order          Order
	journal, saved journal
	ready          bool // since the last change of the machine
}

// found is the machine at one time.
type found struct {
	machine.Machine
	state      machine.State // a machine that only a backup has started is shut off
	origin     machine.Origin
	persistent bool
	autostart  bool
	saved      bool
	liveOnly   []string
	namesake   bool // see Status
}

// reconcile makes the changes that the order needs now, and returns the state after them.
func (g *guest) reconcile(ctx context.Context) Status {
	ctx, cancel := context.WithTimeout(ctx, attemptTimeout)
	defer cancel()
	defer g.save()
	if g.journal.Home != g.order.Home.Run {
		g.journal = journal{Home: g.order.Home.Run}
	}
	s := Status{Dataset: g.dataset.Name, Machine: g.dataset.Machine().Name, Node: g.cfg.Node, Run: g.order.Run, Do: g.order.Do}
	h, err := machine.Connect(ctx, g.dataset.Machine().Hypervisors[g.cfg.Node])
	if err == nil {
		defer h.Close()
		err = g.change(ctx, h, &s)
	}
	if err != nil {
		s.Error = fmt.Sprintf("%.*s", maxError, words.OneLine(err.Error()))
	}
	return s
}

// change carries out the order, and completes s.
func (g *guest) change(ctx context.Context, h *machine.Hypervisor, s *Status) error {
	m, err := g.inspect(h)
	if err != nil {
		return err
	}
	var failed error
	switch replaced := g.replaced(m); {
	case m.state == Absent:
		s.State, s.Stopped, s.Namesake = Absent, true, m.namesake
		return nil
	case replaced:
		s.Replaced, failed = g.order.Home, g.keepStopped(m)
		s.Intruded = g.journal.Intruded
	case g.order.Do == Shutdown, g.order.Do == Pause:
		failed = g.stop(m)
	case g.order.Do == Restart && g.journal.Fence != fence{}:
		failed = g.restart(m)
	}
	if s.Replaced.Run != "" || g.order.Do != "" && g.order.Awaited {
		if after, err := g.inspect(h); err == nil { // otherwise, the earlier state is the last known
			m = after
		}
	}
	s.State, s.Transient, s.Saved = m.state, !m.persistent, m.saved
	s.LiveOnly = m.liveOnly
	// A pause of another program, such as that of a migration, can end at any time.
	pausedHere := m.Instance() == g.journal.Fence.Paused
	keptPaused := g.order.Do == Pause || s.Replaced.Run != ""
	held := m.state == machine.Crashed || pausedHere || keptPaused
	off := m.state == machine.ShutOff || m.state == Absent
	halted := m.state != machine.Running && held
	// With autostart, the machine would run again after a reboot of the hypervisor.
	s.Stopped = !m.autostart && (off || halted)
	restartAwaited := g.order.Do == Restart && g.order.Awaited
	running := s.Current() && m.state == machine.Running
	if restartAwaited && running && !g.ready {
		err := g.dataset.Machine().CheckReady(ctx, h)
		g.ready = err == nil
		if err != nil {
			s.Unready = fmt.Sprintf("%.*s", maxError, words.OneLine(err.Error()))
		}
	}
	return failed
}

// inspect returns the machine. Its state is Absent if the hypervisor has none, or another one with that name.
func (g *guest) inspect(h *machine.Hypervisor) (m found, err error) {
	name := g.dataset.Machine().Name
	m.Machine, err = h.Machine(name)
	if errors.Is(err, machine.ErrUnknown) {
		g.journal.Vacant, g.journal.Intruded = g.journal.Home != "", time.Time{}
		return found{state: Absent}, nil
	} else if err != nil {
		return m, err
	}
	definition, err := m.Live()
	if err != nil {
		return m, err
	}
	m.origin = machine.OriginOf(definition)
	if !g.belongs(m.origin) {
		return found{state: Absent, namesake: m.Instance() > 0 && m.origin == machine.Origin{}}, nil
	}
	var errs [6]error
	m.state, errs[0] = m.State()
	m.persistent, errs[1] = m.Persistent()
	m.autostart, errs[2] = m.Autostart()
	m.saved, errs[3] = m.Saved()
	if m.state == machine.Running {
		m.liveOnly, errs[4] = m.LiveOnly(g.dataset.Machine().SkipDisks)
	}
	if m.state == machine.Paused && m.StartedForBackup() {
		m.state = machine.ShutOff
	}
	if m.state == machine.ShutOff && !m.saved {
		m.saved, errs[5] = m.SavedBeforeBackup(g.cfg.ScratchFolder())
	}
	return m, cmp.Or(errs[:]...)
}

// belongs reports whether a machine with the name and this origin is that of the dataset. Other hypervisors can use the
// name for an unrelated machine.
func (g *guest) belongs(origin machine.Origin) bool {
	if other, err := g.cfg.Find(origin.Dataset); err == nil {
		return other.Name == g.dataset.Name
	}
	migratedHere := g.cfg.Site == g.order.Home.Site && g.journal.Vacant
	return isSource(g.dataset, g.cfg.Node, g.cfg.Site) || g.isPlace() || migratedHere
}

func (g *guest) isPlace() bool {
	at, _ := g.dataset.PlaceAt(g.cfg.Site)
	return at.Node == g.cfg.Node
}

// replaced reports whether a run has restored the dataset as another machine. At its target, the restored machine can
// migrate to each hypervisor, and an operator can define it again without its origin.
func (g *guest) replaced(m found) bool {
	home := g.order.Home
	older := m.origin.Run != home.Run && (m.origin.Run == "" || slices.Contains(g.order.Restores, m.origin.Run))
	if home.Run == "" || !older {
		return false
	}
	mayBeRestored := g.cfg.Site == home.Site && (g.isPlace() || g.journal.Vacant)
	return !mayBeRestored
}

// keepStopped pauses a replaced machine that runs. A shutdown would let it write for longer.
func (g *guest) keepStopped(m found) (err error) {
	switch {
	case m.state == machine.ShutOff:
		g.journal.Intruded = time.Time{}
	case g.journal.Intruded.IsZero():
		g.journal.Intruded = time.Now().UTC()
	}
	if m.state == machine.Running {
		err = m.Pause()
		g.log.Warn("pausing a replaced machine that runs", "run", g.order.Home.Run, "error", err)
	}
	if m.autostart {
		err = cmp.Or(err, m.SetAutostart(false))
	}
	return err
}

// stop turns off the autostart, and asks the guest to shut down. A guest that starts again during the fence is paused,
// because its last recovery point may exist already.
func (g *guest) stop(m found) error {
	f := &g.journal.Fence
	g.ready, f.Autostart, f.Off = false, f.Autostart || m.autostart, f.Off || m.state == machine.ShutOff
	running := m.state == machine.Running
	pause := running && (g.order.Do == Pause || f.Off)
	ask := running && !pause && time.Since(f.Asked).Abs() >= askInterval
	if running && !f.Off {
		f.Running = m.Instance()
	}
	if pause {
		f.Paused = m.Instance()
	} else if ask {
		f.Asked = time.Now().UTC()
	}
	g.save()
	var err error
	if m.autostart {
		err = m.SetAutostart(false)
	}
	switch {
	case pause:
		g.log.Warn("pausing a machine", "run", g.order.Run)
		return cmp.Or(m.Pause(), err)
	case ask:
		g.log.Info("shutting down a machine", "run", g.order.Run)
		return cmp.Or(m.Shutdown(), err)
	}
	return err
}

// restart undoes stop. A guest that was asked to shut down and still runs is started again if it obeys later.
func (g *guest) restart(m found) (err error) {
	f := g.journal.Fence
	if f.Autostart && !m.autostart {
		err = m.SetAutostart(true)
	}
	late := !f.Asked.IsZero() && time.Since(f.Asked) < lateShutdown && m.Instance() == f.Running
	switch {
	case err != nil:
	case m.state == machine.Paused && m.Instance() == f.Paused:
		err = m.Resume()
	case m.state == machine.ShutOff && f.Running != 0:
		g.log.Info("starting a machine again", "run", g.order.Run)
		g.ready, late, err = false, false, m.ReleaseFromBackup()
		if err == nil {
			err = m.Start()
		}
	}
	switch {
	case err != nil:
	case late:
		g.journal.Fence = fence{Running: f.Running, Asked: f.Asked}
	default:
		g.journal.Fence = fence{}
	}
	return err
}
