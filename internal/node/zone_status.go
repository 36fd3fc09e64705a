package node

import (
	"context"

	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/policy"
)

// ZoneStatus implements api.Backend.
func (n *Node) ZoneStatus(ctx context.Context, name string) (api.ZoneStatus, error) {
	z, err := n.configuredZone(name)
	if err != nil {
		return api.ZoneStatus{}, err
	}
	s := api.ZoneStatus{Zone: z.status(n.keeper.Unkept(), nil), Servers: []policy.NodeID{}}
	for _, node := range n.state().running.settings.Nodes {
		if node.Roles.DNS {
			s.Servers = append(s.Servers, node.Name)
		}
	}
	s.DNSSEC = n.keyStatus(ctx, name)
	if z.served != nil && z.served.Signer() != nil {
		s.SignedUntil = z.served.Signer().Expires()
	}
	if n.publisher != nil {
		s.Versions = n.publisher.Check(ctx, name)
	}
	s.Now = clock()
	return s, nil
}
