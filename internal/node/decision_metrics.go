package node

import (
	"context"
	"slices"
	"time"

	"github.com/scloudstack/pharos/internal/summary"
	"github.com/scloudstack/pharos/policy"
)

// scrapeTimeout limits how long a scrape waits for the loop.
const scrapeTimeout = 2 * time.Second

var (
	descNodeInfo  = desc("node_info", "1; name and site of this node.", "node", "site")
	descReady     = desc("ready", "1 if the node is ready.")
	descWaiting   = desc("waiting_for_peers", "1 while this node waits for its peers and does not answer steered names.")
	descAvailable = desc("status_available", "0 if the node was too busy to compute its status, so that metrics are missing.")
	descDecision  = desc("decision_hash", "A number that is equal on nodes with the same answers.")
	descRevision  = desc("decision_revision", "Number of the newest revision.")
	descMade      = desc("decision_made_timestamp_seconds", "Time when the newest revision was decided.")
	descDenied    = desc("entries_denied_total", "Entries of other nodes that were rejected because their author lacks the role or has exceeded its quota.")
	descFailovers = desc("failovers_total", "Automatic failovers and operator orders that changed the answer.", "service")
)

func (n *Node) decisionMetrics(out scrape) {
	s := n.state()
	self := s.running.settings.Node
	out.gauge(descNodeInfo, 1, string(self.Name), string(self.Site))
	out.gauge(descReady, boolValue(n.Ready().Ready))
	out.gauge(descWaiting, boolValue(s.waitingForPeers))
	out.gauge(descDecision, hashValue(s.revision.Digest))
	out.gauge(descRevision, float64(s.revision.Number))
	out.gauge(descMade, seconds(s.revision.Made))
	ctx, cancel := context.WithTimeout(context.Background(), scrapeTimeout)
	defer cancel()
	out.gauge(descAvailable, boolValue(n.statusMetrics(ctx, out) == nil))
}

// statusMetrics sends the metrics that follow from the status. It computes the status once, so that
// they agree with each other. It fails if the node is stopping, or the loop is too busy.
func (n *Node) statusMetrics(ctx context.Context, out scrape) error {
	status, err := n.summarize(ctx)
	if err != nil {
		return err
	}
	runs, err := n.plans.RunsAndRequests(ctx)
	if err != nil {
		return err
	}
	var denied uint64
	failovers, err := n.loop.query(ctx, func(l *loop, _ time.Time) map[policy.ServiceID]uint64 {
		denied = l.Replica.Denied()
		return l.State.Failovers()
	})
	if err != nil {
		return err
	}
	out.counter(descDenied, denied)
	for service, count := range failovers {
		out.counter(descFailovers, count, string(service))
	}
	verdictMetrics(out, status.Summary)
	routeMetrics(out, status.Decision)
	alarmMetrics(out, status.Summary)
	siteMetrics(out, status.Decision)
	orderMetrics(out, status.Decision)
	clusterMetrics(out, status.Decision, status.Summary.Quorum)
	planMetrics(out, n.planOverviews(status.Decision), runs, status.Decision.Now)
	return nil
}

var (
	descSiteReachable = desc("site_reachable", "1 if a node of the site is reachable; absent if it has no nodes.", "site")
	descSiteDrained   = desc("site_drained", "1 if an operator has drained the site.", "site")
	descSiteLost      = desc("site_lost", "1 if an operator has declared the site lost.", "site")
	descRequirement   = desc("site_requirement_up", "1 if the requirement of the site is up, 0 if it is down; absent if unknown.", "site", "requirement")
)

func siteMetrics(out scrape, d policy.Status) {
	for _, s := range d.Sites {
		site, reachable, hasNodes := string(s.Site), s.Reachable, false
		for _, m := range d.Members {
			if m.Site == s.Site {
				hasNodes = true
				nodeReachable := m.Reachable || m.Node == d.Node
				reachable = reachable || !s.Voting && nodeReachable
			}
		}
		out.flag(descSiteReachable, reachable, hasNodes, site)
		out.gauge(descSiteDrained, boolValue(s.Drained), site)
		out.gauge(descSiteLost, boolValue(s.Lost), site)
		for _, r := range s.Requires {
			out.flag(descRequirement, r.Target.Health == policy.Up, r.Target.Health != policy.Unknown, site, r.Name)
		}
	}
}

var (
	descOrders      = desc("orders_in_force", "Drains, overrides and lost sites.", "kind")
	descNodeDrained = desc("cluster_node_drained", "1 if an operator has drained the node.", "node", "site")
)

func orderMetrics(out scrape, d policy.Status) {
	var drains []string
	for _, o := range d.Drains {
		if !o.Suspended {
			drains = append(drains, o.Key)
		}
	}
	out.gauge(descOrders, float64(len(drains)), "drain")
	out.gauge(descOrders, countFunc(d.Overrides, func(o policy.OverrideStatus) bool { return !o.Suspended }), "override")
	out.gauge(descOrders, countFunc(d.Sites, func(s policy.SiteStatus) bool { return s.Lost }), "site_lost")
	for _, m := range d.Members {
		out.gauge(descNodeDrained, boolValue(slices.Contains(drains, policy.NodeScope(m.Node).String())), string(m.Node), string(m.Site))
	}
}

var (
	descMargin      = desc("quorum_margin", "Voting sites that can fail before the quorum is lost; below 0 if it is lost.")
	descVotingSites = desc("quorum_voting_sites", "Sites that vote.")
	descNode        = desc("cluster_node_reachable", "1 if the node is reachable.", "node", "site")
	descNodeAge     = desc("cluster_node_vote_age_seconds", "Age of the node's last vote; absent if there is none.", "node", "site")
	descNodeDiffers = desc("cluster_node_differs", "1 if a reachable node has other answers, another configuration or other zones than this one.", "node", "what")
)

// clusterMetrics sends the metrics about the other nodes.
func clusterMetrics(out scrape, d policy.Status, quorum summary.Quorum) {
	if len(d.Members) < 2 {
		return
	}
	out.gauge(descMargin, float64(quorum.Margin))
	out.gauge(descVotingSites, float64(quorum.Of))
	for _, n := range d.Members {
		if n.Node == d.Node {
			continue
		}
		out.gauge(descNode, boolValue(n.Reachable), string(n.Node), string(n.Site))
		if n.Age > 0 {
			out.gauge(descNodeAge, n.Age.Seconds(), string(n.Node), string(n.Site))
		}
		for subject, same := range map[string]bool{"answers": n.SameAnswers, "configuration": n.SameConfig, "zones": n.SameZones} {
			out.flag(descNodeDiffers, !same, n.Reachable, string(n.Node), subject)
		}
	}
}

// countFunc returns the number of elements that match.
func countFunc[T any](list []T, matches func(T) bool) (count float64) {
	for _, element := range list {
		count += boolValue(matches(element))
	}
	return count
}
