package node

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/miekg/dns"

	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/internal/config"
	"github.com/scloudstack/pharos/internal/delegation"
	"github.com/scloudstack/pharos/internal/disk"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/decide"
	"github.com/scloudstack/pharos/safeguard/atomicfile"
	"github.com/scloudstack/pharos/safeguard/bounded"
	"github.com/scloudstack/pharos/zones"
	"github.com/scloudstack/pharos/zones/rollover"
)

const (
	parentInterval = 5 * time.Minute   // between two queries for the DS records of a zone
	serverInterval = 5 * time.Second   // between two comparisons with the other servers, until all have a change of the keys
	parentTimeout  = 15 * time.Second  // for the resolvers and the parent together
	statusTimeout  = 4 * time.Second   // the same while an operator waits
	maxKeyHistory  = 64 << 20          // bytes of disk.KeyHistoryFile
	maxKeysAge     = 3 * reportRefresh // of the report of a node; votes can arrive while reports are lost
)

const keysName = "keys"

// zoneKeys is the history of the keys of all signed zones.
type zoneKeys struct {
	rollover.Tracker
	path     string
	deployed chan struct{} // signals that the node serves other zones
}

// keysPart stores the history of the keys of signed zones, and compares them with the DS records at
// their parents, and with the keys of their other servers.
func (n *Node) keysPart(b *builder) (part, error) {
	n.trackKeys(b.first)
	return part{
		name: keysName, run: n.watchKeys, stopWithin: stopWithin, report: func() any { return n.zoneKeys.Tags() },
		alarms: func() []policy.AlarmStatus { return rollover.Alarms(n.zoneKeys.Status(clock())) },
	}, nil
}

// loadKeyHistory reads the history. Without it, the configured keys count as the first of their zones.
func (n *Node) loadKeyHistory(dataDir string) {
	n.zoneKeys.path, n.zoneKeys.deployed = filepath.Join(dataDir, disk.KeyHistoryFile), make(chan struct{}, 1)
	data, err := bounded.ReadFile(n.zoneKeys.path, maxKeyHistory)
	if err == nil {
		err = n.zoneKeys.Load(data)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		n.log.Error("can't read the history of DNSSEC keys; the waiting times of a rollover are lost", "error", err)
	}
}

func (n *Node) saveKeyHistory() {
	if err := n.zoneKeys.Save(func(data []byte) error { return atomicfile.Write(n.zoneKeys.path, data, 0o600) }); err != nil {
		n.log.Warn("can't save the history of DNSSEC keys", "error", err)
	}
}

// keyedZones returns the zones whose keys the node checks: none if it answers no queries.
func keyedZones(s *config.Settings) []zones.Spec {
	if s.Observe || !s.Node.Roles.DNS {
		return nil
	}
	return s.Zones
}

// publishedKeys returns the keys with which the node signs a zone, in their order.
func (n *Node) publishedKeys(zone zones.Spec) (keys []rollover.PublicKey) {
	if zone.KeyErr != nil { // an unreadable file is no step of a rollover
		return n.zoneKeys.State(zone.Name).PublicKeys()
	}
	for _, k := range zone.Keys {
		keys = append(keys, rollover.PublicKey{Flags: k.DNSKEY.Flags, Algorithm: k.DNSKEY.Algorithm, Base64: k.DNSKEY.PublicKey})
	}
	return keys
}

// trackKeys records that the node serves a deployment.
func (n *Node) trackKeys(d *deployment) {
	versions := make(map[string]rollover.Served, len(d.zones))
	for _, spec := range keyedZones(d.settings) {
		v := rollover.Served{Keys: n.publishedKeys(spec)}
		switch z := d.zone(spec.Name); {
		case z.served == nil: // the other nodes still answer with the former TTLs
			former := n.zoneKeys.State(spec.Name)
			v.KeyTTL, v.MaxTTL = former.KeyCache.TTL, former.AnswerCache.TTL
		case len(v.Keys) > 0:
			v.KeyTTL, v.MaxTTL = rollover.TTLs(z.served, d.settings.Policy.Services)
		}
		versions[spec.Name] = v
	}
	n.zoneKeys.Serve(versions, clock())
	signal(n.zoneKeys.deployed)
}

