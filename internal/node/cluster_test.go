package node

import (
	"crypto/ed25519"
	"fmt"
	"maps"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/scloudstack/pharos/cluster"
	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/internal/config"
	"github.com/scloudstack/pharos/policy"
)

// testCluster is three nodes, one for each site, with common balancers and a common configuration
// folder.
type testCluster map[string]*rig

var crewSites = map[string]string{"a1": "city-a", "b1": "city-b", "r1": "remote"}

// newTestCluster writes the configuration of the three nodes without starting them.
func newTestCluster(t *testing.T) testCluster {
	t.Helper()
	base := &rig{t: t, dir: t.TempDir()}
	base.openBalancers()
	base.writeZone(1, "")
	key, _ := NewGossipKey()
	base.write("gossip.keys", key+"\n")
	c := testCluster{}
	var nodes []string
	port := testkit.FreePort(t)
	for i, name := range []string{"a1", "b1", "r1"} {
		r := &rig{t: t, dir: base.dir, data: filepath.Join(base.dir, name), port: base.port}
		r.opt = Options{Log: quiet(t).With("node", name), Version: api.Version{Version: "test"}}
		r.opt.Load.Node, r.opt.Load.DataDir = name, r.data
		private, err := MakeIdentity(filepath.Join(r.data, "node.key"))
		if err != nil {
			t.Fatal(err)
		}
		nodes = append(nodes, fmt.Sprintf("  %s: {site: %s, address: 127.62.%d.1, public_key: %q}", name, crewSites[name], i+1, PublicText(private.Public().(ed25519.PublicKey))))
		c[name] = r
	}
	base.write("pharos.yaml", fmt.Sprintf(`
cluster: {name: testCluster, port: %d, keys_file: gossip.keys, drills: true}
sites:
  city-a: {metro: city}
  city-b: {metro: city}
  remote: {metro: far, role: standby}
nodes:
%s
dns:
  listen: ["{address}:0"]
  zones: [{name: shop.example., file: shop.zone}]
services:
  shop:
    names: [www.shop.example.]
    ttl: 10s
    endpoints:
      - {site: city-a, address: %s, check_address: 127.61.1.1}
      - {site: city-b, address: %s, check_address: 127.61.2.1}
      - {site: remote, address: %s, check_address: 127.61.3.1}
    check: %s
    return: {policy: hold, hold: 0s, after_site_loss: same}
`, port, strings.Join(nodes, "\n"), addrA, addrB, addrR, rigCheck(base.port)))
	return c
}

// start starts nodes beside one another: each may wait for the others.
func (c testCluster) start(t *testing.T, names ...string) {
	t.Helper()
	var waits []func()
	for _, name := range names {
		waits = append(waits, c[name].launch())
	}
	for _, awaitReady := range waits {
		awaitReady()
	}
}

func (c testCluster) all(t *testing.T, want string, names ...string) {
	t.Helper()
	for _, name := range names {
		testkit.Until(t, name+" answers "+want, func() bool { return c[name].answer() == want })
	}
}

