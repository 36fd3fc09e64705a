package backup

import (
	"cmp"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
)

const drillConfig = `cluster: {keys_file: gossip.keys}
sites: {city: {metro: city}, remote: {metro: far, role: standby}}
dns: {listen: ["{address}:PORT"], zones: [{name: shop.example, file: shop.zone}]}
encryption: {key_file: recovery.key}
stores: {vault: {dir: vault}, near: {dir: near, site: city, shared: true}, far: {dir: far, site: remote, shared: true}}
services:
  shop:
    names: [www.shop.example]
    endpoints: [{site: city, address: 127.0.84.1}, {site: remote, address: 127.0.84.2}]
    check: {http: {url: "http://{address}:WEB/uploads/page", body: welcome}, interval: 500ms, timeout: 200ms}
    NEEDS
datasets:
  photos: {from: near/photos/, to: far, incremental: 1h}
  uploads: {from: {node: city, path: uploads}, to: vault, incremental: 1h, restore: [{node: remote, path: place}]}
  DATASET
DATABASES
plans:
  rebuild:
    from: [city]
    to: remote
    services: [shop]
    datasets: [uploads, photos]
    rto: 1h
    timeout: 2m
    hooks: {start: {exec: [/usr/bin/touch, DIR/hook]}}
    drill: {node: remote, dir: drills, gateways: [10.1.8.1/24], start: [DIR/start, "{dir}"], EXTRA}
nodes:
`

// startShop first tries to reach production.
const startShop = `#!/bin/bash
for path in DIR/{vault,far/.pharos,uploads,remote,recovery.key,gossip.keys,pharos.yaml,remote/pharos.sock}; do
	test -e $path && echo "found $path" && exit 1
done
(: >/dev/tcp/127.0.84.2/WEB || : >DIR/escaped || : >DIR/shop.zone) 2>/dev/null && echo escaped && exit 1
grep -q harbor "$1/photos/harbor" || exit 1
[[ DIR/far/photos -ef $1/photos && DIR/place -ef $1/uploads ]] || { echo the usual paths lead elsewhere; exit 1; }
grep -qx '127.0.84.2 www.shop.example' /etc/hosts && : >/var/log/shop || { echo no name or no log; exit 1; }
/.pharos/pharos demo shop 127.0.84.2:WEB &
`

// drilled is a cluster whose site remote has drills, beside a production server at the same address.
type drilled struct {
	t            *testing.T
	dir          string
	city, remote *testkit.Node
	fill         func(string) string
}

type drillRecord struct {
	ID, State, Step, Author string
}

func (d *drilled) must(err error) {
	d.t.Helper()
	if err != nil {
		d.t.Fatal(err)
	}
}

// unprivileged is a user of each Debian. Unlike nobody, it differs from the owner that a sandbox shows for foreign files.
const unprivileged = "daemon"

// asEachUser runs a test with unprivileged nodes, and in a long test also with nodes that run as root.
func asEachUser(t *testing.T, test func(t *testing.T, user string)) {
	t.Parallel()
	for _, user := range []string{unprivileged, "root"} {
		if user == unprivileged || tier.Long() {
			t.Run(user, func(t *testing.T) {
				t.Parallel()
				test(t, user)
			})
		}
	}
}

