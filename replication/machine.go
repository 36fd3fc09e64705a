package replication

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/scloudstack/pharos/backup"
	"github.com/scloudstack/pharos/machine"
	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/replication/meter"
	"github.com/scloudstack/pharos/safeguard/supervise"
)

// machineMethod stores a virtual machine as recovery points.
type machineMethod struct{ pointMethod }

// MachineState is the part of a PointState that only machines have.
type MachineState struct {
	// Host is the last node that was found to have the machine.
	Host string `json:"host,omitempty"`
	// Left reports that the machine was seen to leave Host, and was not found since. Its definition there has old disks.
	Left bool `json:"left,omitempty"`
	// Gone is the time since which no hypervisor has the machine; zero if one has it.
	Gone time.Time `json:"gone,omitzero"`
	// Consistency is that of the latest recovery point.
	Consistency backup.Consistency `json:"consistency,omitempty"`
	// Missed is the size of the changes that the last full run found outside of the bitmaps, and MissedAt its time.
	Missed   int64     `json:"missed_bytes,omitempty"`
	MissedAt time.Time `json:"missed_at,omitzero"`
}

// CrashConsistent reports whether the file systems in the latest recovery point were neither frozen nor unmounted.
func (s MachineState) CrashConsistent() bool { return s.Consistency == backup.CrashConsistent }

// ScratchFolder returns the machine.Source.Folder of this node.
func (c Config) ScratchFolder() string { return filepath.Join(c.Folder, "scratch") }

func (d Dataset) series(target Location) string { return d.Name + "." + target.Name }

// HasSeries reports whether a machine.Source.Series is that of a configured dataset and target.
func (c Config) HasSeries(series string) bool {
	d, err := c.Find(series[:max(0, strings.LastIndexByte(series, '.'))])
	if m := d.Machine(); m != nil && m.Pattern != "" { // Find also knows former members
		pattern, _ := c.Find(m.Pattern)
		if pattern.IsPattern() && len(c.members(pattern, []string{m.Name})) == 0 {
			return false
		}
	}
	return err == nil && slices.Contains(words.Each(d.Targets, d.series), series)
}

func (m machineMethod) source(j *job) machine.Source {
	return machine.Source{
		URI: m.Machine().Hypervisors[j.cfg.Node], Name: m.Machine().Name, SkipDisks: m.Machine().SkipDisks,
		NoCheckpoints: m.Machine().NoCheckpoints, Series: m.series(j.target), Folder: j.cfg.ScratchFolder(), Log: j.log,
		Queued: func() { j.awaits("the backup to another target") },
	}
}

func (m machineMethod) own(ctx context.Context, j *job, home target) bool {
	defer start(ctx, j.watchHost)()
	return m.pointMethod.own(ctx, j, home)
}

func (m machineMethod) run(ctx context.Context, j *job, r request, p *meter.Progress) result {
	var err error
	m.pointMethod, err = m.atSource(ctx, j, r)
	if err != nil {
		return result{err: err, update: func(*State) {}}
	}
	if err := j.checkCurrent(); err != nil {
		return result{err: err, update: func(*State) {}}
	}
	if err := j.awaitHost(ctx); err != nil {
		if _, w := j.findHost(); w.gone() && ctx.Err() == nil {
			err = goneMachine{m}.tidy(ctx, &pointRun{request: r, job: j, progress: p}, err)
		}
		return result{err: err, update: func(s *State) { s.Unlocated = true }}
	}
	j.report(func(s *State) {
		s.Machine.Host, s.Machine.Left, s.Machine.Gone = j.cfg.Node, false, time.Time{}
		s.Unlocated = false
	})
	defer j.awaits("")
	run := &pointRun{request: r, job: j, progress: p}
	run.waitWhile(ctx, m.source(j).Restoring, "the copy of the machine's disks")
	return m.makeDatedPoint(ctx, run, m)
}

// waitWhile waits until a condition is false or ctx ends. During the wait, it sets State.Awaits to reason.
func (r *pointRun) waitWhile(ctx context.Context, condition func(context.Context) (bool, error), reason string) {
	began := time.Now()
	for ok := true; ok; ok = supervise.Sleep(ctx, surveyInterval) {
		if holds, _ := condition(ctx); !holds { // the backup reports errors
			break
		}
		r.job.awaits(reason)
	}
	r.job.awaits("")
	r.waited += time.Since(began)
}