// A cluster agrees on answers and stores each order on all nodes, while one node stops and
// returns.
func TestCluster(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("takes seconds")
	}
	c := newTestCluster(t)
	c.start(t, "a1", "b1", "r1")
	everybody := []string{"a1", "b1", "r1"}
	c.all(t, addrA, everybody...)
	digest := func(name string) string { return c[name].status().Node.Revision.Digest }
	testkit.Until(t, "one digest", func() bool { return digest("a1") == digest("b1") && digest("b1") == digest("r1") })

	// All nodes use the balancers of the first rig.
	res, err := c["r1"].order(policy.Order{Kind: policy.KindOverride, Key: "service/shop", Override: &policy.Override{Site: "city-b"}})
	if err != nil || res.Partial != "" {
		t.Fatalf("%+v, %v", res, err)
	}
	holding := 0
	for _, h := range res.Nodes {
		if h.Stored {
			holding++
		}
	}
	if holding != 3 {
		t.Errorf("stored on %+v", res.Nodes)
	}
	c.all(t, addrB, everybody...)

	// Each node shows the reports of the others.
	testkit.Until(t, "a1 shows the version of b1", func() bool {
		status, err := c["a1"].node.ClusterStatus(t.Context())
		return err == nil && slices.ContainsFunc(status.Members, func(m api.Member) bool { return m.Node == "b1" && m.Version == "test" })
	})

	// One node stops: the others report it, and an order on one of them is partially applied.
	if err := c["a1"].stop(); err != nil {
		t.Fatal(err)
	}
	testkit.Until(t, "b1 misses a1", func() bool { return strings.Contains(c["b1"].status().Decision.Quorum, "1 of 3 sites unreachable") })
	res, err = c["b1"].order(policy.Order{Kind: policy.KindOverride, Key: "service/shop", Clear: true})
	if err != nil || !strings.Contains(res.Partial, "a1 in city-a") {
		t.Errorf("an order with a node missing: %+v, %v", res, err)
	}
	c.all(t, addrA, "b1", "r1")
	text := c["b1"].metrics()
	for _, want := range []string{
		"pharos_quorum_voting_sites 3", "pharos_quorum_margin 0", `pharos_site_reachable{site="city-a"} 0`, `pharos_site_reachable{site="city-b"} 1`,
		`pharos_cluster_node_reachable{node="a1",site="city-a"} 0`,
		`pharos_cluster_node_reachable{node="r1",site="remote"} 1`, `pharos_cluster_node_differs{node="r1",what="configuration"} 0`, "pharos_waiting_for_peers 0",
		`pharos_gossip_bytes_total{direction="received"}`, `pharos_gossip_packets_total{result="good"}`,
	} {
		if !strings.Contains(text, want) {
			t.Errorf("no %q among the metrics", want)
		}
	}

	// Different zones on two nodes are reported and stop nothing.
	differ := func() bool { return strings.Contains(c["b1"].metrics(), `differs{node="r1",what="zones"} 1`) }
	c["b1"].writeZone(2, "")
	for _, name := range []string{"b1", "r1"} {
		if _, err := c[name].node.ZoneReload(t.Context(), "shop.example.", false, "root"); err != nil {
			t.Fatal(err)
		}
		testkit.Until(t, "the zones of b1 and r1 differ, and then not", func() bool { return differ() == (name == "b1") })
		c.all(t, addrA, "b1", "r1")
	}

	// It returns and has the latest orders.
	c.start(t, "a1")
	c["a1"].wantAnswer(addrA)
	if list := c["a1"].status().Decision.Overrides; len(list) > 0 {
		t.Errorf("it still has %+v", list)
	}
}

// A node with a new key keeps its earlier orders.
func TestFormerKey(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.start()
	r.override("city-b")
	if err := r.stop(); err != nil {
		t.Fatal(err)
	}
	path := filepath.Join(r.data, "node.key")
	if err := os.Remove(path); err != nil {
		t.Fatal(err)
	}
	r.start()
	r.wantAnswer(addrB)
	if err := r.stop(); err != nil {
		t.Fatal(err)
	}
	r.start() // once more: it was kept under the new key
	r.wantAnswer(addrB)
	if v, err := r.node.VerifyAudit(t.Context()); err != nil || !v.Good || len(v.Chains) != 1 {
		t.Errorf("the audit: %+v, %v", v, err)
	}
}

