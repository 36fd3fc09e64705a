package replication

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"path/filepath"
	"slices"
	"time"

	"github.com/scloudstack/pharos/backup"
	"github.com/scloudstack/pharos/machine"
	"github.com/scloudstack/pharos/machine/nbd"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/probe"
	"github.com/scloudstack/pharos/replication/meter"
	"github.com/scloudstack/pharos/safeguard/supervise"
)

// OpenChoice opens the recovery point of a machine for an export. The caller must close it.
func (d Dataset) OpenChoice(ctx context.Context, c Choice) (*machine.Stored, error) {
	stored, i, err := d.AsOf(c.AsOf).openChosen(ctx, c)
	if err != nil {
		return nil, err
	}
	m, err := stored.OpenMachine(ctx, stored.list[i])
	if err != nil {
		stored.Close()
		return nil, err
	}
	s := &machine.Stored{
		Definition: string(m.Definition), Variables: m.Variables, Disks: map[string]nbd.Export{},
		Holes:   func(disk string) [][2]int64 { return m.Disks[disk].Holes() },
		Damaged: func(err error) bool { return errors.Is(err, backup.ErrDamaged) },
		Close:   func() { m.Close(); stored.Close() },
	}
	for name, disk := range m.Disks {
		s.Disks[name] = disk
	}
	// Recovery points share their blocks, so the one before may have the same damage.
	s.Intact = func(ctx context.Context, disk string, offset, length int64) time.Time {
		for _, p := range stored.list[i+1:] {
			if stored.canRead(ctx, p, disk, offset, length) {
				return p.ShownTime()
			}
		}
		return time.Time{}
	}
	return s, nil
}

// Cloned is the result of Dataset.Clone.
type Cloned struct {
	Name     string    `json:"name"`
	Point    time.Time `json:"point"`
	Warnings []string  `json:"warnings,omitempty"`
}

// Clone defines a machine.Clone of the last recovery point until a time, on the hypervisor of this node. It uses the place of
// this node, or else the pool default.
func (c Config) Clone(ctx context.Context, d Dataset, name string, at time.Time, p *meter.Progress) (Cloned, error) {
	m := d.Machine()
	if m == nil {
		return Cloned{}, fmt.Errorf("dataset %s is not a machine", d.Name)
	} else if m.Hypervisors[c.Node] == "" {
		return Cloned{}, fmt.Errorf("node %s has no hypervisor: repeat the command on %s", c.Node, words.Or(slices.Sorted(maps.Keys(m.Hypervisors))))
	}
	choices, err := Choose(ctx, []Dataset{d}, at)
	if err != nil {
		return Cloned{}, err
	}
	choice := choices[0]
	clone := machine.Clone{
		Name: name, Place: machine.Place{Pool: "default"},
		Open: func(ctx context.Context) (*machine.Stored, error) { return d.OpenChoice(ctx, choice) },
		Progress: func(c machine.Copy) {
			p.Objects.Store(1)
			p.Bytes.Store(c.Bytes)
			p.DoneBytes.Store(c.DoneBytes)
		},
	}
	if place, there := d.PlaceAt(c.Site); there && place.Node == c.Node {
		clone.Place = place.Machine
	}
	h, err := machine.Connect(context.WithoutCancel(ctx), m.Hypervisors[c.Node]) // it cleans up after an interruption
	if err != nil {
		return Cloned{}, err
	}
	defer h.Close()
	changes, err := clone.Define(ctx, h)
	if choice.Warning != "" {
		changes = append(changes, choice.Warning)
	}
	return Cloned{name, choice.Point, changes}, err
}

// canRead reports whether a range of a disk is intact, as far as that disk has it.
func (s storedPoints) canRead(ctx context.Context, p backup.Point, disk string, offset, length int64) bool {
	m, err := s.OpenMachine(ctx, p)
	if err != nil {
		return false
	}
	defer m.Close()
	d := m.Disks[disk]
	return d == nil || offset >= d.Size() || d.Read(ctx, make([]byte, min(length, d.Size()-offset)), offset) == nil
}

// needsOf returns the needs of the machine in a chosen recovery point.
func (d Dataset) needsOf(ctx context.Context, c Choice) (*machine.Needs, error) {
	ctx, cancel := supervise.WithStallLimit(ctx, chooseTimeout)
	defer cancel()
	stored, i, err := d.openChosen(ctx, c)
	if err != nil {
		return nil, supervise.Stalled(ctx, err)
	}
	defer stored.Close()
	point := stored.list[i]
	definition, variables, err := stored.Definition(ctx, point)
	if err != nil {
		return nil, fmt.Errorf("%s in %s: %w", d.Name, c.Store, err)
	}
	has := func(disk string) bool {
		_, found := point.Machine.Disk(disk)
		return found
	}
	return machine.NeedsOf(string(definition), has, len(variables))
}

// CheckReady returns the reason why the machine on a hypervisor is not ready, or nil.
func (m *Machine) CheckReady(ctx context.Context, h *machine.Hypervisor) error {
	domain, err := h.Machine(m.Name)
	if err != nil {
		return err
	}
	if state, err := domain.State(); err != nil || state != machine.Running { // another machine may answer at its address
		return cmp.Or(err, fmt.Errorf("it is %s", state))
	}
	if m.Ready == nil {
		return machine.AgentAnswers(h, m.Name)
	}
	running, stop := context.WithCancel(ctx)
	defer stop()
	result := errors.New("the check has not run")
	prober := probe.New(probe.Config{}, func(o policy.Observation) {
		if result = nil; o.Outcome != policy.Success {
			result = errors.New(o.Reason)
		}
		stop()
	}, slog.New(slog.DiscardHandler), nil)
	target := *m.Ready
	if problems := append(target.Problems(), target.FileProblems()...); len(problems) > 0 { // the prober would never report
		return problems[0]
	}
	target.ID, target.Jitter = "ready", 0
	prober.Set([]probe.Target{target})
	if err := prober.Run(running); err != nil {
		return err
	}
	return result
}

// Exports returns the folder with the sockets from which machines read their recovery points.
func (c Config) Exports() string { return filepath.Join(c.Folder, "exports") }
