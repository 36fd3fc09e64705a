package cluster

import (
	"context"
	"fmt"
	"log"
	"log/slog"
	"math/rand/v2"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cenkalti/backoff/v5"
	"github.com/hashicorp/memberlist"
	"golang.org/x/sync/errgroup"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/safeguard/admit"
)

// GossipConfig holds the settings of the transport.
type GossipConfig struct {
	Cluster  string
	Self     policy.NodeID
	Members  map[policy.NodeID]Member // all configured nodes, including Self; addresses are host:port
	Listen   string                   // "": Self's address
	KeysFile string                   // gossip keys, see `pharos cluster gossip-key`
	Blocked  []policy.SiteID          // sites that are blocked from the start, as with Block
	Decoder  *Decoder
	Log      *slog.Logger

	// Deliver gets the new messages that Direct accepts. It must not block, because votes wait behind
	// them. If it is nil, direct messages are dropped.
	Deliver func(from policy.NodeID, channel Channel, message []byte)
	Direct  *Direct

	// Transport replaces UDP and TCP if it is not nil, to run many nodes in one process.
	Transport memberlist.Transport

	tune func(*memberlist.Config) // for tests with more nodes than the host can run with the defaults
}

// Gossip carries encrypted packets between the configured nodes of a cluster, over memberlist. Run
// owns the goroutines. The node's loop calls Send, and receives from Messages and Changed.
type Gossip struct {
	cluster    string
	self       policy.NodeID
	log        *slog.Logger
	decoder    *Decoder
	direct     *Direct
	deliver    func(policy.NodeID, Channel, []byte)
	keys       *memberlist.Keyring
	streamKeys atomic.Pointer[[][]byte] // the same keys for handshakes: the keyring changes its list in place
	settings   atomic.Pointer[gossipSettings]
	blocked    atomic.Pointer[blockList]
	stats      counters
	bound      netip.AddrPort // of the sockets; invalid with GossipConfig.Transport

	list     *memberlist.Memberlist
	sender   *sender
	messages chan Message
	changed  chan struct{}
	kick     chan struct{}

	mu     sync.Mutex // guards the fields below, and keeps settings and blocked consistent
	up     map[policy.NodeID]meta
	paths  map[policy.NodeID]pathState
	warned map[string]time.Time
	cutOff []policy.SiteID // sites of the last call of Block
}

// gossipSettings are the settings that a reload changes.
type gossipSettings struct {
	members map[policy.NodeID]Member
	addrs   map[policy.NodeID]netip.AddrPort
	hosts   map[netip.Addr]bool // of addrs
	own     netip.AddrPort
	order   []policy.NodeID // without self
}

type counters struct{ received, sent, messages, refused, dropped, failed atomic.Uint64 }

// GossipStats are counters since the start.
type GossipStats struct {
	ReceivedBytes, SentBytes uint64 // as on the wire, without UDP and TCP headers
	Messages                 uint64 // valid packets
	Refused                  uint64 // rejected packets and nodes
	Dropped                  uint64 // packets that found a queue full
	Failed                   uint64 // packets that could not be sent
}

const (
	messageQueue    = 4096
	tcpTimeout      = 3 * time.Second
	leaveTimeout    = time.Second
	announceTimeout = 3 * time.Second // for announcing new metadata
	rejoinLeast     = time.Second
	rejoinMost      = 10 * time.Second
	rejoinAtOnce    = 8
	manyNodes       = 50 // above this size a join is expensive: both sides send the whole membership
	rejoinOfMany    = 2
	kickOfFew       = 200 * time.Millisecond
	kickOfMany      = time.Second
	warnInterval    = time.Minute
)