// newDrilled starts the nodes as a user. words replace those in capitals in the configuration.
func newDrilled(t *testing.T, user string, words ...string) *drilled {
	dir, err := os.MkdirTemp("/var/lib", "pharos-") // a sandbox would hide /tmp anyway
	d := &drilled{t: t, dir: dir}
	d.must(err)
	t.Cleanup(func() { _ = os.RemoveAll(d.dir) })
	web := fmt.Sprint(testkit.FreePort(t))
	words = append(words, "PORT", fmt.Sprint(testkit.FreePort(t)), "WEB", web, "DIR", d.dir, "NEEDS", "", "DATASET", "", "DATABASES", "", ", EXTRA", "")
	d.fill = strings.NewReplacer(words...).Replace
	config := d.fill(drillConfig)
	site := func(name, address string) *testkit.Node {
		n := testkit.NewNode(t, nil, d.dir, name)
		n.Wrapper = []string{"setpriv", "--reuid", user, "--regid", user, "--clear-groups"}
		config += fmt.Sprintf("  %s: {site: %[1]s, address: %s, port: %d, public_key: %q, roles: [dns, probe, replicate, plan]}\n", name, address, testkit.FreePort(t), n.NewKey())
		l, err := net.Listen("tcp", address+":"+web)
		d.must(err)
		server := &http.Server{Handler: http.FileServer(http.Dir(d.dir)), ReadHeaderTimeout: time.Minute}
		go func() { _ = server.Serve(l) }()
		t.Cleanup(func() { _ = server.Close() })
		return n
	}
	d.city, d.remote = site("city", "127.0.84.1"), site("remote", "127.0.84.2")
	for _, name := range []string{"vault", "near/photos", "far", "uploads"} {
		d.must(os.MkdirAll(filepath.Join(d.dir, name), 0o755))
	}
	newKey(t, d.dir)
	noise := make([]byte, 1<<20) // its block is the largest file of the store
	_, _ = rand.Read(noise)
	d.must(os.WriteFile(d.dir+"/uploads/noise", noise, 0o644))
	testkit.WriteFiles(t, d.dir, map[string]string{
		"pharos.yaml": config, "gossip.keys": testkit.NewGossipKey(), "uploads/page": "welcome", "near/photos/harbor": "the harbor", "stock.dsn": d.fill("DSN"),
		"shop.zone": "@ 300 IN SOA ns1 hostmaster 1 3600 600 604800 300\n@ 300 IN NS ns1\nns1 300 IN A 127.0.84.1\n",
	})
	d.setStart(startShop)
	d.must(exec.Command("chown", "-R", user+":", d.dir).Run())
	d.city.Launch()
	d.remote.Start()
	d.city.AwaitReady()
	d.await("complete copies", func(out string) bool {
		return strings.Count(out, `"condition"`) > 1 && strings.Count(out, `"condition"`) == strings.Count(out, `"condition": "in sync"`)
	}, "replication", "status", "-o", "json")
	return d
}

func (d *drilled) setStart(script string) {
	d.must(os.WriteFile(filepath.Join(d.dir, "start"), []byte(d.fill(script)), 0o755))
}

func (d *drilled) await(what string, holds func(output string) bool, args ...string) {
	d.t.Helper()
	testkit.Eventually(d.t, func() error {
		if out, _ := d.city.Run(args...); !holds(out) {
			return fmt.Errorf("found %s, expected %s", out, what)
		}
		return nil
	})
}

// expect runs a command, and checks its exit code and parts of its output.
func (d *drilled) expect(code int, command string, parts ...string) {
	d.t.Helper()
	out, err := d.city.Run(strings.Fields(command)...)
	d.t.Logf("$ pharos %s\n%s", command, out)
	if exit, _ := errors.AsType[*exec.ExitError](err); (err == nil) != (code == 0) || exit != nil && exit.ExitCode() != code {
		d.t.Fatalf("expected the exit code %d", code)
	}
	for _, part := range parts {
		if !strings.Contains(out, part) {
			d.t.Fatalf("expected %q", part)
		}
	}
}

// last waits until the newest drill meets a condition.
func (d *drilled) last(condition func(drillRecord) bool) (r drillRecord) {
	d.t.Helper()
	d.await("another state of the last drill", func(out string) bool {
		var all struct{ Drills []drillRecord }
		if json.Unmarshal([]byte(out), &all) != nil || len(all.Drills) == 0 {
			return false
		}
		r = all.Drills[len(all.Drills)-1]
		return condition(r)
	}, "plan", "list", "-o", "json")
	return r
}

// processes returns those that run in a sandbox. Its network and its mounts end with the last of them.
func (d *drilled) processes() (found []string) {
	tables, _ := filepath.Glob("/proc/[0-9]*/mountinfo")
	for _, path := range tables {
		if mounts, _ := os.ReadFile(path); strings.Contains(string(mounts), d.dir+"/drills") {
			found = append(found, filepath.Dir(path))
		}
	}
	return found
}

// crash kills the node of the drill, and starts it again after the sandbox has ended by itself.
func (d *drilled) crash() {
	d.t.Helper()
	d.remote.Kill()
	testkit.Until(d.t, "the end of the sandbox", func() bool { return len(d.processes()) == 0 })
	d.remote.Start()
	d.nothingLeft()
}

// crashAt starts a drill, and kills its node as soon as a file is in its folder. The API is too slow for short steps.
func (d *drilled) crashAt(file string) {
	d.t.Helper()
	defer d.launch()()
	d.must(testkit.Poll{Every: time.Millisecond}.Until(testkit.True(file, func() bool {
		found, _ := filepath.Glob(d.dir + "/drills/*/" + file)
		return len(found) > 0
	})))
	d.crash()
	d.expect(0, "plan status")
}

