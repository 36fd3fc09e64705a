package bgp

import (
	"fmt"
	"maps"
	"net"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// StrayRepliesRemedy is the remedy for each of StrayReplies.
const StrayRepliesRemedy = "route them to the routers, or confirm a path that works: see 'A host with several interfaces' in docs/reference/bgp.md"

// These addresses of a root name server stand for clients that only a default route reaches. Nothing
// is sent to them. Addresses for documentation would not do: hosts often have a blackhole for those.
var (
	distantIPv4 = netip.MustParseAddr("198.41.0.4")
	distantIPv6 = netip.MustParseAddr("2001:503:ba3e::2:30")
)

// Stray is a group of VIPs whose replies to distant clients do not return to the routers.
type Stray struct {
	VIPs   []netip.Addr
	Device string // by which the replies leave; "" if they have no route
}

func (s Stray) String() string {
	replies := "replies from the VIP " + s.VIPs[0].String()
	if len(s.VIPs) > 1 {
		replies += fmt.Sprintf(" and %d more", len(s.VIPs)-1)
	}
	if s.Device == "" {
		return replies + " have no default route: clients without a route of their own on this host fail, although all checks pass"
	}
	return replies + " leave by " + s.Device + ", which faces none of the routers: clients may fail, although all checks pass"
}

// StrayReplies returns the VIPs whose default route does not use an interface that leads to a peer,
// unless a routing rule for the VIP has chosen that path.
// The health check of a VIP can't notice that: it never leaves the host.
func StrayReplies(vips []netip.Addr, peers []Peer) (list []Stray) {
	var facing []string
	for _, p := range peers {
		if device, _ := lookUpRoute(p.Source, p.Address); device != "" {
			facing = append(facing, device)
		}
	}
	_, present, err := listAddresses()
	if err != nil || len(facing) == 0 { // the speaker reports both
		return nil
	}
	byDevice := map[string][]netip.Addr{}
	for _, vip := range vips {
		if !present[vip] { // the kernel has no route from an address that the host lacks
			continue
		}
		client := distantIPv6
		if vip.Is4() {
			client = distantIPv4
		}
		device, table := lookUpRoute(vip, client)
		// Only a client can tell whether another path works. With a rule, the operator says that it does.
		if !slices.Contains(facing, device) && !hasRule(vip, table) {
			byDevice[device] = append(byDevice[device], vip)
		}
	}
	for _, device := range slices.Sorted(maps.Keys(byDevice)) {
		list = append(list, Stray{VIPs: byDevice[device], Device: device})
	}
	return list
}

// lookUpRoute returns the interface by which a packet would leave, and the table of that route.
// Without a route, it returns "" and the main table. If from is invalid, the host chooses the source.
func lookUpRoute(from, to netip.Addr) (device string, table int) {
	routes, err := netlink.RouteGetWithOptions(to.AsSlice(), &netlink.RouteGetOptions{SrcAddr: from.AsSlice()})
	if err != nil || len(routes) == 0 {
		return "", unix.RT_TABLE_MAIN
	}
	link, err := net.InterfaceByIndex(routes[0].LinkIndex)
	if err != nil {
		return "", unix.RT_TABLE_MAIN
	}
	return link.Name, routes[0].Table
}

// hasRule reports whether a routing rule selects a table for packets from a VIP or its network.
func hasRule(vip netip.Addr, table int) bool {
	family := netlink.FAMILY_V6
	if vip.Is4() {
		family = netlink.FAMILY_V4
	}
	rules, _ := netlink.RuleList(family) // fails if the kernel has no rules
	return slices.ContainsFunc(rules, func(r netlink.Rule) bool {
		fromVIP := r.Src != nil && r.Src.Contains(vip.AsSlice()) && !r.Invert
		return fromVIP && r.Table == table
	})
}
