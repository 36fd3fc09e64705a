package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/spf13/cobra"

	"github.com/scloudstack/pharos/backup"
	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/plan"
	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/replication"
	"github.com/scloudstack/pharos/replication/meter"
	"github.com/scloudstack/pharos/replication/objects"
	"github.com/scloudstack/pharos/safeguard/supervise"
)

const longRestore = `Restore the latest backup of a dataset, or its state at the time --at. A database
can return to any second that 'pharos backup list' shows.

Without --to, the backup replaces the live data. The command names that data and
the loss, and asks first. It starts a run, for which the fences and approvals of
the plans apply. The former data is kept beside the restored data. The dataset
needs a place (datasets.NAME.restore), and you need the role approve. --plan
restores all datasets of a plan or a group together, at its target, which can be
another metro. It needs --reason.

With --to, the command writes only there, and needs no running node. Repeat an
interrupted restore to continue it. --prefix selects one file or folder. A
database becomes a new data directory, and a machine a definition with raw disks.

Exit codes: 0 restored · 1 failed or not confirmed · 3 some entries were kept or
not restored exactly, the log of a database is incomplete, or a step was skipped.`

func (a *app) restoreCmd() *cobra.Command {
	var path, at, base, clone string
	var asOf asOfFlag
	run := runFlags{Kind: plan.Failover}
	r := replication.RestoreRequest{SkipDamaged: a.warnOfDamage, Selected: a.warnOfPoint}
	cmd := &cobra.Command{
		Use:   "restore {DATASET | --plan PLAN} [--at TIME] [--to DIR|STORE/FOLDER]",
		Short: "Restore files, a database or a machine, in place or to another folder",
		Long:  longRestore,
		Example: `  pharos restore shopdb --at 14:05                     # return a database to a time
  pharos restore documents --prefix letters/offer.odt --to /tmp/offer   # one file
  pharos restore shopdb --at "2 hours ago" --to /var/lib/restored
  pharos restore photos --from cloud --to city-b/photos/
  pharos restore web-1 --at "2026-12-17 16:00" --define web-1-old
  pharos restore stock --at "2026-12-17 16:00" --dsn-file new.dsn`,
		Args: func(cmd *cobra.Command, args []string) error {
			if cmd.Flags().Changed("plan") {
				return requireArgs()(cmd, args)
			}
			return requireArgs("DATASET")(cmd, args)
		},
		RunE: func(cmd *cobra.Command, args []string) (err error) {
			r.At, err = parseState(cmd, at)
			if err != nil {
				return err
			}
			r.Base, err = parseTime("base", base, time.Now())
			if err != nil {
				return err
			}
			versions, err := asOf.time()
			if err != nil {
				return err
			}
			inPlace, err := restoresInPlace(cmd)
			if err != nil {
				return err
			}
			if inPlace {
				run.Dataset, run.At, run.AsOf = strings.Join(args, ""), r.At, versions
				return a.restoreInPlace(cmd.Context(), run)
			}
			if err := checkSameDay(at, r.At, time.Now()); err != nil {
				return err
			}
			cfg, err := a.replicationConfig(cmd.Context(), path)
			if err != nil {
				return err
			}
			d, err := datasetOrDatabase(cfg, args[0])
			if err != nil {
				return err
			}
			r.Stores = cfg.Stores
			if clone != "" {
				return a.clone(cmd.Context(), cfg, d.AsOf(versions), clone, r.At)
			}
			return a.restore(cmd.Context(), d.AsOf(versions), r)
		},
	}
	run.add(cmd)
	cmd.Flags().StringVar(&run.Plan, "plan", "", "restore all datasets of this `plan`, instead of DATASET")
	cmd.Flags().StringArrayVar(&run.breakGlass, "break-glass", nil, breakGlassRules)
	configFlag(cmd, &path)
	asOf.add(cmd, asOfUsage)
	cmd.Flags().StringVar(&r.To, "to", "", "`destination`: a directory, or STORE/FOLDER")
	cmd.Flags().StringVar(&r.DSNFile, "dsn-file", "", "`file` with the address and credentials of an empty MariaDB server")
	cmd.Flags().StringVar(&r.From, "from", "", "the `store` to read (default: the first target)")
	cmd.Flags().StringVar(&r.Prefix, "prefix", "", "only the file or folder at this `path`; for objects, the beginning of their keys")
	cmd.Flags().StringVar(&at, "at", "", atUsage)
	cmd.Flags().StringVar(&base, "base", "", "restore a database from its last base backup until this `time`, if a later one is damaged")
	cmd.Flags().BoolVar(&r.Overwrite, "overwrite", false, "replace files and objects that differ, owners and modes, or the content of a block device")
	cmd.Flags().StringVar(&clone, "define", "", "define a copy of a machine with this `name`, instead of --to")
	for _, flag := range []string{"to", "dsn-file", "from", "prefix", "base", "overwrite"} {
		cmd.MarkFlagsMutuallyExclusive("define", flag)
	}
	return cmd
}

