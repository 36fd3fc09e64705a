package main

import (
	"context"
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/scloudstack/pharos/internal/api"
)

func (a *app) backupCmd() *cobra.Command {
	return commandGroup(&cobra.Command{
		Use:   "backup",
		Short: "List, make and verify the backups of files, databases and machines",
		Long: `A backup is a recovery point of a dataset. 'pharos restore' brings one back, in
place or to another folder.`,
		Example: `  pharos backup list
  pharos backup list shopdb
  pharos backup ls documents letters --at "2 hours ago"
  pharos backup run documents`,
	}, a.backupListCmd(), a.backupLsCmd(), a.backupRunCmd(), a.backupVerifyCmd())
}

func (a *app) backupRunCmd() *cobra.Command {
	order := api.ReplicationOrder{Action: "run"}
	cmd := &cobra.Command{
		Use:   "run DATASET",
		Short: "Make a backup now",
		Long: `Make a backup now, and show the progress. Ctrl-C ends only the display.
--accept accepts a change of more than max_change, an empty source, another
server, or damage and loss of backups at the target. It needs the role approve.

Exit codes: 0 the backup is complete · 1 failed, blocked, suspect or interrupted.`,
		Example: "  pharos backup run documents",
		Args:    requireArgs("DATASET"),
		RunE:    func(cmd *cobra.Command, args []string) error { return a.runBackup(cmd.Context(), args[0], order) },
	}
	cmd.Flags().StringVar(&order.Target, "to", "", "only to the `store` (default: all targets)")
	cmd.Flags().BoolVar(&order.Accept, "accept", false, "accept the changes that block the dataset or make it suspect")
	return cmd
}

func (a *app) backupVerifyCmd() *cobra.Command {
	order := api.ReplicationOrder{Action: "run", Full: true}
	cmd := &cobra.Command{
		Use:   "verify DATASET",
		Short: "Make a backup, and read all backups back from the store",
		Long: `Make a backup, and read all backups and the log of a database back from the
store. The command names each state that can no longer be restored. Damaged data
is stored again if the source still has it. 'pharos drill' also proves that a
backup starts.

Exit codes: 0 verified · 1 damage was found, also if it is repaired, or the run
failed, is blocked, suspect or interrupted.`,
		Example: "  pharos backup verify documents",
		Args:    requireArgs("DATASET"),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := a.runBackup(cmd.Context(), args[0], order); err != nil {
				return err
			}
			all, err := a.replicationStatus(cmd.Context(), "", args[0])
			for _, s := range all { // a run is complete before its verification fails
				if s.Unverified != nil && (order.Target == "" || order.Target == s.Target) {
					err = errors.Join(err, fmt.Errorf("the backup in %s is not verified: %w", s.Target, s.Unverified))
				}
			}
			return err
		},
	}
	cmd.Flags().StringVar(&order.Target, "to", "", "only in the `store` (default: all targets)")
	return cmd
}

// runBackup is runDataset for a dataset with backups.
func (a *app) runBackup(ctx context.Context, name string, order api.ReplicationOrder) error {
	all, err := a.replicationStatus(ctx, "", name)
	if err != nil {
		return err
	}
	if all[0].Keys == nil {
		return usagef("dataset %s is a copy between stores, which has no backups: use pharos replication run %[1]s", name)
	}
	return a.runDataset(ctx, name, order)
}
