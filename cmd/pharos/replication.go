package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/internal/config"
	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/replication"
)

func (a *app) replicationCmd() *cobra.Command {
	return commandGroup(&cobra.Command{
		Use:   "replication",
		Short: "Show, run, compare and restore the copies of datasets",
		Example: `  pharos replication status
  pharos replication run photos --dry-run
  pharos replication restore photos --to /srv/photos`,
	}, a.replicationStatusCmd(), a.replicationRunCmd(), a.replicationPauseCmd("pause", "Stop copying a dataset until it is resumed"),
		a.replicationPauseCmd("resume", "Copy a paused dataset again"), a.replicationReverseCmd(), a.replicationCompareCmd(), a.replicationRestoreCmd(), a.replicationPointsCmd())
}

// configFlag adds the flag of the commands that work without a running node.
func configFlag(cmd *cobra.Command, path *string) {
	cmd.Flags().StringVarP(path, "config", "c", "", "read the configuration `file` and the stores directly (default: the file of the running node)")
}

// replicationConfig reads the configuration at path, or that of the running node if path is empty.
func (a *app) replicationConfig(ctx context.Context, path string) (replication.Config, error) {
	if path == "" {
		err := a.callNode(ctx, func(ctx context.Context, c *api.Client) error {
			s, err := c.Status(ctx)
			path = s.Node.Config
			return err
		})
		if err != nil {
			return replication.Config{}, fmt.Errorf("%w\nWithout a running node, name the configuration with --config FILE", err)
		}
	}
	s, _, err := config.Load(path, config.Options{Node: a.node, DataDir: a.dataDir, AnyNode: true, Getenv: a.getenv})
	if err != nil {
		return replication.Config{}, err
	}
	return s.Replication, nil
}

func (a *app) replicationStatusCmd() *cobra.Command {
	var path string
	var watch bool
	cmd := &cobra.Command{
		Use:   "status [DATASET]",
		Short: "Show the RPO, backlog and state of each dataset",
		Long: `Show each dataset at each target. RPO is the time for which changes would be
lost if the source were destroyed now; "!" marks a missed goal. Everything that
was written before COMPLETE TO is at the target. With a dataset, also show failed
objects and pending changes.`,
		Example: `  pharos replication status
  pharos replication status photos --watch
  pharos replication status --config /etc/pharos/pharos.yaml   # without a running node`,
		Args: cobra.MaximumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			dataset := strings.Join(args, "")
			for {
				all, err := a.replicationStatus(cmd.Context(), path, dataset)
				if err != nil {
					return err
				}
				if watch && a.terminal() {
					fmt.Fprint(a.out, "\x1b[H\x1b[2J")
				}
				if err := a.printResult(all, func(p *page) { p.replication(all, dataset != "", time.Now()) }); err != nil || !watch {
					return err
				}
				if sleep(cmd.Context(), time.Second); cmd.Context().Err() != nil {
					return nil
				}
			}
		},
	}
	configFlag(cmd, &path)
	cmd.Flags().BoolVarP(&watch, "watch", "w", false, "repeat every second until Ctrl-C")
	return cmd
}

// replicationStatus returns the state of one dataset, or of all if the name is empty.
func (a *app) replicationStatus(ctx context.Context, path, dataset string) ([]replication.Status, error) {
	var all []replication.Status
	var err error
	if path != "" {
		var cfg replication.Config
		if cfg, err = a.replicationConfig(ctx, path); err == nil {
			all = replication.ReadStatus(ctx, cfg)
		}
	} else {
		err = a.callNode(ctx, func(ctx context.Context, c *api.Client) error {
			all, err = c.Replication(ctx)
			return err
		})
	}
	if err != nil || dataset == "" {
		return all, err
	}
	names := words.Each(all, func(s replication.Status) string { return s.Dataset })
	if !slices.Contains(names, dataset) {
		return nil, fmt.Errorf("unknown dataset %q: expected one of %s", dataset, cmp.Or(strings.Join(names, ", "), "the section datasets, which is empty"))
	}
	return slices.DeleteFunc(all, func(s replication.Status) bool { return s.Dataset != dataset }), nil
}

