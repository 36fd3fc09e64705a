package doctor

import (
	"context"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/scloudstack/pharos/cluster"
	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/internal/config"
	"github.com/scloudstack/pharos/internal/node"
	"github.com/scloudstack/pharos/probe/link"
)

// peer is another node. Several tests need the answers below, so each is requested once.
type peer struct {
	config.Node
	path   func() cluster.Path           // of gossip
	stamp  func() (time.Duration, error) // offset of its clock; nil unless both nodes measure links
	member func() (api.Member, bool)     // as the running node reports it
}

func (d *doctor) findPeers() {
	s := d.Settings
	if !s.Gossips() {
		return
	}
	members := sync.OnceValue(func() []api.Member {
		if !d.running() {
			return nil
		}
		status, _ := d.Node.Cluster(d.ctx) // the tests report that the members are unknown
		return status.Members
	})
	for _, n := range s.Nodes {
		if n.Name == s.Node.Name {
			continue
		}
		p := &peer{Node: n}
		p.path = sync.OnceValue(func() cluster.Path {
			return cluster.CheckPath(d.ctx, s.Cluster.KeysFile, s.Node.ListenOn(s.Node.Port), p.GossipAddress(), d.Timeout)
		})
		if node.MeasuresLinks(s, s.Node) && node.MeasuresLinks(s, n) {
			p.stamp = sync.OnceValues(func() (offset time.Duration, err error) {
				err = d.datagrams(d.ctx, func(ctx context.Context) (err error) {
					offset, err = link.ClockOffset(ctx, s.Node.Listen, netip.AddrPortFrom(n.Address, s.Cluster.StampPort))
					return err
				})
				return offset, err
			})
		}
		p.member = func() (api.Member, bool) {
			if i := slices.IndexFunc(members(), func(m api.Member) bool { return m.Node == n.Name }); i >= 0 {
				return members()[i], true
			}
			return api.Member{}, false
		}
		d.peers = append(d.peers, p)
	}
}

// datagrams repeats a request over UDP that gets no answer, because a single loss proves nothing.
func (d *doctor) datagrams(ctx context.Context, ask func(context.Context) error) (err error) {
	const attempts = 3
	for range attempts {
		attempt, cancel := context.WithTimeout(ctx, d.Timeout/attempts)
		err = ask(attempt)
		cancel()
		if !timedOut(err) {
			break
		}
	}
	return err
}
