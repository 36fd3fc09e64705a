package replication

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"time"

	"github.com/scloudstack/pharos/machine"
	"github.com/scloudstack/pharos/recovery"
)

// machineMethod stores a virtual machine as recovery points.
type machineMethod struct{ pointMethod }

// MachineState is the part of a PointState that only machines have.
type MachineState struct {
	// Host is the last node that was found to have the machine.
	Host string `json:"host,omitempty"`
	// Unlocated reports that the last run found no such node.
	Unlocated bool `json:"unlocated,omitempty"`
	// Missed is the size of the changes that the last full run found outside of the bitmaps, and MissedAt its time.
	Missed   int64     `json:"missed_bytes,omitempty"`
	MissedAt time.Time `json:"missed_at,omitzero"`
}

// ScratchFolder returns the machine.Source.Folder of this node.
func (c Config) ScratchFolder() string { return filepath.Join(c.Folder, "scratch") }

func (m machineMethod) source(j *job) machine.Source {
	return machine.Source{
		URI: m.Machine().Hypervisors[j.cfg.Node], Name: m.Machine().Name, SkipDisks: m.Machine().SkipDisks,
		Series: m.Name + "." + j.target.Name, Folder: j.cfg.ScratchFolder(), Log: j.log,
	}
}

func (m machineMethod) own(ctx context.Context, j *job, home target) bool {
	defer start(ctx, j.watchHost)()
	return m.pointMethod.own(ctx, j, home)
}

func (m machineMethod) run(ctx context.Context, j *job, r request, p *Progress) result {
	var err error
	if m.pointMethod, err = m.atSource(ctx, j, r); err != nil {
		return result{err: err, update: func(*State) {}}
	}
	if err := j.awaitHost(ctx); err != nil {
		return result{err: err, update: func(s *State) { s.Machine.Unlocated = true }}
	}
	j.report(func(s *State) { s.Machine.Host, s.Machine.Unlocated = j.cfg.Node, false })
	for {
		if restoring, _ := m.source(j).Restoring(ctx); !restoring || sleep(ctx, surveyInterval) != nil { // the backup reports errors
			break
		}
	}
	return m.makeDatedPoint(ctx, &pointRun{request: r, job: j, progress: p}, m)
}

// backup makes a recovery point of the machine, between the commands for snapshots.
func (m machineMethod) backup(ctx context.Context, r *pointRun) (point recovery.Point, err error) {
	points, err := r.points.Points(ctx)
	if err = cmp.Or(err, r.awaitNewSecond(ctx)); err != nil {
		return point, err
	}
	var latest recovery.Point
	var base machine.Base
	if i := recovery.Latest(points); i >= 0 && points[i].Machine != nil {
		latest = points[i]
		base = machine.Base{Checkpoint: latest.Machine.Checkpoint, Images: latest.Machine.Images}
	}
	err = m.Points.withSnapshot(ctx, snapshotMark(r.job.cfg.Folder, m.Name), func() error {
		err := m.source(r.job).Read(ctx, base, func(ctx context.Context, s *machine.Snapshot) (err error) {
			from := recovery.MachineSource(describeSnapshot(s, latest))
			now, _ := r.points.Options().Clock.Now()
			from.Time = now.Add(-time.Since(s.Time))
			from.Finish = func(ctx context.Context) error {
				return cmp.Or(s.Confirm(), r.job.confirmDirection(ctx, r.direction, r.home))
			}
			point, err = r.store(ctx, from)
			return err
		})
		if err != nil && !errors.Is(err, context.Canceled) {
			err = fmt.Errorf("machine %s: %w", m.Machine().Name, err)
		}
		return err
	})
	if point.Machine != nil && r.full && err == nil {
		r.noteMissed(point)
	}
	return point, err
}

// noteMissed keeps the result of a comparison until that of a later full run.
func (r *pointRun) noteMissed(p recovery.Point) {
	r.job.report(func(s *State) {
		if missed := p.Machine.Missed(); missed > 0 {
			s.Machine.Missed, s.Machine.MissedAt = missed, p.Time
		} else if s.Machine.MissedAt.Before(r.remainder.Started) { // a full run reads again if its verification fails
			s.Machine.Missed, s.Machine.MissedAt = 0, time.Time{}
		}
	})
}

func describeSnapshot(s *machine.Snapshot, base recovery.Point) recovery.Machine {
	state := recovery.MachineState{
		Checkpoint: s.Base.Checkpoint, Images: s.Base.Images, Consistency: recovery.ShutOff,
		Frozen: s.Freeze.Took, Cause: recovery.Reason(s.Freeze.Cause), AgentError: s.Freeze.Error,
	}
	if state.Cause != "" {
		state.Consistency = recovery.CrashConsistent
	} else if state.Frozen > 0 {
		state.Consistency = recovery.Frozen
	}
	m := recovery.Machine{Definition: s.Definition, Variables: s.Variables, Base: base, State: state}
	for _, d := range s.Disks {
		disk := recovery.Disk{Name: d.Device, Reader: d.Client, Reason: recovery.Reason(d.Reason)}
		if d.Reason == "" {
			disk.Changed = d.Dirty
		}
		m.Disks = append(m.Disks, disk)
	}
	return m
}
