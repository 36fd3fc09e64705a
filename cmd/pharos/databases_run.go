package main

import (
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/scloudstack/pharos/database/lag"
	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/plan"
	"github.com/scloudstack/pharos/policy/words"
)

// withPairRuns adds the commands that move a database within its pair.
func (a *app) withPairRuns(databases *cobra.Command) *cobra.Command {
	databases.AddCommand(a.databasesSetupCmd(), a.databasesCompareCmd(), a.pairRunCmd(plan.Switchover, &cobra.Command{
		Short: "Make the other member of a pair the primary, once it has all changes",
		Long: `Block writes at the primary, wait until the member at SITE has all data, and
promote it. The former primary then becomes its replica. The pair must be in
sync. The run is rolled back if writes are blocked for 30s before the promotion,
or if that member is lost before the voters record it as the primary. A later
loss blocks writes until the member returns, or until pharos databases failover.`,
		Example: `  pharos databases switchover shopdb --to city-b --dry-run
  pharos databases switchover shopdb --to city-a --reason "CHG-310: city-a is repaired"`,
	}), a.pairRunCmd(plan.Failover, &cobra.Command{
		Short: "Promote a member of a pair that Pharos does not promote automatically",
		Long: `Make the member at SITE the primary, although the other member is lost. The
command states the data loss and asks for a confirmation. If the member may lack
acknowledged commits, the failover takes effect once it has confirmed none for
60s, so that sites which return can't undo it.`,
		Example: `  pharos databases failover shopdb --to city-b --dry-run
  pharos databases failover shopdb --to city-b --reason "INC-9: city-a is lost"`,
	}))
	return databases
}

func (a *app) pairRunCmd(kind plan.Kind, cmd *cobra.Command) *cobra.Command {
	f := runFlags{Kind: kind}
	cmd.Use, cmd.Args = string(kind)+" NAME --to SITE --reason REASON", requireArgs("NAME")
	cmd.Long += "\n\n" + longRun
	cmd.ValidArgsFunction = a.complete(func(s api.Status) []string {
		return words.Each(s.Databases, func(d lag.Status) string { return d.Database })
	})
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		f.Database = args[0]
		if f.Database == "" || f.Site == "" {
			return usagef("expected NAME --to SITE")
		}
		return a.startRun(cmd.Context(), f)
	}
	f.add(cmd)
	cmd.Flags().StringVar((*string)(&f.Site), "to", "", "the `site` whose member becomes the primary")
	a.completeFlag(cmd, "to", sites)
	return cmd
}

// movedInPair describes the result of a run within a pair.
func movedInPair(run plan.Run) string {
	text := fmt.Sprintf("%s: now at %s.", run.Database, run.To)
	if d := run.BlockedFor(); d > 0 && run.Planned() {
		text += fmt.Sprintf(" Writes were blocked for %s.", plan.OutageText(d))
	}
	if run.Outage.Waits {
		text += fmt.Sprintf(" Commits wait until %s is its replica (without_replica: wait).", run.From[0])
	}
	return text
}

// pairRuns lists the last run within the pair of each database.
func (p *page) pairRuns(runs []plan.Run) {
	last := map[string]string{}
	for _, r := range runs {
		last[r.Database] = r.ID
	}
	for _, r := range runs {
		if r.Database != "" && last[r.Database] == r.ID {
			p.linef("Last run of the database %s: %s to %s, %s, %s", r.Database, r.ID, r.To, r.State, ago(time.Now(), r.Started))
		}
	}
}
