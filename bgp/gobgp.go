package bgp

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"slices"
	"time"

	"github.com/osrg/gobgp/v4/api"
	"github.com/osrg/gobgp/v4/pkg/apiutil"
	packet "github.com/osrg/gobgp/v4/pkg/packet/bgp"
	gobgp "github.com/osrg/gobgp/v4/pkg/server"

	"github.com/scloudstack/pharos/safeguard/admit"
)

// Attributes of a route with low preference. Some networks compare only the MED or only the AS
// path, and some routers act on the community GRACEFUL_SHUTDOWN (RFC 8326). Each service that
// still works lowers the MED by 1.
const (
	lowPreferenceMED      = 1000
	lowPreferencePrepends = 3
	gracefulShutdown      = 0xffff0000 // 65535:0
)

// connectRetry and idleAfterReset are GoBGP's shortest times, in seconds, until it connects again.
const (
	connectRetry   = 2
	idleAfterReset = 1
)

// server is a GoBGP server that sends its own routes, accepts none, and listens on no TCP port.
type server struct {
	asn       uint32
	address   netip.Addr
	gobgp     *gobgp.BgpServer
	peers     map[netip.Addr]*peer
	postponed bool // a changed peer still has its former settings
	sessions  *sessions
	stopWatch context.CancelFunc

	restartLimit time.Duration
}

// startServer starts GoBGP. Its log is limited, because a router can cause a warning with each message.
func startServer(cfg Config, sessions *sessions, log *slog.Logger) (*server, error) {
	ctx, cancel := context.WithCancel(context.Background())
	s := &server{
		asn: cfg.ASN, address: cmp.Or(cfg.Listen, cfg.Address), restartLimit: cmp.Or(cfg.RestartLimit, defaultRestartLimit),
		gobgp:     gobgp.NewBgpServer(gobgp.LoggerOption(slog.New(&faultLog{sessions: sessions, out: admit.Log(log).Handler()}), nil)),
		peers:     map[netip.Addr]*peer{},
		sessions:  sessions,
		stopWatch: cancel,
	}
	go s.gobgp.Serve()
	err := s.gobgp.StartBgp(ctx, &api.StartBgpRequest{Global: &api.Global{
		Asn: cfg.ASN, RouterId: cfg.routerID().String(), ListenPort: -1,
	}})
	if err == nil {
		err = s.acceptOwnRoutesOnly(ctx)
	}
	if err == nil {
		err = s.gobgp.WatchEvent(ctx, gobgp.WatchEventMessageCallbacks{OnPeerUpdate: s.peerChanged}, gobgp.WatchPeer())
	}
	if err != nil {
		s.stop()
		return nil, fmt.Errorf("start BGP with ASN %d and address %s: %w", cfg.ASN, cfg.Address, err)
	}
	return s, nil
}

// acceptOwnRoutesOnly sets both global policies. Without them, GoBGP passes routes from a peer
// to the others. The import policy applies to the node's own routes too.
func (s *server) acceptOwnRoutesOnly(ctx context.Context) error {
	own := &api.Policy{Name: "own", Statements: []*api.Statement{{
		Name:       "own",
		Conditions: &api.Conditions{RouteType: api.Conditions_ROUTE_TYPE_LOCAL},
		Actions:    &api.Actions{RouteAction: api.RouteAction_ROUTE_ACTION_ACCEPT},
	}}}
	if err := s.gobgp.AddPolicy(ctx, &api.AddPolicyRequest{Policy: own}); err != nil {
		return err
	}
	for _, direction := range []api.PolicyDirection{api.PolicyDirection_POLICY_DIRECTION_IMPORT, api.PolicyDirection_POLICY_DIRECTION_EXPORT} {
		err := s.gobgp.SetPolicyAssignment(ctx, &api.SetPolicyAssignmentRequest{Assignment: &api.PolicyAssignment{
			Name: "global", Direction: direction, Policies: []*api.Policy{own}, DefaultAction: api.RouteAction_ROUTE_ACTION_REJECT,
		}})
		if err != nil {
			return err
		}
	}
	return nil
}

