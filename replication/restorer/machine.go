package restorer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"libvirt.org/go/libvirtxml"

	"github.com/scloudstack/pharos/machine"
	"github.com/scloudstack/pharos/replication"
	"github.com/scloudstack/pharos/safeguard/supervise"
)

const (
	readyEvery = 250 * time.Millisecond
	// libvirtTimeout limits the time without progress of work with libvirt, which can hang. It includes the shutdown of a guest.
	libvirtTimeout = 10 * time.Minute
)

// machineJournal is the part of a journal that only a machine has. It does not change.
type machineJournal struct {
	Name  string        `json:"name"`
	URI   machine.URI   `json:"uri"`
	Place machine.Place `json:"place"`
}

// volumes returns the prefix of the names of the machine's volumes.
func (j journal) volumes() string { return j.Machine.Name + "." + j.Run }

// trial returns the name under which the machine is tried.
func (j journal) trial() string { return j.Machine.Name + ".try-" + j.Run }

// withLibvirt calls use with a new connection.
func withLibvirt(ctx context.Context, uri machine.URI, use func(context.Context, *machine.Hypervisor) error) error {
	ctx, cancel := supervise.WithStallLimit(ctx, libvirtTimeout)
	defer cancel()
	h, err := machine.Connect(ctx, uri)
	if err != nil {
		return err
	}
	defer h.Close()
	return use(ctx, h)
}

// beginMachine starts the journal of a task for a machine.
func (p *place) beginMachine(want desired, m *replication.Machine) error {
	return p.save(journal{
		Run: want.task.Run, Choice: want.task.Choice, Configured: want.target(), Phase: Preparing,
		Machine: &machineJournal{m.Name, m.Hypervisors[want.at.Node], want.at.Machine},
	})
}

// advanceMachine does all that the task of a machine needs now.
func (p *place) advanceMachine(ctx context.Context, want desired) error {
	if p.journal.Phase == Installed && (!want.task.Start || !p.journal.Boot.Ready.IsZero()) {
		return nil
	}
	return withLibvirt(ctx, p.journal.Machine.URI, func(ctx context.Context, h *machine.Hypervisor) error {
		if p.journal.Phase != Installed {
			if err := p.prepareMachine(ctx, h, want); err != nil {
				return err
			}
		}
		if want = p.desired(); p.journal.Phase != Installed && want.task.Install && p.journal.isFor(want) {
			if err := p.installMachine(ctx, h); err != nil {
				return err
			}
		}
		if p.journal.Phase != Installed {
			return nil
		}
		return p.boot(ctx, h)
	})
}

// prepareMachine creates the volumes and the export, unless they exist.
func (p *place) prepareMachine(ctx context.Context, h *machine.Hypervisor, want desired) error {
	j := p.journal
	switch defined, err := machine.Uses(h, j.Machine.Name, j.volumes()); {
	case err != nil:
		return err
	case defined: // the journal was lost
		if err := p.addExport(h); err != nil {
			return err
		}
		return p.enter(Installed)
	case want.task.Installed:
		return fmt.Errorf("%s no longer has the volumes %s.* of this run", j.Machine.Name, j.volumes())
	}
	present, err := machine.Volumes(h, j.Machine.Place.Pool, j.volumes())
	if err != nil || j.Phase != Preparing && len(present) == j.Volumes { // otherwise somebody has deleted some
		return err
	}
	if err := p.enter(Preparing); err != nil {
		return err
	}
	return p.createMachine(ctx, h, want)
}

// createMachine creates the volumes, the export and the definition.
func (p *place) createMachine(ctx context.Context, h *machine.Hypervisor, want desired) error {
	j := p.journal
	if err := machine.EndTry(h, j.trial()); err != nil {
		return err
	}
	stored, err := want.dataset.OpenChoice(ctx, j.Choice)
	if err != nil {
		return err
	}
	defer stored.Close()
	home, err := machine.HomeOf(h, j.Machine.Name, want.dataset.Machine().SkipDisks)
	if err != nil {
		return err
	}
	var changes []string
	j.Definition, changes, err = p.define(ctx, h, stored, home, want.task.Try)
	if failed, is := errors.AsType[homeError](err); is && !want.task.Try { // a rescue does without
		j.Definition, changes, err = p.define(ctx, h, stored, machine.Home{}, false)
		changes = append(changes, "it lacks the parts of its former definition here: "+shorten(failed))
	}
	if err != nil {
		return err
	}
	present, err := machine.Volumes(h, j.Machine.Place.Pool, j.volumes())
	if err != nil {
		return err
	}
	j.Phase, j.Volumes = Prepared, len(present)
	j.Result = replication.Prepared{
		LastCommit: j.Choice.Point, Size: j.Choice.Size,
		Warnings: []string{"its disks depend on " + j.Choice.Store + " until the step protect has ended"}, // also for the report
	}
	if len(changes) > 0 {
		j.Result.Warnings = append(j.Result.Warnings, fmt.Sprintf("%.600s", strings.Join(changes, "; ")))
	}
	return p.save(j)
}

// homeError is the error of a definition that has the parts of a machine.Home.
type homeError struct{ error }