// restoresInPlace reports whether the flags name no destination. It rejects flags of the other form: a
// forgotten --to must not replace a whole dataset instead of copying one file.
func restoresInPlace(cmd *cobra.Command) (bool, error) {
	first := func(flags ...string) string {
		return append(slices.DeleteFunc(flags, func(f string) bool { return !cmd.Flags().Changed(f) }), "")[0]
	}
	destination, ofCopy, ofRun := first("to", "dsn-file", "define"), first("prefix", "from", "base", "overwrite", "config"), first("plan", "dry-run", "reason", "break-glass")
	switch {
	case destination == "" && ofCopy != "":
		return false, usagef("--to is missing: --%s needs a directory, or a store and a folder", ofCopy)
	case destination != "" && ofRun != "":
		return false, usagef("found --%s and --%s, which is only for a restore in place: leave one of them out", destination, ofRun)
	}
	return destination == "", nil
}

// restoreInPlace starts the run that replaces the live data of a dataset. The run names the time in UTC, and asks.
func (a *app) restoreInPlace(ctx context.Context, f runFlags) error {
	if f.Dataset != "" {
		f.Reason = cmp.Or(f.Reason, "restore of "+f.Dataset)
	} else if err := a.callNode(ctx, func(ctx context.Context, c *api.Client) error { return a.warnOfMoves(ctx, c, f.Request) }); err != nil {
		return err
	}
	if _, offset := f.At.Local().Zone(); offset != 0 && !f.At.IsZero() {
		a.errPage().linef("%s UTC is %s in your time zone.", backup.FormatTime(f.At), f.At.Local().Format(time.DateTime+" MST"))
	}
	return a.startRun(ctx, f)
}

// warnOfMoves names the plans of a request that do not restore in place. Without a time, that is an error: the run would
// be an ordinary failover.
func (a *app) warnOfMoves(ctx context.Context, c *api.Client, q plan.Request) error {
	all, err := c.Plans(ctx)
	for _, p := range all.Plans {
		switch {
		case p.Name != q.Plan && p.Group != q.Plan, p.InPlace():
		case q.At.IsZero() && q.AsOf.IsZero():
			return usagef("plan %s moves its services to %s: add --at, or see pharos failover %s --dry-run", p.Name, p.To, q.Plan)
		default:
			a.errPage().linef("Warning: plan %s restores at %s, so %s will run there.", p.Name, p.To, plan.NameServices(p.Services))
		}
	}
	return err
}

// clone defines a copy of a machine, and shows the progress and the result.
func (a *app) clone(ctx context.Context, cfg replication.Config, d replication.Dataset, name string, at time.Time) error {
	bar, stop := a.startRestoreBar(ctx)
	result, err := cfg.Clone(ctx, d, name, at, bar.progress)
	stop()
	if err != nil {
		return err
	}
	return a.printResult(result, func(p *page) {
		p.linef("Defined %s from the recovery point %s of %s. It is shut off, and its links are down.", name, backup.FormatTime(result.Point), d.Name)
		for _, w := range result.Warnings {
			p.linef("Warning: %s.", w)
		}
		p.linef("Next: virsh start %s", name)
	})
}

