package dnssec

import (
	"errors"
	"fmt"

	"github.com/scloudstack/pharos/integration/testkit"
)

// Zone is the zone that the nodes serve.
const Zone = "shop.example."

// The addresses of the nodes a1, b1 and c1.
const (
	NodeA = "10.0.1.1"
	NodeB = "10.0.2.1"
	NodeC = "10.0.3.1"
)

// NodeAddresses returns the addresses of the nodes, in the order of their names.
func NodeAddresses() []string { return []string{NodeA, NodeB, NodeC} }

// nameServers has the NS records of Zone and their addresses, for the zone and its parent.
const nameServers = `
shop.example. NS ns1.shop.example.
shop.example. NS ns2.shop.example.
shop.example. NS ns3.shop.example.
ns1.shop.example. A ` + NodeA + `
ns2.shop.example. A ` + NodeB + `
ns3.shop.example. A ` + NodeC + "\n"

// ZoneFile returns Zone with its SOA record, its name servers and more records. The default TTL is 2 s.
func ZoneFile(serial uint32, records string) string {
	return fmt.Sprintf("$ORIGIN %s\n$TTL 2\n@ SOA ns1 hostmaster %d 3600 600 1209600 2%s%s\n", Zone, serial, nameServers, records)
}

// topology needs the public keys of the nodes.
const topology = `
cluster: {keys_file: gossip.keys}
sites:
  city-a: {metro: city, networks: [10.0.5.0/24]}
  city-b: {metro: city}
  remote: {metro: far, role: standby}
nodes:
  a1: {site: city-a, address: ` + NodeA + `, public_key: %q}
  b1: {site: city-b, address: ` + NodeB + `, public_key: %q}
  c1: {site: remote, address: ` + NodeC + `, public_key: %q}
`

// Cluster is the nodes a1, b1 and c1 in the sites city-a, city-b and remote. They share their files.
type Cluster struct {
	Nodes []*testkit.Node

	network  *Network
	topology string
}

// NewCluster returns a cluster that is not running. See Configure for the sections.
func (n *Network) NewCluster(sections string) *Cluster {
	n.t.Helper()
	c := &Cluster{network: n}
	var keys []any
	for i, name := range []string{"a1", "b1", "c1"} {
		node := testkit.NewNode(n.t, n.Host(NodeAddresses()[i]), n.Dir, name)
		c.Nodes, keys = append(c.Nodes, node), append(keys, node.NewKey())
	}
	c.topology = fmt.Sprintf(topology, keys...)
	n.Write(map[string]string{"gossip.keys": testkit.NewGossipKey()})
	c.Configure(sections)
	return c
}

// StartCluster returns a cluster whose nodes are ready.
func (n *Network) StartCluster(sections string) *Cluster {
	n.t.Helper()
	c := n.NewCluster(sections)
	c.Start()
	return c
}

// Start starts all nodes, and waits until they are ready.
func (c *Cluster) Start() {
	c.network.t.Helper()
	for _, node := range c.Nodes {
		node.Launch()
	}
	for _, node := range c.Nodes {
		node.AwaitReady()
	}
}

// Configure writes pharos.yaml. The sections are all but cluster, sites and nodes.
func (c *Cluster) Configure(sections string) {
	c.network.Write(map[string]string{"pharos.yaml": c.topology + sections})
}

// Reload runs 'pharos reload' on each node, and returns the errors of all.
func (c *Cluster) Reload(args ...string) error {
	var errs []error
	for _, node := range c.Nodes {
		_, err := node.Run(append([]string{"reload"}, args...)...)
		errs = append(errs, err)
	}
	return errors.Join(errs...)
}
