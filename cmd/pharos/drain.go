package main

import (
	"context"
	"slices"

	"github.com/spf13/cobra"

	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/policy"
)

func (a *app) drainCmd() *cobra.Command {
	order := api.OrderRequest{Kind: policy.KindDrain}
	cmd := a.orderCmd(&order, &cobra.Command{
		Use:   "drain {site/SITE | node/NODE | endpoint/SERVICE/SITE | vip/ADDRESS} --reason REASON",
		Short: "Take a site, a node or an endpoint out of service",
		Long: `All services switch to other endpoints at once. A drained site or endpoint stays
out of service until it is undrained or the time limit (--for) ends; an alarm
announces the end 15 minutes ahead. The safety rule last-endpoint rejects a drain
of the last healthy endpoint of a service. --break-glass last-endpoint skips it.

If a service that needs datasets leaves its site, they are first copied to its
next site, and the command waits for that. --break-glass copy skips the copy.

Before a site is drained, each primary of a database with failover is switched to
the other site of its pair. The safety rule primary rejects the drain if that is
impossible. The command returns when the servers at the site can be stopped.

A drained node withdraws its BGP routes, and keeps its other roles. If it is the
last announcer of a VIP, DNS changes first. The safety rule last-announcer
rejects the drain if other announcers remain, but none of them works.`,
		Example: `  pharos drain site/city-a --reason "power maintenance" --for 4h --dry-run
  pharos drain node/edge-a1 --reason "kernel update"
  pharos drain endpoint/shop/city-a --reason "INC-7: load balancer"`,
		ValidArgsFunction: a.complete(drainable),
	}, checkDrain)
	addExpiry(cmd, &order, untilCleared)
	return cmd
}

func (a *app) undrainCmd() *cobra.Command {
	order := api.OrderRequest{Kind: policy.KindDrain, Clear: true}
	var returnNow bool
	cmd := a.orderCmd(&order, &cobra.Command{
		Use:   "undrain {site/SITE | node/NODE | endpoint/SERVICE/SITE | vip/ADDRESS}",
		Short: "End a drain",
		Long: `The endpoints are eligible again, but this moves no traffic. It returns according
to the service's return policy, with 'pharos return', or at once with
--return-now.`,
		Example: `  pharos undrain site/city-a --reason "power maintenance is finished"
  pharos undrain endpoint/shop/city-a --dry-run`,
		ValidArgsFunction: a.complete(drained),
	}, func(args []string) error {
		if err := checkDrain(args); err != nil {
			return err
		}
		if returnNow && order.Reason == "" {
			return usagef("--return-now needs a --reason, because it moves traffic")
		}
		return nil
	})
	undrain := cmd.RunE
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		err := undrain(cmd, args)
		if !returnNow || err != nil && !isPartial(err) {
			return err
		}
		switch returned := a.returnDrained(cmd.Context(), order); {
		case isPartial(returned):
			return returned
		case returned != nil:
			return &partialError{"the drain has ended, but the traffic did not return: " + returned.Error()}
		}
		return err
	}
	cmd.Flags().BoolVar(&returnNow, "return-now", false, "also return the traffic")
	cmd.MarkFlagsMutuallyExclusive("return-now", "dry-run") // the second order depends on the effect of the first
	return cmd
}

// returnDrained returns the services that wait for their return to the endpoints that order has
// undrained. It continues if an order is not stored on all nodes, and returns a partialError then.
func (a *app) returnDrained(ctx context.Context, order api.OrderRequest) error {
	scope := policy.ParseScope(order.Key)
	order.Kind, order.Clear = policy.KindReturn, false
	return a.callNode(ctx, func(ctx context.Context, c *api.Client) error {
		s, err := c.Status(ctx)
		if err != nil {
			return err
		}
		if i := slices.IndexFunc(s.Decision.Members, func(n policy.MemberStatus) bool { return n.Node == scope.Node }); i >= 0 {
			scope = policy.SiteScope(s.Decision.Members[i].Site)
		}
		var partial error
		for _, svc := range s.Decision.Services {
			for _, w := range svc.Waiting {
				if scope.Type == policy.ScopeVIP || scope.Covers(svc.Service, w.Site, nil) {
					order.Key, order.ReturnTo = string(svc.Service), w.Site
					switch err := a.sendOrder(ctx, c, order); {
					case isPartial(err):
						partial = err
					case err != nil:
						return err
					}
				}
			}
		}
		return partial
	})
}

// checkDrain checks the form of the argument. The node checks whether the site or service exists.
func checkDrain(args []string) error {
	if len(args) != 1 {
		return usagef("expected one of site/SITE, node/NODE, endpoint/SERVICE/SITE and vip/ADDRESS")
	}
	switch policy.ParseScope(args[0]).Type {
	case policy.ScopeSite, policy.ScopeNode, policy.ScopeEndpoint, policy.ScopeVIP:
		return nil
	}
	if meant := policy.SiteScope(policy.SiteID(args[0])); policy.ParseScope(meant.String()) == meant {
		return usagef("%q: did you mean %s?", args[0], meant)
	}
	return usagef("%q: expected site/SITE, node/NODE, endpoint/SERVICE/SITE or vip/ADDRESS", args[0])
}
