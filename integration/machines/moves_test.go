package machines

import (
	"context"
	"fmt"
	"net"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/scloudstack/pharos/integration/hypervisor"
	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
	"github.com/scloudstack/pharos/store/storetest"
)

// twoSites has machines at the site city, each of which needs the one before it, and a plan that moves them to remote.
// Both sites have a HAProxy. A third site completes the quorum.
type twoSites struct {
	*cluster
	city, remote *node
	network      *hypervisor.Network
	names        []string
	port         int // of both HAProxy
}

const twoSitesConfig = `sites: {city: {metro: city}, remote: {metro: remote, role: standby}, third: {metro: third}}
services:
  shop:
    names: [www.shop.example.]
    ttl: 1s
    ttl_floor: 1s
    check: {http: {url: "http://{address}:LBPORT/health"}, interval: 1s, timeout: 1s}
    endpoints: [{site: city, address: 127.0.86.1}, {site: remote, address: 127.0.86.2}]
stores: {vault: VAULT}
plans:
  shop: {from: [city], to: remote, services: [shop], datasets: [NAMES], rollback_after: LIMIT}
datasets:
`

// The scripts of a guest record whether the machine that it needs works. The pauses would reveal a wrong order.
const (
	needScript = `timeout 20 wget -q -O /dev/null http://%s/health && echo %s ok >>/data/order || echo %[2]s failed >>/data/order`
	slowStart  = "sleep 2"
)

// newTwoSites boots the machines and starts the nodes.
func newTwoSites(t *testing.T, rollbackAfter string, names ...string) *twoSites {
	s := &twoSites{cluster: newCluster(t), network: hypervisor.NewNetwork(t), names: names, port: int(testkit.FreePort(t))}
	s.city, s.remote = s.add("hv-a1", "city", hypervisor.Start(t, "city")), s.add("hv-r1", "remote", hypervisor.Start(t, "remote"))
	s.add("edge-t1", "third", nil)
	near, far := s.network.Bridge, s.network.Stretch().Bridge
	config, backends := twoSitesConfig, ""
	for i, name := range names {
		s.city.hv.Define(hypervisor.Spec{Name: name, Network: s.network, Host: byte(11 + i)}).Start()
		s.city.hv.Virsh("autostart", name)
		after := ""
		if i > 0 {
			after = fmt.Sprintf("\n    after: [%s]", names[i-1])
		}
		config += fmt.Sprintf(`  %s:
    from: {site: city, machine: %[1]s}
    to: vault
    incremental: 1h%s
    ready: {http: {url: "http://{address}/health"}, address: %s}
    restore: [{node: hv-a1, pool: default, allow: [GUEST], networks: {%s: %s}}, {node: hv-r1, pool: default, allow: [GUEST], networks: {%[5]s: %[4]s}}]
`, name, after, s.address(i), far, near)
		backends += fmt.Sprintf("backend %s\n server guest %s:80\n", name, s.address(i))
	}
	for i, name := range names {
		m := s.city.hv.Machine(name)
		m.AwaitAgent()
		if len(names) == 1 {
			break
		}
		start, stop := slowStart, ""
		if i > 0 {
			start, stop = fmt.Sprintf(needScript, s.address(i-1), "start")+"; "+slowStart, "sleep 2; "+fmt.Sprintf(needScript, s.address(i-1), "stop")
		}
		m.Exec(fmt.Sprintf("echo '%s' >/start; echo '%s' >/stop; sync", start, stop))
	}
	for _, address := range []string{"127.0.86.1", "127.0.86.2"} {
		testkit.WriteFiles(t, s.dir, map[string]string{address + ".cfg": fmt.Sprintf(`global
 maxconn 200
defaults
 mode http
 retries 0
 timeout connect 3s
 timeout client 30s
 timeout server 30s
frontend shop
 bind %s:%d
 use_backend %%[url_param(at)]
 default_backend %s
%s`, address, s.port, names[len(names)-1], backends)})
		testkit.Start(t, nil, exec.Command("haproxy", "-db", "-f", s.dir+"/"+address+".cfg"), testkit.NewLog(t, "HAProxy at "+address))
	}
	s3 := storetest.StartServer(t)
	s.start(config, "VAULT", s.bucket(s3, s3.URL), "LBPORT", fmt.Sprint(s.port), "NAMES", strings.Join(names, ", "), "LIMIT", rollbackAfter)
	return s
}

func (s *twoSites) address(machine int) string { return s.network.Address(byte(11 + machine)).String() }

// move waits until a planned run has no obstacles, and executes it to its end.
func (s *twoSites) move(kind string, parts ...string) {
	s.t.Helper()
	testkit.Eventually(s.t, func() error {
		_, err := s.remote.Run(kind, "shop", "--dry-run")
		return err
	})
	s.remote.expect(0, kind+" shop --reason test", "Data loss: none")
	s.awaitRun(append(parts, "all disks are local")...)
}