func (a *app) replicationRunCmd() *cobra.Command {
	var order api.ReplicationOrder
	var dryRun bool
	cmd := &cobra.Command{
		Use:   "run DATASET",
		Short: "Copy a dataset now",
		Long: `Copy a dataset now, and show the progress. Ctrl-C ends only the display.
--dry-run lists the changes instead: "+" is copied, "*" overwritten, "-" deleted.
--accept applies the overwrites and deletes that block the dataset, once.

Objects that another program wrote to a target are kept, also with --accept.
'pharos replication status DATASET' lists them. --discard gives them up, once:
they are overwritten or deleted like copies, and go to the trash.

Exit codes: 0 everything was copied to the ordered targets · 1 failed or blocked.`,
		Example: `  pharos replication run photos
  pharos replication run photos --dry-run
  pharos replication run photos --accept`,
		Args: requireArgs("DATASET"),
		RunE: func(cmd *cobra.Command, args []string) error {
			if dryRun {
				return a.dryRun(cmd.Context(), args[0], order.Target)
			}
			order.Action = "run"
			return a.runDataset(cmd.Context(), args[0], order)
		},
	}
	cmd.Flags().StringVar(&order.Target, "to", "", "only to the `store` (default: all targets)")
	cmd.Flags().BoolVar(&order.Full, "full", false, "also read and compare the contents of unchanged objects")
	cmd.Flags().BoolVar(&order.Accept, "accept", false, "apply the overwrites and deletes that block the dataset")
	cmd.Flags().BoolVar(&order.Discard, "discard", false, "also overwrite and delete the objects that another program wrote to the target")
	cmd.Flags().BoolVar(&dryRun, "dry-run", false, "list the changes, and change nothing")
	cmd.MarkFlagsMutuallyExclusive("dry-run", "accept")
	cmd.MarkFlagsMutuallyExclusive("dry-run", "discard")
	cmd.MarkFlagsMutuallyExclusive("dry-run", "full")
	return cmd
}

func (a *app) dryRun(ctx context.Context, name, target string) error {
	cfg, err := a.replicationConfig(ctx, "")
	if err != nil {
		return err
	}
	d, err := currentDataset(ctx, cfg, name)
	if err != nil {
		return err
	}
	deleted := "deleted"
	if !d.Deletes {
		deleted = "kept at the target (deletes: keep)"
	}
	_, err = a.compareCopies(ctx, d, target, false, func(p *page, to string, f differences) {
		p.linef("Dry run: %s to copy, %d to overwrite, %d %s. Nothing was changed.", words.Count(f.counts["+"], "object"), f.counts["*"], f.counts["-"], deleted)
		if f.counts["*"]+f.counts["-"] > 0 {
			p.linef("Of these objects, a run keeps those that another program wrote to the target.")
			p.linef("If the dataset is blocked although these changes are intended: pharos replication run %s%s --accept", name, to)
		}
	})
	return err
}

func (a *app) replicationPauseCmd(action, short string) *cobra.Command {
	order := api.ReplicationOrder{Action: action}
	cmd := &cobra.Command{
		Use: action + " DATASET", Short: short,
		Example: "  pharos replication " + action + " photos",
		Args:    requireArgs("DATASET"),
		RunE: a.runWithNode(func(ctx context.Context, c *api.Client, args []string) error {
			if err := c.OrderReplication(ctx, args[0], order); err != nil {
				return err
			}
			return a.printResult(order, func(p *page) { p.linef("Done: %s %s.", action, args[0]) })
		}),
	}
	cmd.Flags().StringVar(&order.Target, "to", "", "only the copy in the `store` (default: all targets)")
	return cmd
}