// startRestoreBar draws a bar until stop is called.
func (a *app) startRestoreBar(ctx context.Context) (_ *restoreBar, stop func()) {
	bar := &restoreBar{progressBar: a.progressBar(), progress: &meter.Progress{Started: time.Now()}}
	drawing, cancel := context.WithCancel(ctx)
	var drawn sync.WaitGroup
	drawn.Go(func() {
		for ; drawing.Err() == nil; supervise.Sleep(drawing, 200*time.Millisecond) {
			bar.draw(time.Now())
		}
		bar.end()
	})
	return bar, func() {
		cancel()
		drawn.Wait()
	}
}

// restore restores a dataset, and shows the progress and the result.
func (a *app) restore(ctx context.Context, d replication.Dataset, r replication.RestoreRequest) error {
	bar, stop := a.startRestoreBar(ctx)
	result, err := d.Restore(ctx, r, bar.progress)
	stop()
	if h := result.Hidden; h != nil {
		a.errPage().linef("Warning: %s, so this restore may lack data.\nFor the versions before that, use --as-of %q", h, h.AsOf().Format(time.DateTime))
	}
	switch {
	case errors.Is(err, context.Canceled):
		return errors.New("the restore was interrupted, and is not complete: start the command again")
	case err != nil:
		return restoreError(err, d, r)
	case result.Objects != nil:
		return a.restoredObjects(result.Objects)
	case result.Files != nil:
		return a.restoredFiles(result.Files, r.To)
	}
	bar.finish(time.Now())
	return a.restoredDatabase(result.Database, d.Points.Database.Engine.Title)
}

// warnOfPoint prints the reasons why the files of a recovery point may not work.
func (a *app) warnOfPoint(p backup.Point, earlier []backup.Point) {
	if p.Damage != "" {
		a.errPage().linef("Warning: %s.", safe(p.DamageText()))
	}
	if c := p.Suspect; c != nil {
		a.errPage().linef("Warning: recovery point %s is suspect: %s.\nFor the last good one, use --at %q",
			backup.FormatTime(p.ShownTime()), replication.ChangeText(c), c.Good.UTC().Format(time.DateTime))
	}
	if !p.Consistent() {
		advice := "There is no consistent recovery point before it."
		if i := slices.IndexFunc(earlier, backup.Point.Consistent); i >= 0 {
			advice = fmt.Sprintf("For the last consistent one before it, use --at %q", backup.FormatTime(earlier[i].ShownTime()))
		}
		a.errPage().linef("Warning: recovery point %s is inconsistent: %s.\n%s",
			backup.FormatTime(p.ShownTime()), safe(p.Inconsistency("during the backup")), advice)
	}
	if p.Machine != nil && p.Machine.Consistency == backup.CrashConsistent {
		a.errPage().linef("Warning: recovery point %s is crash-consistent: its disks are as after a power failure.", backup.FormatTime(p.ShownTime()))
	}
	if p.Inexact != "" {
		a.errPage().linef("Warning: the base backup of %s may not be exact: %s.", backup.FormatTime(p.ShownTime()), safe(p.Inexact))
	}
	if text := replication.EncryptionWarning(p); text != "" {
		a.errPage().linef("Warning: %s.", safe(text))
	}
	if text := p.SubvolumeText(); text != "" {
		a.errPage().linef("Warning: %s.", safe(text))
	}
	for _, d := range p.Dependencies {
		a.errPage().linef("Warning: the image %s needs %q, which is not in this recovery point.", safe(d.Image), d.Needs)
	}
}

