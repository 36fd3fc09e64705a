package config

import (
	"time"

	"github.com/scloudstack/pharos/policy"
)

const (
	defaultClusterName = "pharos"
	defaultClusterPort = 7946
	defaultVoteTTL     = 3 * time.Second
	defaultObservers   = 2
)

// Cluster has the settings of the gossip protocol.
type Cluster struct {
	Port     uint16 // for UDP and TCP, unless the node has its own
	KeysFile string // keys that encrypt gossip; if empty, the nodes do not communicate

	StampPort uint16 // for UDP, to measure links
	StorePort uint16 // for TCP, to serve directories
}

func (r *settingsReader) cluster(n *yamlNode) {
	c, s := r.s.Policy, r.s
	r.object(n, "cluster",
		optional("name", r.name(&c.Cluster, "cluster")),
		optional("port", r.integer(&s.Cluster.Port, 1, 65535)),
		optional("store_port", r.integer(&s.Cluster.StorePort, 1, 65535)),
		optional("stamp_port", r.integer(&s.Cluster.StampPort, 1, 65535)),
		optional("keys_file", r.file(&s.Cluster.KeysFile)),
		optional("rejoin_after", r.duration(&c.RejoinAfter, time.Second, 30*24*time.Hour)),
		optional("cold_start", r.oneOf(&c.ColdStart,
			choice[policy.ColdStart]{"wait", policy.ColdStartWait},
			choice[policy.ColdStart]{"serve", policy.ColdStartServe})),
		optional("vote_ttl", r.duration(&c.VoteTTL, time.Second, time.Minute)),
		optional("observers", r.integer(&c.Observers, 1, 16)),
		optional("drills", r.boolean(&c.Drills)),
	)
}

func (r *settingsReader) warnCluster(root *yamlNode) {
	if len(r.s.Nodes) < 2 {
		return
	}
	if r.s.Cluster.KeysFile == "" {
		r.warnf(root.get("nodes"), "cluster.keys_file is missing: the nodes can't communicate and see each other as unreachable (create the file with 'pharos cluster gossip-key new')")
		return
	}
	owners := map[string]policy.NodeID{} // by public key
	for _, m := range r.s.Nodes {
		v := root.get("nodes").get(string(m.Name))
		switch owner, taken := owners[string(m.PublicKey)]; {
		case len(m.PublicKey) == 0:
			r.warnf(v, "has no public_key: the other nodes reject its messages (run 'pharos cluster key show' on the node)")
		case taken: // as on hosts from a template; an error would keep such a cluster from starting
			r.warnf(v.get("public_key"), "is also the key of the node %s, so each can sign as the other: "+
				"stop one, move its node.key away, and run 'pharos cluster key new' there", owner)
		default:
			owners[string(m.PublicKey)] = m.Name
		}
	}
}
