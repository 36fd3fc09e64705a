package main

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/replication"
	"github.com/scloudstack/pharos/safeguard/supervise"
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
Clients can reach the site until the TTL has passed. So the drain of a site then
also waits for that time, and for a copy of the files that they have written.

Before a site is drained, each primary of a database with failover is switched to
the other site of its pair. The safety rule primary rejects the drain if that is
impossible. Unless a copy was skipped, exit code 0 means that the servers at the
site can be stopped without a loss of data.

A drained node withdraws its BGP routes, and keeps its other roles. If it is the
last announcer of a VIP, DNS changes first. The safety rule last-announcer
rejects the drain if other announcers remain, but none of them works, or if their
sessions with a router of the node are down.`,
		Example: `  pharos drain site/city-a --reason "power maintenance" --for 4h --dry-run
  pharos drain node/edge-a1 --reason "kernel update"
  pharos drain endpoint/shop/city-a --reason "INC-7: load balancer"`,
		ValidArgsFunction: a.complete(drainable),
	}, checkDrain)
	addExpiry(cmd, &order, untilCleared)
	return cmd
}

// collectLastFiles waits until the files that clients write at a drained site have reached their next site. It reports
// whether there were copies to wait for, and describes the changes that stay at the site as conflicts.
func (a *app) collectLastFiles(ctx context.Context, c *api.Client, site policy.SiteID) (collected bool, lost []string, _ error) {
	s, statusErr := c.Status(ctx)
	copies, copiesErr := c.Replication(ctx)
	err := cmp.Or(statusErr, copiesErr)
	// This drain may not be the order that has moved a service, so the state of its copy counts.
	copies = slices.DeleteFunc(copies, func(r replication.Status) bool { return r.SourceSite != string(site) && !collectsFrom(r, site) })
	runs := slices.ContainsFunc(s.Decision.Members, func(m policy.MemberStatus) bool { return m.Site == site && m.Reachable })
	if err == nil && (len(copies) == 0 || !runs) { // the status names the missing files of a site that is off
		return false, nil, nil
	}
	if err == nil {
		err = a.awaitTTL(ctx, s.Decision, copies)
	}
	for _, dataset := range words.Unique(words.Each(copies, func(r replication.Status) string { return r.Dataset })) {
		if err == nil {
			var remarks []string
			remarks, err = a.collectFrom(ctx, dataset, site)
			lost = append(lost, remarks...)
		}
	}
	if err != nil {
		const text = "the site is drained, but may have files that no other site has (%v): do not stop it yet, and see pharos replication status"
		return false, lost, fmt.Errorf(text, err)
	}
	return true, lost, nil
}

// collectsFrom reports whether the target of a copy is a former source at a site.
func collectsFrom(s replication.Status, site policy.SiteID) bool {
	return slices.ContainsFunc(s.Awaited, func(a replication.Awaited) bool { return a.Store == s.Target && a.Site == string(site) })
}

// awaitTTL waits until resolvers have dropped the former answers of the services that need some copies.
func (a *app) awaitTTL(ctx context.Context, d policy.Status, copies []replication.Status) error {
	var wait time.Duration
	for _, service := range d.Services {
		if !slices.ContainsFunc(copies, func(r replication.Status) bool { return r.Service == string(service.Service) }) {
			continue
		}
		for _, name := range service.Names {
			wait = max(wait, name.Changed.Add(time.Duration(name.TTL)*time.Second).Sub(d.Now))
		}
	}
	a.errPage().linef("Waiting for the TTL (%s left), and for the files that are written until then.", words.Exact(wait.Round(time.Second)))
	const lastRequests = time.Second // those that began just before its end
	supervise.Sleep(ctx, wait+lastRequests)
	return ctx.Err()
}

// collectFrom copies a dataset to the site that it has left. That run also brings the files that only its target has.
// It describes the changes that stay there as conflicts.
func (a *app) collectFrom(ctx context.Context, dataset string, site policy.SiteID) (lost []string, _ error) {
	store, err := a.awaitReversal(ctx, dataset, site)
	if err != nil {
		return nil, err
	}
	all, runs, err := a.awaitRuns(ctx, dataset, api.ReplicationOrder{Action: "run", Target: store})
	if err != nil {
		return nil, err
	}
	for _, s := range all {
		if s.Complete < runs[s.Lease].number {
			return nil, fmt.Errorf("the run of %s was not complete%s", dataset, words.Prefix(": ", s.Reason))
		}
		lost = append(lost, s.LostChanges()...)
	}
	return lost, nil
}

// awaitReversal waits until a dataset has followed its service, and returns its store at the former site.
func (a *app) awaitReversal(ctx context.Context, dataset string, site policy.SiteID) (store string, _ error) {
	for end := time.Now().Add(ownerTimeout); time.Now().Before(end); supervise.Sleep(ctx, 200*time.Millisecond) {
		all, err := a.replicationStatus(ctx, "", dataset)
		if err != nil {
			return "", err
		}
		if i := slices.IndexFunc(all, func(s replication.Status) bool { return collectsFrom(s, site) }); i >= 0 {
			return all[i].Target, nil
		}
	}
	return "", fmt.Errorf("%s is still copied from there", dataset)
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
// undrained. It continues if an order is only partially applied, and returns a partialError then.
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
