package node

import (
	"context"
	"crypto/ed25519"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/scloudstack/pharos/cluster"
	"github.com/scloudstack/pharos/internal/config"
	"github.com/scloudstack/pharos/policy"
)

const agingConfig = `
cluster: {name: aging, keys_file: gossip.keys}
sites:
  city-a: {metro: city}
  city-b: {metro: city}
  remote: {metro: far, role: standby}
nodes:
  a1: {site: city-a, address: 192.0.2.1, public_key: %q, roles: [dns, probe, plan]}
  b1: {site: city-b, address: 192.0.2.2, public_key: %q, roles: [dns, probe, plan]}
  r1: {site: remote, address: 192.0.2.3, public_key: %q, roles: [dns, probe, plan, replicate]}
dns:
  listen: ["{address}:53"]
  zones: [{name: shop.example., file: shop.zone}]
services:
  shop:
    names: [www.shop.example.]
    endpoints:
      - {site: city-a, address: 203.0.113.10}
      - {site: city-b, address: 203.0.113.20}
      - {site: remote, address: 198.51.100.10}
    check: {tcp: {port: 443}, interval: 1s, timeout: 1s, fall: 1, rise: 1}
    return: {policy: hold, hold: 0s, after_site_loss: same}
plans:
  to-remote:
    from: [city-a, city-b]
    to: remote
    services: [shop]
    drill: {node: r1, dir: /srv/drills, start: [/bin/true]}
`

// agingParts are the parts that keep the state of a node. They need no sockets.
var agingParts = []string{"disk", "audit", "loop", "alarms", "retention"}

// agingCluster is three nodes with real data folders, in a synctest bubble. Channels replace gossip.
type agingCluster struct {
	t       *testing.T
	dir     string
	nodes   [3]*Node // of agingNames; nil while they are stopped
	started time.Time
	stop    func()
}

var agingNames = [3]policy.NodeID{"a1", "b1", "r1"}

func newAgingCluster(t *testing.T) *agingCluster {
	r := &rig{t: t, dir: t.TempDir()}
	var keys []any
	for _, name := range agingNames {
		key, err := MakeIdentity(filepath.Join(r.dir, string(name), "node.key"))
		if err != nil {
			t.Fatal(err)
		}
		keys = append(keys, PublicText(key.Public().(ed25519.PublicKey)))
	}
	r.writeZone(1, "")
	r.write("pharos.yaml", fmt.Sprintf(agingConfig, keys...))
	return &agingCluster{t: t, dir: r.dir}
}

// open reads the data folder of a node.
func (c *agingCluster) open(name policy.NodeID) *Node {
	load := config.Options{Node: string(name), DataDir: filepath.Join(c.dir, string(name)), Starting: true}
	settings, _, err := config.Load(filepath.Join(c.dir, "pharos.yaml"), load)
	c.check(err)
	log := slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelError}))
	n, err := New(settings, Options{Load: load, Log: log})
	c.check(err)
	return n
}

func (c *agingCluster) check(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatalf("on %s: %v", time.Now().Format(time.DateTime), err)
	}
}

// start runs all nodes until stop.
func (c *agingCluster) start() {
	for i, name := range agingNames {
		c.nodes[i] = c.open(name)
	}
	ctx, cancel := context.WithCancel(c.t.Context())
	var running sync.WaitGroup
	c.started = time.Now()
	c.stop = func() {
		cancel()
		running.Wait()
		c.nodes, c.stop = [3]*Node{}, func() {}
	}
	for i, n := range c.nodes {
		n.parts = slices.DeleteFunc(n.parts, func(p part) bool { return !slices.Contains(agingParts, p.name) })
		n.loop.send = func(list []cluster.Packet) { c.deliver(agingNames[i], list) }
		for _, peer := range agingNames {
			n.loop.membership <- memberEvent{peer, true}
		}
	}
	for _, n := range c.nodes {
		running.Go(func() {
			if err := n.Run(ctx); err != nil {
				c.t.Error(err)
			}
		})
	}
}

func (c *agingCluster) deliver(from policy.NodeID, list []cluster.Packet) {
	for _, p := range list {
		for i, to := range agingNames {
			if to == from || p.To != "" && p.To != to {
				continue
			}
			if m, err := c.nodes[i].gossip.decoder.Decode(slices.Clone(p.Data)); err == nil {
				select {
				case c.nodes[i].loop.messages <- m:
				default:
				}
			}
		}
	}
}

// pass lets some seconds pass, in which the health checks fail only at the given sites.
func (c *agingCluster) pass(seconds int, down ...policy.SiteID) {
	for range seconds {
		for _, n := range c.nodes {
			for id, target := range n.state().running.settings.Policy.Targets {
				o := policy.Observation{Target: id, At: time.Now(), Outcome: policy.Success}
				if slices.Contains(down, target.Site) {
					o.Outcome, o.Reason = policy.Refused, "connection refused"
				}
				n.loop.Observe(o)
			}
		}
		time.Sleep(time.Second)
	}
	synctest.Wait()
}

// suspend blocks the loops and the disks for the rest of the day, and so all that waits for them.
// The timers of an idle day would take minutes. It returns shortly before the retention is due.
func (c *agingCluster) suspend() {
	const day = 24 * time.Hour
	until := c.started.Add(time.Since(c.started).Round(day) + day - 2*time.Second)
	for _, n := range c.nodes {
		c.check(n.loop.submit(c.t.Context(), func(time.Time) { time.Sleep(time.Until(until)) }))
		n.disk.Store(nil, func(error) { time.Sleep(time.Until(until)) })
	}
	time.Sleep(time.Until(until))
}
