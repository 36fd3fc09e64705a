package config

import (
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/scloudstack/pharos/internal/api"
)

// listen reads a list of addresses and ports. port is the default port, or 0 if there is none.
func (r *settingsReader) listen(dst *[]netip.AddrPort, port uint16) decodeFunc {
	return func(n *yamlNode) {
		r.eachItem(n, "addresses and ports to listen on", true, func(v *yamlNode) {
			var a netip.AddrPort
			own, isOwn := strings.CutPrefix(v.text, addressPlaceholder)
			ok := false
			if isOwn = isOwn && v.kind == scalar; isOwn {
				a, ok = r.placeholderPort(v, own, port)
			} else {
				r.addrPort(&a, port)(v)
				ok = a.IsValid()
			}
			switch {
			case !ok:
			case a.Port() != 0 && slices.Contains(*dst, a) && isOwn:
				r.errorf(v, "found %s twice", v.describe())
			case a.Port() != 0 && slices.Contains(*dst, a):
				r.errorf(v, "found %s twice", a)
			case a.Addr().IsMulticast():
				r.expected(v, "an address of this host")
			case a.Addr().Is6() && a.Addr().IsLinkLocalUnicast():
				r.expected(v, "an address that is not link-local")
			default:
				*dst = append(*dst, a)
			}
			if isOwn && r.firstPlaceholder == nil {
				r.firstPlaceholder = v
			}
		})
	}
}

// addressPlaceholder stands for the listen address of the node that reads the configuration.
// Nodes on the same host can therefore share a file.
const addressPlaceholder = "{address}"

// placeholderPort reads the port after addressPlaceholder. The returned address is invalid until
// replacePlaceholders sets it, because the node is not known yet.
func (r *settingsReader) placeholderPort(n *yamlNode, rest string, port uint16) (netip.AddrPort, bool) {
	if rest != "" || port == 0 {
		p, err := strconv.ParseUint(strings.TrimPrefix(rest, ":"), 10, 16)
		if err != nil || !strings.HasPrefix(rest, ":") {
			r.expected(n, "{address} and a port, such as \"{address}:53\"")
			return netip.AddrPort{}, false
		}
		port = uint16(p)
	}
	return netip.AddrPortFrom(netip.Addr{}, port), true
}

// replacePlaceholders replaces addressPlaceholder by the listen address of this node.
func (r *settingsReader) replacePlaceholders() {
	if r.firstPlaceholder == nil {
		return
	}
	own := r.s.Node.Listen
	if !own.IsValid() {
		if r.s.Node.Name != "" {
			r.errorf(r.firstPlaceholder, "found %s, but the node %s has no address in nodes", r.firstPlaceholder.describe(), r.s.Node.Name)
		}
		return
	}
	for _, list := range [][]netip.AddrPort{r.s.DNS.Listen, r.s.API.Listen} {
		for i := range list {
			if !list[i].Addr().IsValid() {
				list[i] = netip.AddrPortFrom(own, list[i].Port())
			}
		}
	}
}

// IsSecond reports whether a node lacks the role dns, and has the address of a node with that role.
// It does not listen on the ports that all nodes have in common.
func (s *Settings) IsSecond(n Node) bool {
	return !n.Roles.DNS && n.Address.IsValid() &&
		slices.ContainsFunc(s.Nodes, func(first Node) bool { return first.Roles.DNS && first.Address == n.Address })
}

// leavePorts closes the API and the agent of a second node. Otherwise the node that starts first would get their ports.
func (r *settingsReader) leavePorts() {
	if r.s.IsSecond(r.s.Node) {
		r.s.API = api.Config{Socket: r.s.API.Socket, Groups: r.s.API.Groups}
		r.s.AgentPort = 0
	}
}