// awaitRun waits until the record of the last run has all parts.
func (s *twoSites) awaitRun(parts ...string) {
	s.t.Helper()
	testkit.Eventually(s.t, func() error {
		var all struct {
			Runs []struct {
				State, Problem string
				Steps          []struct{ Step, Result, Evidence string }
			}
		}
		if err := s.remote.decode("plan list", &all); err != nil || len(all.Runs) == 0 {
			return fmt.Errorf("found no run: %w", err)
		}
		return contains(fmt.Sprint(all.Runs[len(all.Runs)-1]), parts...)
	})
}

// expectAutostart checks the autostart of all machines on a node: enable or disable.
func (s *twoSites) expectAutostart(n *node, want string) {
	s.t.Helper()
	for _, name := range s.names {
		must(s.t, contains(strings.Join(strings.Fields(n.hv.Virsh("dominfo", name)), " "), "Autostart: "+want))
	}
}

// customer writes to all machines in turn, through the load balancer in the answers of DNS.
type customer struct {
	mu     sync.Mutex
	stored map[string][]string // the acknowledged writes, by machine
	last   map[string]string   // the load balancer of the last of them
	failed atomic.Int64        // the number of requests that were not acknowledged
}

func (s *twoSites) startCustomer() *customer {
	c := &customer{stored: map[string][]string{}, last: map[string]string{}}
	resolver := net.Resolver{PreferGo: true, Dial: func(ctx context.Context, network, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, network, s.remote.address+":"+s.words[1])
	}}
	var writers sync.WaitGroup
	s.t.Cleanup(writers.Wait)
	for _, name := range s.names {
		writers.Go(func() {
			tick := time.Tick(300 * time.Millisecond)
			for n := 0; s.t.Context().Err() == nil; n++ {
				<-tick
				answer, err := resolver.LookupNetIP(s.t.Context(), "ip4", "www.shop.example.")
				if err != nil {
					c.failed.Add(1)
					continue
				}
				value := fmt.Sprintf("at=%s&n=%d", name, n)
				if page, _ := hypervisor.Get(fmt.Sprintf("http://%s:%d/cgi-bin/write?%s", answer[0], s.port, value)); page != "stored" {
					c.failed.Add(1)
					continue
				}
				c.mu.Lock()
				c.stored[name], c.last[name] = append(c.stored[name], value), answer[0].String()
				c.mu.Unlock()
			}
		})
	}
	return c
}

// expectWrites waits for writes through a load balancer. Then each machine must have all acknowledged writes.
func (s *twoSites) expectWrites(c *customer, balancer string) {
	s.t.Helper()
	for i, name := range s.names {
		var stored []string
		testkit.Until(s.t, "a write to "+name+" through "+balancer, func() bool {
			c.mu.Lock()
			defer c.mu.Unlock()
			stored = slices.Clone(c.stored[name])
			return c.last[name] == balancer
		})
		page, err := hypervisor.Get("http://" + s.address(i) + "/cgi-bin/read")
		must(s.t, err)
		found := strings.Fields(page)
		if lost := slices.DeleteFunc(slices.Clone(stored), func(v string) bool { return slices.Contains(found, v) }); len(lost) > 0 {
			s.t.Errorf("%s has lost %d of %d acknowledged writes: %s", name, len(lost), len(stored), lost)
		}
		s.t.Logf("%s was checked for %d acknowledged writes", name, len(stored))
	}
}

// switchOver moves the machines to remote while a customer writes. Then a replaced machine starts.
func (s *twoSites) switchOver(c *customer) {
	s.expectWrites(c, "127.0.86.1")
	s.move("switchover", s.names[0]+" is shut off on hv-a1", "ready at hv-r1 ("+strings.Join(s.names, ", ")+")")
	s.expectWrites(c, "127.0.86.2")
	s.expectAutostart(s.city, "disable")

	// Without its interface, it can't take the traffic of the restored machine until it is paused.
	replaced := s.city.hv.Machine(s.names[0])
	s.city.hv.Virsh("detach-interface", replaced.Name, "bridge", "--config")
	console := s.city.hv.Dir + "/" + replaced.Name + ".console" // the hosts share their files, and the restored machine has this one
	must(s.t, os.Rename(console, s.city.hv.Dir+"/restored.console"))
	replaced.Start().AwaitState("paused")
	s.remote.await("status --verbose", "replaced machine "+replaced.Name+" ran on hv-a1, and is paused")
}

func TestSwitchoverOfMachine(t *testing.T) {
	tier.System(t)
	t.Parallel()
	s := newTwoSites(t, "5m", "web-1")
	original := addGeneration(s.city.hv, "web-1")
	s.switchOver(s.startCustomer())
	if found := generationOf(s.remote.hv, "web-1"); found != original {
		t.Errorf("found the generation ID %q, expected %s: the guest has lost no write", found, original)
	}
}