// The alarm identity appears when a configuration or a key file has another key for the node, and
// clears when that is corrected.
func TestIdentityAlarm(t *testing.T) {
	t.Parallel()
	c := newTestCluster(t)
	a := c["a1"]
	right, err := os.ReadFile(a.configPath())
	if err != nil {
		t.Fatal(err)
	}
	file := filepath.Join(a.data, "node.key")
	key, err := LoadIdentity(file)
	if err != nil {
		t.Fatal(err)
	}
	other := filepath.Join(a.dir, "other.key")
	strange, err := MakeIdentity(other)
	if err != nil {
		t.Fatal(err)
	}
	public := func(k ed25519.PrivateKey) string { return PublicText(k.Public().(ed25519.PublicKey)) }
	wrong := strings.Replace(string(right), public(key), public(strange), 1)
	reload := func(config string, want ...string) {
		t.Helper()
		a.write("pharos.yaml", config)
		if err := a.reload(0); err != nil {
			t.Fatal(err)
		}
		a.wantAlarm("identity", len(want) > 0)
		for _, alarm := range a.node.ownAlarms() {
			for _, text := range want {
				if alarm.Cause == "identity" && !strings.Contains(alarm.Headline(), text) {
					t.Errorf("the alarm says %q, want %q in it", alarm.Headline(), text)
				}
			}
		}
	}
	a.write("pharos.yaml", wrong)
	c.start(t, "a1")
	a.wantAlarm("identity", true)
	reload(string(right))
	reload(wrong, "nodes.a1.public_key is "+public(strange), public(key))
	reload(string(right))

	if err := os.Rename(other, file); err != nil {
		t.Fatal(err)
	}
	reload(string(right), "is "+public(strange), "signs with "+public(key), "restart it")
	if err := os.Remove(file); err != nil { // the node writes its own again
		t.Fatal(err)
	}
	reload(string(right))
	if kept, err := LoadIdentity(file); err != nil || !kept.Equal(key) {
		t.Errorf("the file holds another key than the node's: %v", err)
	}
}

// TestUnreadableKey checks that the advice for a damaged key file is not to configure the temporary key.
func TestUnreadableKey(t *testing.T) {
	t.Parallel()
	c := newTestCluster(t)
	a := c["a1"]
	a.write("a1/node.key", "damaged\n")
	c.start(t, "a1")
	a.wantAlarm("identity", true)
	for _, alarm := range a.node.ownAlarms() {
		if alarm.Cause == "identity" && !strings.Contains(alarm.Remedy, "restore it from a backup") {
			t.Errorf("found the next step %q, expected the repair of the file", alarm.Remedy)
		}
	}
}

// The audit contains orders, moves and health changes.
func TestAuditOfOrders(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.start()
	r.override("city-b")
	testkit.Until(t, "the order is in the audit", func() bool {
		page, err := r.node.Audit(t.Context(), api.AuditQuery{Limit: 100})
		return err == nil && slices.ContainsFunc(page.Records, func(a api.AuditRecord) bool {
			return a.Kind == "order" && a.Author == "root" && a.Subject == "override set service shop site city-b" && a.Why == "test"
		})
	})
}

