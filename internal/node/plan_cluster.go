package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/internal/summary"
	"github.com/scloudstack/pharos/plan"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/decide"
	"github.com/scloudstack/pharos/probe"
	"github.com/scloudstack/pharos/probe/hosts"
	"github.com/scloudstack/pharos/replication"
	"github.com/scloudstack/pharos/safeguard/supervise"
)

// planCluster returns the functions that runs of plans need.
func (n *Node) planCluster() plan.Cluster {
	return plan.Cluster{
		Entries: n.planEntries, Store: n.storeEntry, State: n.decision,
		Balancers: n.balancers, NamedBalancers: n.namedBalancers, CheckHealth: n.checkHealth, Failover: n.redirect, Publish: n.roles.Publish,
		CommandLine: func(o policy.Order) string { return summary.Describe(o).Command },
		Lag:         n.databases, OwnLag: n.lag.Status, Replicator: n.replicator,
		Drills:  func(ctx context.Context) ([]plan.Run, error) { return n.drills.Drills(ctx) },
		Folders: n.folders.states,
		Copies:  func() []replication.Status { return n.newestReplication(n.replicator.Status()) },
		Members: n.memberCluster(), Fenced: n.guard.Fenced, Places: n.places, Try: n.trials.Try, Guests: n.guests,
	}
}

func (n *Node) planEntries(ctx context.Context) ([]policy.Entry, error) {
	return n.loop.query(ctx, func(l *loop, _ time.Time) []policy.Entry {
		return l.stored(policy.KindRun, policy.KindRunCommand, policy.KindApproval, policy.KindBypass, policy.KindPrimary)
	})
}

// storeEntry stores an entry that is not an operator order. With everywhere, it returns an error if a
// reachable node does not confirm in time; the entry is in effect anyway.
func (n *Node) storeEntry(ctx context.Context, e policy.Entry, everywhere bool) error {
	e, err := n.loop.queryState(ctx, func(s *decide.State, now time.Time) policy.Entry { return s.Stamp(e, now) })
	if err != nil {
		return err
	}
	var result api.OrderResult
	sealed, err := n.commitEntries(ctx, []policy.Entry{e}, &result, nil, nil)
	if err != nil || !everywhere {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, api.DefaultWaitFor)
	defer cancel()
	for {
		acks, err := n.orderAcks(ctx, []policy.Stamp{sealed[0].Entry.Stamp})
		if err != nil {
			return err
		}
		i := slices.IndexFunc(acks.peers, acks.delaysRun)
		if i < 0 {
			return nil
		}
		if !supervise.Sleep(ctx, ackInterval) {
			return fmt.Errorf("%s is reachable, but has not stored the record yet", acks.peers[i].Node)
		}
	}
}

// endpointsAt calls use for each checked address of a service at a site, except for those of hosts.
func (n *Node) endpointsAt(id policy.ServiceID, site policy.SiteID, use func(probe.Target)) {
	set := n.state().running.settings
	for _, s := range set.Policy.Services {
		for _, e := range s.Endpoints {
			for _, at := range e.At {
				if s.ID != id || at.Site != site {
					continue
				}
				for _, t := range set.Targets {
					if slices.Contains(at.Targets, t.ID) && t.Host == "" {
						use(t)
					}
				}
			}
		}
	}
}

func (n *Node) balancers(id policy.ServiceID, site policy.SiteID) []netip.AddrPort {
	var list []netip.AddrPort
	n.endpointsAt(id, site, func(t probe.Target) {
		if port := t.Port(); port != 0 {
			list = append(list, netip.AddrPortFrom(t.Address, port))
		}
	})
	return list
}

// healthyChecks is the number of successful checks in a row that prove the health of a service.
const healthyChecks = 3

// checkHealth checks all addresses of a service at a site. Without a check, it counts as healthy.
func (n *Node) checkHealth(ctx context.Context, id policy.ServiceID, site policy.SiteID) error {
	byAddress := map[netip.Addr][]probe.Target{}
	n.endpointsAt(id, site, func(t probe.Target) { byAddress[t.Address] = append(byAddress[t.Address], t) })
	var checks []func() error
	for _, address := range slices.SortedFunc(maps.Keys(byAddress), netip.Addr.Compare) {
		checks = append(checks, func() error { return checkTargets(ctx, n.probeConfig(), byAddress[address]) })
	}
	n.hostsAt(ctx, id, site, func(e hosts.Endpoint, v hosts.View) {
		checks = append(checks, func() error { return checkHost(ctx, n.probeConfig(), e, v.Stored[e.Key()]) })
	})
	errs := inParallel(ctx, checks)
	err := cmp.Or(errs...)
	if err != nil && slices.Contains(errs, nil) {
		return fmt.Errorf("%w (%w)", err, plan.ErrPartlyHealthy)
	}
	return err
}

