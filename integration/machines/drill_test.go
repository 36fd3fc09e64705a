package machines

import (
	"fmt"
	"net"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/scloudstack/pharos/integration/hypervisor"
	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
)

// drillSite has machines that run at the site city, and a drill on the same hypervisor.
type drillSite struct {
	*cluster
	city    *node
	network *hypervisor.Network
}

// The endpoints of the service direct are machines, and those of shop are HAProxy.
const drillConfig = `sites: {city: {metro: city}, remote: {metro: remote, role: standby}}
services:
  shop:
    names: [www.shop.example.]
    check: {http: {url: "http://{address}:8080/health", body: ok}, interval: 1m, timeout: 1s}
    endpoints: [{site: city, address: 127.0.86.1}, {site: remote, address: 127.0.86.2}]
  direct:
    names: [direct.shop.example.]
    check: {http: {url: "http://{address}/health", body: ok}, interval: 1m, timeout: 1s}
    endpoints: [{site: city, address: 127.0.86.1}, {site: remote, address: FIRST}]
stores: {vault: VAULT}
plans:
  shop:
    from: [city]
    to: remote
    group: site
    services: [shop, direct]
    datasets: [NAMES]
    drill: {node: hv-a1, dir: drills, gateways: [GATEWAY], OPTIONS}
datasets:
`

func newDrillSite(t *testing.T) *drillSite {
	s := &drillSite{cluster: newCluster(t), network: hypervisor.NewNetwork(t)}
	s.city = s.add("hv-a1", "city", hypervisor.Start(t, "city"))
	s.add("hv-r1", "remote", hypervisor.Start(t, "remote"))
	return s
}

// url returns that of the i-th machine.
func (s *drillSite) url(i int) string { return "http://" + s.network.Address(byte(11+i)).String() }

// protect starts the nodes, and waits for recovery points. Each machine starts after the one before it. The last one is
// ready when its agent answers.
func (s *drillSite) protect(vault, options string, names ...string) {
	config := drillConfig
	for i, name := range names {
		config += fmt.Sprintf("  %s:\n    from: {node: hv-a1, machine: %[1]s}\n    to: vault\n    incremental: 1h\n    restore: [{node: hv-r1, pool: default, allow: [GUEST, devices/filesystem]}]\n", name)
		if i > 0 {
			config += fmt.Sprintf("    after: [%s]\n", names[i-1])
		}
		if i < len(names)-1 {
			config += fmt.Sprintf("    ready: {http: {url: \"http://{address}/health\"}, timeout: 1s, address: %s}\n", s.network.Address(byte(11+i)))
		}
	}
	s.start(config, "VAULT", vault, "OPTIONS", options, "NAMES", strings.Join(names, ", "),
		"FIRST", s.network.Address(11).String(), "GATEWAY", s.network.Gateway.String())
	testkit.Eventually(s.t, func() error {
		out, _ := s.city.Run("replication", "status")
		if strings.Contains(out, "failed") {
			return testkit.Final(fmt.Errorf("found %s", out))
		} else if strings.Count(out, "in sync") < len(names) {
			return fmt.Errorf("found %s", out)
		}
		return nil
	})
}

// copies returns the names of the drill's machines.
func (s *drillSite) copies() []string {
	return slices.DeleteFunc(s.city.hv.Machines(), func(name string) bool { return !strings.Contains(name, ".drill-") })
}

func (s *drillSite) expectNothingLeft() {
	s.t.Helper()
	files := hypervisor.Run(s.t, "find", s.city.hv.Dir, s.dir, "-name", "*drill-*", "!", "-name", "*.log")
	if copies := s.copies(); len(copies) > 0 || files != "" {
		s.t.Fatalf("found the machines %q and the files %q, expected none of the drill", copies, files)
	}
}

func TestDrillOfMachines(t *testing.T) {
	tier.System(t)
	t.Parallel()
	drillBesideProduction(t, "shop", "cache", "web")
}

