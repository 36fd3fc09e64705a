package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/scloudstack/pharos/cluster"
	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/plan"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/decide"
	"github.com/scloudstack/pharos/probe"
	"github.com/scloudstack/pharos/probe/lag"
	"github.com/scloudstack/pharos/replication"
)

// planCluster returns the functions that runs of plans need.
func (n *Node) planCluster() plan.Cluster {
	return plan.Cluster{
		Entries: n.planEntries, Store: n.storeEntry, State: n.decision,
		Balancers: n.balancers, CheckHealth: n.checkHealth, Failover: n.redirect, Lag: n.databaseLag, Loss: n.databaseLoss, Member: n.databaseMember,
		DatasetSource: n.datasetSource, SetDatasetSource: n.setDatasetSource, DatasetStatus: n.datasetStatus, DatasetKept: n.datasetKept, DatasetLoss: n.datasetLoss,
		CopyDataset: n.copyDataset, DatasetCopied: n.datasetCopied,
	}
}

func (n *Node) planEntries(ctx context.Context) ([]policy.Entry, error) {
	return queryLoop(ctx, n.loop, func(l *loop, _ time.Time) []policy.Entry {
		return l.stored(policy.KindRun, policy.KindRunCommand, policy.KindPrimary)
	})
}

// storeEntry stores an entry that is not an operator order. With everywhere, it returns an error if a
// reachable node does not confirm in time; the entry is in effect anyway.
func (n *Node) storeEntry(ctx context.Context, e policy.Entry, everywhere bool) error {
	e, err := queryState(ctx, n.loop, func(s *decide.State, now time.Time) policy.Entry { return s.Stamp(e, now) })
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
		i := slices.IndexFunc(acks.peers, func(p cluster.Peer) bool {
			_, acked := acks.acks[p.Node]
			return !acked && !acks.lost[p.Site] && acks.sendsVotes(p)
		})
		if i < 0 {
			return nil
		}
		select {
		case <-time.After(ackInterval):
		case <-ctx.Done():
			return fmt.Errorf("%s is reachable, but has not stored the record yet", acks.peers[i].Node)
		}
	}
}