func inParallel(ctx context.Context, checks []func() error) []error {
	errs := make([]error, len(checks))
	var all supervise.WaitGroup
	for i, check := range checks {
		all.Go(ctx, func() { errs[i] = check() })
	}
	all.Wait()
	return errs
}

// checkTargets runs checks until each has succeeded three times, or any has failed. Checks of the past
// would not show the effect of a promotion.
func checkTargets(ctx context.Context, cfg probe.Config, targets []probe.Target) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	const interval = 200 * time.Millisecond
	left := map[policy.TargetID]int{}
	for i, t := range targets {
		targets[i].Interval, targets[i].Jitter, left[t.ID] = max(interval, t.Timeout), 0, healthyChecks
	}
	var mu sync.Mutex // guards left
	healthy := errors.New("healthy")
	prober := probe.New(cfg, func(o policy.Observation) {
		mu.Lock()
		defer mu.Unlock()
		if o.Outcome != policy.Success {
			cancel(errors.New(o.Reason))
			return
		}
		left[o.Target]--
		if left[o.Target] <= 0 {
			delete(left, o.Target)
		}
		if len(left) == 0 {
			cancel(healthy)
		}
	}, slog.New(slog.DiscardHandler), nil)
	prober.Set(targets)
	if err := prober.Run(ctx); err != nil {
		return err
	}
	if err := context.Cause(ctx); !errors.Is(err, healthy) {
		return err
	}
	return nil
}

// redirect gives the orders of a run: it declares sites lost, and then fails services over. A dry run
// returns their effect on the services of the run, and on other answers that change.
func (n *Node) redirect(ctx context.Context, r plan.Redirection) (policy.Preview, error) {
	set := n.state().running.settings.Policy
	i := slices.IndexFunc(set.Sites, func(s policy.Site) bool { return s.ID == r.To })
	if i < 0 {
		return policy.Preview{}, fmt.Errorf("site %s is not configured", r.To)
	}
	var orders []policy.Order
	if len(r.Lost) > 0 {
		orders = append(orders, policy.Order{Kind: policy.KindSiteLost, Sites: r.Lost, Author: r.Author, Reason: r.Reason, OfRun: true})
	}
	for _, s := range r.Services {
		if slices.ContainsFunc(set.Services, func(v policy.Service) bool { return v.ID == s && v.Follows.Database != "" }) {
			continue // it moves with its database
		}
		orders = append(orders, policy.Order{
			Kind: policy.KindActiveMetro, Key: policy.ServiceScope(s).String(), Metro: set.Sites[i].Metro, Site: r.To, Author: r.Author, Reason: r.Reason, OfRun: true,
		})
	}
	if r.DryRun {
		p, err := n.dryRun(ctx, func(s *decide.State, now time.Time) (policy.Preview, error) { return s.PreviewOrders(orders, now) })
		p.Names = slices.DeleteFunc(p.Names, func(name policy.PreviewName) bool { return !name.Changed && !slices.Contains(r.Services, name.Service) })
		return p, err
	}
	return policy.Preview{}, giveInTurn(ctx, orders, n.Order)
}

// giveInTurn gives the orders of a run. Of those for services, only the last waits for the other
// nodes: a slow node would otherwise add seconds for each service. The step reads all answers back.
func giveInTurn(ctx context.Context, orders []policy.Order, give func(context.Context, policy.Order, api.OrderOptions) (api.OrderResult, error)) error {
	for i, o := range orders {
		g := api.OrderOptions{Caller: api.Caller{Role: api.Approve}, Wait: api.WaitReachable, WaitFor: api.DefaultWaitFor}
		if o.Kind == policy.KindActiveMetro && i < len(orders)-1 {
			g.Wait = api.WaitLocal
		}
		if _, err := give(ctx, o, g); err != nil {
			return err
		}
	}
	return nil
}
