package replication

import (
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
	"github.com/scloudstack/pharos/internal/api"
)

const restoreConfig = `cluster: {keys_file: gossip.keys}
sites: {city: {metro: city}, remote: {metro: far, role: standby}}
dns: {listen: ["{address}:PORT"], zones: [{name: shop.example, file: shop.zone}]}
services:
  shop:
    names: [www.shop.example]
    ttl: 1s
    ttl_floor: 1s
    endpoints: [{site: city, address: 127.0.83.1}, {site: remote, address: 127.0.83.2}]
    check: {http: {url: "http://{address}:WEB/page"}, interval: 500ms, timeout: 400ms, fall: 2, rise: 2}
encryption: {key_file: recovery.key}
stores: {vault: {dir: vault}}
datasets:
  uploads:
    from: {node: city, path: srv-city/uploads}
    to: vault
    incremental: 1h
    rpo: 2h
    restore:
      - {node: city, path: srv-city/uploads}
      - {node: remote, path: srv-remote/uploads, stop: [/bin/sh, DIR/program, stop], start: [/bin/sh, DIR/program, start]}
plans:
  rebuild: {from: [city], to: remote, services: [shop], datasets: [uploads]}
  repair: {from: [city], to: city, services: [shop], datasets: [uploads]}
nodes:
`

// restoreProgram records its calls. It waits while the file hold-stop or hold-start exists.
const restoreProgram = `cd DIR; echo "$1" >>calls; while [ -e "hold-$1" ]; do sleep 0.05; done`

// shopSite is a node, and a web server for the files at its place.
type shopSite struct {
	folderNode
	dir string // of the configuration
}

// newShop starts the site city with the file page, and the site remote without files.
func newShop(t *testing.T) (city, remote shopSite) {
	dir, web := testkit.ShortDir(t), fmt.Sprint(testkit.FreePort(t))
	fill := strings.NewReplacer("PORT", fmt.Sprint(testkit.FreePort(t)), "WEB", web, "DIR", dir).Replace
	config := fill(restoreConfig)
	site := func(name, address string) shopSite {
		s := shopSite{folderNode{node: &node{testkit.NewNode(t, nil, dir, name), t}, files: filepath.Join(dir, "srv-"+name, "uploads")}, dir}
		config += fmt.Sprintf("  %s: {site: %[1]s, address: %s, port: %d, public_key: %q, roles: [dns, probe, replicate, plan]}\n",
			name, address, testkit.FreePort(t), s.NewKey())
		s.check(os.Mkdir(filepath.Dir(s.files), 0o755))
		listener, err := net.Listen("tcp", address+":"+web)
		s.check(err)
		server := &http.Server{Handler: http.FileServer(http.Dir(s.files)), ReadHeaderTimeout: time.Minute}
		go func() { _ = server.Serve(listener) }()
		t.Cleanup(func() { _ = server.Close() })
		return s
	}
	city, remote = site("city", "127.0.83.1"), site("remote", "127.0.83.2")
	city.check(os.Mkdir(filepath.Join(dir, "vault"), 0o700))
	testkit.WriteFiles(t, dir, map[string]string{
		"pharos.yaml": config, "gossip.keys": testkit.NewGossipKey(), "recovery.key": testkit.NewRecoveryKey() + "\n", "program": fill(restoreProgram),
		"shop.zone": "@ 300 IN SOA ns1 hostmaster 1 3600 600 604800 300\n@ 300 IN NS ns1\nns1 300 IN A 127.0.83.1\n",
	})
	city.publish("first")
	city.Launch()
	remote.Start()
	city.AwaitReady()
	remote.shows("the first recovery point", func(all []status) bool { return len(all) == 1 && all[0].State == "in sync" })
	return city, remote
}

