package main

import (
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/plan"
	"github.com/scloudstack/pharos/policy"
)

func (a *app) failoverCmd() *cobra.Command {
	order := api.OrderRequest{Kind: policy.KindActiveMetro}
	var service, at string
	var all bool
	var asOf asOfFlag
	cmd := &cobra.Command{
		Use:   "failover {PLAN | --service S --to METRO | --all --to METRO} --reason REASON",
		Short: "Move a plan, a service or all services away from a lost site",
		Long: `With PLAN, promote the databases at the plan's target, and answer DNS with it,
although the source is lost. The command states the data loss and asks for a
confirmation. While the source works, use 'pharos switchover': it loses no data.
Data without a working replica there is restored from its recovery points. With
--at, all data with recovery points is, as it was at that time. With --as-of, it
is restored from the versions that the buckets had before an attack.
PLAN can be a group: all its plans then move, after one confirmation.
For a database within its metro, see 'pharos databases failover'.

With --service or --all, change DNS answers only: no server is fenced and no
database promoted. Afterwards Pharos chooses among the endpoints of the metro,
including its standby sites. Sites that come back later do not reclaim the
traffic. The command warns if a node of the old metro could still start with the
old answer, and until when. Needs the role approve.`,
		Example: `  pharos failover to-remote --reason "INC-9: fire"
  pharos failover repair --at "2026-12-17 09:55" --reason "INC-12: ransomware"
  pharos failover --all --to far --reason "both sites of the city are lost" --dry-run
  pharos failover --service shop --to far --reason "INC-9: fire"`,
		RunE: func(cmd *cobra.Command, args []string) error {
			order.Key = policy.ServiceScope(policy.ServiceID(service)).String()
			switch {
			case cmd.Flags().Changed("at") && (len(args) == 0 || at == ""): // an unset variable must not mean the latest state
				return usagef("--at needs a plan and a time: pharos failover PLAN --at \"2026-12-17 09:55\"")
			case cmd.Flags().Changed("as-of") && len(args) == 0:
				return usagef("--as-of needs a plan: pharos failover PLAN --as-of \"2026-12-17 03:12:39\"")
			case len(args) == 1 && service == "" && !all && order.Metro == "":
				if cmd.Flags().Changed("wait") || cmd.Flags().Changed("wait-for") {
					return usagef("--wait and --wait-for do not apply to a plan, whose run waits for all reachable nodes: leave them out")
				}
				f := runFlags{Request: plan.Request{Kind: plan.Failover, Reason: order.Reason}, dryRun: order.DryRun, breakGlass: order.BreakGlass}
				var err error
				if f.At, err = parseTime("at", at, time.Now()); err != nil {
					return err
				}
				if f.AsOf, err = asOf.time(); err != nil {
					return err
				}
				return a.runPlan(cmd.Context(), args[0], f)
			case len(args) > 0:
				return usagef("unexpected %q: expected a plan, --service SERVICE or --all", strings.Join(args, " "))
			case all:
				order.Key = policy.AllServices
			case service == "":
				return usagef("expected a plan, --service SERVICE or --all")
			}
			if order.Metro == "" {
				return usagef("expected --to METRO")
			}
			return a.giveOrder(cmd.Context(), order)
		},
	}
	addOrderFlags(cmd, &order)
	cmd.Flags().StringVar(&service, "service", "", "the `service` to fail over")
	cmd.Flags().BoolVar(&all, "all", false, "fail over every service that has endpoints in the metro")
	cmd.Flags().StringVar((*string)(&order.Metro), "to", "", "the `metro` to fail over to")
	cmd.Flags().StringVar(&at, "at", "", "with PLAN: restore the state at this `time`, in UTC unless it has an offset")
	asOf.add(cmd, "with PLAN: restore from the versions that the buckets had at this `time`")
	cmd.MarkFlagsMutuallyExclusive("service", "all")
	a.completeFlag(cmd, "service", services)
	a.completeFlag(cmd, "to", metros)
	return cmd
}
