package node

import (
	"context"
	"encoding/hex"
	"time"

	"github.com/scloudstack/pharos/internal/summary"
	"github.com/scloudstack/pharos/policy"
)

// scrapeTimeout limits how long a scrape waits for the loop.
const scrapeTimeout = 2 * time.Second

var (
	descReady       = desc("ready", "1 if the node is ready.")
	descDecision    = desc("decision_info", "1; digest of the newest revision, equal on nodes with the same answers.", "digest")
	descRevision    = desc("decision_revision", "Number of the newest revision.")
	descMade        = desc("decision_made_timestamp_seconds", "Time when the newest revision was decided.")
	descTarget      = desc("target_up", "1 if the target is up, 0 if it is down; absent if unknown.", "target", "check")
	descNode        = desc("cluster_node_reachable", "1 if the node is reachable.", "node", "site")
	descNodeAge     = desc("cluster_node_vote_age_seconds", "Age of the node's last vote; absent if there is none.", "node", "site")
	descNodeDiffers = desc("cluster_node_differs", "1 if a reachable node has other answers, another configuration or other zones than this one.", "node", "what")
	descDenied      = desc("entries_denied_total", "Entries of other nodes that were rejected because their author lacks the role or has exceeded its quota.")
	descNoRoute     = desc("endpoint_route_missing", "1 while an endpoint is down at a site because its VIP has no route; absent otherwise.", "service", "endpoint", "site")
	descHeld        = desc("waiting_for_peers", "1 while this node waits for its peers and does not answer steered names.")
	descQuorum      = desc("cluster_quorum", "1 while there is a quorum of voting sites.")
	descMargin      = desc("cluster_margin", "Number of voting sites that can fail before the quorum is lost; below 0 if it is lost.")
)

func (n *Node) decisionMetrics(out scrape) {
	out.gauge(descReady, boolValue(n.Ready().Ready))
	r := n.state().revision
	out.gauge(descDecision, 1, hex.EncodeToString(r.Digest[:]))
	out.gauge(descRevision, float64(r.Number))
	out.gauge(descMade, seconds(r.Made))
	ctx, cancel := context.WithTimeout(context.Background(), scrapeTimeout)
	defer cancel()
	decision, err := n.decision(ctx)
	if err != nil {
		return // the node is stopping, or the loop is too busy
	}
	clusterMetrics(out, decision)
	if denied, err := queryLoop(ctx, n.loop, func(l *loop, _ time.Time) uint64 { return l.Replica.Denied() }); err == nil {
		out.counter(descDenied, denied)
	}
	routeMetrics(out, decision)
	for _, t := range targets(decision) {
		if t.Health != policy.Unknown {
			out.gauge(descTarget, boolValue(t.Health == policy.Up), string(t.Target), t.Label)
		}
	}
}

func routeMetrics(out scrape, d policy.Status) {
	for _, s := range d.Services {
		for _, e := range s.Endpoints {
			for _, site := range e.Sites {
				if e.At(site).NoRoute != "" {
					out.gauge(descNoRoute, 1, string(s.Service), string(e.Endpoint), string(site))
				}
			}
		}
	}
}

// clusterMetrics sends the metrics about the other nodes.
func clusterMetrics(out scrape, d policy.Status) {
	out.gauge(descHeld, boolValue(d.WaitingForPeers != ""))
	if len(d.Members) < 2 {
		return
	}
	m := summary.NewQuorum(d.Sites)
	out.gauge(descQuorum, boolValue(m.Margin >= 0))
	out.gauge(descMargin, float64(m.Margin))
	for _, n := range d.Members {
		if n.Node == d.Node {
			continue
		}
		out.gauge(descNode, boolValue(n.Reachable), string(n.Node), string(n.Site))
		if n.Age > 0 {
			out.gauge(descNodeAge, n.Age.Seconds(), string(n.Node), string(n.Site))
		}
		if n.Reachable {
			for subject, same := range map[string]bool{"answers": n.SameAnswers, "configuration": n.SameConfig, "zones": n.SameZones} {
				out.gauge(descNodeDiffers, boolValue(!same), string(n.Node), subject)
			}
		}
	}
}

// targets returns each target of a decision once.
func targets(decision policy.Status) map[policy.TargetID]policy.TargetStatus {
	all := map[policy.TargetID]policy.TargetStatus{}
	for _, s := range decision.Services {
		for _, e := range s.Endpoints {
			for _, t := range e.Targets {
				all[t.Target] = t
			}
		}
	}
	for _, s := range decision.Sites {
		for _, r := range s.Requires {
			all[r.Target.Target] = r.Target
		}
	}
	return all
}

func seconds(t time.Time) float64 { return float64(t.UnixNano()) / 1e9 }

func boolValue(yes bool) float64 {
	if yes {
		return 1
	}
	return 0
}