func (a *app) replicationCompareCmd() *cobra.Command {
	var path, target string
	var contents bool
	cmd := &cobra.Command{
		Use:   "compare DATASET",
		Short: "List the differences between a source and its copies",
		Long: `Print one line for each object that differs: "+" is missing at the target, "-" at
the source, "*" differs, "!" is unreadable. The command reads the stores
directly, with the credentials of the configuration.

Exit codes: 0 no differences · 1 failed · 3 differences.`,
		Example: `  pharos replication compare photos
  pharos replication compare photos --contents --config /etc/pharos/pharos.yaml`,
		Args: requireArgs("DATASET"),
		RunE: func(cmd *cobra.Command, args []string) error {
			cfg, err := a.replicationConfig(cmd.Context(), path)
			if err != nil {
				return err
			}
			d, err := currentDataset(cmd.Context(), cfg, args[0])
			if err != nil {
				return err
			}
			differ, err := a.compareCopies(cmd.Context(), d, target, contents, func(p *page, _ string, f differences) {
				p.linef("%s at the source: %d missing at the target, %d missing at the source, %d different, %d unreadable.",
					words.Count(f.objects, "object"), f.counts["+"], f.counts["-"], f.counts["*"], f.counts["!"])
			})
			if err == nil && differ {
				return differError{}
			}
			return err
		},
	}
	configFlag(cmd, &path)
	cmd.Flags().StringVar(&target, "to", "", "only the copy in the `store` (default: all targets)")
	cmd.Flags().BoolVar(&contents, "contents", false, "read and compare the contents of all objects")
	return cmd
}

// differError ends a comparison that found differences and has printed them.
type differError struct{}

func (differError) Error() string { return "" }

// differences are those between a source and one copy.
type differences struct {
	objects int                      // at the source
	counts  map[string]int           // by kind
	all     []replication.Difference // only with -o json
}

// currentDataset returns a dataset in its current direction. It has objects to compare.
func currentDataset(ctx context.Context, cfg replication.Config, name string) (replication.Dataset, error) {
	d, err := cfg.Find(name)
	if err == nil && d.Points != nil {
		err = fmt.Errorf("dataset %s has recovery points, which have no objects to compare. To verify them: pharos replication run %s --full", name, name)
	}
	if err != nil {
		return d, err
	}
	return d.Current(ctx)
}

// compareCopies compares a dataset with the copy at one target, or with all if target is empty, and reports whether any
// differs. After the differences of each copy it calls summarize with the flag --to, which is empty if there is one copy.
func (a *app) compareCopies(ctx context.Context, d replication.Dataset, target string, contents bool, summarize func(p *page, to string, f differences)) (bool, error) {
	targets := d.Targets
	if target != "" {
		to, err := d.Target(target)
		if err != nil {
			return false, err
		}
		targets = []replication.Location{to}
	}
	all := []replication.Difference{}
	differ := false
	var failed error
	for _, t := range targets {
		to := ""
		if len(d.Targets) > 1 {
			to = " --to " + t.Name
			if a.output != "json" {
				a.page().linef("%s to %s:", d.Name, t.Name)
			}
		}
		found, err := a.compareDataset(ctx, d.Source, t, contents)
		all = append(all, found.all...)
		differ = differ || len(found.counts) > 0
		if err != nil {
			failed = errors.Join(failed, err)
			continue
		}
		if a.output != "json" {
			summarize(a.page(), to, found)
		}
	}
	if a.output == "json" {
		failed = errors.Join(failed, a.printJSON(all))
	}
	return differ, failed
}

// compareDataset compares a source with one of its copies and prints the differences as they are found.
func (a *app) compareDataset(ctx context.Context, from, to replication.Location, contents bool) (differences, error) {
	found := differences{counts: map[string]int{}}
	source, err := from.Open()
	if err != nil {
		return found, err
	}
	copied, err := to.Open()
	if err != nil {
		return found, err
	}
	p := a.page()
	found.objects, err = replication.Compare(ctx, source, copied, contents, func(one replication.Difference) {
		found.counts[one.Kind]++
		if a.output == "json" {
			one.Target = to.Name
			found.all = append(found.all, one)
			return
		}
		p.linef("%s %s%s", one.Kind, one.Key, words.Prefix(": ", one.Error))
	})
	return found, err
}