func (d *drilled) nothingLeft() {
	d.t.Helper()
	d.last(func(r drillRecord) bool { return r.State != "running" })
	left, _ := filepath.Glob(d.dir + "/drills/*")
	left = append(left, d.processes()...)
	if _, err := os.Stat(d.dir + "/hook"); len(left) > 0 || err == nil {
		d.t.Fatalf("found %v, and that a hook has run: %t", left, err == nil)
	}
}

// launch starts a drill, and returns a function that ends the command.
func (d *drilled) launch(args ...string) (end func()) {
	d.t.Helper()
	cmd := d.city.Command(append([]string{"drill", "rebuild"}, args...)...)
	d.must(cmd.Start())
	return func() { _, _ = cmd.Process.Kill(), cmd.Wait() }
}

// background starts a drill, and returns when it has reached a step.
func (d *drilled) background(step string, args ...string) drillRecord {
	d.t.Helper()
	defer d.launch(args...)()
	return d.last(func(r drillRecord) bool { return r.State == "running" && r.Step == step })
}

func TestDrillOfFiles(t *testing.T) {
	tier.Soak(t, 90*time.Second, tier.AlsoSystem)
	asEachUser(t, drillFiles)
}

func drillFiles(t *testing.T, user string) {
	d := newDrilled(t, user)
	d.must(os.WriteFile(d.dir+"/uploads/page", []byte("encrypted"), 0o644)) // only the restored page is healthy now
	d.expect(0, "drill rebuild --keep 1h", "restored: uploads of", "photos: 1 of 1 object match", "shop is healthy", "(RTO goal 1h: met)",
		"Not rehearsed: fence, promote, redirect, protect, hooks, the age and", "pharos drill shell rebuild-")
	kept := d.last(func(drillRecord) bool { return true })
	if out, err := d.remote.RunWith(strings.NewReader("cat uploads/page"), "drill", "shell", kept.ID); out != "welcome" {
		t.Errorf("the shell has printed %q: %v", out, err)
	}
	d.expect(1, "drill rebuild", "has not ended")
	d.expect(0, "plan abort "+kept.ID, "no process, file or network of the drill is left", "Passed.")
	d.nothingLeft()
	d.expect(0, "plan list", kept.ID, "passed")
	d.verifyReport(kept.ID, "Age (RPO) of uploads")

	d.setStart("#!/bin/sh\necho no license; exit 3")
	d.expect(1, "drill rebuild", "/start: exit status 3: no license")
	d.await("an alarm", func(out string) bool { return strings.Contains(out, "The last drill of plan rebuild has failed") }, "status")
	metrics, err := exec.Command("curl", "-s", "--unix-socket", testkit.Socket(d.city.DataDir), "http://node/metrics").Output()
	for _, want := range []string{`pharos_drill_passed{plan="rebuild"} 0`, `pharos_drill_recovery_seconds{plan="rebuild"}`} {
		if !strings.Contains(string(metrics), want) {
			t.Errorf("the metrics lack %s: %v", want, err)
		}
	}

	d.setStart("#!/bin/sh\nsleep 1000")
	d.background("start")
	d.crash()
	d.expect(0, "plan status", "Step start: the node has crashed or was killed")
}

// verifyReport writes the page of a drill on another node than its own, and verifies it.
func (d *drilled) verifyReport(id, part string) {
	d.t.Helper()
	page, err := d.city.Command("plan", "report", id, "-o", "html").Output()
	if err != nil || !strings.Contains(string(page), part) {
		d.t.Fatalf("found %s (%v), expected a page with %q", page, err, part)
	}
	d.must(os.WriteFile(d.dir+"/report.html", page, 0o600))
	d.expect(0, "plan verify report.html --config pharos.yaml", id)
}

// damage changes a byte in the middle of the largest file in a folder, and keeps its time.
func (d *drilled) damage(folder string) {
	d.t.Helper()
	var largest os.FileInfo
	var path string
	d.must(filepath.Walk(filepath.Join(d.dir, folder), func(p string, info os.FileInfo, err error) error {
		if err == nil && info.Mode().IsRegular() && (largest == nil || info.Size() > largest.Size()) {
			largest, path = info, p
		}
		return err
	}))
	content, err := os.ReadFile(path)
	d.must(err)
	content[len(content)/2] ^= 1
	d.must(errors.Join(os.WriteFile(path, content, 0o600), os.Chtimes(path, largest.ModTime(), largest.ModTime())))
}

