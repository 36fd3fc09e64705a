package main

import (
	"cmp"
	"context"
	"crypto/ed25519"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/internal/config"
	"github.com/scloudstack/pharos/internal/node"
	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/replication"
	"github.com/scloudstack/pharos/replication/objects"
	"github.com/scloudstack/pharos/safeguard/supervise"
)

func (a *app) replicationCmd() *cobra.Command {
	return commandGroup(&cobra.Command{
		Use:   "replication",
		Short: "Show, run and compare the copies of datasets between stores",
		Example: `  pharos replication status
  pharos replication run photos --dry-run
  pharos replication compare photos`,
	}, a.replicationStatusCmd(), a.replicationRunCmd(), a.replicationPauseCmd("pause", "Stop copying a dataset until it is resumed"),
		a.replicationPauseCmd("resume", "Copy a paused dataset again"), a.replicationReverseCmd(), a.replicationRenewCmd(), a.replicationRepairCmd(), a.replicationCompareCmd())
}

// configFlag adds the flag of the commands that work without a running node.
func configFlag(cmd *cobra.Command, path *string) {
	cmd.Flags().StringVarP(path, "config", "c", "", "read the configuration `file` and the stores directly (default: the file of the running node)")
}

// loadSettings reads the configuration at path, or that of the running node if path is empty. It then also returns its name.
func (a *app) loadSettings(ctx context.Context, path string) (_ *config.Settings, running string, _ error) {
	if path == "" {
		err := a.callNode(ctx, func(ctx context.Context, c *api.Client) error {
			s, err := c.Status(ctx)
			path, running = s.Node.Config, string(s.Node.Name)
			return err
		})
		if err != nil {
			return nil, "", fmt.Errorf("%w\nWithout a running node, name the configuration with --config FILE", err)
		}
	}
	dir := a.dataDir
	given, _ := a.dataFolder()
	if own, err := a.nodeFolder(); err == nil && own != given { // in a demo, each node has its key in a subfolder
		dir = own
	}
	s, _, err := config.Load(path, config.Options{Node: a.node, DataDir: dir, AnyNode: true, Getenv: a.getenv})
	return s, running, err
}

// replicationConfig reads the configuration at path, or that of the running node if path is empty.
func (a *app) replicationConfig(ctx context.Context, path string) (replication.Config, error) {
	s, running, err := a.loadSettings(ctx, path)
	if err != nil {
		return replication.Config{}, err
	}
	cfg, host, isNode := s.Replication, s.Node.Address, !s.NodeGuessed
	key, err := node.LoadIdentity(s.KeyFile) // only the directories of other nodes need it
	for _, n := range s.Nodes {              // the file may not name this node, and the same path is another store on each node
		own := string(n.Name) == running || err == nil && n.PublicKey.Equal(key.Public())
		if own && a.node == "" {
			cfg.Node, cfg.Site, cfg.Active = string(n.Name), string(n.Site), n.Roles.Replicate
			host, isNode = n.Address, true
		}
	}
	cfg = cfg.WithKey(func() (ed25519.PrivateKey, error) { return key, err })
	return cfg.OnHost(host, isNode), nil
}

// findDataset returns a dataset of the configuration at path, or of the running node if path is empty.
func (a *app) findDataset(ctx context.Context, path, name string) (replication.Dataset, error) {
	cfg, err := a.replicationConfig(ctx, path)
	if err != nil {
		return replication.Dataset{}, err
	}
	return datasetOrDatabase(cfg, name)
}

// datasetOrDatabase returns the dataset with a name, or else the first dataset of the database with that name.
func datasetOrDatabase(cfg replication.Config, name string) (replication.Dataset, error) {
	d, err := cfg.Find(name)
	if i := slices.IndexFunc(cfg.Datasets, func(d replication.Dataset) bool { return d.DatabaseName() == name }); err != nil && i >= 0 && name != "" {
		return cfg.Find(cfg.Datasets[i].Name)
	}
	return d, err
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
				if watch {
					a.clearScreen()
				}
				if err := a.printResult(all, func(p *page) { p.replication(all, dataset != "", time.Now()) }); err != nil || !watch {
					return err
				}
				if !supervise.Sleep(cmd.Context(), time.Second) {
					return nil
				}
			}
		},
	}
	configFlag(cmd, &path)
	cmd.Flags().BoolVarP(&watch, "watch", "w", false, "repeat every second until Ctrl-C")
	return cmd
}

