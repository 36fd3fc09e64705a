package node

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/scloudstack/pharos/cluster"
	"github.com/scloudstack/pharos/internal/config"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/safeguard/admit"
	"github.com/scloudstack/pharos/safeguard/supervise"
)

// CheckKeysFile warns if the gossip keys can't be read. A node starts without them. The file may
// be missing on other machines than the node.
func CheckKeysFile(s *config.Settings) policy.Problems {
	if !s.Gossips() {
		return nil
	}
	if err := cluster.CheckKeysFile(s.Cluster.KeysFile); err != nil {
		return policy.Problems{s.FileProblem("cluster.keys_file", fmt.Errorf("%w: the node can't communicate with other nodes", err))}
	}
	return nil
}

const gossipRetry = 5 * time.Second // pause before the sockets are opened again after a failure

// gossip connects the loop with the other nodes. DNS works without it: it keeps trying to open its
// sockets. It is nil on a node without peers.
type gossip struct {
	loop    *loop
	decoder *cluster.Decoder
	direct  *cluster.Direct
	open    func(blocked []policy.SiteID) (*cluster.Gossip, error)
	log     *slog.Logger

	limitedLog *slog.Logger // for errors that repeat with each message

	fault fault // the sockets can't be opened

	mu        sync.Mutex      // guards the fields below
	transport *cluster.Gossip // nil if the sockets are not open
	blocked   []policy.SiteID
}

func (n *Node) gossipPart(b *builder) (part, error) {
	p := part{name: "gossip", stopWithin: stopWithin, fixed: func(s *config.Settings) []setting {
		return []setting{
			{"whether there are other nodes", s.Gossips()},
			{"the node's address", s.Node.Address},
			{"the node's listen address", s.Node.Listen},
			{"the node's port", s.Node.Port},
		}
	}}
	settings := b.settings
	if !settings.Gossips() {
		return p, nil
	}
	log := n.log.With("part", "gossip")
	decoder := cluster.NewDecoder(settings.Node.Name, n.loop.Replica.Keyring())
	n.gossip = &gossip{
		loop: n.loop, decoder: decoder, direct: n.loop.Replica.Direct(), log: log, limitedLog: admit.Log(log),
		blocked: n.loop.State.BlockedSites(), // drills continue after a restart; the loop does not run yet
		open: func(blocked []policy.SiteID) (*cluster.Gossip, error) {
			s := n.state().running.settings
			return cluster.NewGossip(cluster.GossipConfig{
				Cluster: s.Policy.Cluster, Self: s.Node.Name, Members: members(s, n.loop.key),
				Listen: s.Node.ListenOn(s.Node.Port).String(), KeysFile: s.Cluster.KeysFile, Blocked: blocked, Decoder: decoder, Log: log,
				Direct: n.gossip.direct, Deliver: n.promoter.receive,
			})
		},
	}
	p.run, p.alarms = n.gossip.Run, n.gossip.alarms
	p.check = func(s *config.Settings) error { return n.gossip.withKeys(s, (*cluster.Gossip).CheckKeys) }
	p.apply = func(s *config.Settings) error { return n.gossip.withKeys(s, (*cluster.Gossip).ReloadKeys) }
	p.metrics = n.gossip.metrics
	return p, nil
}

// withKeys reloads or checks the gossip keys of a configuration. A later failure of the reload, or
// a rollback, does not restore the previous keys.
func (g *gossip) withKeys(s *config.Settings, do func(on *cluster.Gossip, path string) error) error {
	on := g.current()
	if on == nil {
		return nil // Run reads the keys when it can open the sockets
	}
	if err := do(on, s.Cluster.KeysFile); err != nil {
		return policy.Problems{s.FileProblem("cluster.keys_file", err)}
	}
	return nil
}

func (g *gossip) alarms() []policy.AlarmStatus {
	if on := g.current(); on != nil {
		return on.Alarms()
	}
	next := retryAdvice
	switch _, err := g.fault.get(); {
	case errors.Is(err, syscall.EADDRNOTAVAIL):
		next = "add the address to an interface; behind NAT, set listen of this node to the address of its host, and restart it"
	case errors.Is(err, fs.ErrNotExist):
		next = "copy the file from another node, with mode 0600; the node tries again every few seconds"
	}
	return g.fault.alarm(policy.AlarmStatus{
		Code: policy.AlarmGossipFailing, Severity: policy.Warning, Cause: "gossip",
		Title:  "no other node is reachable",
		Remedy: next,
	})
}

