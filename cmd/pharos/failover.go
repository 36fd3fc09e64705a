package main

import (
	"github.com/spf13/cobra"

	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/plan"
	"github.com/scloudstack/pharos/policy"
)

func (a *app) failoverCmd() *cobra.Command {
	f := runFlags{Kind: plan.Failover}
	cmd := &cobra.Command{
		Use:   "failover PLAN --reason REASON",
		Short: "Move the services of a plan and their data away from a lost site",
		Long: `Promote the databases at the plan's target, and answer DNS with it, although the
source is lost. Data without a working replica there is restored from its latest
backup. The command states the data loss and asks for a confirmation.

While the source works, use 'pharos switchover': it waits for all changes.
To return to an earlier time, use 'pharos restore'.

` + longPlan,
		Example: `  pharos failover to-remote --dry-run
  pharos failover to-remote --reason "INC-9: fire"`,
		Args:              requireArgs("PLAN"),
		ValidArgsFunction: a.completePlans(planNames),
		RunE:              func(cmd *cobra.Command, args []string) error { return a.runPlan(cmd.Context(), args[0], f) },
	}
	f.add(cmd)
	cmd.Flags().StringArrayVar(&f.breakGlass, "break-glass", nil, breakGlassRules)
	return cmd
}

func (a *app) redirectCmd() *cobra.Command {
	order := api.OrderRequest{Kind: policy.KindActiveMetro}
	var service string
	var all bool
	cmd := &cobra.Command{
		Use:   "redirect {--service SERVICE | --all} --to METRO --reason REASON",
		Short: "Answer DNS with another metro, without moving any data",
		Long: `Change DNS answers only: no server is fenced and no database promoted. For
services with data, use 'pharos failover'. Afterwards Pharos chooses among the
endpoints of the metro, including its standby sites. Sites that come back later
do not reclaim the traffic. The command warns if a node of the old metro could
still start with the old answer, and until when. Needs the role approve.`,
		Example: `  pharos redirect --all --to far --reason "both sites of the city are lost" --dry-run
  pharos redirect --service shop --to far --reason "INC-9: fire"`,
		Args: requireArgs(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			order.Key = policy.ServiceScope(policy.ServiceID(service)).String()
			switch {
			case all:
				order.Key = policy.AllServices
			case service == "":
				return usagef("expected --service SERVICE or --all")
			}
			if order.Metro == "" {
				return usagef("expected --to METRO")
			}
			return a.giveOrder(cmd.Context(), order)
		},
	}
	addOrderFlags(cmd, &order)
	cmd.Flags().StringVar(&service, "service", "", "the `service` to redirect")
	cmd.Flags().BoolVar(&all, "all", false, "redirect every service that has endpoints in the metro")
	cmd.Flags().StringVar((*string)(&order.Metro), "to", "", "the `metro` to answer with")
	cmd.MarkFlagsMutuallyExclusive("service", "all")
	a.completeFlag(cmd, "service", services)
	a.completeFlag(cmd, "to", metros)
	return cmd
}
