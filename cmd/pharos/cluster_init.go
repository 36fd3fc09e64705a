package main

import (
	"crypto/ed25519"
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"text/template"

	"github.com/spf13/cobra"

	"github.com/scloudstack/pharos/internal/config"
	"github.com/scloudstack/pharos/internal/node"
	"github.com/scloudstack/pharos/policy/words"
)

// newCluster describes a cluster for clusterTemplate and the remaining steps.
type newCluster struct {
	Config   string    `json:"config"`
	KeysFile string    `json:"keys_file"`
	KeyFile  string    `json:"key_file"`
	Nodes    []newNode `json:"nodes"` // this node first
}

type newNode struct {
	Name      string     `json:"name"`
	Site      string     `json:"site"`
	Address   netip.Addr `json:"address"`
	PublicKey string     `json:"public_key,omitempty"` // of this node only
}

// clusterTemplate is the first configuration of a cluster.
var clusterTemplate = template.Must(template.New("").Funcs(template.FuncMap{"inc": func(i int) int { return i + 1 }}).Parse(`# The configuration of all nodes. docs/config.md describes every key.

# Services fail over automatically between the sites of a metro. Give a distant site
# its own: {metro: far, role: standby}
sites:
{{- range .Nodes}}
  {{.Site}}: {metro: city}
{{- end}}

nodes:
{{- range .Nodes}}
  {{.Name}}:
    site: {{.Site}}
    address: "{{.Address}}"
{{- if .PublicKey}}
    public_key: "{{.PublicKey}}"
{{- else}}
    # public_key: "the output of 'pharos cluster key new' on {{.Name}}"
{{- end}}
{{- end}}

cluster:
  keys_file: "{{.KeysFile}}"

# dns:
#   zones: [{name: shop.example., file: shop.example.zone}]
# services:
#   shop:
#     names: [www.shop.example.]
#     check: {http: {url: "https://{address}/", host: www.shop.example, expect: 200-399}}
#     endpoints:
{{- range .Nodes}}
#       - {site: {{.Site}}, address: ADDRESS}
{{- end}}

# shop.example.zone, in the folder of this file:
#
#   $TTL 300
#   @   SOA ns1 hostmaster 1 3600 600 604800 60
{{- range $i, $n := .Nodes}}
#   @   NS  ns{{inc $i}}
#   ns{{inc $i}} {{if $n.Address.Is6}}AAAA{{else}}A{{end}} {{$n.Address}}
{{- end}}
`))

func (a *app) clusterInitCmd() *cobra.Command {
	var config string
	cmd := &cobra.Command{
		Use:   "init ADDRESS...",
		Short: "Write the first configuration and the keys of a new cluster",
		Long: `Writes the configuration of a cluster with one node per address, each in its own
site. The first address is that of this node. Also creates the gossip key and
this node's key in its data folder, and prints the remaining steps. Existing
files are never replaced.

Use three addresses or more: with two, the quorum needs both nodes.`,
		Example: `  pharos cluster init 10.1.0.5 10.2.0.5 10.3.0.5
  pharos cluster init 10.1.0.5 10.2.0.5 10.3.0.5 --config pharos.yaml --data-dir /srv/pharos`,
		RunE: func(_ *cobra.Command, args []string) error {
			addresses, err := nodeAddresses(args)
			if err != nil {
				return err
			}
			dir, _ := a.dataFolder()
			c, err := createCluster(config, dir, addresses)
			if err != nil {
				return err
			}
			return a.printResult(c, func(p *page) { p.clusterSteps(c) })
		},
	}
	cmd.Flags().StringVarP(&config, "config", "c", defaultConfig, "configuration `file` to write")
	return cmd
}

func nodeAddresses(args []string) ([]netip.Addr, error) {
	var all []netip.Addr
	for _, arg := range args {
		address, err := netip.ParseAddr(arg)
		switch {
		case err != nil, address.Zone() != "", address.Is4In6(), address.IsUnspecified(), address.IsMulticast():
			return nil, usagef("found %q, expected the IP address of a node, such as 10.1.0.5", arg)
		case slices.Contains(all, address):
			return nil, usagef("found %s twice, expected one address per node", address)
		}
		all = append(all, address)
		if err := config.CheckNodeAddress(address, all[0]); err != nil {
			return nil, usagef("%v", err)
		}
	}
	if len(all) < 2 {
		return nil, usagef("expected the addresses of all nodes, this node first, such as: pharos cluster init 10.1.0.5 10.2.0.5 10.3.0.5")
	}
	return all, nil
}

