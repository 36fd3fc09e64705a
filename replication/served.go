package replication

import (
	"crypto/ed25519"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net/netip"
	"os"
	"path/filepath"
	"slices"

	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/store"
)

// Local reports whether a node can use the store without another node.
func (s Settings) Local(node, site string) bool {
	if s.Dir == "" || s.Shared {
		return true
	}
	onNode := s.Node == "" || s.Node == node
	atSite := s.Site == "" || s.Site == site
	return onNode && atSite
}

// LocalDirectory returns the path of a folder that is on the host of this node, or "".
func (c Config) LocalDirectory(l Location) string {
	if !c.Active || l.Dir == "" || !l.Local(c.Node, c.Site) {
		return ""
	}
	return filepath.Join(l.Dir, l.Prefix)
}

// ServeDirectories sets the Servers of the directories that some node with the role replicate lacks.
func (c *Config) ServeDirectories() {
	for i := range c.Datasets {
		d := &c.Datasets[i]
		if d.traits().sourceIsStore {
			c.serve(&d.Source, true)
		}
		for j := range d.Targets {
			c.serve(&d.Targets[j], c.writesFromOthers(*d, d.Targets[j]))
		}
	}
}

// writesFromOthers reports whether other nodes must write to a target. Otherwise a stolen node can't delete its backups.
func (c Config) writesFromOthers(d Dataset, target Location) bool {
	lacksTarget := func(p RestorePlace) bool { return !target.Local(p.Node, p.Site) }
	switch {
	case d.traits().sourceIsStore: // any store can become the source
		return true
	case len(c.Eligible(d, target)) == 0: // no node has both the source and the target
		return true
	}
	return d.Movable() && slices.ContainsFunc(d.Places(), lacksTarget) // a place can become the source
}

func (c *Config) serve(l *Location, writable bool) {
	var servers []store.Peer
	needed := false
	for _, n := range c.Nodes {
		switch p := c.peer(n); {
		case p.Key == nil:
		case !l.Local(n.Name, n.Site):
			needed = true
		case p.Address.IsValid():
			servers = append(servers, p)
		}
	}
	if !needed {
		return
	}
	l.Servers, l.ReadOnly = servers, !writable
	if writable || c.Stores[l.Name].Servers == nil {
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
			if !slices.ContainsFunc(l.Servers, func(p store.Peer) bool { return p.Name == node }) {
				continue
			}
			e := stores[l.Name]
			e.Dir = l.Dir
			if l.ReadOnly {
				e.ReadOnly = append(e.ReadOnly, l.Prefix)
			} else {
				e.Folders = append(e.Folders, l.Prefix)
			}
			stores[l.Name] = e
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

// OnHost returns the settings for a command on the host with an address. It reads the recovery points on that host itself,
// because the node that serves them may be down. A host that is no node may have got the disk of any vault.
func (c Config) OnHost(address netip.Addr, isNode bool) Config {
	direct := func(t Location) Location {
		_, err := os.Stat(t.Dir)
		present := !errors.Is(err, fs.ErrNotExist)
		sameHost := slices.ContainsFunc(c.Nodes, func(n Node) bool { return n.Name == t.Node && n.Address.Addr() == address })
		switch {
		case t.Local("", ""): // a bucket, or a directory of all hosts
		case !isNode:
			t.elsewhere, t.client = !present, nil
		case sameHost && present:
			t.elsewhere, t.client = false, nil
		}
		return t
	}
	c.Datasets = slices.Clone(c.Datasets)
	for i, d := range c.Datasets {
		if d.Points != nil {
			c.Datasets[i].Targets = words.Each(d.Targets, direct)
		}
	}
	return c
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
		s.elsewhere = c.Node != "" && !s.Local(c.Node, c.Site)
		if s.elsewhere && len(s.Servers) > 0 {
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