// watchKeys asks the parents and the other servers of all signed zones, at intervals and after each deployment.
func (n *Node) watchKeys(ctx context.Context) error {
	var asked time.Time // the parents
	for {
		select {
		case <-n.zoneKeys.deployed: // this round covers it
			asked = time.Time{}
		default:
		}
		all := time.Since(asked) >= parentInterval
		if all {
			asked = time.Now()
		}
		n.saveKeyHistory()
		s, nodes := n.state().running.settings, n.keysOfNodes(ctx)
		var again <-chan time.Time
		for _, zone := range n.zoneKeys.Zones() {
			if all || n.zoneKeys.State(zone).DelaysNextStep() {
				n.zoneKeys.compareServers(ctx, s, zone, nodes)
			}
			if all {
				_ = n.zoneKeys.askParent(ctx, s, zone) // the status has the error
			}
			again = time.After(serverInterval)
		}
		if ctx.Err() != nil { // the next start must not take the canceled queries for missing answers
			return nil
		}
		n.saveKeyHistory()
		select {
		case <-ctx.Done():
			return nil
		case <-n.zoneKeys.deployed:
			asked = time.Time{}
		case <-again:
		}
	}
}

// nodeKeys has the tags of the keys that nodes have reported, by node and zone; nil
// without a current report.
type nodeKeys map[policy.NodeID]map[string][]uint16

// keysOfNodes returns the keys of the other nodes that answer DNS, except at lost sites.
func (n *Node) keysOfNodes(ctx context.Context) nodeKeys {
	s, nodes := n.state().running.settings, nodeKeys{}
	for _, node := range s.Nodes {
		if !s.Gossips() || !node.Roles.DNS || node.Name == s.Node.Name {
			continue
		}
		// A node that stops counts all sites.
		if lost, _ := n.loop.queryState(ctx, func(state *decide.State, _ time.Time) bool { return state.IsLost(node.Site) }); !lost {
			nodes[node.Name] = nil
		}
	}
	// A node that stops reaches none.
	reachable, _ := n.loop.queryState(ctx, func(state *decide.State, _ time.Time) []policy.NodeID { return state.ReachableNodes() })
	for _, reported := range n.reports.sections[map[string][]uint16](keysName) {
		// The node may have changed its keys since its last report.
		current := slices.Contains(reachable, reported.Node) && since(reported.Received) <= maxKeysAge
		if _, counts := nodes[reported.Node]; counts && current {
			nodes[reported.Node] = reported.Value
		}
	}
	return nodes
}

// compareServers updates the keys that the other nodes and the secondaries have for a zone.
func (k *zoneKeys) compareServers(ctx context.Context, s *config.Settings, zone string, nodes nodeKeys) {
	var servers []rollover.Server
	for _, node := range slices.Sorted(maps.Keys(nodes)) {
		servers = append(servers, rollover.Server{Name: "node " + string(node), Tags: nodes[node][zone], Known: nodes[node] != nil})
	}
	for _, provider := range s.Transfer.Zones[zone] {
		for _, address := range provider.Addresses {
			tags, err := delegation.KeyTags(ctx, address, zone)
			servers = append(servers, rollover.Server{Name: "secondary " + address.Addr().String(), Tags: tags, Known: err == nil})
		}
	}
	k.SetServers(zone, servers, clock())
}

// askParent updates the DS records of a zone.
func (k *zoneKeys) askParent(ctx context.Context, s *config.Settings, zone string) (err error) {
	ctx, cancel := context.WithTimeout(ctx, parentTimeout)
	defer cancel()
	var records []*dns.DS
	for _, resolver := range s.Hosts.Resolver.Addresses() {
		if records, err = (delegation.Resolver{Address: resolver}).DS(ctx, zone); err == nil {
			break
		}
	}
	k.SetDS(zone, records, err, clock())
	return err
}