// endpointsAt calls use for each checked address of a service at a site.
func (n *Node) endpointsAt(id policy.ServiceID, site policy.SiteID, use func(probe.Target)) {
	set := n.state().running.settings
	for _, s := range set.Policy.Services {
		for _, e := range s.Endpoints {
			for _, at := range e.At {
				for _, t := range set.Targets {
					if s.ID == id && at.Site == site && slices.Contains(at.Targets, t.ID) {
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

// checkHealth runs the checks of a service at a site until each has succeeded three times, or one has
// failed. Checks of the past would not show the effect of a promotion.
func (n *Node) checkHealth(ctx context.Context, id policy.ServiceID, site policy.SiteID) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	const interval = 200 * time.Millisecond
	left := map[policy.TargetID]int{}
	var targets []probe.Target
	n.endpointsAt(id, site, func(t probe.Target) {
		t.Interval, t.Jitter, t.Timeout = max(interval, t.Timeout), 0, min(t.Timeout, max(interval, t.Timeout))
		targets, left[t.ID] = append(targets, t), healthyChecks
	})
	if len(targets) == 0 {
		return nil // without a check, the service counts as healthy
	}
	var mu sync.Mutex // guards left
	healthy := errors.New("healthy")
	prober := probe.New(probe.Config{Observer: n.state().running.settings.Node.Name}, func(o policy.Observation) {
		mu.Lock()
		defer mu.Unlock()
		if o.Outcome != policy.Success {
			cancel(errors.New(o.Reason))
			return
		}
		if left[o.Target]--; left[o.Target] <= 0 {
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
		orders = append(orders, policy.Order{Kind: policy.KindSiteLost, Sites: r.Lost, Author: r.Author, Reason: r.Reason})
	}
	for _, s := range r.Services {
		orders = append(orders, policy.Order{Kind: policy.KindActiveMetro, Key: policy.ServiceScope(s).String(), Metro: set.Sites[i].Metro, Author: r.Author, Reason: r.Reason})
	}
	if r.DryRun {
		p, err := n.dryRun(ctx, func(s *decide.State, now time.Time) (policy.Preview, error) { return s.PreviewOrders(orders, now) })
		p.Names = slices.DeleteFunc(p.Names, func(name policy.PreviewName) bool { return !name.Changed && !slices.Contains(r.Services, name.Service) })
		return p, err
	}
	for _, o := range orders {
		if _, err := n.Order(ctx, o, api.OrderOptions{Caller: api.Caller{Role: api.Approve}, Wait: api.WaitReachable, WaitFor: api.DefaultWaitFor}); err != nil {
			return policy.Preview{}, err
		}
	}
	return policy.Preview{}, nil
}

// databaseLag returns the reason why a replica is too far behind for a planned run, or "".
func (n *Node) databaseLag(name string, site policy.SiteID) string {
	for _, s := range n.databases() {
		for _, m := range s.Members {
			if s.Database == name && m.Site == string(site) {
				return lagProblem(s, m, clock())
			}
		}
	}
	return "its lag is not measured"
}

// lagProblem returns the reason why a replica is further behind than the RPO, or "". A lag that has just become unknown is
// still limited by the last measurement.
func lagProblem(s lag.Status, m lag.Member, now time.Time) string {
	text := func(d time.Duration) api.Duration { return api.Duration(d.Round(time.Second)) }
	rpo := text(s.RPO)
	switch {
	case !m.Known() && now.Sub(m.CompleteTo) > cmp.Or(time.Duration(rpo), lag.MaxReportAge):
		return fmt.Sprintf("its lag is unknown: %s", m.Reason)
	case s.Missed(m):
		return fmt.Sprintf("%s behind, the RPO is %s", text(*m.Received), rpo)
	case rpo > 0 && m.Applied != nil && *m.Applied > s.RPO:
		return fmt.Sprintf("applies changes %s late, the RPO is %s", text(*m.Applied), rpo)
	}
	return ""
}

// longestLoss is the loss above which replication must have stopped before the primary failed: some measurements of the lag.
const longestLoss = 5 * time.Second

// measured returns the state of a database, preferably as this node measures it: the reports of others are older.
func (n *Node) measured(name string) (s lag.Status, found bool) {
	measures := func(m lag.Member) bool { return m.Reason != lag.NotMeasured }
	for _, s := range n.lag.Status() {
		if s.Database == name && slices.ContainsFunc(s.Members, measures) {
			return s, true
		}
	}
	for _, s := range n.databases() {
		if s.Database == name {
			return s, true
		}
	}
	return s, false
}

// databaseMember describes a member that a run can't reach, such as "primary, unreachable since 03:12:08".
func (n *Node) databaseMember(name string, site policy.SiteID) string {
	s, _ := n.measured(name)
	i := slices.IndexFunc(s.Members, func(m lag.Member) bool { return m.Site == string(site) })
	if i < 0 {
		return ""
	}
	m := s.Members[i]
	var parts []string
	if m.Role != database.Unknown {
		parts = append(parts, string(m.Role))
	}
	if !m.Known() {
		parts = append(parts, fmt.Sprintf("%s since %s", m.Reason, m.Since.UTC().Format(time.TimeOnly)))
	}
	return strings.Join(parts, ", ")
}

// databaseLoss describes the changes that a failover to a site would lose. known is false if they can't be measured, or if
// replication had stopped before the primary failed.
func (n *Node) databaseLoss(name string, to policy.SiteID) (text string, known bool) {
	s, found := n.measured(name)
	if !found {
		return "unknown", false
	}
	return failoverLoss(s, string(to))
}

func failoverLoss(s lag.Status, to string) (text string, known bool) {
	target := slices.IndexFunc(s.Members, func(m lag.Member) bool { return m.Site == to })
	if primaries := s.Primaries(); slices.Contains(primaries, to) {
		if others := slices.DeleteFunc(primaries, func(s string) bool { return s == to }); len(others) > 0 {
			return "the changes that only " + strings.Join(others, " and ") + " has accepted", true
		}
		return "none: it is the primary", true
	}
	if target < 0 || s.Members[target].CompleteTo.IsZero() {
		return "unknown: its lag was never measured", false
	}
	complete := s.Members[target].CompleteTo
	var failed time.Time
	for _, m := range s.Members {
		if m.Role == database.Primary && m.Known() {
			return "the last changes: the primary at " + m.Site + " still works, and 'pharos switchover' loses nothing", true
		}
		if m.Role == database.Primary {
			failed = m.Since
		}
	}
	if failed.IsZero() {
		return fmt.Sprintf("unknown: the changes since %s", complete.UTC().Format(time.TimeOnly)), false
	}
	loss := max(0, failed.Sub(complete))
	return lossText(loss, complete, s.RPO), loss <= longestLoss
}

// lossText describes a loss of changes, and compares it with its goal.
func lossText(loss time.Duration, since time.Time, goal time.Duration) string {
	const precision = 100 * time.Millisecond
	text := fmt.Sprintf("at most %s, the changes since %s", (loss + precision - 1).Truncate(precision), since.UTC().Format(time.TimeOnly))
	switch {
	case goal == 0:
		return text
	case loss > goal:
		return fmt.Sprintf("%s (RPO goal %s: missed)", text, api.Duration(goal))
	}
	return fmt.Sprintf("%s (RPO goal %s: met)", text, api.Duration(goal))
}

func (n *Node) dataset(name string, site policy.SiteID) (store string, err error) {
	d, err := n.state().running.settings.Replication.Find(name)
	if err != nil {
		return "", err
	}
	if store = d.StoreAt(string(site)); store == "" {
		return "", fmt.Errorf("dataset %s has no store at %s", name, site)
	}
	return store, nil
}

func (n *Node) datasetSource(ctx context.Context, name string) (policy.SiteID, error) {
	now, err := n.replicator.Direction(ctx, name)
	if err != nil {
		return "", err
	}
	stores := n.state().running.settings.Replication.Stores
	return policy.SiteID(stores[now.Source].Site), nil
}

func (n *Node) setDatasetSource(ctx context.Context, name string, site policy.SiteID) error {
	store, err := n.dataset(name, site)
	if err == nil {
		_, err = n.replicator.SetSource(ctx, name, store)
	}
	return err
}

// datasetCopy returns the state of the copy in a store.
func (n *Node) datasetCopy(name, store string) (s replication.Status, found bool) {
	all, _ := n.Replication(context.Background()) // it has no errors
	i := slices.IndexFunc(all, func(s replication.Status) bool { return s.Dataset == name && s.Target == store })
	if i < 0 {
		return s, false
	}
	return all[i], true
}

// datasetLoss describes the changes that are lost if the source failed at that time. The text does not change with each
// copy: the operator would have to confirm it again.
func (n *Node) datasetLoss(name string, to policy.SiteID, failed time.Time) string {
	store, err := n.dataset(name, to)
	if err != nil {
		return err.Error()
	}
	s, found := n.datasetCopy(name, store)
	switch {
	case !found || s.CompleteTo.IsZero():
		return "unknown: it was never copied completely"
	case failed.IsZero():
		return "the changes since the last copy: the services still work, and 'pharos switchover' loses nothing"
	case !s.CompleteTo.Before(failed):
		return fmt.Sprintf("none: everything written before the failure at %s has arrived", failed.UTC().Format(time.TimeOnly))
	}
	return lossText(failed.Sub(s.CompleteTo), s.CompleteTo, s.Goal)
}

// datasetStatus returns the state of the copy at a site, and "" if the dataset has no store there.
func (n *Node) datasetStatus(name string, site policy.SiteID) (text string, inSync bool) {
	store, err := n.dataset(name, site)
	if err != nil {
		return "", false
	}
	s, found := n.datasetCopy(name, store)
	if !found {
		return "not copied there", false
	}
	return copyStatus(s, clock())
}

// datasetKept returns the number of objects that a copy has, and its source lacks.
func (n *Node) datasetKept(name string, site policy.SiteID) int {
	store, err := n.dataset(name, site)
	if err != nil {
		return 0
	}
	s, _ := n.datasetCopy(name, store)
	if s.Kept == nil {
		return 0
	}
	return s.Kept.Count
}

// copyStatus describes a copy, and reports whether it is complete and meets its RPO goal.
func copyStatus(s replication.Status, now time.Time) (text string, inSync bool) {
	text = "never copied completely"
	if _, known := s.RPO(now); known {
		text = fmt.Sprintf("changes since %s", s.CompleteTo.UTC().Format(time.TimeOnly))
		if s.Goal > 0 {
			text += fmt.Sprintf(" (RPO goal %s)", api.Duration(s.Goal))
		}
		inSync = !s.Missed(now)
	}
	switch s.Condition {
	case replication.Blocked:
		return fmt.Sprintf("%s: blocked: %s: see '%s'", text, s.Reason, s.BlockedCommand()), false
	case replication.Failing:
		return text + ": " + s.Reason, false
	}
	return text, inSync
}

func (n *Node) copyDataset(ctx context.Context, name string, to policy.SiteID) (uint64, error) {
	store, err := n.dataset(name, to)
	if err != nil {
		return 0, err
	}
	return n.replicator.RunNow(ctx, name, store)
}

func (n *Node) datasetCopied(ctx context.Context, name string, to policy.SiteID, number uint64) (objects int64, complete bool, err error) {
	store, err := n.dataset(name, to)
	if err != nil {
		return 0, false, err
	}
	r, err := n.replicator.RunResult(ctx, name, store, number)
	if err == nil && !r.Complete && r.Reason != "" {
		err = errors.New(strings.TrimSpace(r.Reason))
	}
	return r.Copied, r.Complete, err
}
