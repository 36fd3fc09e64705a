package drill

import (
	"cmp"
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/scloudstack/pharos/drill/sandbox"
	"github.com/scloudstack/pharos/plan"
	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/replication"
	"github.com/scloudstack/pharos/replication/meter"
	"github.com/scloudstack/pharos/replication/objects"
	"github.com/scloudstack/pharos/safeguard/supervise"
)

// sync restores all data. The node has written its last file before the sandbox executes anything,
// which could replace a folder by a link to production data.
func (x *execution) sync(ctx context.Context) (string, error) {
	data := make([]plan.DrillData, len(x.restores))
	x.assignCables()
	err := x.eachRestore(ctx, data, func(ctx context.Context, i int, r *restore) error {
		got, err := x.fetch(ctx, r)
		data[i].Until, data[i].Size, data[i].Warnings = cmp.Or(got.LastCommit, r.choice.Until), got.Size, got.Warnings
		return err
	}, (*restore).restored)
	if err != nil {
		return "", err
	}
	x.omitForMachines()
	copies, err := x.readCopies(ctx)
	if err != nil {
		return "", err
	}
	err = x.eachRestore(ctx, data, func(ctx context.Context, i int, r *restore) (err error) {
		var more []string
		if r.database != nil {
			err = x.box.Call(ctx, callReplay, x.server(r), &more)
		}
		data[i].Warnings = append(data[i].Warnings, more...)
		return err
	}, func(*restore) string { return "its server applies the log" })
	if err != nil {
		return "", err
	}
	x.run.Drill.Restore = time.Since(lastStep(x.run).Started) - x.uncounted
	return strings.Join(append(x.describe(data), copies...), "; "), nil
}

// showEvery is the time between two records with the progress of the restores.
const showEvery = 10 * time.Second

// eachRestore calls work for several restores at the same time, and adds its duration to their data. Meanwhile, the evidence
// of the step has the texts of those that are running.
func (x *execution) eachRestore(ctx context.Context, data []plan.DrillData, work func(context.Context, int, *restore) error, text func(*restore) string) error {
	running := make([]atomic.Bool, len(x.restores))
	return x.showing(ctx, func() error {
		all, ctx := supervise.WithContext(ctx)
		all.SetLimit(replication.MaxRestores)
		for i, r := range x.restores {
			all.Go(func() error {
				r.progress.Started = time.Now()
				running[i].Store(true)
				defer running[i].Store(false)
				if err := work(ctx, i, r); err != nil {
					return fmt.Errorf("%s: %w", r.dataset.Name, err)
				}
				data[i].Took += time.Since(r.progress.Started)
				return nil
			})
		}
		return all.Wait()
	}, func() (texts []string) {
		for i, r := range x.restores {
			if running[i].Load() && r.guest == nil {
				texts = append(texts, r.dataset.Name+": "+text(r))
			}
		}
		return texts
	})
}

// showing calls work, which must not use the record. Meanwhile it stores texts as the evidence of the current step.
func (x *execution) showing(ctx context.Context, work func() error, texts func() []string) error {
	ended := make(chan error, 1)
	supervise.Go(ctx, work, func(err error) { ended <- err })
	for {
		select {
		case err := <-ended:
			return err
		case <-time.After(showEvery):
		}
		if s, now := &x.run.Steps[len(x.run.Steps)-1], printable(strings.Join(texts(), "; ")); s.Evidence != now {
			s.Evidence = now
			_ = x.save(ctx) // the next step needs a record too
		}
	}
}

func (r *restore) restored() string { return r.progress.Total(time.Now()).Text("restored") }

func (x *execution) path(dataset string) string { return filepath.Join(x.box.Dir(), dataset) }

func (x *execution) fetch(ctx context.Context, r *restore) (got replication.Prepared, err error) {
	if r.guest != nil {
		return x.prepareMachine(ctx, r)
	}
	err = whileProgressing(ctx, &r.progress, x.plan.Timeout, func(ctx context.Context) (err error) {
		got, err = r.dataset.Fetch(ctx, r.choice, x.path(r.dataset.Name), &r.progress)
		return err
	})
	if err != nil {
		return got, err
	}
	return got, sandbox.Adopt(x.path(r.dataset.Name))
}

// whileProgressing calls work, and ends its context if p stays the same for a time.
func whileProgressing(ctx context.Context, p *meter.Progress, limit time.Duration, work func(context.Context) error) error {
	ctx, cancel := supervise.WithStallLimit(ctx, limit)
	var watching supervise.WaitGroup
	defer watching.Wait()
	defer cancel()
	watching.Go(ctx, func() {
		for last := int64(0); supervise.Sleep(ctx, limit/10); {
			if done := p.DoneBytes.Load() + p.DoneObjects.Load() + p.Objects.Load(); done != last {
				last = done
				supervise.Progressed(ctx)
			}
		}
	})
	err := work(ctx)
	if stall, is := context.Cause(ctx).(supervise.StallError); is && err != nil {
		return fmt.Errorf("no progress within the timeout of the plan (%s)", words.Exact(stall.Limit))
	} else if err != nil {
		return cmp.Or(context.Cause(ctx), err)
	}
	return nil
}

