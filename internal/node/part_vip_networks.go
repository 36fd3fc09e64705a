package node

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/vishvananda/netlink"

	"github.com/scloudstack/pharos/bgp"
	"github.com/scloudstack/pharos/internal/config"
	"github.com/scloudstack/pharos/policy"
)

const (
	vipNetworksInterval = 2 * time.Second
	vipNetworksAdvice   = "move the VIP out of that network, or see 'A VIP inside a network of the site' in docs/bgp.md"
)

// onLinkVIP is a VIP inside the network of an interface. Hosts there look for it with ARP or
// neighbor discovery, and never ask a router.
type onLinkVIP struct {
	vip     netip.Addr
	network netip.Prefix
	device  string
	arp     bool // this host uses the VIP in ARP packets
}

func (o onLinkVIP) String() string {
	return fmt.Sprintf("the VIP %s is inside the network %s of %s", o.vip, o.network, o.device)
}

// vipNetworksPart logs each VIP inside a network of this host. It raises an alarm while the host
// attracts the clients there, whatever its route.
func (n *Node) vipNetworksPart(b *builder) (part, error) {
	p := part{name: "vip-networks"}
	if b.settings.BGP == nil || b.settings.Observe {
		return p, nil
	}
	var found atomic.Pointer[[]onLinkVIP]
	found.Store(new([]onLinkVIP))
	p.run = func(ctx context.Context) error {
		return every(ctx, vipNetworksInterval, func() {
			list := onLinkVIPs(n.state().running.settings)
			before := *found.Swap(&list)
			for _, o := range list {
				if !slices.Contains(before, o) {
					n.log.Warn("clients in the network of a VIP ignore its routes", "vip", o.vip, "network", o.network, "device", o.device, "arp", o.arp)
				}
			}
		})
	}
	p.alarms = func() (list []policy.AlarmStatus) {
		for _, o := range *found.Load() {
			if o.arp {
				list = append(list, policy.AlarmStatus{
					Code: policy.AlarmVIPAnswersARP, Severity: policy.Warning, Cause: "arp/" + o.vip.String(),
					Title:  o.String(),
					Effect: "this host answers ARP for it, so clients there ignore drains and failed checks",
					Remedy: vipNetworksAdvice,
				})
			}
		}
		return list
	}
	return p, nil
}

// vipWarnings returns a warning for each VIP in the settings that is inside a network of this host,
// for replies that miss the routers, and for a daemon on this host that could announce the VIPs.
func vipWarnings(s *config.Settings) (all policy.Problems) {
	if s.BGP == nil {
		return nil
	}
	for _, o := range onLinkVIPs(s) {
		all = append(all, policy.Problem{File: s.Path, Text: fmt.Sprintf("bgp.vips: %s, so clients there ignore its routes: %s", o, vipNetworksAdvice)})
	}
	for _, stray := range s.BGP.StrayReplies() {
		all = append(all, policy.Problem{File: s.Path, Text: "bgp.vips: " + stray.String() + "; " + bgp.StrayRepliesRemedy})
	}
	if bgp.OtherDaemonListens() {
		all = append(all, policy.Problem{File: s.Path, Text: "bgp: " + bgp.OtherDaemonWarning + "; " + bgp.OtherDaemonRemedy})
	}
	return all
}

// onLinkVIPs returns the VIPs of this node that are inside the network of an interface, each once.
func onLinkVIPs(s *config.Settings) (list []onLinkVIP) {
	if s.BGP == nil {
		return nil
	}
	addresses, _ := netlink.AddrList(nil, netlink.FAMILY_ALL) // the speaker reports if that fails
	seen := map[netip.Addr]bool{}
	for _, a := range addresses {
		network, err := netip.ParsePrefix(a.IPNet.String())
		if err != nil || network.IsSingleIP() || network.Addr().IsLoopback() {
			continue
		}
		for _, v := range s.BGP.VIPs {
			if !network.Contains(v.Address) || seen[v.Address] {
				continue
			}
			if i, err := net.InterfaceByIndex(a.LinkIndex); err == nil && i.Flags&net.FlagBroadcast != 0 {
				seen[v.Address] = true
				list = append(list, onLinkVIP{v.Address, network.Masked(), i.Name, v.Address.Is4() && usesLoopbackInARP(i.Name)})
			}
		}
	}
	return list
}

// usesLoopbackInARP reports whether the ARP replies or requests of an interface have addresses of the
// loopback interface. Other hosts learn from both.
func usesLoopbackInARP(device string) bool {
	setting := func(name string) (value string) {
		for _, of := range []string{"all", device} { // the kernel uses the higher one
			text, _ := os.ReadFile("/proc/sys/net/ipv4/conf/" + of + "/" + name)
			value = max(value, strings.TrimSpace(string(text)))
		}
		return value
	}
	return setting("arp_ignore") == "0" || setting("arp_announce") < "2"
}
