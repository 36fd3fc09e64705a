package main

import (
	"context"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/plan"
	"github.com/scloudstack/pharos/policy"
)

func (a *app) failoverCmd() *cobra.Command {
	var former redirectFlags
	var at string
	var asOf asOfFlag
	cmd := &cobra.Command{
		Use:   "failover PLAN --reason REASON",
		Short: "Move the services of a plan and their data away from a lost site",
		Long: `Promote the databases at the plan's target, and answer DNS with it, although the
source is lost. Data without a working replica there is restored from its latest
backup. The command states the data loss and asks for a confirmation.

While the source works, use 'pharos switchover': it loses no data.
To return to an earlier time, use 'pharos restore'.

` + longPlan,
		Example: `  pharos failover to-remote --dry-run
  pharos failover to-remote --reason "INC-9: fire"`,
		ValidArgsFunction: a.completePlans(planNames),
		RunE: func(cmd *cobra.Command, args []string) (err error) {
			redirects := former.service != "" || former.all || former.order.Metro != ""
			switch {
			case cmd.Flags().Changed("at") && (len(args) == 0 || at == ""): // an unset variable must not mean the latest state
				return usagef("--at needs a plan and a time: pharos restore --plan PLAN --at \"2026-12-17 09:55\"")
			case cmd.Flags().Changed("as-of") && len(args) == 0:
				return usagef("--as-of needs a plan: pharos restore --plan PLAN --as-of \"2026-12-17 03:12:39\"")
			case len(args) > 1, len(args) == 1 && redirects:
				return usagef("unexpected %q: expected only a plan", strings.Join(args, " "))
			case redirects:
				return former.run(cmd.Context(), a)
			case len(args) == 0:
				return usagef("expected a plan: see pharos plan list")
			case cmd.Flags().Changed("wait") || cmd.Flags().Changed("wait-for"):
				return usagef("--wait and --wait-for do not apply to a plan, whose run waits for all reachable nodes: leave them out")
			}
			o := former.order
			f := runFlags{Request: plan.Request{Kind: plan.Failover, Reason: o.Reason}, dryRun: o.DryRun, breakGlass: o.BreakGlass}
			f.At, err = parseTime("at", at, time.Now())
			if err != nil {
				return err
			}
			f.AsOf, err = asOf.time()
			if err != nil {
				return err
			}
			return a.runPlan(cmd.Context(), args[0], f)
		},
	}
	former.add(a, cmd)
	cmd.Flags().StringVar(&at, "at", "", atUsage)
	asOf.add(cmd, asOfUsage)
	cmd.Flags().Lookup("break-glass").Usage = breakGlassRules
	// With these flags, release 0.1.0 had this command instead of redirect and restore --plan.
	for _, name := range []string{"service", "all", "to", "wait", "wait-for", "at", "as-of"} {
		cmd.Flags().Lookup(name).Hidden = true
	}
	return cmd
}

func (a *app) redirectCmd() *cobra.Command {
	var f redirectFlags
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
		RunE: func(cmd *cobra.Command, _ []string) error { return f.run(cmd.Context(), a) },
	}
	f.add(a, cmd)
	return cmd
}

// redirectFlags are the flags of the order that changes the active metro.
type redirectFlags struct {
	order   api.OrderRequest
	service string
	all     bool
}

func (f *redirectFlags) add(a *app, cmd *cobra.Command) {
	f.order.Kind = policy.KindActiveMetro
	addOrderFlags(cmd, &f.order)
	cmd.Flags().StringVar(&f.service, "service", "", "the `service` to redirect")
	cmd.Flags().BoolVar(&f.all, "all", false, "redirect every service that has endpoints in the metro")
	cmd.Flags().StringVar((*string)(&f.order.Metro), "to", "", "the `metro` to answer with")
	cmd.MarkFlagsMutuallyExclusive("service", "all")
	a.completeFlag(cmd, "service", services)
	a.completeFlag(cmd, "to", metros)
}

func (f *redirectFlags) run(ctx context.Context, a *app) error {
	f.order.Key = policy.ServiceScope(policy.ServiceID(f.service)).String()
	switch {
	case f.all:
		f.order.Key = policy.AllServices
	case f.service == "":
		return usagef("expected --service SERVICE or --all")
	}
	if f.order.Metro == "" {
		return usagef("expected --to METRO")
	}
	return a.giveOrder(ctx, f.order)
}