// stop closes all sessions. BFD then reports AdminDown, on which routers close the session at
// once: the routes must have been withdrawn before.
func (s *server) stop() {
	s.stopWatch()
	s.gobgp.Stop()
	for address, p := range s.peers {
		p.stopBFD()
		s.sessions.remove(address)
	}
}

// addNeighbor starts to connect to a peer. Its settings name no address family: the session then
// carries only the family of its own address. An IPv6 route on an IPv4 session would have a next
// hop that routers can't use.
func (s *server) addNeighbor(p *peer) error {
	hold := uint64(cmp.Or(p.Hold, defaultHold) / time.Second)
	n := &api.Peer{
		Conf: &api.PeerConf{NeighborAddress: p.Address.String(), PeerAsn: p.ASN, AuthPassword: p.Password},
		Timers: &api.Timers{Config: &api.TimersConfig{
			ConnectRetry: connectRetry, HoldTime: hold, KeepaliveInterval: hold / 3, IdleHoldTimeAfterReset: idleAfterReset,
		}},
		Transport: &api.Transport{},
	}
	if p.from.IsValid() {
		n.Transport.LocalAddress = p.from.String()
	}
	if p.Multihop {
		n.EbgpMultihop = &api.EbgpMultihop{Enabled: true, MultihopTtl: 255}
	}
	return s.gobgp.AddPeer(context.Background(), &api.AddPeerRequest{Peer: n})
}

func (s *server) deleteNeighbor(address netip.Addr) error {
	return s.gobgp.DeletePeer(context.Background(), &api.DeletePeerRequest{Address: address.String()})
}

// resetNeighbor ends a session, which then starts again. The router logs the reason.
func (s *server) resetNeighbor(address netip.Addr, reason string) error {
	return s.gobgp.ResetPeer(context.Background(), &api.ResetPeerRequest{Address: address.String(), Communication: reason})
}

// setRoutes sends routes to all peers, also to those that connect later. Sending a route again
// with other attributes replaces it.
func (s *server) setRoutes(routes []Route) error {
	var add, remove []*apiutil.Path
	for _, r := range routes {
		path, err := newPath(r, s.asn)
		if err != nil {
			return fmt.Errorf("route to %s: %w", r.VIP, err)
		}
		if r.State == Withdrawn {
			remove = append(remove, path)
		} else {
			add = append(add, path)
		}
	}
	var errs []error
	if len(add) > 0 {
		_, err := s.gobgp.AddPath(apiutil.AddPathRequest{Paths: add})
		errs = append(errs, err)
	}
	if len(remove) > 0 {
		errs = append(errs, s.gobgp.DeletePath(apiutil.DeletePathRequest{Paths: remove}))
	}
	return errors.Join(errs...)
}

// newPath returns a route as GoBGP wants it. For the unspecified next hop, GoBGP inserts the
// node's address of each session.
func newPath(r Route, asn uint32) (*apiutil.Path, error) {
	nlri, err := packet.NewIPAddrPrefix(netip.PrefixFrom(r.VIP, r.VIP.BitLen()))
	if err != nil {
		return nil, err
	}
	path := &apiutil.Path{Family: packet.RF_IPv4_UC, Nlri: nlri}
	var nextHop packet.PathAttributeInterface
	if r.VIP.Is4() {
		nextHop, err = packet.NewPathAttributeNextHop(netip.IPv4Unspecified())
	} else {
		path.Family = packet.RF_IPv6_UC
		nextHop, err = packet.NewPathAttributeMpReachNLRI(packet.RF_IPv6_UC, []packet.PathNLRI{{NLRI: nlri}}, netip.IPv6Unspecified())
	}
	path.Attrs = []packet.PathAttributeInterface{packet.NewPathAttributeOrigin(packet.BGP_ORIGIN_ATTR_TYPE_IGP), nextHop}
	if r.State == LowPreference {
		prepends := slices.Repeat([]uint32{asn}, lowPreferencePrepends)
		path.Attrs = append(path.Attrs,
			packet.NewPathAttributeMultiExitDisc(uint32(max(lowPreferenceMED-r.Working, 1))),
			packet.NewPathAttributeAsPath([]packet.AsPathParamInterface{packet.NewAs4PathParam(packet.BGP_ASPATH_ATTR_TYPE_SEQ, prepends)}),
			packet.NewPathAttributeCommunities([]uint32{gracefulShutdown}))
	} else {
		path.Attrs = append(path.Attrs, packet.NewPathAttributeMultiExitDisc(0))
	}
	return path, err
}