// The audit contains each load of a configuration or zone with its author and effect, the rollback
// of a trial, and acknowledgments of the node's own alarms.
func TestAuditOfLoads(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.start()
	r.writeZone(2, "new IN A 192.0.2.7\n")
	if _, err := r.node.ZoneReload(t.Context(), "shop.example.", true, "ann"); err != nil {
		t.Fatal(err)
	}
	if _, err := r.node.ZoneRollback(t.Context(), "shop.example.", "bob"); err != nil {
		t.Fatal(err)
	}
	if _, err := r.order(policy.Order{Kind: policy.KindAck, Key: "a1/zone/shop.example."}); err != nil {
		t.Fatal(err)
	}
	r.extraNames = ", new.shop.example."
	r.writeConfig()
	if err := r.reload(100 * time.Millisecond); err != nil {
		t.Fatal(err)
	}
	testkit.Until(t, "the configuration goes back", func() bool { return slices.Contains(r.alarms(), "went-back") })

	of := func(kind, author, subject, why string) *api.AuditRecord {
		page, err := r.node.Audit(t.Context(), api.AuditQuery{Limit: 100})
		if err != nil {
			t.Fatal(err)
		}
		i := slices.IndexFunc(page.Records, func(a api.AuditRecord) bool {
			return a.Kind == kind && a.Author == author && a.Subject == subject && strings.Contains(a.Why, why)
		})
		if i < 0 {
			return nil
		}
		return &page.Records[i]
	}
	for _, tt := range []struct{ kind, author, subject, why, before, after string }{
		{"zone", "ann", "shop.example.", "accepted", "shop.example. serial 1 (", "shop.example. serial 2 ("},
		{"zone", "bob", "shop.example.", "rolled back", "shop.example. serial 2 (", "shop.example. serial 1 ("},
		{"order", "root", "alarm ack a1/zone/shop.example.", "test", "", ""},
		{"configuration", "root", r.configPath(), "on trial until", "new.shop.example. ", "new.shop.example. " + addrA},
		{"configuration", "", r.configPath(), "not confirmed", "new.shop.example. " + addrA, "new.shop.example. "},
	} {
		testkit.Until(t, tt.kind+" by "+tt.author+" is in the audit", func() bool { return of(tt.kind, tt.author, tt.subject, tt.why) != nil })
		if a := of(tt.kind, tt.author, tt.subject, tt.why); !strings.HasPrefix(a.Before, tt.before) || !strings.HasPrefix(a.After, tt.after) {
			t.Errorf("%s by %q: %s → %s", tt.kind, tt.author, a.Before, a.After)
		}
	}
}

// A node opens DNS sockets only with the role dns, and checks targets only with the role probe.
func TestRolesStartOnlyTheirParts(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		roles       string
		dns, probes bool
	}{{"[dns]", true, false}, {"[probe]", false, true}, {"[replicate]", false, false}} {
		t.Run(tt.roles, func(t *testing.T) {
			r := newRig(t)
			text, err := os.ReadFile(r.configPath())
			if err != nil {
				t.Fatal(err)
			}
			r.write("pharos.yaml", strings.Replace(string(text), "a1: {site: city-a}", "a1: {site: city-a, roles: "+tt.roles+"}", 1))
			r.start()
			if open := len(r.node.Addrs()) > 0; open != tt.dns {
				t.Errorf("DNS is open: %v", open)
			}
			if tt.dns {
				r.wantAnswer(addrA)
			}
			if there := r.node.probes.prober != nil; there != tt.probes {
				t.Errorf("there is a prober: %v", there)
			}
			testkit.Until(t, "what the role says is probed", func() bool { return !tt.probes || r.cityA.asks.Load() > 1 })
			if n := r.cityA.asks.Load(); n > 0 && !tt.probes {
				t.Errorf("the balancer was asked %d times", n)
			}
			if a := r.status().Node.Roles; !slices.Equal(a, strings.Split(strings.Trim(tt.roles, "[]"), ",")) {
				t.Errorf("its roles are %v", a)
			}
		})
	}
}