func (a *app) replicationRestoreCmd() *cobra.Command {
	var path, from, to, prefix, at, base, dsnFile string
	var overwrite bool
	cmd := &cobra.Command{
		Use:   "restore DATASET --to DIR|STORE/FOLDER",
		Short: "Copy a dataset back from one of its copies",
		Long: `Copy a dataset from one of its targets to a directory, or to a store of the
configuration. The command reads the copy directly, so only the copy, the
configuration and the credentials must have survived. Objects that are there
already are skipped: start an interrupted restore again to continue it. After
'pharos replication reverse' the targets are those of the new direction.

A dataset with recovery points is restored from the latest one, or from the last
one before --at, to a directory, a file or a block device. A MariaDB database is
restored to an empty server: see --dsn-file.

Exit codes: 0 restored · 1 failed · 3 some objects exist with another content and
were kept: see --overwrite.`,
		Example: `  pharos replication restore photos --to /srv/photos
  pharos replication restore photos --from cloud --to city-b/photos/
  pharos replication restore photos --to /tmp/check --prefix 2026/12 --config pharos.yaml
  pharos replication restore vms --at "2026-12-17 16:00" --to /var/lib/images
  pharos replication restore stock --at "2026-12-17 16:00" --dsn-file new.dsn`,
		Args: requireArgs("DATASET"),
		RunE: func(cmd *cobra.Command, args []string) error {
			cfg, err := a.replicationConfig(cmd.Context(), path)
			if err != nil {
				return err
			}
			d, err := cfg.Find(args[0])
			if err != nil {
				return err
			}
			store, _, _ := strings.Cut(to, "/")
			_, named := cfg.Stores[store]
			switch toServer := d.Points != nil && d.Points.Database != nil && d.Points.Database.Engine.RestoresToServer; {
			case d.Points != nil && prefix != "":
				return usagef("--prefix is for objects: the recovery points of %s are restored completely", d.Name)
			case base != "" && (d.Points == nil || d.Points.Database == nil):
				return usagef("dataset %s is not a database: remove --base", d.Name)
			case toServer && (dsnFile == "" || to != ""):
				return usagef("expected --dsn-file instead of --to: %s is a %s database, which is restored to an empty server", d.Name, d.Points.Database.Engine.Title)
			case toServer:
				to = dsnFile
			case dsnFile != "":
				return usagef("dataset %s is not restored to a database server: remove --dsn-file", d.Name)
			case to == "":
				return usagef("--to is missing: expected a directory, or a store and a folder")
			case d.Points != nil && named:
				return usagef("--to: found the store %s, expected a directory, file or block device, such as ./%s", store, to)
			}
			if d.Points != nil {
				return a.restorePoint(cmd.Context(), d, from, to, at, base, overwrite)
			}
			if at != "" {
				return usagef("--at is for recovery points: dataset %s has none", d.Name)
			}
			return a.restoreDataset(cmd.Context(), cfg, d, from, to, prefix, overwrite)
		},
	}
	configFlag(cmd, &path)
	cmd.Flags().StringVar(&to, "to", "", "`destination`: a directory, or STORE/FOLDER")
	cmd.Flags().StringVar(&dsnFile, "dsn-file", "", "`file` with the address and credentials of an empty MariaDB server")
	cmd.Flags().StringVar(&from, "from", "", "the `store` to read (default: the first target)")
	cmd.Flags().StringVar(&prefix, "prefix", "", "only the objects whose keys begin with this `text`: a folder, or one file")
	cmd.Flags().StringVar(&at, "at", "", "the state at this `time`, in UTC unless it has an offset (default: the latest)")
	cmd.Flags().StringVar(&base, "base", "", "restore a database from its last base backup until this `time`, if a later one is damaged")
	cmd.Flags().BoolVar(&overwrite, "overwrite", false, "replace objects that have another content")
	return cmd
}