// status returns the state and the history of each session. ListPeer fails only once the server is
// stopped.
func (s *server) status() []PeerStatus {
	var list []PeerStatus
	_ = s.gobgp.ListPeer(context.Background(), &api.ListPeerRequest{EnableAdvertised: true}, func(p *api.Peer) {
		address, err := netip.ParseAddr(p.State.NeighborAddress)
		is := s.peers[address]
		if err != nil || is == nil {
			return // not a peer that configure added
		}
		history := s.sessions.get(address)
		status := PeerStatus{
			Address: address, ASN: is.ASN, Source: is.from, State: sessionStates[p.State.SessionState],
			Up: history.up, Since: history.since, FlappingSince: history.flappingSince(time.Now()), LastError: history.fault.text,
		}
		if is.bfd != nil {
			session, err := is.bfd.state()
			status.BFD = session.state.String()
			if err != nil {
				status.BFDError = err.Error()
			}
		}
		for _, family := range p.AfiSafis {
			status.RoutesSent += int(family.State.GetAdvertised())
			status.RoutesReceived += int(family.State.GetReceived())
		}
		list = append(list, status)
	})
	return list
}

var sessionStates = map[api.PeerState_SessionState]string{
	api.PeerState_SESSION_STATE_IDLE:        "idle",
	api.PeerState_SESSION_STATE_CONNECT:     "connect",
	api.PeerState_SESSION_STATE_ACTIVE:      "active",
	api.PeerState_SESSION_STATE_OPENSENT:    "opensent",
	api.PeerState_SESSION_STATE_OPENCONFIRM: "openconfirm",
	api.PeerState_SESSION_STATE_ESTABLISHED: "established",
}

// peerChanged records the start and the end of a session. The reasons that are no NOTIFICATION are
// here; GoBGP only logs the others (faultLog).
func (s *server) peerChanged(event *apiutil.WatchEventMessage_PeerEvent, at time.Time) {
	if event.Type != apiutil.PEER_EVENT_STATE {
		return
	}
	reason := ""
	switch event.Peer.State.DisconnectReason {
	case api.PeerState_DISCONNECT_REASON_HOLD_TIMER_EXPIRED:
		reason = "no message from the router within the hold time"
	case api.PeerState_DISCONNECT_REASON_READ_FAILED, api.PeerState_DISCONNECT_REASON_WRITE_FAILED:
		reason = "the router closed the connection"
	}
	peer, up := event.Peer.State.NeighborAddress, event.Peer.State.SessionState == packet.BGP_FSM_ESTABLISHED
	family, name := packet.RF_IPv6_UC, "IPv6"
	if peer.Is4() {
		family, name = packet.RF_IPv4_UC, "IPv4"
	}
	if up && !offersFamily(event.Peer.State.RemoteCap, family) {
		// No route can be sent on this session, so it counts as down.
		s.sessions.failed(peer, fault{text: "the router does not offer " + name + " unicast: activate that address family and capability negotiation for this node"})
		return
	}
	s.sessions.changed(peer, up, reason, at)
}

// offersFamily reports whether the capabilities of a router include an address family. GoBGP adds
// IPv4 for a router that names none.
func offersFamily(capabilities []packet.ParameterCapabilityInterface, family packet.Family) bool {
	return slices.ContainsFunc(capabilities, func(c packet.ParameterCapabilityInterface) bool {
		offer, ok := c.(*packet.CapMultiProtocol)
		return ok && offer.CapValue == family
	})
}
