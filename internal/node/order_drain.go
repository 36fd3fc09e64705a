package node

import (
	"context"
	"strings"

	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/plan"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

// drainOf returns the work on databases that belongs to an order. It has no databases unless the
// order drains a site.
func (n *Node) drainOf(ctx context.Context, o policy.Order) (plan.Drain, error) {
	scope := policy.ParseScope(o.Key)
	d := plan.Drain{Runner: n.plans, Site: scope.Site, Author: o.Author, Reason: o.Reason, Claimed: n.claimed}
	if o.Kind != policy.KindDrain || o.Clear || scope.Type != policy.ScopeSite {
		return d, nil
	}
	published, _ := n.publishedDatabases()
	for _, db := range published {
		primary, err := n.roles.Primary(ctx, db.Name)
		if err != nil {
			return d, err
		}
		d.Databases = append(d.Databases, plan.Placement{Database: db, Primary: primary})
	}
	return d, nil
}

// drainSite copies the datasets and switches the primaries at a site, drains it, and waits until its
// replicas can be stopped. It holds no lock during the switchovers, so that other orders are possible.
func (n *Node) drainSite(ctx context.Context, d plan.Drain, o policy.Order, g api.OrderOptions) (api.OrderResult, error) {
	var err error
	o.Switches, err = d.Switches(ctx)
	if err != nil {
		return api.OrderResult{}, err
	}
	dry := g
	dry.DryRun = true
	planned, err := n.giveOrder(ctx, o, dry)
	if err != nil || g.DryRun {
		planned.Preview.Warnings = append(planned.Preview.Warnings, d.Warnings(o.Switches)...)
		return planned, err
	}
	if err := admitOrder(planned.Preview, g, "a drain that switches the primary of a database"); err != nil {
		return api.OrderResult{}, err
	}
	if err := n.handover.Copy(ctx, planned.Preview.Copies); err != nil {
		return api.OrderResult{}, err
	}
	o.Switches, g.Expect = d.Switch(ctx, o.Switches), "" // the switchovers have changed the answers
	result, err := n.givePrepared(ctx, o, g, planned.Preview)
	if err != nil {
		return result, err
	}
	result.Preview.Warnings = append(result.Preview.Warnings, d.Warnings(o.Switches)...)
	result.Partial = strings.TrimPrefix(words.Prefix("; ", d.AwaitClaims(ctx, o.Switches))+words.Prefix("; ", result.Partial), "; ")
	return result, nil
}