// define creates the volumes and the export, and returns the definition with machine.Prepared.Changes. For a planned run,
// it starts the machine once.
func (p *place) define(ctx context.Context, h *machine.Hypervisor, stored *machine.Stored, home machine.Home, planned bool) (string, []string, error) {
	j := p.journal
	prepared, err := machine.Prepare(h, stored, j.Machine.Place, home, j.volumes(), p.r.socketOf(p.exportID(j)))
	blame := func(err error) error {
		if prepared.AtHome {
			return homeError{err}
		}
		return err
	}
	if err != nil {
		return "", nil, blame(err)
	}
	if planned { // the guest loses no write, and a new ID would start its recovery
		prepared.KeepGeneration()
	}
	d := prepared.Definition
	if err := machine.MarkHoles(h, stored, d, j.trial()); err != nil {
		p.log.Warn("the copy of the disks will also read their holes", "run", j.Run, "error", err)
	}
	d.Name = j.Machine.Name
	machine.SetOrigin(d, machine.Origin{Dataset: p.name, Run: j.Run, AtHome: prepared.AtHome})
	definition, err := d.Marshal()
	if err = cmp.Or(err, machine.EndTry(h, j.trial())); err == nil {
		err = p.addExport(h)
	}
	if err == nil {
		err = p.awaitExport(ctx, p.exportID(j))
	}
	untriedAtHome := prepared.AtHome && home.Untried()
	if err == nil && (planned || untriedAtHome) {
		if err = machine.Try(h, definition, j.trial()); err != nil {
			err = blame(fmt.Errorf("%s would not start: %w", d.Name, err))
		}
	}
	return definition, prepared.Changes, err
}

// installMachine sets the present machine aside, and defines the prepared one.
func (p *place) installMachine(ctx context.Context, h *machine.Hypervisor) error {
	if err := p.enter(Installing); err != nil {
		return err
	}
	j, d := p.journal, new(libvirtxml.Domain)
	if err := d.Unmarshal(j.Definition); err != nil {
		return err
	}
	former := j.Machine.Name + formerInfix + j.Run
	defined, err := machine.Uses(h, d.Name, j.volumes())
	if err == nil && !defined {
		if err = machine.SetAside(ctx, h, d.Name, d.UUID, former); err == nil {
			err = h.Define(d)
		}
	}
	if err != nil {
		return fmt.Errorf("define %s: %w", d.Name, err)
	}
	if _, err := h.Machine(former); err == nil {
		j.Former = former
	} else if !errors.Is(err, machine.ErrUnknown) {
		return err
	}
	j.Phase, j.Swapped, j.Definition = Installed, time.Now().UTC(), ""
	return p.save(j)
}

// resumeMachine completes an interrupted installation, if the former machine has lost its name. A definition that libvirt
// rejects must not block the task that is meant to repair it.
func (p *place) resumeMachine(ctx context.Context, want desired) error {
	j := p.journal
	return withLibvirt(ctx, j.Machine.URI, func(ctx context.Context, h *machine.Hypervisor) error {
		defined, err := machine.Uses(h, j.Machine.Name, j.volumes())
		if err != nil {
			return err
		}
		_, err = h.Machine(j.Machine.Name)
		replaced := want.task.Run != "" && !j.isFor(want)
		if defined || errors.Is(err, machine.ErrUnknown) && !replaced {
			return p.installMachine(ctx, h)
		}
		return nil
	})
}

// discardMachine removes the volumes and the export of a machine that was not defined.
func (p *place) discardMachine(ctx context.Context) error {
	j := p.journal
	return withLibvirt(ctx, j.Machine.URI, func(_ context.Context, h *machine.Hypervisor) error {
		if former, err := h.Machine(j.Machine.Name + formerInfix + j.Run); err == nil && j.Phase == Installing {
			if _, err := h.Machine(j.Machine.Name); err == nil { // both have the same disks
				if err := former.Undefine(); err != nil {
					return err
				}
			}
		}
		if err := machine.EndTry(h, j.trial()); err != nil {
			return err
		}
		err := machine.DeleteVolumes(h, j.Machine.Place.Pool, j.volumes())
		if errors.Is(err, machine.ErrInUse) {
			return nil
		} else if err != nil { // a pool that is missing must not block the task with another pool
			p.log.Warn("empty volumes may be left", "volumes", j.volumes()+".*", "error", err)
		}
		return p.removeExport(p.exportID(j))
	})
}

// boot starts the machine, and waits until it is ready or the task no longer asks for that.
func (p *place) boot(ctx context.Context, h *machine.Hypervisor) error {
	defer p.locked(func() { p.waiting = "" })
	for ok := true; ok; ok = supervise.Sleep(ctx, readyEvery) {
		j, want := p.journal, p.desired()
		if !want.task.Start || !j.isFor(want) || !j.Boot.Ready.IsZero() {
			return nil
		}
		if j.Boot.Started.IsZero() {
			if err := p.start(ctx, h); err != nil {
				return err
			}
			continue
		}
		if _, err := h.Machine(j.Machine.Name); err != nil { // it may need a new connection
			return err
		}
		if err := want.dataset.Machine().CheckReady(ctx, h); err != nil {
			p.locked(func() { p.waiting = shorten(err) })
			continue
		}
		j.Boot.Ready = time.Now().UTC()
		return p.save(j)
	}
	signal(p.wake) // a slow guest is no failure
	return nil
}

// start starts the machine once for a run. If it is shut off later, a fence or an operator wanted that.
func (p *place) start(ctx context.Context, h *machine.Hypervisor) error {
	j := p.journal
	m, err := h.Machine(j.Machine.Name)
	if err == nil {
		err = p.awaitExport(ctx, p.exportID(j))
	}
	j.Boot.Started = time.Now().UTC()
	if err == nil {
		err = startUnlessActive(m)
	}
	if err == nil {
		err = m.SetAutostart(true)
	}
	if err != nil {
		return fmt.Errorf("start %s: %w", j.Machine.Name, err)
	}
	return p.save(j)
}

func startUnlessActive(m machine.Machine) error {
	if state, err := m.State(); err != nil || state != machine.ShutOff {
		return err
	}
	return m.Start()
}
