package main

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/miekg/dns"
	"github.com/spf13/cobra"

	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

func (a *app) reloadCmd() *cobra.Command {
	var confirm time.Duration
	var unlessTrial bool
	var accept []string
	cmd := &cobra.Command{
		Use:   "reload",
		Short: "Load the configuration of one node again",
		Long: `Each node loads its own files, so reload every node. The command lists the
reachable nodes that still run different files.

A configuration with an error is rejected as a whole, and the node keeps the one
that it runs. With --confirm, the node returns to the previous configuration
unless 'pharos reload confirm' follows in time. A later reload without --confirm
also confirms.

A change of a zone's DNSSEC keys is rejected if it comes too early for the
caches of resolvers, or for the DS record at the parent. --accept skips this
check: validating resolvers may then reject the answers of the zone.`,
		Example: `  pharos check --diff && pharos reload
  pharos reload --confirm 5m
  pharos reload confirm`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if confirm < 0 {
				return usagef("--confirm %s: expected a positive duration", confirm)
			}
			return a.callNode(cmd.Context(), func(ctx context.Context, c *api.Client) error {
				r, err := c.Reload(ctx, api.ReloadRequest{
					Confirm: api.Duration(confirm), UnlessTrial: unlessTrial, Accept: words.Each(accept, dns.CanonicalName),
				})
				if err != nil {
					return mayBeApplied(err)
				}
				outdated, unknown := outdatedNodes(ctx, c)
				type result struct {
					api.ReloadResult
					Outdated []outdatedNode `json:"outdated"`
				}
				if err := a.printResult(result{r, outdated}, func(p *page) {
					p.reloaded(r, confirm)
					p.outdated(outdated, cmd.CommandPath())
				}); err != nil {
					return err
				}
				return cmp.Or(unknown, partlyRejected(r.Zones))
			})
		},
	}
	durationFlag{value: &confirm}.add(cmd, "confirm", 0, "return to the previous configuration after this `time` unless confirmed")
	cmd.Flags().BoolVar(&unlessTrial, "unless-trial", false, "fail while a configuration waits for its confirmation; for scripts")
	cmd.Flags().StringSliceVar(&accept, "accept", nil, "change the DNSSEC keys of this `zone`, also if it is too early")
	cmd.AddCommand(a.reloadConfirmCmd())
	return cmd
}

func (a *app) reloadConfirmCmd() *cobra.Command {
	return &cobra.Command{
		Use:     "confirm",
		Short:   "Confirm the configuration that was loaded with --confirm",
		Example: "  pharos reload confirm",
		Args:    cobra.NoArgs,
		RunE: a.runWithNode(func(ctx context.Context, c *api.Client, _ []string) error {
			r, err := c.Confirm(ctx)
			if err != nil {
				return mayBeApplied(err)
			}
			return a.printResult(r, func(p *page) { p.linef("%s %s stays in effect.", p.paint(green, "Confirmed:"), r.Config) })
		}),
	}
}

func (p *page) reloaded(r api.ReloadResult, confirm time.Duration) {
	p.preview(r.Names)
	for _, w := range r.Warnings {
		p.linef("%s %s", p.paint(yellow, "warning:"), w)
	}
	p.linef("%s %s, in revision %d.", p.paint(green, "Loaded:"), r.Config, r.Revision)
	if r.EndsTrial {
		p.linef("%s", p.paint(yellow, "This also confirms the earlier reload with --confirm: there is no automatic rollback any more."))
	}
	if len(r.Zones) > 0 {
		p.heading("ZONES NOT SERVED FROM THEIR FILE")
		p.zones(r.Zones)
	}
	if !r.ConfirmBy.IsZero() {
		p.linef("%s", p.paint(yellow, "The previous configuration returns at "+localTime(r.ConfirmBy, time.TimeOnly)+", in "+words.Duration(confirm)+", unless you confirm:"))
		p.linef("  → pharos reload confirm")
	}
}

// outdatedNode is a reachable node that runs other files than the node that has just loaded its own.
type outdatedNode struct {
	Node    policy.NodeID `json:"node"`
	Differs []string      `json:"differs"` // configuration, zones
}

func outdatedNodes(ctx context.Context, c *api.Client) ([]outdatedNode, error) {
	s, err := c.Cluster(ctx)
	list := []outdatedNode{}
	for _, m := range s.Members {
		if m.Self || m.State != api.Alive {
			continue
		}
		var differs []string
		if !m.SameConfig {
			differs = append(differs, "configuration")
		}
		if !m.SameZones {
			differs = append(differs, "zones")
		}
		if len(differs) > 0 {
			list = append(list, outdatedNode{m.Node, differs})
		}
	}
	return list, err
}

// outdated lists the outdated nodes. command loads the files of a node.
func (p *page) outdated(nodes []outdatedNode, command string) {
	if len(nodes) == 0 {
		return
	}
	var list []string
	for _, n := range nodes {
		list = append(list, fmt.Sprintf("%s (%s)", n.Node, strings.Join(n.Differs, ", ")))
	}
	p.linef("%s %s. Copy the files to each, then run there:", p.paint(yellow, "Different files still run on"), strings.Join(list, ", "))
	p.linef("  → %s", command)
}

// partlyRejected returns an error if the configuration was loaded but some of its zones were
// rejected.
func partlyRejected(zones []api.Zone) error {
	if err := rejectedZones(zones); err != nil {
		return &partialError{"the configuration is loaded; " + err.Error()}
	}
	return nil
}
