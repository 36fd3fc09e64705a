package main

import (
	"cmp"
	"context"

	"github.com/spf13/cobra"

	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/replication"
	"github.com/scloudstack/pharos/replication/objects"
)

func (a *app) replicationReverseCmd() *cobra.Command {
	var from string
	var dryRun bool
	cmd := &cobra.Command{
		Use:   "reverse DATASET",
		Short: "Copy a dataset in the other direction",
		Long: `Make a store the source of a dataset: all its other stores are copied from there.
Without --from, this is the only target. The command works while the former
source is down. When that returns, it is not copied; it receives the new data.

The first run in the new direction deletes nothing. 'pharos replication status
DATASET' lists the objects that only the former source has, or has newer. They
are kept until 'pharos replication run DATASET --discard'. Needs the role
approve.

--dry-run lists the differences: "+" only the new source has, "-" only the
former one, "*" differs.

For files with recovery points, --from names a site of the key restore.`,
		Example: `  pharos replication reverse photos --dry-run
  pharos replication reverse photos                 # after a failover to its copy
  pharos replication reverse photos --from city-a   # after the failback`,
		Args: requireArgs("DATASET"),
		RunE: func(cmd *cobra.Command, args []string) error {
			return a.reverse(cmd.Context(), args[0], from, dryRun)
		},
	}
	cmd.Flags().StringVar(&from, "from", "", "the `store` that becomes the source (default: the only target)")
	cmd.Flags().BoolVar(&dryRun, "dry-run", false, "list the differences, and change nothing")
	return cmd
}

func (a *app) reverse(ctx context.Context, name, from string, dryRun bool) error {
	d, err := a.findDataset(ctx, "", name)
	if err != nil {
		return err
	}
	if d.Movable() {
		return a.moveSource(ctx, d, from, dryRun)
	}
	if from == "" && len(d.Targets) > 1 {
		return usagef("--from is missing: dataset %s has several targets", name)
	}
	next, err := d.From(cmp.Or(from, d.Targets[0].Name))
	if err != nil {
		return err
	}
	a.warnOfDoubts(ctx, d.Name, next.Source.Name)
	if dryRun {
		return a.dryReverse(ctx, d, next)
	}
	order := api.ReplicationOrder{Action: "reverse", Source: next.Source.Name}
	if err := a.callNode(ctx, func(ctx context.Context, c *api.Client) error { return c.OrderReplication(ctx, name, order) }); err != nil {
		return err
	}
	return a.printResult(order, func(p *page) {
		p.linef("The source of %s is now the store %s.", name, order.Source)
		p.linef("Next: pharos replication status %s", name)
	})
}

// warnOfDoubts prints the doubts about the copy in a store. It must precede the order, which begins a new state.
func (a *app) warnOfDoubts(ctx context.Context, dataset, store string) {
	copies, err := a.replicationStatus(ctx, "", dataset)
	if err != nil { // that must not block the order in a disaster
		a.errPage().linef("Warning: the state of the copy in %s is not known: %s", store, err)
	}
	for _, s := range copies {
		if s.Target != store {
			continue
		}
		for _, doubt := range s.Doubts() {
			a.errPage().linef("Warning: %s.", doubt)
		}
	}
}

// moveSource makes the place at a site the source of a dataset with recovery points.
func (a *app) moveSource(ctx context.Context, d replication.Dataset, site string, dryRun bool) error {
	if site == "" || dryRun {
		return usagef("dataset %s has recovery points: name the site of its restored files or machine with --from, without --dry-run", d.Name)
	}
	order := api.ReplicationOrder{Action: "reverse", Source: site}
	if err := a.callNode(ctx, func(ctx context.Context, c *api.Client) error { return c.OrderReplication(ctx, d.Name, order) }); err != nil {
		return err
	}
	return a.printResult(order, func(p *page) {
		p.linef("The source of %s is now at %s.", d.Name, site)
		p.linef("Next: pharos replication status %s", d.Name)
	})
}

func (a *app) replicationRenewCmd() *cobra.Command {
	return &cobra.Command{
		Use:   "renew DATASET",
		Short: "Replace the control records that block a dataset",
		Long: `Replace the records of a dataset that are forged, outdated or missing in its
stores, or were signed with a key that the configuration no longer has.
Unless a key was changed, first find out who else can write to the store.

The dataset keeps the direction that the cluster has. Its state begins again:
the RPO is unknown until the next run, and a database gets a new base backup.`,
		Example: "  pharos replication renew photos",
		Args:    requireArgs("DATASET"),
		RunE: a.runWithNode(func(ctx context.Context, c *api.Client, args []string) error {
			order := api.ReplicationOrder{Action: "renew"}
			if err := c.OrderReplication(ctx, args[0], order); err != nil {
				return err
			}
			return a.printResult(order, func(p *page) {
				p.linef("The records of %s are renewed.", args[0])
				p.linef("Next: pharos replication status %s", args[0])
			})
		}),
	}
}

// dryReverse compares the next source of a dataset with the current source.
func (a *app) dryReverse(ctx context.Context, d, next replication.Dataset) error {
	now, err := d.Current(ctx)
	if err != nil {
		return err
	}
	from, to := next.Source.Name, now.Source.Name
	if from == to {
		return a.printResult([]objects.Difference{}, func(p *page) { p.linef("Dry run: the source of %s is %s already.", d.Name, from) })
	}
	_, err = a.compareCopies(ctx, next, to, false, func(p *page, _ string, f differences) {
		p.linef("Dry run: %s only at %s, %d only at %s, %d different. Nothing was changed.",
			words.Count(f.counts["+"], "object"), from, f.counts["-"], to, f.counts["*"])
	})
	return err
}