func (s shopSite) check(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

func (s shopSite) publish(page string) {
	s.t.Helper()
	s.check(os.MkdirAll(s.files, 0o755))
	testkit.WriteFiles(s.t, s.files, map[string]string{"page": page})
}

// hasPages checks the page at the place, and those in all folders beside it, in any order.
func (s shopSite) hasPages(current string, former ...string) {
	s.t.Helper()
	page, _ := os.ReadFile(filepath.Join(s.files, "page"))
	others, _ := filepath.Glob(s.files + ".*/page")
	found := ""
	for _, path := range others {
		text, _ := os.ReadFile(path)
		found += "<" + string(text) + ">"
	}
	for _, text := range former {
		if !strings.Contains(found, "<"+text+">") {
			s.t.Errorf("%s has lost the page %q", s.Name, text)
		}
	}
	if string(page) != current || len(others) != len(former) {
		s.t.Fatalf("%s has %q beside %s, expected %q beside %q", s.Name, page, found, current, former)
	}
}

// execute confirms a run, and waits for its end. Dry runs come first, until the nodes have all reports.
func (s shopSite) execute(args ...string) {
	s.t.Helper()
	s.awaitDryRun(args)
	out, err := s.RunWith(strings.NewReader("yes\n"), append(args, "--reason", "test")...)
	s.t.Logf("pharos %s\n%s", strings.Join(args, " "), out)
	s.check(err)
	s.awaitEnd()
}

func (s shopSite) awaitDryRun(args []string) {
	s.t.Helper()
	testkit.Eventually(s.t, func() error { _, err := s.Run(append(args, "--dry-run")...); return err })
}

func (s shopSite) awaitEnd() {
	s.t.Helper()
	testkit.Eventually(s.t, func() error {
		var status api.Status
		out, _ := s.Command("status", "-o", "json").Output()
		if err := json.Unmarshal(out, &status); err != nil || len(status.Runs) > 0 {
			return fmt.Errorf("found the runs %+v, %v", status.Runs, err)
		}
		return nil
	})
}

// latestIs checks the page in the latest recovery point.
func (s shopSite) latestIs(want string) {
	s.t.Helper()
	to := filepath.Join(s.t.TempDir(), "out")
	s.must("restore", "uploads", "--to", to)
	if page, err := os.ReadFile(filepath.Join(to, "page")); string(page) != want {
		s.t.Fatalf("the latest recovery point has %q, expected %q: %v", page, want, err)
	}
}

// says waits until the output of a command contains a text.
func (s shopSite) says(text string, args ...string) {
	s.t.Helper()
	testkit.Eventually(s.t, func() error {
		if out, _ := s.Run(args...); !strings.Contains(out, text) {
			return fmt.Errorf("found no %q in\n%s", text, out)
		}
		return nil
	})
}

func TestPlansRestoreFiles(t *testing.T) {
	tier.Soak(t, time.Minute, tier.AlsoSystem)
	t.Parallel()
	city, remote := newShop(t)
	city.Kill()
	city.check(os.RemoveAll(city.files))
	remote.says("no quorum", "failover", "rebuild", "--dry-run") // before that, the question would change, and be asked again
	remote.execute("failover", "rebuild")
	remote.hasPages("first")
	remote.publish("second")
	remote.must("replication", "run", "uploads")
	remote.latestIs("second")
	if !tier.Long() {
		return
	}

	city.publish("stale")
	city.Start()
	remote.must("site", "readmit", "city", "--reason", "test")
	city.must("replication", "run", "uploads")
	city.latestIs("second")
	remote.publish("third") // it is in no recovery point yet
	city.execute("failback", "rebuild")
	city.hasPages("third", "stale")
	remote.says("city:"+city.files+".before-rebuild-", "status")

	at := nextSecond()
	city.publish("fourth")
	city.must("replication", "run", "uploads")
	later := nextSecond()
	city.publish("encrypted")
	city.must("replication", "run", "uploads")
	city.execute("restore", "--plan", "repair", "--at", at)
	city.hasPages("third", "stale", "encrypted")
	city.latestIs("third")
	city.execute("restore", "--plan", "repair", "--at", later)
	city.hasPages("fourth", "stale", "encrypted", "third")
	city.latestIs("fourth")
	t.Log(city.must("status"))
}

// nextSecond returns a value for --at that separates the recovery points before the call from those after it.
func nextSecond() string {
	at := time.Now().Truncate(time.Second).Add(time.Second)
	time.Sleep(time.Until(at.Add(time.Second)))
	return at.UTC().Format(time.DateTime)
}

// The node that restores also owns the run.
func TestRestoringNodeIsKilled(t *testing.T) {
	tier.Soak(t, time.Minute)
	t.Parallel()
	city, remote := newShop(t)
	remote.publish("former")
	testkit.WriteFiles(t, remote.dir, map[string]string{"hold-stop": "", "hold-start": ""})
	city.publish("last")
	args := []string{"switchover", "rebuild", "--reason", "test"}
	remote.awaitDryRun(args)
	testkit.Start(t, nil, remote.Command(args...), testkit.NewLog(t, "switchover"))
	for _, program := range []string{"stop", "start"} {
		testkit.Eventually(t, testkit.True("a call of "+program, func() bool {
			calls, _ := os.ReadFile(filepath.Join(remote.dir, "calls"))
			return strings.Contains(string(calls), program)
		}))
		remote.Kill()
		remote.check(os.Remove(filepath.Join(remote.dir, "hold-"+program)))
		remote.Start()
	}
	remote.awaitEnd()
	t.Log(remote.must("plan", "status"))
	remote.hasPages("last", "former")
	remote.publish("next")
	city.must("replication", "run", "uploads")
	city.latestIs("next")
}