// createCluster writes the configuration and the gossip keys, unless either file exists. It uses
// the key of this node if that exists.
func createCluster(config, dataDir string, addresses []netip.Addr) (newCluster, error) {
	c := newCluster{Config: config, KeysFile: filepath.Join(dataDir, "gossip.keys"), KeyFile: filepath.Join(dataDir, keyFile)}
	for _, path := range []*string{&c.Config, &c.KeysFile, &c.KeyFile} {
		full, err := filepath.Abs(*path)
		if err != nil {
			return c, err
		}
		*path = full
	}
	for _, path := range []string{c.Config, c.KeysFile} {
		if _, err := os.Lstat(path); !errors.Is(err, fs.ErrNotExist) {
			return c, fmt.Errorf("%s: %w: nothing was written; move the file away to start a new cluster", path, fs.ErrExist)
		}
	}
	key, err := node.LoadIdentity(c.KeyFile)
	if errors.Is(err, fs.ErrNotExist) {
		key, err = node.MakeIdentity(c.KeyFile)
	}
	if err != nil {
		return c, err
	}
	for i, address := range addresses {
		c.Nodes = append(c.Nodes, newNode{Name: fmt.Sprintf("node-%d", i+1), Site: fmt.Sprintf("site-%d", i+1), Address: address})
	}
	c.Nodes[0].PublicKey = node.PublicText(key.Public().(ed25519.PublicKey))
	if err := writeConfig(c); err != nil {
		return c, err
	}
	gossipKey, _ := node.NewGossipKey()
	if err := node.WriteSecret(c.KeysFile, gossipKey); err != nil {
		return c, errors.Join(fmt.Errorf("gossip key: %w", err), os.Remove(c.Config))
	}
	return c, nil
}

// writeConfig writes the complete configuration or no file.
func writeConfig(c newCluster) error {
	if err := os.MkdirAll(filepath.Dir(c.Config), 0o755); err != nil {
		return err
	}
	f, err := os.OpenFile(c.Config, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o644)
	if err != nil {
		return err
	}
	if err := errors.Join(clusterTemplate.Execute(f, c), f.Close()); err != nil {
		return errors.Join(err, os.Remove(c.Config))
	}
	return nil
}

// clusterSteps lists the steps until the cluster runs.
func (p *page) clusterSteps(c newCluster) {
	others := words.Each(c.Nodes[1:], func(n newNode) string { return fmt.Sprintf("%s (%s)", n.Name, n.Address) })
	dir := filepath.Dir(c.KeyFile)
	p.linef("Wrote %s, %s and %s.", c.Config, c.KeysFile, c.KeyFile)
	p.linef("This node is %s (%s).", c.Nodes[0].Name, c.Nodes[0].Address)
	p.heading("NEXT STEPS")
	p.linef("  1. Create the key of each other node. Run this on %s:", strings.Join(others, ", "))
	p.linef("       pharos cluster key new --data-dir %s", dir)
	p.linef("     Write each public key that it prints into %s, as public_key of the node.", c.Config)
	p.linef("  2. Services fail over automatically between the sites of a metro. All sites are in the same one now.")
	p.linef("     If a site is in another city, write {metro: far, role: standby} for it into %s.", c.Config)
	p.linef("  3. Check the configuration. It should have no errors and no warnings:")
	p.linef("       pharos check %s --node %s", c.Config, c.Nodes[0].Name)
	p.linef("  4. Copy %s and %s to the same paths on the other nodes.", c.Config, c.KeysFile)
	p.linef("     The user that runs the node must own %s, with mode 0600.", filepath.Base(c.KeysFile))
	p.linef("  5. Start each node with its name:")
	for _, n := range c.Nodes {
		p.linef("       pharos serve --config %s --data-dir %s --node %s", c.Config, dir, n.Name)
	}
	p.linef("     With systemd: write PHAROS_NODE=NAME into /etc/default/pharos, and run 'systemctl enable --now pharos'.")
	p.linef("  6. Wait until all sites are reachable. Then add your services, and reload every node:")
	p.linef("       pharos cluster status")
}
