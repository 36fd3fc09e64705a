package recovery

import (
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
	"testing"
	"time"

	"github.com/scloudstack/pharos/integration/soak"
	"github.com/scloudstack/pharos/integration/testkit"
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
for path in DIR/{vault,far,uploads,remote,recovery.key,gossip.keys,pharos.yaml,remote/pharos.sock}; do
	test -e $path && echo "found $path" && exit 1
done
(: >/dev/tcp/127.0.84.2/WEB || : >DIR/escaped || : >DIR/shop.zone) 2>/dev/null && echo escaped && exit 1
grep -q harbor "$1/photos/harbor" || exit 1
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

// newDrilled starts the nodes. words replace those in capitals in the configuration.
func newDrilled(t *testing.T, words ...string) *drilled {
	d := &drilled{t: t}
	cache, err := os.UserCacheDir() // a sandbox would hide /tmp anyway
	d.must(errors.Join(err, os.MkdirAll(cache, 0o700)))
	d.dir, err = os.MkdirTemp(cache, "pharos-")
	d.must(err)
	t.Cleanup(func() { _ = os.RemoveAll(d.dir) })
	web := fmt.Sprint(testkit.FreePort(t))
	words = append(words, "PORT", fmt.Sprint(testkit.FreePort(t)), "WEB", web, "DIR", d.dir, "NEEDS", "", "DATASET", "", "DATABASES", "", ", EXTRA", "")
	d.fill = strings.NewReplacer(words...).Replace
	config := d.fill(drillConfig)
	site := func(name, address string) *testkit.Node {
		n := testkit.NewNode(t, nil, d.dir, name)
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
		"pharos.yaml": config, "gossip.keys": testkit.NewGossipKey(), "uploads/page": "welcome", "near/photos/harbor": "the harbor",
		"shop.zone": "@ 300 IN SOA ns1 hostmaster 1 3600 600 604800 300\n@ 300 IN NS ns1\nns1 300 IN A 127.0.84.1\n",
	})
	d.setStart(startShop)
	d.city.Launch()
	d.remote.Start()
	d.city.AwaitReady()
	d.await("complete copies", func(out string) bool {
		return strings.Count(out, `"state"`) > 1 && strings.Count(out, `"state"`) == strings.Count(out, `"state": "in sync"`)
	}, "replication", "status", "-o", "json")
	return d
}

func (d *drilled) setStart(script string) {
	d.must(os.WriteFile(filepath.Join(d.dir, "start"), []byte(d.fill(script)), 0o755))
}

