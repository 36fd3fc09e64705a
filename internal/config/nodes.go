package config

import (
	"cmp"
	"crypto/ed25519"
	"encoding/base64"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/scloudstack/pharos/machine"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

// Node is a node of the cluster: a running pharos serve.
type Node struct {
	Name      policy.NodeID
	Site      policy.SiteID
	Address   netip.Addr        // at which other nodes reach it; invalid if not configured
	Listen    netip.Addr        // of its sockets; it differs from Address only behind NAT
	Port      uint16            // for gossip
	StorePort uint16            // for its directories
	PublicKey ed25519.PublicKey // nil if not configured
	Roles     Roles
	Libvirt   machine.URI // of the hypervisor on its host; "" if it has none
	Exposed   bool        // a name server in a DMZ: other nodes accept no orders, moves or runs from it
}

// GossipAddress returns the address to which other nodes send gossip.
func (n Node) GossipAddress() netip.AddrPort { return netip.AddrPortFrom(n.Address, n.Port) }

// ListenOn returns the address for a socket of the node.
func (n Node) ListenOn(port uint16) netip.AddrPort { return netip.AddrPortFrom(n.Listen, port) }

// StoreAddress returns the address at which other nodes reach its directories.
func (n Node) StoreAddress() netip.AddrPort { return netip.AddrPortFrom(n.Address, n.StorePort) }

// Roles lists the parts that a node runs.
type Roles struct {
	DNS       bool
	Probe     bool
	BGP       bool
	Replicate bool
	Plan      bool // executes disaster-recovery plans
}

// choices returns the roles by name.
func (r *Roles) choices() []choice[*bool] {
	return []choice[*bool]{{"dns", &r.DNS}, {"probe", &r.Probe}, {"bgp", &r.BGP}, {"replicate", &r.Replicate}, {"plan", &r.Plan}}
}

// Names returns the names of the roles that are set.
func (r Roles) Names() []string {
	var names []string
	for _, c := range r.choices() {
		if *c.value {
			names = append(names, c.text)
		}
	}
	return names
}

func (r *settingsReader) nodesSection(n *yamlNode) {
	r.eachNamed(n, "node", func(name string, v *yamlNode) {
		m := Node{Name: policy.NodeID(name), Roles: Roles{DNS: true, Probe: true}}
		r.object(v, "nodes.NAME",
			required("site", r.siteRef(&m.Site)),
			optional("address", r.address(&m.Address)),
			optional("listen", r.address(&m.Listen)),
			optional("port", r.integer(&m.Port, 1, 65535)),
			optional("store_port", r.integer(&m.StorePort, 1, 65535)),
			optional("public_key", r.publicKey(&m.PublicKey)),
			optional("roles", r.roles(&m.Roles)),
			optional("libvirt", r.libvirt(&m.Libvirt)),
			optional("exposed", r.boolean(&m.Exposed)),
		)
		m.Listen = cmp.Or(m.Listen, m.Address)
		r.validateListen(v, m)
		r.reject(v, "libvirt", !m.Roles.Replicate, "needs the role replicate: add it to nodes.%s.roles", name)
		if m.Exposed {
			r.requireOnlyDNS(v.get("roles"), m.Roles)
			m.Roles = Roles{DNS: true}
		}
		r.s.Nodes = append(r.s.Nodes, m)
		r.s.Policy.Nodes = append(r.s.Policy.Nodes, policy.Node{ID: m.Name, Site: m.Site, Probes: m.Roles.Probe, Announces: m.Roles.BGP && !r.s.Observe, Exposed: m.Exposed})
	})
	if len(r.s.Nodes) == 0 && n.kind == mapping {
		r.errorf(n, "is empty: expected at least one node")
	}
	if len(r.s.Nodes) > 0 && len(r.s.InternalNodes()) == 0 {
		r.errorf(n, "found only exposed nodes, expected at least one node that accepts orders")
	}
}

// validateListen rejects a listen address to which NAT can't translate the address of a node.
func (r *settingsReader) validateListen(v *yamlNode, m Node) {
	r.reject(v, "listen", !v.has("address"), `requires "address", at which the other nodes reach this node`)
	if !m.Address.IsValid() {
		return
	}
	sameHost := slices.IndexFunc(r.s.Nodes, func(o Node) bool { return o.Address == m.Address })
	switch at := cmp.Or(v.get("listen"), v); {
	case sameHost >= 0 && r.s.Nodes[sameHost].Listen != m.Listen:
		other := r.s.Nodes[sameHost]
		r.errorf(at, "found the listen address %s, expected %s: the node %s has the same address, so it is on the same host", m.Listen, other.Listen, other.Name)
	case m.Listen == m.Address:
	case m.Listen.Is4() != m.Address.Is4():
		r.errorf(at, "found %s, expected an %s address like %s", m.Listen, addressFamily(m.Address), m.Address)
	case m.Listen.IsLoopback() && !m.Address.IsLoopback(), m.Listen.Is6() && m.Listen.IsLinkLocalUnicast():
		r.errorf(at, "found %s, expected the address to which NAT translates %s", m.Listen, m.Address)
	}
}

// publicKey reads the public key of a node: ed25519:BASE64.
func (r *settingsReader) publicKey(dst *ed25519.PublicKey) decodeFunc {
	return func(n *yamlNode) {
		n.accepts(form{Type: "string", Pattern: "^ed25519:"})
		const form = "a key as printed by 'pharos cluster key show': ed25519: and 44 characters of base64"
		text, ok := strings.CutPrefix(n.text, "ed25519:")
		key, err := base64.StdEncoding.DecodeString(text)
		if !ok || err != nil || len(key) != ed25519.PublicKeySize {
			r.expected(n, form)
			return
		}
		*dst = key
	}
}

// validateNodeAddresses sets default ports and reports nodes that the others can't reach.
func (r *settingsReader) validateNodeAddresses(root *yamlNode) {
	seen := map[netip.AddrPort]position{}
	for i := range r.s.Nodes {
		m := &r.s.Nodes[i]
		m.Port, m.StorePort = cmp.Or(m.Port, r.s.Cluster.Port), cmp.Or(m.StorePort, r.s.Cluster.StorePort)
		v := root.get("nodes").get(string(m.Name))
		here := m.GossipAddress()
		if first, twice := seen[here]; twice && m.Address.IsValid() {
			r.errorf(v.get("address"), "found %s, which is already the address of the node at %s: set another address or port", m.Address, first)
		}
		r.validateReachable(v.get("address"), m.Address)
		owner := slices.IndexFunc(r.s.Nodes, func(o Node) bool { return o.Address == m.Listen })
		if owner >= 0 && m.Address.IsValid() && m.Listen != m.Address {
			r.errorf(v.get("listen"), "found %s, the address of the node %s, expected another address: packets to that node would not leave this host",
				m.Listen, r.s.Nodes[owner].Name)
		}
		if v.has("address") {
			seen[here] = v.get("address").at
		}
		if r.s.Cluster.KeysFile != "" && !m.Address.IsValid() && !v.has("address") {
			r.errorf(v, `"address" is missing: the other nodes need it`)
		}
	}
}

// validateReachable rejects the address of a node that can't exchange packets with the first node.
func (r *settingsReader) validateReachable(at *yamlNode, address netip.Addr) {
	if !r.s.Gossips() || !address.IsValid() {
		return
	}
	first := slices.IndexFunc(r.s.Nodes, func(n Node) bool { return n.Address.IsValid() })
	if err := CheckNodeAddress(address, r.s.Nodes[first].Address); err != nil {
		r.errorf(at, "%v", err)
	}
}

// CheckNodeAddress returns an error if a node can't form a cluster with the first node. Each node
// sends and receives gossip on one address.
func CheckNodeAddress(address, first netip.Addr) error {
	switch {
	case address.Is6() && address.IsLinkLocalUnicast():
		return fmt.Errorf("found %s, expected an address that is not link-local", address)
	case address.Is4() != first.Is4():
		return fmt.Errorf("found %s, expected an %s address like %s: all nodes need the same address family", address, addressFamily(first), first)
	case address.IsLoopback() != first.IsLoopback():
		return fmt.Errorf("found %s and %s, expected loopback addresses for all nodes or for none: other hosts can't reach them", address, first)
	}
	return nil
}

// roles reads a list of roles.
func (r *settingsReader) roles(dst *Roles) decodeFunc {
	all := words.Each(dst.choices(), func(c choice[*bool]) string { return c.text })
	return func(n *yamlNode) {
		*dst = Roles{}
		r.eachItem(n, "roles: "+strings.Join(all, ", "), false, func(v *yamlNode) {
			var role *bool
			r.oneOf(&role, dst.choices()...)(v)
			if role == nil {
				return
			}
			if *role {
				r.errorf(v, "found %s twice", v.describe())
			}
			*role = true
		})
	}
}