// drillBesideProduction checks that the copies start in order and reach only each other, and that the node removes them after a crash.
func drillBesideProduction(t *testing.T, plan string, names ...string) {
	s := newDrillSite(t)
	hv := s.city.hv
	var escaped atomic.Int32
	l, err := net.Listen("tcp", s.network.Gateway.Addr().String()+":0")
	must(t, err)
	defer l.Close()
	go func() {
		_ = http.Serve(l, http.HandlerFunc(func(http.ResponseWriter, *http.Request) { escaped.Add(1) }))
	}()

	for i, name := range names {
		hv.Define(hypervisor.Spec{Name: name, Network: s.network, Host: byte(11 + i), Disks: []hypervisor.Disk{{Size: 64 << 20, Data: 8 << 20}}}).Start()
	}
	for i, name := range names {
		script := "wget -q -O /dev/null http://" + l.Addr().String()
		hv.Machine(name).Exec(script) // the originals reach it
		if i > 0 {
			script += fmt.Sprintf("; wget -q -O /dev/null %s/cgi-bin/write?%s", s.url(i-1), name)
		}
		hv.Machine(name).Exec("echo '" + script + "' >/start; echo before >/data/writes")
	}
	escaped.Store(0)
	must(t, os.WriteFile(s.dir+"/start", fmt.Appendf(nil, `#!/bin/sh
printf 'global\n maxconn 20\nlisten shop\n bind 127.0.86.2:8080\n server last %s:80\n' >haproxy.cfg
exec haproxy -D -f haproxy.cfg
`, s.network.Address(byte(10+len(names)))), 0o755))
	s.protect("{dir: vault}", "start: ["+s.dir+"/start]", names...)
	for _, name := range names {
		hv.Machine(name).Exec("echo after >>/data/writes")
	}

	s.city.expect(0, "drill "+plan+" --keep 1h", "Passed", "read on demand", ", after "+names[0], fmt.Sprintf("%d of %[1]d machines are ready", len(names)),
		"are healthy: 3 of 3", "the copy of their disks", "the hypervisor of hv-r1")
	copies := s.copies()
	if len(copies) != len(names) || hv.Virsh("list", "--transient", "--name") == "" {
		t.Fatalf("found the machines %q, expected a transient copy of each", hv.Machines())
	}
	_, run, _ := strings.Cut(copies[0], ".drill-")
	for i, name := range names {
		want, copied := "before", hv.Machine(name+".drill-"+run)
		if i+1 < len(names) {
			want += "\n" + names[i+1]
		}
		// The shell's request has the gateway as its source, and needs many segments.
		page, err := s.city.RunWith(strings.NewReader("curl -s -H \"X: $(seq -s, 700)\" "+s.url(i)+"/cgi-bin/read"), "drill", "shell", run)
		original, errOriginal := hypervisor.Get(s.url(i) + "/cgi-bin/read")
		if strings.TrimSpace(page) != want || original != "before\nafter" {
			t.Errorf("%s: found %q (%v) in the copy and %q (%v) in the original, expected %q and no writes of the drill", name, page, err, original, errOriginal, want)
		}
		if info, err := os.Stat(copied.Image("vdb")); err != nil || info.Size() > 1<<20 {
			t.Errorf("%s: found a copy of its disk (%v)", name, err)
		}
	}
	if n := escaped.Load(); n > 0 {
		t.Errorf("the copies have sent %d requests to production", n)
	}

	s.city.Kill()
	testkit.Await(t, s.copies, func(left []string) bool { return len(left) == 0 })
	s.city.Start()
	s.city.await("plan status "+run, "no machine, volume, process, file or network of the drill is left")
	s.expectNothingLeft()
	for _, name := range names {
		if state := hv.Machine(name).State(); state != "running" {
			t.Errorf("the original %s is %s", name, state)
		}
	}
}
