package api

import (
	"context"
	"time"

	"github.com/danielgtaylor/huma/v2"

	"github.com/scloudstack/pharos/internal/summary"
	"github.com/scloudstack/pharos/policy"
)

// ClusterStatus is the state of the cluster as a node sees it.
type ClusterStatus struct {
	Name        string               `json:"name" doc:"name of the cluster"`
	Node        policy.NodeID        `json:"node" doc:"node that sent this status"`
	Now         time.Time            `json:"now" doc:"clock of that node"`
	QuorumText  string               `json:"quorum_text,omitempty" doc:"sentence about unreachable voting sites; empty if all are reachable" example:"2 of 3 sites unreachable for 4m, no quorum, serving revision 1812"`
	Quorum      summary.Quorum       `json:"quorum"`
	VotingSites []policy.SiteStatus  `json:"voting_sites" doc:"all sites with a node that runs health checks"`
	Members     []Member             `json:"members" doc:"all configured nodes, in the order of the configuration"`
	Parked      int                  `json:"parked,omitempty" doc:"number of entries from nodes that are not in the configuration"`
	Entries     map[policy.Kind]int  `json:"entries,omitempty" doc:"number of entries of each kind"`
	Revoked     []RevocationStatus   `json:"revoked,omitempty" doc:"revoked keys, oldest first"`
	Blocks      []policy.BlockStatus `json:"blocks" doc:"sites that drills cut off, by node"`
}

// MemberState is the connection to a node.
type MemberState string

const (
	Alive             MemberState = "alive"
	MemberUnreachable MemberState = "unreachable"
	NeverReached      MemberState = "never reached" // since this node was started
)

// Member is the state of a configured node.
type Member struct {
	policy.MemberStatus
	Self    bool        `json:"self,omitempty"`
	Version string      `json:"version,omitempty" doc:"release of the node; empty if it has sent no report"`
	Address string      `json:"address,omitempty" doc:"gossip address" example:"10.1.0.5:7946"`
	State   MemberState `json:"state" enum:"alive,unreachable,never reached"`
	Lost    bool        `json:"lost,omitempty" doc:"its site is declared lost, so its votes do not count"`
	Votes   bool        `json:"votes" doc:"its votes count"`
	Offset  *Duration   `json:"offset,omitempty" doc:"difference between its clock and that of this node; empty if unknown or at most a minute"`
	Keys    []string    `json:"keys,omitempty" doc:"fingerprints of its gossip keys; it sends with the first"`
	Problem string      `json:"problem,omitempty" doc:"reason why this node can't communicate with it" example:"no public_key in the configuration"`
}

// NewMember adds the connection state to the status of a node.
func NewMember(m policy.MemberStatus, self policy.NodeID, lost bool) Member {
	to := Member{MemberStatus: m, Self: m.Node == self, State: NeverReached, Lost: lost}
	switch {
	case m.Reachable || to.Self:
		to.State = Alive
	case m.Age > 0:
		to.State = MemberUnreachable
	}
	to.Votes = m.Probes && to.State == Alive && !m.Isolated && !lost
	return to
}

// ClusterBackend returns the state of the cluster.
type ClusterBackend interface {
	// ClusterStatus returns the state of all configured nodes, as this node sees them.
	ClusterStatus(ctx context.Context) (ClusterStatus, error)
	// Revoke previews a revocation and, unless it is a dry run, stores and applies it like an order.
	Revoke(ctx context.Context, r RevokeRequest, options OrderOptions) (RevokeResult, error)
}

func (h handlers) registerCluster(api huma.API) {
	registerRead(api, "/v1/cluster", "cluster", "State of the cluster",
		"Connection, votes and differences of all nodes; quorum, entries and drills.", h.backend.ClusterStatus)
	h.registerRevoke(api)
}

// Cluster returns the state of the cluster.
func (c *Client) Cluster(ctx context.Context) (ClusterStatus, error) {
	return c.get[ClusterStatus](ctx, "/v1/cluster", nil)
}
