package databases

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
)

// patroniConfig has the fastest settings that Patroni allows.
const patroniConfig = `
scope: city
name: SITE
etcd3: {host: "127.0.0.1:2379"}
restapi: {listen: "0.0.0.0:8008", connect_address: "10.2.0.HOST:8008"}
bootstrap:
  dcs: {ttl: 20, loop_wait: 1, retry_timeout: 3, synchronous_mode: true}
  initdb: [no-sync, {auth: trust}]
  pg_hba: [host all all 0.0.0.0/0 trust, host replication all 0.0.0.0/0 trust]
postgresql:
  listen: "0.0.0.0:5432"
  connect_address: "10.1.0.HOST:5432"
  data_dir: DIR/SITE
  bin_dir: PROGRAMS
  pgpass: DIR/SITE.pgpass
  basebackup: [{checkpoint: fast}, no-sync]
  authentication: {superuser: {username: postgres}, replication: {username: postgres}}
  parameters: {unix_socket_directories: "", fsync: "off", shared_buffers: 16MB}
`

// patroniTimeout ends a measurement in which writes do not continue.
const patroniTimeout = time.Minute

// TestPatroni measures the longest gap between writes with Patroni and etcd, for a comparison. Its clients try both
// servers in turn, which is faster than any name.
func TestPatroni(t *testing.T) {
	tier.Bench(t)
	for name, fault := range map[string]func(patroni){
		"primary-site-dead":     func(p patroni) { p.isolate("city-a"); p.signalServer("city-a", syscall.SIGKILL) },
		"primary-site-isolated": func(p patroni) { p.isolate("city-a") },
		"primary-killed":        func(p patroni) { p.signalServer("city-a", syscall.SIGKILL) },
		"primary-frozen":        func(p patroni) { p.signalServer("city-a", syscall.SIGSTOP) },
		"replica-dead":          func(p patroni) { p.isolate("city-b"); p.signalServer("city-b", syscall.SIGKILL) },
		"replica-frozen":        func(p patroni) { p.signalServer("city-b", syscall.SIGSTOP) },
		"dwdm-cut":              func(p patroni) { p.network.unplug("city-b", "replicas") },
	} {
		t.Run(name, func(t *testing.T) {
			p := startPatroni(t)
			l := startLoad(t, name, 4, func(errors int) client {
				return postgresClient(p.network.hosts["edge"], "10.2.0."+addresses[sites[errors%2]])
			})
			l.more(t)
			l.longestGap()
			fault(p)
			failed := time.Now().Add(time.Second) // some commits were under way
			for l.firstAfter(failed).IsZero() && time.Since(failed) < patroniTimeout {
				time.Sleep(100 * time.Millisecond)
			}
			if l.firstAfter(failed).IsZero() {
				t.Logf("Patroni, %s: no write within %s", name, patroniTimeout)
				return
			}
			t.Logf("Patroni, %s: longest gap %s", name, l.longestGap().Round(100*time.Millisecond))
		})
	}
}

// patroni has etcd at all sites, and a synchronous pair with the primary at city-a.
type patroni struct{ postgres }

func startPatroni(t *testing.T) patroni {
	p := patroni{newPostgres(t, newNetwork(t))}
	peer := func(site string) string { return "http://10.2.0." + addresses[site] + ":2380" }
	var peers []string
	for _, site := range sites {
		peers = append(peers, site+"="+peer(site))
	}
	for _, site := range sites {
		etcd := p.command("etcd", "--name", site, "--data-dir", site+".etcd", "--listen-peer-urls", peer(site),
			"--initial-advertise-peer-urls", peer(site), "--initial-cluster", strings.Join(peers, ","))
		testkit.Start(t, p.network.hosts[site], etcd, testkit.NewLog(t, "etcd at "+site))
	}
	for _, site := range sites[:2] {
		p.write(site+".yaml", strings.NewReplacer("SITE", site, "HOST", addresses[site], "DIR", p.dir, "PROGRAMS", p.programs).Replace(patroniConfig))
		t.Cleanup(func() { _ = p.signal(site, syscall.SIGKILL) }) // the server outlives Patroni
		p.launch(site, "patroni", site+".yaml")
	}
	p.await("city-a", "SELECT sync_state FROM pg_stat_replication", "sync")
	p.sql("city-a", "CREATE ROLE shop LOGIN; CREATE DATABASE shop OWNER shop;\n\\connect shop shop\nCREATE TABLE orders (name text PRIMARY KEY);")
	time.Sleep(2 * time.Second) // Patroni records the synchronous replica in its next loop
	return p
}

func (p patroni) isolate(site string) {
	for bridge := range networks {
		p.network.unplug(site, bridge)
	}
}

func (p patroni) signalServer(site string, s syscall.Signal) {
	p.t.Helper()
	if err := p.signal(site, s); err != nil {
		p.t.Fatal(err)
	}
}

// signal sends a signal to all processes of the database server at a site, but not to its Patroni.
func (p patroni) signal(site string, s syscall.Signal) error {
	text, err := os.ReadFile(filepath.Join(p.dir, site, "postmaster.pid"))
	server, _, _ := strings.Cut(string(text), "\n")
	children, gone := exec.Command("pgrep", "--parent", server).Output()
	if err := errors.Join(err, gone); err != nil {
		return err
	}
	for _, text := range append([]string{server}, strings.Fields(string(children))...) {
		if pid, err := strconv.Atoi(text); err == nil {
			_ = syscall.Kill(pid, s) // a session may just have ended
		}
	}
	return nil
}