func TestDrillsThatEndEarly(t *testing.T) {
	tier.Soak(t, 90*time.Second)
	t.Parallel()
	d := newDrilled(t, unprivileged, "timeout: 2m", "timeout: 10s")
	d.expect(1, "drill rebuild --at 2099-01-01T00:00:00Z", "Canceled.", "in the future")
	d.setStart("#!/bin/sh")
	d.expect(1, "drill rebuild", "shop is not healthy") // the production server at its address is

	d.background("verify")
	d.remote.Stop(time.Minute)
	if left, _ := filepath.Glob(d.dir + "/drills/*"); len(left) > 0 {
		t.Errorf("a clean stop has left %v", left)
	}
	d.remote.Start()
	d.nothingLeft()
	d.expect(0, "plan status", "Canceled. The node was stopped.")

	d.setStart(startShop)
	d.expect(0, "drill rebuild")
	d.expect(0, "failover rebuild --dry-run", "Expected time for the restores")
	d.damage("far/photos")
	d.expect(1, "drill rebuild", "do not match their checksums: harbor")
	d.damage("far/photos")
	d.damage("vault/uploads")
	d.expect(1, "drill rebuild", "uploads: ", "damaged", "noise")
	d.damage("vault/uploads")

	d.setStart("#!/bin/sh\nsleep 1000")
	d.background("start")
	failover := d.city.Command("failover", "rebuild", "--reason", "a fire")
	_, err := failover.StdinPipe() // it stays open, so the run waits for its confirmation
	d.must(cmp.Or(err, failover.Start()))
	defer func() { _, _ = failover.Process.Kill(), failover.Wait() }()
	ended := d.last(func(r drillRecord) bool { return r.State != "running" })
	d.expect(0, "plan status "+ended.ID, "Canceled. Ended by failover rebuild-")
	d.expect(0, "plan status -o json", `"kind": "failover"`, `"previous_drill": "`+ended.ID)
	d.expect(1, "drill rebuild", "has not ended")
}

// TestDrillsThatCrash kills the node in each step. TestDrillOfFiles does that in the step start.
func TestDrillsThatCrash(t *testing.T) {
	tier.Soak(t, 90*time.Second)
	t.Parallel()
	d := newDrilled(t, unprivileged)
	d.setStart("#!/bin/sh\nsleep 1000 &")
	d.crashAt("pid")          // check
	d.crashAt("data/uploads") // sync
	d.background("verify")
	d.crash()
	d.setStart(startShop)
	d.background("clean", "--keep", "1h")
	d.crash()

	kept := d.background("clean", "--keep", "1h")
	busy := d.dir + "/drills/drill-" + kept.ID + "/busy" // a mount point can't be removed
	d.must(errors.Join(os.Mkdir(busy, 0o700), syscall.Mount("none", busy, "tmpfs", 0, "")))
	defer func() { _ = syscall.Unmount(busy, 0) }()
	abort := d.city.Command("plan", "abort", kept.ID)
	d.must(abort.Start())
	defer func() { _, _ = abort.Process.Kill(), abort.Wait() }()
	d.await("the reason why clean does not end", func(out string) bool { return strings.Contains(out, "busy") }, "plan", "status")
	d.remote.Kill()
	d.must(syscall.Unmount(busy, 0))
	d.crash()
	d.expect(0, "plan status", "Passed.")
}

func TestScheduledDrills(t *testing.T) {
	tier.Soak(t, 90*time.Second)
	t.Parallel()
	d := newDrilled(t, unprivileged, ", EXTRA", ", schedule: 5s")
	if r := d.last(func(r drillRecord) bool { return r.State == "done" }); r.Author != "machine" {
		t.Errorf("found %+v", r)
	}
}

