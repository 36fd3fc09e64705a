package main

import (
	"slices"

	"github.com/spf13/cobra"

	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/policy"
)

func (a *app) siteCmd() *cobra.Command {
	return commandGroup(&cobra.Command{
		Use:   "site",
		Short: "List sites, declare them lost, and readmit them",
		Example: `  pharos site list
  pharos site lost city-a city-b --reason "flood: both data centers without power" --dry-run
  pharos site readmit city-a --reason "power restored, data verified"`,
	}, a.siteListCmd(), a.siteLostCmd(), a.siteReadmitCmd())
}

func (a *app) siteListCmd() *cobra.Command {
	return &cobra.Command{
		Use:   "list",
		Short: "List the sites with their state",
		Example: `  pharos site list
  pharos site list -o json | jq '.[] | select(.state == "lost")'`,
		Args: cobra.NoArgs,
		RunE: a.runWithStatus(func(s api.Status, _ []string) error {
			return a.printResult(s.Summary.Sites, func(p *page) { p.siteTable(s.Summary, s.Summary.Now) })
		}),
	}
}

func (a *app) siteLostCmd() *cobra.Command {
	order := api.OrderRequest{Kind: policy.KindSiteLost}
	return a.orderCmd(&order, &cobra.Command{
		Use:   "lost SITE... --reason REASON",
		Short: "Declare sites lost, so that the others have a quorum without them",
		Long: `A lost site is no longer a voting site: the quorum is counted without it, orders
do not wait for it, and its endpoints get no traffic until it is readmitted. Name
all lost sites in one command, because the safety rules check them together. A
node can't declare its own site lost. If this node has no quorum, it warns: make
sure that the other sites are really down before you continue. Needs the role
approve.`,
		Example: `  pharos site lost city-a --reason "INC-9: fire" --dry-run
  pharos site lost city-a city-b --reason "flood: both data centers without power"`,
		ValidArgsFunction: a.completeAll(sites),
	}, severalSites(&order))
}

func (a *app) siteReadmitCmd() *cobra.Command {
	order := api.OrderRequest{Kind: policy.KindSiteLost, Clear: true}
	return a.orderCmd(&order, &cobra.Command{
		Use:   "readmit SITE... --reason REASON",
		Short: "Readmit lost sites to the quorum",
		Long: `The nodes of the site set aside the orders that were given there during the
loss, and vote again. This moves no traffic: use 'pharos return' for that. Needs
the role approve.`,
		Example:           `  pharos site readmit city-a city-b --reason "power restored, data verified"`,
		ValidArgsFunction: a.completeAll(lostSites),
	}, severalSites(&order))
}

// severalSites makes an order that has the first site as its key apply to the others too.
func severalSites(order *api.OrderRequest) func(args []string) error {
	return func(args []string) error {
		if len(args) == 0 {
			return usagef("expected SITE...")
		}
		for i, site := range args {
			if slices.Contains(args[:i], site) {
				return usagef("site %s is named twice", site)
			}
		}
		order.Also = args[1:]
		return nil
	}
}