// The syslog receiver gets each audit record after the reload that configures it.
func TestAuditGoesToSyslog(t *testing.T) {
	t.Parallel()
	receiver, err := net.ListenPacket("udp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer receiver.Close()
	r := newRig(t)
	r.start()
	r.extra = fmt.Sprintf("audit: {syslog: %q}\n", receiver.LocalAddr())
	r.writeConfig()
	if err := r.reload(0); err != nil {
		t.Fatal(err)
	}
	r.override("city-b")
	if err := receiver.SetReadDeadline(time.Now().Add(testTimeout)); err != nil {
		t.Fatal(err)
	}
	const want = " root order override set service shop site city-b: www.shop.example. "
	buffer := make([]byte, 64<<10)
	for heard := []string{}; ; {
		n, _, err := receiver.ReadFrom(buffer)
		if err != nil {
			t.Fatalf("no %q among %q: %v", want, heard, err)
		}
		text := string(buffer[:n])
		if heard = append(heard, text); strings.Contains(text, want) {
			if !strings.HasPrefix(text, "<110>1 ") || !strings.HasSuffix(text, " · test") { // log audit, informational (RFC 5424 6.2.1)
				t.Errorf("heard %q", text)
			}
			return
		}
	}
}

// The syslog receiver gets all audit records, including those from the start and the stop of the
// node.
func TestSyslogGetsCompleteAudit(t *testing.T) {
	t.Parallel()
	receiver, err := net.ListenPacket("udp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer receiver.Close()
	r := newRig(t)
	r.extra = fmt.Sprintf("audit: {syslog: %q}\n", receiver.LocalAddr())
	r.writeConfig()
	r.start()
	recorded := map[string]bool{}
	note := func() {
		page, err := r.node.Audit(t.Context(), api.AuditQuery{Limit: 1000})
		if err != nil {
			t.Fatal(err)
		}
		for _, a := range page.Records {
			recorded[fmt.Sprintf(" audit - %s/%d ", a.Chain, a.Number)] = true
		}
	}
	// An idle connection delays the stop of the API, so that the node still applies orders.
	open, err := net.Dial("unix", filepath.Join(r.data, "pharos.sock"))
	if err != nil {
		t.Fatal(err)
	}
	defer open.Close()
	later := api.NewSocketClient(filepath.Join(r.data, "pharos.sock"))
	defer later.Close()
	if _, err := later.Status(t.Context()); err != nil { // the API has accepted the earlier connection by then
		t.Fatal(err)
	}
	ended := make(chan error, 1)
	go func() { ended <- r.stop() }()
	testkit.Until(t, "the node stops", func() bool { return r.node.state().stopping })
	for _, site := range []policy.SiteID{"city-b", "city-a", "city-b"} {
		r.override(site)
		note()
	}
	open.Close()
	if err := <-ended; err != nil {
		t.Fatal(err)
	}
	if !slices.ContainsFunc(slices.Collect(maps.Keys(recorded)), func(s string) bool { return strings.HasSuffix(s, "/1 ") }) {
		t.Errorf("no first record in the audit: %v", recorded)
	}
	buffer := make([]byte, 64<<10)
	for len(recorded) > 0 {
		if err := receiver.SetReadDeadline(time.Now().Add(testTimeout)); err != nil {
			t.Fatal(err)
		}
		n, _, err := receiver.ReadFrom(buffer)
		if err != nil {
			t.Fatalf("syslog was not sent %v: %v", slices.Collect(maps.Keys(recorded)), err)
		}
		maps.DeleteFunc(recorded, func(s string, _ bool) bool { return strings.Contains(string(buffer[:n]), s) })
	}
}

func TestReportSections(t *testing.T) {
	var r reports
	speaker := config.Roles{BGP: true}
	r.setNodes(&config.Settings{Nodes: []config.Node{{Name: "a1", Roles: speaker}, {Name: "b1", Roles: speaker}, {Name: "r1", Roles: speaker}}})
	r.receive([]cluster.RawValue{
		{Node: "a1", Value: []byte(`{"format": 1, "parts": {"bgp": {"routes": 2}}}`)},
		{Node: "b1", Value: []byte(`{"format": 1, "parts": {"dns": {}}}`)},
		{Node: "r1", Value: []byte(`{"format": 2, "parts": {"bgp": {"routes": 3}}}`)},
	})
	type bgp struct{ Routes int }
	if list := r.sections[bgp]("bgp"); len(list) != 1 || list[0].Node != "a1" || list[0].Value.Routes != 2 {
		t.Errorf("found %+v, expected the 2 routes of a1", list)
	}
	r.setNodes(&config.Settings{Nodes: []config.Node{{Name: "b1"}}})
	if list := r.sections[bgp]("bgp"); len(list) != 0 {
		t.Errorf("a1 was removed from the configuration, but its report remains: %+v", list)
	}
}