// Run exchanges messages with the other nodes until ctx ends.
func (g *gossip) Run(ctx context.Context) error {
	for {
		on, err := g.open(g.blockedSites())
		if err == nil {
			g.fault.set(nil)
			g.setTransport(on)
			err = g.forward(ctx, on)
			g.setTransport(nil)
		}
		if ctx.Err() != nil {
			return nil
		}
		if err != nil {
			g.log.Error("gossip can't start: no other node is reachable", "error", err)
			g.fault.set(err)
		}
		if !supervise.Sleep(ctx, gossipRetry) {
			return nil
		}
	}
}

func (g *gossip) setTransport(on *cluster.Gossip) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.transport = on
	if on != nil {
		on.Block(g.blocked)
	}
}

func (g *gossip) blockedSites() []policy.SiteID {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.blocked
}

func (g *gossip) current() *cluster.Gossip {
	if g == nil {
		return nil
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.transport
}

// forward runs gossip and passes messages and membership changes to the loop.
func (g *gossip) forward(ctx context.Context, on *cluster.Gossip) error {
	ended := make(chan error, 1)
	go func() { ended <- on.Run(ctx) }()
	var alive []policy.NodeID
	for {
		select {
		case err := <-ended:
			return err
		case m := <-on.Messages():
			select {
			case g.loop.messages <- m:
			case <-g.loop.done:
			}
		case <-on.Changed():
			now := on.Alive()
			for _, id := range now {
				if !slices.Contains(alive, id) {
					g.sendEvent(memberEvent{id, true})
				}
			}
			for _, id := range alive {
				if !slices.Contains(now, id) {
					g.sendEvent(memberEvent{id, false})
				}
			}
			alive = now
		}
	}
}

func (g *gossip) sendEvent(s memberEvent) {
	select {
	case g.loop.membership <- s:
	case <-g.loop.done:
	}
}

// send queues packets without blocking.
func (g *gossip) send(list []cluster.Packet) {
	if on := g.current(); on != nil && len(list) > 0 {
		on.Send(list)
	}
}

// sendDirect queues a message to another voter without blocking.
func (g *gossip) sendDirect(to policy.NodeID, channel cluster.Channel, message []byte) {
	on := g.current()
	if on == nil {
		return
	}
	p, err := g.direct.Packet(to, channel, message)
	if err != nil { // a former voter, a node without a public key, or a message that is too large
		g.limitedLog.Warn("a message to a voter is not sent", "error", err)
		return
	}
	on.Send([]cluster.Packet{p})
}

// block sets the sites that a drill cuts off from this node.
func (g *gossip) block(sites []policy.SiteID) {
	if g == nil {
		return
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	g.blocked = sites
	if g.transport != nil {
		g.transport.Block(sites)
	}
}

// setMembers changes the nodes of the cluster and their public keys.
func (g *gossip) setMembers(k *cluster.Keyring, nodes map[policy.NodeID]cluster.Member) {
	if g == nil {
		return
	}
	g.decoder.SetKeyring(k)
	if on := g.current(); on != nil {
		if err := on.SetMembers(nodes); err != nil {
			g.log.Error("can't change the nodes of the cluster", "error", err)
		}
	}
}

var (
	descGossip  = desc("gossip_bytes_total", "Bytes of gossip since the start, without UDP and TCP headers.", "direction")
	descPackets = desc("gossip_packets_total", "Packets received from other nodes by result, and packets that could not be sent.", "result")
)

func (g *gossip) metrics(out scrape) {
	on := g.current()
	if on == nil {
		return
	}
	s := on.Stats()
	out.counter(descGossip, s.ReceivedBytes, "received")
	out.counter(descGossip, s.SentBytes, "sent")
	for result, v := range map[string]uint64{"good": s.Messages, "refused": s.Refused, "dropped": s.Dropped, "unsent": s.Failed} {
		out.counter(descPackets, v, result)
	}
}