// describe completes the record of the restored data, and returns its evidence.
func (x *execution) describe(data []plan.DrillData) (evidence []string) {
	const maxWarnings = 4 // an entry has at most 64 KiB
	d := x.run.Drill
	var parts []string
	for i, r := range x.restores {
		data[i].Dataset, data[i].Store = r.dataset.Name, r.choice.Store
		name, relation := r.dataset.Name, "of"
		if r.database != nil {
			name, relation, data[i].Database = r.database.Name, "up to", r.database.Name
		}
		size := words.Bytes(float64(data[i].Size))
		if r.guest != nil {
			size += ", read on demand"
		}
		parts = append(parts, fmt.Sprintf("%s %s %s (%s from %s)", name, relation, data[i].Until.UTC().Format(time.DateTime+" MST"), size, r.choice.Store))
		data[i].Age, data[i].Goal = max(0, cmp.Or(d.Time, x.run.Started).Sub(r.choice.Until)), r.dataset.RPO
		d.DataAge = max(d.DataAge, data[i].Age)
		warnings := slices.DeleteFunc(slices.Insert(data[i].Warnings, 0, r.choice.Warning), func(w string) bool { return w == "" })
		warnings = words.Each(warnings, func(w string) string { return fmt.Sprintf("%.300s", printable(w)) })
		if len(warnings) > maxWarnings {
			x.log.Warn("restored with warnings", "dataset", r.dataset.Name, "warnings", strings.Join(warnings, "; "))
		}
		data[i].Warnings = replication.FirstWarnings(warnings, maxWarnings)
	}
	d.Data = data
	if len(parts) > 0 {
		evidence = []string{"restored: " + strings.Join(parts, ", ")}
	} else if len(x.plan.Copies) == 0 {
		evidence = []string{"the plan has no data to restore"}
	}
	return evidence
}

// readCopies compares the copies of objects at the target with their checksums, and keeps them for the
// applications if there is room. A real run finds them in place, so the time does not count.
func (x *execution) readCopies(ctx context.Context) (evidence []string, err error) {
	defer func(began time.Time) { x.uncounted += time.Since(began) }(time.Now())
	for _, name := range x.plan.Copies {
		var read objects.ReadResult
		progress := &meter.Progress{Started: time.Now()}
		d, err := x.cluster.Dataset(name)
		if err == nil {
			err = x.showing(ctx, func() error {
				return whileProgressing(ctx, progress, x.plan.Timeout, func(ctx context.Context) (err error) {
					read, err = d.ReadCopy(ctx, string(x.plan.To), x.path(name), freeSpace(x.box.Dir())/2, progress)
					return err
				})
			}, func() []string { return []string{name + ": " + progress.Amount(time.Now()).Text("read")} })
		}
		if err != nil {
			return nil, fmt.Errorf("%s: %w", name, err)
		}
		evidence = append(evidence, name+": "+readText(read))
		x.omitIf(true, "the age and completeness of %s", name)
		x.omitIf(read.Unverified > 0, "the contents of %s of %s (%s)", words.Count(int(read.Unverified), "object"), name, read.Reason)
		x.omitIf(read.Unwritten > 0, "the use of %s of %s (no room, or no valid file name)", words.Count(int(read.Unwritten), "object"), name)
		x.omitIf(x.run.Drill.Earlier(), "the earlier state of %s (copies of objects have only their latest state)", name)
	}
	return evidence, nil
}

// omitIf adds to the things that were not rehearsed.
func (x *execution) omitIf(omitted bool, format string, args ...any) {
	if omitted {
		x.run.Drill.NotRehearsed = append(x.run.Drill.NotRehearsed, fmt.Sprintf(format, args...))
	}
}

func freeSpace(dir string) int64 {
	var disk unix.Statfs_t
	_ = unix.Statfs(dir, &disk) // then there is no room
	return int64(disk.Bavail) * int64(disk.Bsize)
}

// readText describes a copy that was read without an error, so that no object is known to be damaged.
func readText(read objects.ReadResult) string {
	text := fmt.Sprintf("%d of %s match their checksums", read.Objects-read.Unverified, words.Count(int(read.Objects), "object"))
	if read.Unverified > 0 {
		text += fmt.Sprintf(", and %d can't be checked (%s)", read.Unverified, read.Reason)
	}
	return text
}