// replicationStatus returns the state of a dataset, or of all if the name is empty.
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
For recovery points, it accepts a change of more than max_change, an empty
source, another server, or damage and loss of recovery points at the target.

Objects that another program wrote to a target are kept, also with --accept.
'pharos replication status DATASET' lists them. --discard gives them up, once:
they are overwritten or deleted like copies, and go to the trash. So do the
versions that lost a conflict in a dataset that follows a service. For a machine
that no longer exists, --discard deletes all its recovery points.
--accept and --discard need the role approve.

Exit codes: 0 everything was copied to the ordered targets · 1 failed, blocked,
suspect or interrupted.`,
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
	cmd.Flags().BoolVar(&order.Accept, "accept", false, "accept the changes that block the dataset or make it suspect")
	cmd.Flags().BoolVar(&order.Discard, "discard", false, "also overwrite and delete the objects that another program wrote to the target")
	cmd.Flags().BoolVar(&dryRun, "dry-run", false, "list the changes, and change nothing")
	cmd.MarkFlagsMutuallyExclusive("dry-run", "accept")
	cmd.MarkFlagsMutuallyExclusive("dry-run", "discard")
	cmd.MarkFlagsMutuallyExclusive("dry-run", "full")
	return cmd
}

func (a *app) dryRun(ctx context.Context, name, target string) error {
	d, err := a.currentDataset(ctx, "", name)
	if err != nil {
		return err
	}
	deleted := "deleted"
	if !d.Deletes {
		deleted = "kept at the target (deletes: keep)"
	}
	_, err = a.compareCopies(ctx, d, target, false, func(p *page, to string, f differences) {
		p.linef("Dry run: %s to copy, %d to overwrite, %d %s. Nothing was changed.", words.Count(f.counts["+"], "object"), f.counts["*"], f.counts["-"], deleted)
		if d.Service != "" {
			p.linef("A run copies changes that %s made at a former site in the other direction instead.", d.Service)
		}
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
			d, err := a.currentDataset(cmd.Context(), path, args[0])
			if err != nil {
				return err
			}
			differ, err := a.compareCopies(cmd.Context(), d, target, contents, func(p *page, _ string, f differences) {
				p.linef("%s at the source: %d missing at the target, %d missing at the source, %d different, %d unreadable.",
					words.Count(f.objects, "object"), f.counts["+"], f.counts["-"], f.counts["*"], f.counts["!"])
			})
			if err == nil && differ {
				return printedError{exitPartial}
			}
			return err
		},
	}
	configFlag(cmd, &path)
	cmd.Flags().StringVar(&target, "to", "", "only the copy in the `store` (default: all targets)")
	cmd.Flags().BoolVar(&contents, "contents", false, "read and compare the contents of all objects")
	return cmd
}

// differences are those between a source and a copy.
type differences struct {
	objects int                  // at the source
	counts  map[string]int       // by kind
	all     []objects.Difference // only with -o json
}

// currentDataset returns a dataset in its current direction. It has objects to compare.
func (a *app) currentDataset(ctx context.Context, path, name string) (replication.Dataset, error) {
	d, err := a.findDataset(ctx, path, name)
	if err == nil {
		d, err = d.Current(ctx)
	}
	if errors.Is(err, replication.ErrNoObjects) {
		err = fmt.Errorf("dataset %s has recovery points, which have no objects to compare. To verify them: pharos replication run %s --full", name, name)
	}
	return d, err
}

// compareCopies compares a dataset with the copy at a target, or with all if target is empty, and reports whether any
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
	all := []objects.Difference{}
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
		found, err := a.compareDataset(ctx, d, t, contents)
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

// compareDataset compares a source with a copy and prints the differences as they are found.
func (a *app) compareDataset(ctx context.Context, d replication.Dataset, to replication.Location, contents bool) (differences, error) {
	found := differences{counts: map[string]int{}}
	source, err := d.Open(d.Source)
	if err != nil {
		return found, err
	}
	copied, err := d.Open(to)
	if err != nil {
		return found, err
	}
	p := a.page()
	found.objects, err = objects.Compare(ctx, source, copied, d.Exclude, contents, func(one objects.Difference) {
		found.counts[one.Kind]++
		if a.output == "json" {
			one.Target = to.Name
			found.all = append(found.all, one)
			return
		}
		p.verbatimf("%s %s%s", one.Kind, one.Key, words.Prefix(": ", words.OneLine(one.Error)))
	})
	return found, err
}