func (d *drilled) await(what string, holds func(output string) bool, args ...string) {
	d.t.Helper()
	testkit.Within(d.t, 2*time.Minute, func() error {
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

func (d *drilled) nothingLeft() {
	d.t.Helper()
	d.last(func(r drillRecord) bool { return r.State != "running" })
	left, _ := filepath.Glob(d.dir + "/drills/*")
	tables, _ := filepath.Glob("/proc/[0-9]*/mountinfo")
	for _, path := range tables {
		if mounts, _ := os.ReadFile(path); strings.Contains(string(mounts), d.dir+"/drills") {
			left = append(left, path)
		}
	}
	if _, err := os.Stat(d.dir + "/hook"); len(left) > 0 || err == nil {
		d.t.Fatalf("found %v, and that a hook has run: %t", left, err == nil)
	}
}

// background starts a drill, and returns when it has reached a step.
func (d *drilled) background(step string, args ...string) drillRecord {
	d.t.Helper()
	cmd := d.city.Command(append([]string{"drill", "rebuild"}, args...)...)
	d.must(cmd.Start())
	defer func() { _, _ = cmd.Process.Kill(), cmd.Wait() }()
	return d.last(func(r drillRecord) bool { return r.State == "running" && r.Step == step })
}

func TestDrillOfFiles(t *testing.T) {
	t.Parallel()
	d := newDrilled(t)
	d.must(os.WriteFile(d.dir+"/uploads/page", []byte("encrypted"), 0o644)) // only the restored page is healthy now
	d.expect(0, "drill rebuild --keep 1h", "restored: uploads of", "photos: 1 of 1 object match", "shop is healthy", "(RTO goal 1h: met)",
		"Not rehearsed: fence, promote, redirect, protect, hooks.", "pharos drill shell rebuild-")
	kept := d.last(func(drillRecord) bool { return true })
	if out, err := d.remote.RunWith(strings.NewReader("cat uploads/page"), "drill", "shell", kept.ID); out != "welcome" {
		t.Errorf("the shell has printed %q: %v", out, err)
	}
	d.expect(1, "drill rebuild", "has not ended")
	d.expect(0, "plan abort "+kept.ID, "no process, file or network of the drill is left", "Passed.")
	d.nothingLeft()
	d.expect(0, "plan list", kept.ID, "passed")

	d.setStart("#!/bin/sh\necho no license; exit 3")
	d.expect(1, "drill rebuild", "/start: exit status 3: no license")
	d.await("an alarm", func(out string) bool { return strings.Contains(out, "the last drill of plan rebuild has failed") }, "status")

	d.setStart("#!/bin/sh\nsleep 1000")
	d.background("start")
	d.remote.Kill()
	d.remote.Start()
	d.nothingLeft()
	d.expect(0, "plan status", "Step start: the node has crashed or was killed")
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
	if !soak.Long() {
		return
	}
	t.Parallel()
	d := newDrilled(t, "timeout: 2m", "timeout: 10s")
	d.expect(1, "drill rebuild --at 2099-01-01T00:00:00Z", "check", "Failed.")
	d.setStart("#!/bin/sh")
	d.expect(1, "drill rebuild", "shop is not healthy") // the production server at its address is

	for _, step := range []string{"verify", "clean"} {
		d.background(step, "--keep", "1h")
		d.remote.Kill()
		d.remote.Start()
		d.nothingLeft()
	}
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
	_, _ = d.city.Run("failover", "rebuild", "--reason", "a fire") // it waits for its confirmation
	ended := d.last(func(r drillRecord) bool { return r.State != "running" })
	d.expect(0, "plan status "+ended.ID, "Canceled. Ended by failover rebuild-")
	d.expect(1, "drill rebuild", "has not ended")
}

func TestScheduledDrills(t *testing.T) {
	if !soak.Long() {
		return
	}
	t.Parallel()
	d := newDrilled(t, ", EXTRA", ", schedule: 5s")
	if r := d.last(func(r drillRecord) bool { return r.State == "done" }); r.Author != "machine" {
		t.Errorf("found %+v", r)
	}
}

func TestDrillOfDatabases(t *testing.T) {
	if !soak.Long() {
		return
	}
	run := func(t *testing.T, source database, engine, dsn, client, table string) {
		port := fmt.Sprint(testkit.FreePort(t))
		file := dsnFile(t, dsn)
		d := newDrilled(t, "NEEDS", "needs: {databases: [stock]}", "DATASET", "stock: {from: {database: stock}, to: vault, incremental: 1d}",
			"DATABASES", fmt.Sprintf(`databases: {stock: {engine: %s, members: [{site: city, dsn_file: %s, admin_dsn_file: %[2]s, backup_dsn_file: %[2]s},
  {site: remote, address: "127.0.84.20:%s"}]}}`, engine, file, port),
			", EXTRA", `, queries: {stock: "SELECT count(*) > 0 FROM `+table+`"}`)
		d.setStart(startShop + strings.ReplaceAll(client, "PORT", port))
		source.sql("INSERT INTO " + table + " (v) VALUES (1)")
		full := source.moment()
		source.sql("DELETE FROM " + table)
		end := source.moment()
		d.await("the log", func(out string) bool {
			var all []struct {
				Dataset    string
				CompleteTo time.Time `json:"complete_to"`
			}
			_ = json.Unmarshal([]byte(out), &all)
			return len(all) == 1 && all[0].CompleteTo.After(end.Add(6*time.Second))
		}, "replication", "status", "stock", "-o", "json")
		d.expect(0, "drill rebuild --at "+full.UTC().Format(time.RFC3339Nano), "stock up to", "stock listens on 127.0.84.20:"+port, "the query of stock returned true")
		d.expect(1, "drill rebuild", "the query of stock returned false")
		if rows := source.sql("SELECT count(*) FROM " + table); rows != "0" {
			t.Errorf("the source has %s rows", rows)
		}
		d.background("sync")
		d.remote.Kill()
		d.remote.Start()
		d.nothingLeft()
	}
	t.Run("postgresql", func(t *testing.T) {
		t.Parallel()
		source := createPostgreSQL(t)
		run(t, source, "postgresql", source.dsn(), "psql -h 127.0.84.20 -p PORT -U postgres -c 'CREATE TABLE written ()'", "stock.t")
	})
	t.Run("mariadb", func(t *testing.T) {
		t.Parallel()
		source := createMariaDB(t)
		source.sql("CREATE USER shop IDENTIFIED BY 'secret'; GRANT ALL ON stock.* TO shop")
		run(t, source, "mariadb", source.dsn("pharos_backup:change-me"), "mariadb --no-defaults -h 127.0.84.20 -P PORT -u shop -psecret -e 'CREATE TABLE stock.written (n int)'", "stock.t")
	})
}