// restorePlaces opens the copy to read and the destination. Without from, the copy is the first target, or the source if
// that target is the destination: it is the former source after 'reverse'.
func restorePlaces(cfg replication.Config, d replication.Dataset, from, to string) (copied, destination replication.Place, err error) {
	l := d.Source
	if from == "" || from != l.Name {
		l, err = d.Target(from)
	}
	if err == nil {
		copied, err = l.Open()
	}
	if err == nil {
		destination, err = openDestination(cfg, d, to)
	}
	if err == nil && from == "" && copied.String() == destination.String() {
		copied, err = d.Source.Open()
	}
	return copied, destination, err
}

func (a *app) restoreDataset(ctx context.Context, cfg replication.Config, d replication.Dataset, from, to, prefix string, overwrite bool) error {
	if now, err := d.Current(ctx); err == nil { // else no store answers with a direction
		d = now
	}
	copied, destination, err := restorePlaces(cfg, d, from, to)
	if err != nil {
		return err
	}
	progress := &replication.Progress{Started: time.Now()}
	var result replication.Restored
	a.drawRestore(ctx, drawObjects(progress), func(ctx context.Context) {
		result, err = replication.Restore(ctx, copied, destination, prefix, overwrite, progress)
	})
	if err != nil {
		return fmt.Errorf("%w\nStart the command again to continue", err)
	}
	if result.Objects == 0 {
		return fmt.Errorf("found no objects in %s%s: see 'pharos replication status %s' for other stores, and name one with --from", copied, prefix, d.Name)
	}
	err = a.printResult(result, func(p *page) {
		p.linef("Restored %s to %s; %d were there already.", amount(int64(result.Copied), result.Bytes), destination, result.Present)
	})
	if err == nil && result.Conflicts > 0 {
		return &partialError{fmt.Sprintf("kept %s with another content: %s; add --overwrite to replace them", words.Count(result.Conflicts, "object"), strings.Join(result.First, ", "))}
	}
	return err
}

// drawRestore shows the progress of restore until it returns.
func (a *app) drawRestore(ctx context.Context, draw func(b *progressBar, now time.Time), restore func(ctx context.Context)) {
	drawing, stop := context.WithCancel(ctx)
	drawn := make(chan struct{})
	bar := a.progressBar()
	go func() {
		defer close(drawn)
		for drawing.Err() == nil {
			draw(bar, time.Now())
			sleep(drawing, 200*time.Millisecond)
		}
		bar.end()
	}()
	restore(ctx)
	stop()
	<-drawn
}

// openDestination opens STORE/FOLDER if the store is configured, else a directory, which it creates. A directory inside a
// store is opened as a folder of it, because the jobs look there for restores that have not finished.
func openDestination(cfg replication.Config, d replication.Dataset, to string) (replication.Place, error) {
	name, folder, _ := strings.Cut(to, "/")
	if settings, there := cfg.Stores[name]; there {
		if folder != "" {
			folder = strings.TrimSuffix(folder, "/") + "/"
		}
		return replication.Location{Name: name, Settings: settings, Prefix: folder}.Open()
	}
	if err := os.MkdirAll(to, 0o755); err != nil {
		return replication.Place{}, errors.Join(errors.New("create the destination"), err)
	}
	path, err := filepath.Abs(to)
	if err == nil {
		path, err = filepath.EvalSymlinks(path)
	}
	if err != nil {
		return replication.Place{}, err
	}
	locations := d.Stores()
	for name, settings := range cfg.Stores {
		locations = append(locations, replication.Location{Name: name, Settings: settings})
	}
	for _, l := range locations {
		if folder, inside := folderIn(l.Dir, path); inside {
			l.Prefix = folder
			return l.Open()
		}
	}
	return replication.Location{Name: to, Settings: replication.Settings{Dir: to}}.Open()
}

// folderIn returns the part of an absolute path below root, with "/" at the end, or "" for root itself. It also recognizes
// root under the path of a bind mount.
func folderIn(root, path string) (folder string, inside bool) {
	top, err := os.Stat(root)
	if err != nil {
		return "", false // a bucket, or a directory of another host
	}
	for {
		if info, err := os.Stat(path); err == nil && os.SameFile(info, top) {
			return folder, true
		}
		if path == "/" {
			return "", false
		}
		folder = filepath.Base(path) + "/" + folder
		path = filepath.Dir(path)
	}
}