// NewGossip opens the sockets and reads the keys. The caller must call either Run or Close.
func NewGossip(cfg GossipConfig) (*Gossip, error) {
	g := &Gossip{
		cluster: cfg.Cluster, self: cfg.Self, log: cfg.Log, decoder: cfg.Decoder, direct: cfg.Direct, deliver: cfg.Deliver,
		messages: make(chan Message, messageQueue), changed: make(chan struct{}, 1), kick: make(chan struct{}, 1),
		up: map[policy.NodeID]meta{}, paths: map[policy.NodeID]pathState{}, warned: map[string]time.Time{}, cutOff: cfg.Blocked,
	}
	s, err := readSettings(cfg.Self, cfg.Members)
	if err != nil {
		return nil, err
	}
	if len(cfg.Cluster) > maxCluster {
		return nil, fmt.Errorf("gossip: cluster name of %d octets, at most %d expected", len(cfg.Cluster), maxCluster)
	}
	g.settings.Store(s)
	g.blocked.Store(newBlockList(s.members, g.self, cfg.Blocked))
	keys, err := readKeys(cfg.KeysFile)
	if err != nil {
		return nil, err
	}
	g.keys, err = memberlist.NewKeyring(keys, keys[0])
	if err != nil {
		return nil, fmt.Errorf("gossip keys: %w", err)
	}
	g.streamKeys.Store(&keys)
	transport := cfg.Transport
	if transport == nil {
		g.bound = s.own
		if cfg.Listen != "" {
			g.bound, err = netip.ParseAddrPort(cfg.Listen)
			if err != nil {
				return nil, fmt.Errorf("gossip: listen %q: host:port expected: %w", cfg.Listen, err)
			}
		}
		if transport, err = listen(g.bound, s.own, &g.blocked, g.filter(), &g.stats, g.log); err != nil {
			return nil, err
		}
	}
	list := g.memberlistConfig(transport, s.own)
	if cfg.tune != nil {
		cfg.tune(list)
	}
	g.list, err = memberlist.Create(list)
	if err != nil {
		transport.Shutdown()
		return nil, fmt.Errorf("gossip: %w", err)
	}
	g.sender = newSender(g.sendDatagram, g.sendStream, &g.stats, g.logSendError)
	return g, nil
}

func readSettings(self policy.NodeID, members map[policy.NodeID]Member) (*gossipSettings, error) {
	s := &gossipSettings{members: members, addrs: map[policy.NodeID]netip.AddrPort{}, hosts: map[netip.Addr]bool{}}
	for id, m := range members {
		addr, err := netip.ParseAddrPort(m.Address)
		if err != nil {
			return nil, fmt.Errorf("gossip: address %q of node %s: host:port expected: %w", m.Address, id, err)
		}
		s.addrs[id], s.hosts[hostOf(addr)] = unmapped(addr), true
		if id != self {
			s.order = append(s.order, id)
		}
	}
	own, ok := s.addrs[self]
	if !ok {
		return nil, fmt.Errorf("gossip: node %q is none of the configuration", self)
	}
	s.own = own
	slices.Sort(s.order)
	return s, nil
}

func (g *Gossip) memberlistConfig(transport memberlist.Transport, own netip.AddrPort) *memberlist.Config {
	d := delegate{g}
	c := memberlist.DefaultLANConfig()
	c.Name = string(g.self)
	c.Transport = transport
	c.AdvertiseAddr, c.AdvertisePort = own.Addr().String(), int(own.Port())
	c.Keyring = g.keys
	c.Delegate, c.Events, c.Alive, c.Merge, c.Conflict = d, d, d, d, d
	c.Logger = log.New(logWriter{g, admit.Log(g.log)}, "", 0)
	c.TCPTimeout = tcpTimeout
	c.UDPBufferSize = datagram // the default of 1,400 does not pass many tunnels
	c.EnableCompression = false
	c.DeadNodeReclaimTime = time.Second // only the configuration changes a node's address: see checkNode
	c.DNSConfigPath = ""
	return c
}