// drillDatabase runs drills of a database. client is a command that writes to the restored server as an application.
func drillDatabase(t *testing.T, user string, source database, engine, dsn, client string) {
	port := fmt.Sprint(testkit.FreePort(t))
	d := newDrilled(t, user, "DSN", dsn, "NEEDS", "needs: {databases: [stock]}", "DATASET", "stock: {from: {database: stock}, to: vault, incremental: 1d}",
		"DATABASES", fmt.Sprintf(`databases: {stock: {engine: %s, members: [{site: city, dsn_file: stock.dsn, admin_dsn_file: stock.dsn, backup_dsn_file: stock.dsn},
  {site: remote, address: "127.0.84.20:%s"}]}}`, engine, port),
		", EXTRA", `, queries: {stock: "SELECT count(*) > 0 FROM stock.t"}`)
	d.setStart(startShop + strings.ReplaceAll(client, "PORT", port))
	source.sql("INSERT INTO stock.t (v) VALUES (1)")
	full := source.moment()
	var gap string
	if tier.Long() {
		d.awaitLog(full)
		gap = d.lastPiece()
	}
	source.sql("DELETE FROM stock.t")
	d.awaitLog(source.moment())
	d.expect(0, "drill rebuild --at "+full.UTC().Format(time.RFC3339Nano), "stock up to", "stock listens on 127.0.84.20:"+port, "the query of stock returned true")
	d.expect(1, "drill rebuild", "the query of stock returned false")
	d.verifyReport(d.last(func(drillRecord) bool { return true }).ID, "the query of stock returned false")
	if !tier.Long() {
		return
	}
	d.crashAt("data/stock/pharos-private.*") // a server applies the log
	d.damage("vault/stock/base")
	d.expect(1, "drill rebuild", "stock: ", "damaged")
	d.damage("vault/stock/base")
	d.must(os.Remove(gap))
	d.expect(1, "drill rebuild", "stock: ", "gap")
	d.nothingLeft()
}

func (d *drilled) awaitLog(until time.Time) {
	d.t.Helper()
	d.await("the log", func(out string) bool {
		var all []struct {
			CompleteTo time.Time `json:"complete_to"`
		}
		return json.Unmarshal([]byte(out), &all) == nil && len(all) == 1 && all[0].CompleteTo.After(until)
	}, "replication", "status", "stock", "-o", "json")
}

// lastPiece returns the file with the end of the stored log.
func (d *drilled) lastPiece() string {
	d.t.Helper()
	pieces, _ := filepath.Glob(d.dir + "/vault/stock/log/*/*-*")
	if len(pieces) == 0 {
		d.t.Fatal("the store has no log")
	}
	return pieces[len(pieces)-1]
}

func TestDrillOfPostgreSQL(t *testing.T) {
	tier.Soak(t, 90*time.Second, tier.AlsoSystem)
	asEachUser(t, func(t *testing.T, user string) {
		source := createPostgreSQL(t)
		drillDatabase(t, user, source, "postgresql", source.dsn(), "psql -h 127.0.84.20 -p PORT -U postgres -c 'CREATE TABLE written ()'")
	})
}

// The sandbox has none of the host's files below /tmp.
func TestDrillNamesAServerOutsideOfItsSandbox(t *testing.T) {
	tier.Soak(t, 30*time.Second)
	source, programs := createMariaDB(t), t.TempDir()
	source.sql(documented(t, "recovery.md", "grant of mariadb-backup"))
	for _, folder := range []string{"/usr/bin", "/usr/sbin"} {
		all, _ := filepath.Glob(folder + "/*")
		for _, path := range all {
			_ = os.Symlink(path, filepath.Join(programs, filepath.Base(path))) // some are in both folders
		}
	}
	t.Setenv("PATH", programs)
	d := newDrilled(t, "root", "DSN", source.dsn("pharos_backup:change-me"), "NEEDS", "needs: {databases: [stock]}",
		"DATASET", "stock: {from: {database: stock}, to: vault, incremental: 1d}", "DATABASES",
		`databases: {stock: {engine: mariadb, members: [{site: city, dsn_file: stock.dsn, admin_dsn_file: stock.dsn, backup_dsn_file: stock.dsn},
  {site: remote, address: "127.0.84.20:3306"}]}}`)
	d.awaitLog(source.moment())
	d.expect(1, "drill rebuild", "in a folder that the sandbox does not show")
}

func TestDrillOfMariaDB(t *testing.T) {
	tier.Soak(t, 90*time.Second)
	const owner = "mysql" // its base backups and those of root are files, and the others are dumps
	test := func(t *testing.T, user string) {
		source := createMariaDB(t)
		if user != unprivileged {
			source.sql(documented(t, "recovery.md", "grant of mariadb-backup"))
		}
		source.sql("CREATE USER shop IDENTIFIED BY 'secret'; GRANT ALL ON stock.* TO shop")
		source.sql("USE stock; CREATE TABLE noise AS SELECT sha2(seq, 256) AS h FROM seq_1_to_10000") // for the largest file of the store
		drillDatabase(t, user, source, "mariadb", source.dsn("pharos_backup:change-me"),
			"mariadb --no-defaults -h 127.0.84.20 -P PORT -u shop -psecret -e 'CREATE TABLE stock.written (n int)'")
	}
	asEachUser(t, test)
	t.Run(owner, func(t *testing.T) { test(t, owner) })
}