// restoreError adds the flag or the next step to the error of a restore.
func restoreError(err error, d replication.Dataset, r replication.RestoreRequest) error {
	if errors.Is(err, backup.ErrDevice) {
		err = fmt.Errorf("%w: add --overwrite to replace its content", err)
	}
	var damaged *replication.DamagedBaseError
	switch {
	case errors.Is(err, replication.ErrNoObjects):
		return usagef("dataset %s is a database, which is restored completely: it has no files for ls or --prefix", d.Name)
	case errors.Is(err, backup.ErrNoEntry):
		return fmt.Errorf("%w: see 'pharos backup ls %s'", err, d.Name)
	case errors.Is(err, replication.ErrNoPoints):
		return usagef("--at is for recovery points: dataset %s has none", d.Name)
	case errors.Is(err, replication.ErrNoDatabase):
		return usagef("dataset %s is not a database: remove --base", d.Name)
	case errors.Is(err, replication.ErrTwoDestinations):
		return usagef("found --to and --dsn-file, expected one of them")
	case errors.Is(err, replication.ErrNeedsDirectory):
		return fmt.Errorf("%w: use --to instead of --dsn-file", err)
	case errors.Is(err, replication.ErrToServer):
		return usagef("dataset %s is not restored to a database server: remove --dsn-file", d.Name)
	case errors.Is(err, replication.ErrNoDestination):
		return usagef("--to is missing: expected a directory, or a store and a folder")
	case errors.Is(err, replication.ErrToStore):
		store, _, _ := strings.Cut(r.To, "/")
		return usagef("--to: found the store %s, expected a directory, file or block device, such as ./%s", store, r.To)
	case errors.Is(err, replication.ErrEmptyCopy):
		return fmt.Errorf("%w: see 'pharos replication status %s' for other stores, and name one with --from", err, d.Name)
	case errors.As(err, &damaged):
		return fmt.Errorf("%w\nTo restore from the base backup before it, start the command again with an empty destination and --base %q", err, backup.FormatTime(damaged.Earlier))
	case errors.As(err, new(*replication.IncompleteError)):
		return fmt.Errorf("%w\nStart the command again to continue", err)
	}
	return withAsOfHint(err)
}

func (a *app) restoredObjects(result *objects.Restored) error {
	err := a.printResult(result, func(p *page) {
		p.linef("Restored %s to %s; %d %s there already.", amount(int64(result.Copied), result.Bytes), result.To, result.Present,
			words.Plural(int(result.Present), "was", "were"))
		if result.Failed != nil {
			for _, key := range slices.Sorted(maps.Keys(result.Failed.First)) {
				p.linef("Not restored: %q: %s", key, result.Failed.First[key])
			}
		}
	})
	conflicts := conflictError(result.Conflicts, "object", result.First)
	if err != nil || result.Failed == nil {
		return cmp.Or(err, conflicts)
	}
	text := words.Count(result.Failed.Count, "object") + " could not be restored: fix the cause and start the command again"
	if conflicts != nil {
		text += "; " + conflicts.Error()
	}
	return &partialError{text}
}

func (a *app) restoredFiles(result *replication.RestoredFiles, to string) error {
	name := backup.FormatTime(result.Point)
	err := a.printResult(result, func(p *page) {
		p.linef("Restored %s of the recovery point %s to %s; %d %s there already.", words.Count(int(result.Files), "file"), name, to, result.Present,
			words.Plural(int(result.Present), "was", "were"))
		if result.Machine != nil {
			p.linef("The disks are sparse raw images. %s still names the disks of the source: see docs/machines.md before you start it.", backup.DefinitionFile)
		}
		if text := result.Excluded.Text("The folder"); text != "" {
			p.linef("%s.", safe(text))
		}
		for _, text := range result.Unmapped {
			p.linef("Warning: %s.", safe(text))
		}
	})
	failures := func(all []backup.Failure) []string {
		return words.Each(all, func(f backup.Failure) string { return f.Path + ": " + f.Error })
	}
	problems := slices.Concat(
		entryList("Damaged at the target", "The readable parts of a file have the ending "+backup.Partial+". Try an earlier recovery point or another target.", result.Damaged),
		entryList("Not restored", "", failures(result.Failed)),
		entryList("Restored without some attributes", "Restore as root, to a file system that has extended attributes.", failures(result.Inexact)),
		entryList("Kept, because they differ in content, owner or rights, or can't be read", "Add --overwrite to replace them.", result.Conflicts))
	if err != nil || len(problems) == 0 {
		return err
	}
	a.errPage().linef("%s", safeText(strings.Join(problems, "\n"))) // the text of an error has one line
	return &partialError{"the restore is not complete"}
}