// keyStatus asks the parent and the servers of a zone, and returns the status of its keys; nil if it has no history.
func (n *Node) keyStatus(ctx context.Context, zone string) *rollover.Status {
	if !slices.Contains(n.zoneKeys.Zones(), zone) {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, statusTimeout)
	defer cancel()
	settings := n.state().running.settings
	var asking sync.WaitGroup
	asking.Go(func() { n.zoneKeys.compareServers(ctx, settings, zone, n.keysOfNodes(ctx)) })
	_ = n.zoneKeys.askParent(ctx, settings, zone) // the status has the error
	asking.Wait()
	for _, s := range n.zoneKeys.Status(clock()) {
		if s.Zone == zone {
			return &s
		}
	}
	return nil
}

// earlyKeySteps returns a problem for each zone whose list of keys changes too early, except for
// the accepted zones.
func (n *Node) earlyKeySteps(ctx context.Context, next *config.Settings, accepted []string) (ps policy.Problems) {
	for _, spec := range keyedZones(next) {
		keys := n.publishedKeys(spec)
		if slices.Contains(accepted, spec.Name) || !n.zoneKeys.State(spec.Name).Changes(keys) {
			continue
		}
		n.zoneKeys.compareServers(ctx, n.state().running.settings, spec.Name, n.keysOfNodes(ctx))
		var err error
		if n.zoneKeys.State(spec.Name).Removes(keys) {
			if err = n.zoneKeys.askParent(ctx, next, spec.Name); err != nil {
				err = fmt.Errorf("a key is removed, but the parent can't be asked for its DS records: %w", err)
			}
		}
		if err == nil {
			err = n.zoneKeys.State(spec.Name).Check(keys, clock())
		}
		if err != nil {
			ps = append(ps, policy.Problem{File: next.Path, Text: fmt.Sprintf(
				"zone %s: %v; `pharos reload --accept %[1]s` skips this check", spec.Name, err)})
		}
	}
	return ps
}

// checkKeySteps returns *api.Rejected if a reload changes a list of keys too early, or on trial.
func (n *Node) checkKeySteps(ctx context.Context, next *deployment, r api.ReloadRequest) error {
	for _, name := range r.Accept {
		if next.zone(name) == nil {
			return api.ErrNotFound.Errorf("no zone %s is configured; see pharos zone list", name)
		}
	}
	for _, spec := range keyedZones(next.settings) {
		// The parent and the caches may follow the new keys before the trial ends, also by a restart.
		if r.Confirm > 0 && n.state().running.zone(spec.Name) != nil && n.zoneKeys.State(spec.Name).Changes(n.publishedKeys(spec)) {
			return api.ErrConflict.Errorf("zone %s: its DNSSEC keys can't change on trial, because validating resolvers could reject the former ones "+
				"afterwards: reload the keys without --confirm", spec.Name)
		}
	}
	if ps := n.earlyKeySteps(ctx, next.settings, r.Accept); len(ps) > 0 {
		return &api.Rejected{Subject: "configuration " + next.settings.Path, Problems: ps}
	}
	return nil
}

// startsWithEarlyKeyStep reports whether a start with these settings would change a list of keys too
// early. DNS must not wait for the parent, so its last answer counts.
func (n *Node) startsWithEarlyKeyStep(s *config.Settings, lastServed time.Time) bool {
	for _, spec := range keyedZones(s) {
		if err := n.zoneKeys.State(spec.Name).CheckStart(n.publishedKeys(spec), lastServed, clock()); err != nil {
			n.log.Error("the list of DNSSEC keys changed too early", "zone", spec.Name, "error", err)
			return true
		}
	}
	return false
}