// awaitAgent lets a guest that boots start its agent before the backup job. Its only error is that of ctx.
func (m machineMethod) awaitAgent(ctx context.Context, r *pointRun, latest backup.Point) error {
	if latest.Machine != nil && latest.Machine.Cause == backup.Reason(machine.NoAgent) { // many guests have only the channel
		return nil
	}
	limited, cancel := context.WithTimeout(ctx, machine.AgentStartTime)
	defer cancel()
	r.waitWhile(limited, m.source(r.job).LacksAgent, "the guest agent")
	return ctx.Err()
}

// awaits sets State.Awaits.
func (j *job) awaits(what string) {
	if j.status().Awaits != what {
		j.report(func(s *State) { s.Awaits = what })
	}
}

// backup makes a recovery point of the machine, between the commands for snapshots.
func (m machineMethod) backup(ctx context.Context, r *pointRun) (point backup.Point, err error) {
	points, err := r.points.Points(ctx)
	if err = cmp.Or(err, r.awaitNewSecond(ctx)); err != nil {
		return point, err
	}
	var latest backup.Point
	var base machine.Base
	if i := backup.Latest(points); i >= 0 && points[i].Machine != nil {
		latest = points[i]
		base = machine.Base{Checkpoint: latest.Machine.Checkpoint, Images: latest.Machine.Images}
		r.noteMachine(latest) // the node may have been killed just after it was stored
	}
	if err = m.awaitAgent(ctx, r, latest); err != nil { // before the command pre, which may hold up an application
		return point, err
	}
	err = m.Points.withSnapshot(ctx, snapshotMark(r.job.cfg.Folder, m.Name), func() error {
		err := m.source(r.job).Read(ctx, base, func(ctx context.Context, s *machine.Snapshot) (err error) {
			r.job.awaits("")
			from := backup.MachineSource(describeSnapshot(s, latest))
			now, _ := r.points.Options().Clock.Now()
			from.Time = now.Add(-time.Since(s.Time))
			from.Finish = func(ctx context.Context) error {
				return cmp.Or(s.Confirm(), r.job.checkCurrent(), r.job.confirmDirection(ctx, r.direction, r.home))
			}
			if point, err = r.store(ctx, from); err == nil {
				r.noteMachine(point)
			}
			return err
		})
		if err != nil && !errors.Is(err, context.Canceled) {
			err = fmt.Errorf("machine %s: %w", m.Machine().Name, err)
		}
		return err
	})
	return point, err
}

// noteMachine puts the latest recovery point into the state. The difference that a full run has found stays until a later
// one has compared the disks, and found none.
func (r *pointRun) noteMachine(p backup.Point) {
	compared := slices.ContainsFunc(p.Machine.Disks, func(d backup.DiskNote) bool { return d.Reason == backup.FullRun })
	r.job.report(func(s *State) {
		s.Machine.Consistency = p.Machine.Consistency
		if missed := p.Machine.Missed(); missed > 0 {
			s.Machine.Missed, s.Machine.MissedAt = missed, p.Time
		} else if compared && s.Machine.MissedAt.Before(r.remainder.Started) { // a full run reads again if its verification fails
			s.Machine.Missed, s.Machine.MissedAt = 0, time.Time{}
		}
	})
}

func describeSnapshot(s *machine.Snapshot, base backup.Point) backup.Machine {
	state := backup.MachineState{
		Checkpoint: s.Base.Checkpoint, Images: s.Base.Images, Consistency: backup.ShutOff,
		Frozen: s.Freeze.Took, Cause: backup.Reason(s.Freeze.Cause), AgentError: s.Freeze.Error,
	}
	if state.Cause != "" {
		state.Consistency = backup.CrashConsistent
	} else if state.Frozen > 0 {
		state.Consistency = backup.Frozen
	}
	m := backup.Machine{Definition: s.Definition, Variables: s.Variables, Base: base, State: state}
	for _, d := range s.Disks {
		disk := backup.Disk{Name: d.Device, Reader: d.Client, Reason: backup.Reason(d.Reason)}
		if base.Machine == nil {
			disk.Reason = backup.NewDisk
		} else if d.Reason == "" {
			disk.Changed = d.Dirty
		}
		m.Disks = append(m.Disks, disk)
	}
	return m
}