// SetMembers applies the nodes of a new configuration. After an error nothing has changed.
func (g *Gossip) SetMembers(members map[policy.NodeID]Member) error {
	s, err := readSettings(g.self, members)
	if err != nil {
		return err
	}
	g.mu.Lock()
	g.settings.Store(s)
	g.blocked.Store(newBlockList(s.members, g.self, g.cutOff)) // the blocked sites may have other nodes or addresses now
	g.mu.Unlock()
	g.rejoinNow()
	return nil
}

// Run takes part in the cluster until ctx ends. It then leaves and waits for its goroutines. A
// running probe of memberlist can't be awaited; without sockets it ends within seconds.
func (g *Gossip) Run(ctx context.Context) error {
	work, stop := context.WithCancel(context.WithoutCancel(ctx))
	group, _ := errgroup.WithContext(work)
	group.Go(func() error { g.sender.run(work); return nil })
	group.Go(func() error { g.rejoin(work); return nil })
	if g.bound.IsValid() {
		group.Go(func() error { g.watchPaths(work); return nil })
	}
	<-ctx.Done()
	stop()
	group.Wait()
	if err := g.list.Leave(leaveTimeout); err != nil {
		g.log.Debug("gossip: no other node has confirmed that this node left", "err", err)
	}
	return g.Close()
}

// Close closes the sockets without leaving the cluster. Run calls it.
func (g *Gossip) Close() error {
	err := g.list.Shutdown()
	g.sender.close()
	return err
}

// Send queues packets. It never blocks.
func (g *Gossip) Send(packets []Packet) {
	s := g.settings.Load()
	blocked := g.blocked.Load()
	for _, p := range packets {
		if p.To != "" {
			if _, known := s.addrs[p.To]; known && !blocked.hasNode(p.To) {
				g.sender.put(p.To, p)
			}
			continue
		}
		for _, id := range s.order {
			if !blocked.hasNode(id) {
				g.sender.put(id, p)
			}
		}
	}
}

func (g *Gossip) sendDatagram(to policy.NodeID, data []byte) error {
	addr, ok := g.settings.Load().addrs[to]
	if !ok {
		return nil
	}
	return g.list.SendToAddress(memberlist.Address{Addr: addr.String(), Name: string(to)}, data)
}

func (g *Gossip) sendStream(to policy.NodeID, data []byte) error {
	addr, ok := g.settings.Load().addrs[to]
	if !ok {
		return nil
	}
	return g.list.SendReliable(&memberlist.Node{Name: string(to), Addr: addr.Addr().AsSlice(), Port: addr.Port()}, data)
}

// receive decodes a packet on a goroutine of the transport, and queues it.
func (g *Gossip) receive(packet []byte) {
	m, err := g.decoder.Decode(packet)
	if err != nil {
		g.stats.refused.Add(1)
		g.warnOnce("packet "+string(m.From), "gossip packet refused", "err", err)
		return
	}
	if g.blocked.Load().hasNode(m.From) {
		return
	}
	g.stats.messages.Add(1)
	if m.kind == typeDirect {
		if g.deliver != nil && g.direct.accepts(&m) {
			g.deliver(m.From, m.channel, m.value)
		}
		return
	}
	if m.kind != typeEntries && !g.isUp(m.From) {
		g.rejoinNow() // the sender is reachable again
	}
	select {
	case g.messages <- m:
	default:
		g.stats.dropped.Add(1)
		g.warnOnce("queue", "gossip packets dropped: the node's loop does not keep up")
	}
}

// Messages returns the decoded and verified packets of peers.
func (g *Gossip) Messages() <-chan Message { return g.messages }

// Changed signals that the result of Alive has changed.
func (g *Gossip) Changed() <-chan struct{} { return g.changed }

// Alive returns the other nodes that memberlist reports as up, sorted by name.
func (g *Gossip) Alive() []policy.NodeID {
	g.mu.Lock()
	defer g.mu.Unlock()
	out := make([]policy.NodeID, 0, len(g.up))
	for id := range g.up {
		out = append(out, id)
	}
	slices.Sort(out)
	return out
}

