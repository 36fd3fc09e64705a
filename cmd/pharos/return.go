package main

import (
	"github.com/spf13/cobra"

	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/policy"
)

func (a *app) returnCmd() *cobra.Command {
	order := api.OrderRequest{Kind: policy.KindReturn}
	var all bool
	cmd := a.orderCmd(&order, &cobra.Command{
		Use:   "return {SERVICE | --all} [--to SITE] --reason REASON",
		Short: "Return services to endpoints that are healthy again",
		Long: `Use this when endpoints have recovered but the return policy still keeps them out
of service. With --all, every service with such an endpoint returns. Services
stay inside their active metro: use 'pharos failover' or 'redirect' to leave it.

The datasets that a service needs are first copied to the site, and the command
waits for that. --break-glass copy skips the copy.`,
		Example: `  pharos return shop --reason "city-a has been stable for an hour"
  pharos return --all --to city-a --reason "INC-7 is resolved" --dry-run`,
		ValidArgsFunction: a.complete(services),
	}, func(args []string) error {
		switch {
		case all && len(args) > 0, !all && len(args) != 1:
			return usagef("expected either SERVICE or --all")
		case all:
			order.Key = policy.AllServices
		}
		return nil
	})
	cmd.Flags().BoolVar(&all, "all", false, "return all services that wait")
	cmd.Flags().StringVar((*string)(&order.ReturnTo), "to", "", "the `site` to return to (default: the first one that is waiting)")
	return cmd
}
