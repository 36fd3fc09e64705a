package replication

import (
	"crypto/ed25519"
	"fmt"
	"maps"
	"path/filepath"
	"slices"

	"github.com/scloudstack/pharos/store"
)

// local reports whether a node can use the store without another node.
func (s Settings) local(node, site string) bool {
	return s.Dir == "" || s.Shared || (s.Node == "" || s.Node == node) && (s.Site == "" || s.Site == site)
}

// LocalDirectory returns the path of a folder that is on the host of this node, or "".
func (c Config) LocalDirectory(l Location) string {
	if !c.Active || l.Dir == "" || !l.local(c.Node, c.Site) {
		return ""
	}
	return filepath.Join(l.Dir, l.Prefix)
}

// ServeDirectories sets the Servers of the directories that some node with the role replicate needs and lacks. That is
// each store of a dataset of objects, because any of them can become the source. The target of recovery points is served
// only if no node has both it and the source, or if the node of a place lacks it.
func (c *Config) ServeDirectories() {
	for i := range c.Datasets {
		d := &c.Datasets[i]
		if d.traits().sourceIsStore {
			c.serve(&d.Source)
		}
		for j := range d.Targets {
			lacks := func(p RestorePlace) bool { return !d.Targets[j].local(p.Node, p.Site) }
			if d.traits().sourceIsStore || len(c.Eligible(*d, d.Targets[j])) == 0 || slices.ContainsFunc(d.Places(), lacks) {
				c.serve(&d.Targets[j])
			}
		}
	}
}

func (c *Config) serve(l *Location) {
	var servers []store.Peer
	needed := false
	for _, n := range c.Nodes {
		switch p := c.peer(n); {
		case p.Key == nil:
		case !l.local(n.Name, n.Site):
			needed = true
		case p.Address.IsValid():
			servers = append(servers, p)
		}
	}
	if needed {
		l.Servers = servers
		c.Stores[l.Name] = l.Settings
	}
}

func (c Config) peer(n Node) store.Peer {
	return store.Peer{Name: n.Name, Address: n.Address, Key: c.Signers[n.Name].Key}
}

// Served returns the directories that a node serves, and to which nodes. It is zero if the node serves none. A key can
// only be revoked after it has left the configuration, so no client has a revoked key.
func (c Config) Served(node string) store.Served {
	stores := map[string]store.Export{}
	for _, d := range c.Datasets {
		for _, l := range d.Stores() {
			if slices.ContainsFunc(l.Servers, func(p store.Peer) bool { return p.Name == node }) {
				stores[l.Name] = store.Export{Dir: l.Dir, Folders: append(stores[l.Name].Folders, l.Prefix)}
			}
		}
	}
	if len(stores) == 0 {
		return store.Served{}
	}
	served := store.Served{Stores: stores}
	for _, n := range c.Nodes {
		if p := c.peer(n); p.Key != nil && n.Name != node {
			served.Clients = append(served.Clients, p)
		}
	}
	return served
}

// WithKey returns the settings for a command, which reaches the directories of other nodes with the key of its node.
func (c Config) WithKey(key func() (ed25519.PrivateKey, error)) Config {
	return c.withClient(c.newClient(key))
}

func (c Config) newClient(key func() (ed25519.PrivateKey, error)) *store.Client {
	return store.NewClient(func() (ed25519.PrivateKey, error) {
		if !c.Active {
			return nil, fmt.Errorf("it is a directory of another node, and %s does not have the role replicate", c.Node)
		}
		return key()
	})
}

// withClient returns the settings with stores that use client if this node lacks them. The same path may exist here too,
// as another store. Without the name of a node, all directories count as local.
func (c Config) withClient(client *store.Client) Config {
	connect := func(s *Settings) {
		if c.Node != "" && len(s.Servers) > 0 && !s.local(c.Node, c.Site) {
			s.client = client
		}
	}
	c.Stores, c.Datasets = maps.Clone(c.Stores), slices.Clone(c.Datasets)
	for name, s := range c.Stores {
		connect(&s)
		c.Stores[name] = s
	}
	for i := range c.Datasets {
		d := &c.Datasets[i]
		connect(&d.Source.Settings)
		d.Targets = slices.Clone(d.Targets)
		for j := range d.Targets {
			connect(&d.Targets[j].Settings)
		}
	}
	return c
}