func (g *Gossip) isUp(node policy.NodeID) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	_, ok := g.up[node]
	return ok
}

// setAlive records a change of the membership. It is called under memberlist's lock.
func (g *Gossip) setAlive(n *memberlist.Node, up bool) {
	id := policy.NodeID(n.Name)
	if id == g.self {
		return
	}
	g.mu.Lock()
	_, was := g.up[id]
	if up {
		g.up[id], _ = decodeMeta(n.Meta)
	} else {
		delete(g.up, id)
	}
	g.mu.Unlock()
	if was != up {
		g.log.Info("gossip: a node came or went", "node", id, "up", up, "address", addressOf(n))
	}
	select {
	case g.changed <- struct{}{}:
	default:
	}
}

// Stats returns the counters since the start.
func (g *Gossip) Stats() GossipStats {
	c := &g.stats
	return GossipStats{c.received.Load(), c.sent.Load(), c.messages.Load(), c.refused.Load(), c.dropped.Load(), c.failed.Load()}
}

// Block drops all gossip from and to the nodes of some sites, for drills. An empty list ends the
// block.
func (g *Gossip) Block(sites []policy.SiteID) {
	g.mu.Lock()
	g.cutOff = sites
	g.blocked.Store(newBlockList(g.settings.Load().members, g.self, sites))
	g.mu.Unlock()
	if len(sites) == 0 {
		g.rejoinNow()
	}
}

func (g *Gossip) rejoinNow() {
	select {
	case g.kick <- struct{}{}:
	default:
	}
}

// rejoin joins the configured nodes that are down until ctx ends, because memberlist forgets the
// other side of a partition. It backs off between attempts until rejoinNow is called.
func (g *Gossip) rejoin(ctx context.Context) {
	pauses := backoff.ExponentialBackOff{InitialInterval: rejoinLeast, Multiplier: 2, MaxInterval: rejoinMost}
	for pause := time.Duration(0); ; pause = pauses.NextBackOff() {
		select {
		case <-ctx.Done():
			return
		case <-g.kick:
			pauses.Reset()
			select {
			case <-time.After(g.kickPause()): // combines a burst of kicks
			case <-ctx.Done():
				return
			}
		case <-time.After(pause + time.Duration(rand.Int64N(int64(pause/4+50*time.Millisecond)))):
		}
		g.joinMissing(ctx)
	}
}

func (g *Gossip) kickPause() time.Duration {
	if len(g.settings.Load().order) > manyNodes {
		return kickOfMany + time.Duration(rand.Int64N(int64(kickOfMany)))
	}
	return kickOfFew
}

func (g *Gossip) joinMissing(ctx context.Context) {
	s := g.settings.Load()
	var missing []policy.NodeID
	for _, id := range s.order {
		if !g.isUp(id) && !g.blocked.Load().hasNode(id) {
			missing = append(missing, id)
		}
	}
	rand.Shuffle(len(missing), func(i, j int) { missing[i], missing[j] = missing[j], missing[i] })
	var group errgroup.Group
	atOnce := rejoinAtOnce
	if len(s.order) > manyNodes {
		atOnce = rejoinOfMany
	}
	for _, id := range missing[:min(len(missing), atOnce)] { // each join also brings the nodes that the peer sees
		group.Go(func() error {
			addr := s.addrs[id].String()
			if _, err := g.list.Join([]string{string(id) + "/" + addr}); err != nil && ctx.Err() == nil {
				g.logJoinError(id, addr, err)
			}
			return nil
		})
	}
	group.Wait()
}

func (g *Gossip) ownMeta() meta {
	own := g.settings.Load().members[g.self]
	return meta{least: oldestProtocol, most: protocolVersion, cluster: g.cluster, site: own.Site, key: keyPrint(own.PublicKey), keys: g.fingerprints()}
}