// entryList returns the lines about some entries of a restore, or nil if there are none.
func entryList(title, advice string, entries []string) []string {
	const most = 20
	if len(entries) == 0 {
		return nil
	}
	lines := []string{strings.TrimSpace(fmt.Sprintf("%s (%d). %s", title, len(entries), advice))}
	for _, e := range entries[:min(len(entries), most)] {
		lines = append(lines, "  "+string(safe(e)))
	}
	if len(entries) > most {
		lines = append(lines, "  … -o json lists all")
	}
	return lines
}

// conflictError returns the error of a restore that kept n objects or files, or nil if n is 0.
func conflictError(n int, noun string, first []string) error {
	if n == 0 {
		return nil
	}
	return &partialError{fmt.Sprintf("kept %s with another content: %s; add --overwrite to replace them", words.Count(n, noun), strings.Join(first, ", "))}
}

func (a *app) restoredDatabase(result *replication.RestoredDatabase, engine string) error {
	err := a.printResult(result, func(p *page) {
		p.linef("Restored the base backup of %s and the log after it.", backup.FormatTime(result.Base))
		if result.Replaced {
			p.linef("Later backups are of another server, and were left out. To restore one of them, name its time with --at.")
		}
		if !result.LogEnd.IsZero() {
			p.linef("The log is complete to %s. Later transactions may be missing.", result.LogEnd.UTC().Format(time.DateTime))
		}
		if result.Log == replication.LogUnverified {
			p.linef("It could not be verified that the log is complete: the store has no trusted record of its end. Check the latest data.")
		}
		if result.Unproven != "" {
			p.linef("Warning: %s.", safe(result.Unproven))
		}
		for _, text := range slices.Concat(result.Unmapped, result.Warnings) {
			p.linef("Warning: %s.", safe(text))
		}
		if result.Unlogged {
			p.linef("Unlogged tables are restored empty. To list them: SELECT oid::regclass FROM pg_class WHERE relpersistence = 'u' AND relkind = 'r'")
		}
		if result.Events > 0 {
			p.linef("Disabled %s. If this server replaces the live one, run this and restart it with event_scheduler = ON:",
				words.Count(result.Events, "scheduled event"))
			p.verbatimf("%s", replication.EnableEvents)
		}
		if result.Start != "" {
			p.linef("The server starts without replication and jobs. Before it replaces the live server, see docs/recovery.md.")
			p.linef("Start %s. It accepts connections when it has recovered:", engine)
			p.verbatimf("%s", result.Start)
		}
	})
	inexact := ""
	if result.Inexact != "" {
		inexact = "the restored data may not be exact, so check it: " + string(safe(result.Inexact))
	}
	switch {
	case err != nil, result.Log != replication.LogPartial && inexact == "":
		return err
	case result.Log != replication.LogPartial:
		return &partialError{inexact}
	}
	end := result.Replayed.Position
	if last := result.Replayed.Time; !last.IsZero() { // the next second, so that --at includes the last transaction
		end += ", before " + last.Add(time.Second).UTC().Format(time.DateTime)
	}
	return &partialError{strings.TrimSpace(fmt.Sprintf("a part of the log is missing: the restore ends at %s, but the log was stored up to %s (%s); try another store with --from\n%s",
		end, result.Expected.Time.UTC().Format(time.DateTime), result.Expected.Position, inexact))}
}
