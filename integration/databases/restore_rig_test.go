package databases

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/scloudstack/pharos/database/lag"
	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/plan"
)

// restoreConfig has a member at remote that runs only after a restore. Those in the cities are replicas of each other,
// unless CITY says otherwise.
const restoreConfig = `
sites:
  city-a: {metro: city}
  city-b: {metro: city}
  remote: {metro: far, role: standby}
nodes:
  city-a: {site: city-a, address: 10.2.0.1, public_key: "KEY-city-a", roles: [dns, probe, plan, replicate]}
  city-b: {site: city-b, address: 10.2.0.2, public_key: "KEY-city-b", roles: [dns, probe, plan, replicate]}
  remote: {site: remote, address: 10.2.0.3, public_key: "KEY-remote", roles: [dns, probe, plan, replicate]}
cluster: {keys_file: gossip.keys}
dns: {listen: ["{address}:53"], zones: [{name: shop.example, file: shop.zone}]}
services:
  orders-db:
    names: [www.shop.example]
    follows: {database: orders, role: primary}
    endpoints: [{site: city-a, address: 10.2.0.1}, {site: city-b, address: 10.2.0.2}, {site: remote, address: 10.2.0.3}]
databases:
  orders:
    engine: ENGINE
    rpo: 5s
    rebuild: [/bin/sh, DIR/rebuild, "{site}"]
    members:
      - {site: city-a, dsn_file: 1.dsn, admin_dsn_file: 1-admin.dsn, backup_dsn_file: 1-backup.dsn CITY}
      - {site: city-b, dsn_file: 2.dsn, admin_dsn_file: 2-admin.dsn, backup_dsn_file: 2-backup.dsn CITY}
      - {site: remote, dsn_file: 3.dsn, admin_dsn_file: 3-admin.dsn, backup_dsn_file: 3-backup.dsn, replica: false}
encryption: {key_file: recovery.key}
stores:
  vault: {node: remote, dir: DIR/vault}
datasets:
  orders:
    from: {database: orders}
    to: vault
    incremental: daily
    restore:
      - {node: city-a, path: SERVERS/city-a, stop: [/bin/sh, DIR/stop, city-a], start: [/bin/sh, DIR/start, city-a]}
      - {node: remote, path: SERVERS/remote, stop: [/bin/sh, DIR/stop, remote], start: [/bin/sh, DIR/start, remote]}
plans:
  to-remote: {from: [city-a], to: remote, services: [orders-db], datasets: [orders]}
  repair: {from: [city-a], to: city-a, services: [orders-db], datasets: [orders]}
`

// restorable is an engine with the programs of its places. They get the site as their argument.
type restorable struct {
	engineOfPlan
	stopScript, startScript string
	pidFile                 string // of a server, with a placeholder for the site
	backupDSN               string // with a placeholder for the last byte of the address
	alone                   string // lets commits succeed without a replica
}

func restorablePostgreSQL(t *testing.T) restorable {
	e := createPostgreSQLPlan(t)
	e.sql("city-a", "CREATE ROLE pharos_backup REPLICATION LOGIN")
	for _, site := range sites {
		e.sql(site, "ALTER SYSTEM SET max_slot_wal_keep_size = '1GB'; SELECT pg_reload_conf()")
	}
	ctl := testkit.PostgreSQL(t) + "/pg_ctl -D " + e.dir + "/$1"
	return restorable{
		engineOfPlan: e, pidFile: "%s/postmaster.pid", backupDSN: "host=10.1.0.%s sslmode=disable dbname=postgres user=pharos_backup",
		stopScript:  fmt.Sprintf("! %[1]s status || %[1]s stop -m fast", ctl),
		startScript: fmt.Sprintf(`%[1]s status || %[1]s start -o "-c cluster_name=$1" -l %[2]s/$1.log`, ctl, e.dir),
		alone:       "ALTER SYSTEM RESET synchronous_standby_names; SELECT pg_reload_conf()",
	}
}

func restorableMariaDB(t *testing.T) restorable {
	e := createMariaDBPlan(t)
	grants, err := os.ReadFile("../../deploy/databases/mariadb-backup.sql")
	if err != nil {
		t.Fatal(err)
	}
	e.sql("city-a", string(grants))
	at := e.dir + "/$1"
	return restorable{
		engineOfPlan: e, pidFile: "%s.pid", backupDSN: "pharos_backup:change-me@tcp(10.1.0.%s:3306)/",
		stopScript: fmt.Sprintf(`[ ! -e %[1]s.pid ] || { kill $(cat %[1]s.pid) && while [ -e %[1]s.pid ]; do sleep 0.1; done; }`, at),
		startScript: fmt.Sprintf(`[ -e %[1]s.pid ] || setsid -f /usr/sbin/mariadbd --defaults-file=%[1]s.cnf >%[1]s.log 2>&1
for i in $(seq 600); do mariadb-admin --no-defaults -S %[1]s.sock ping && exit; sleep 0.1; done; tail %[1]s.log; false`, at),
		alone: "SET GLOBAL rpl_semi_sync_master_enabled = 0",
	}
}

// restoring is a cluster whose nodes run as the owner of the data directories.
type restoring struct {
	*cluster
	servers restorable
	written []string // the rows that the database must have now
}

// startRestoring deletes the servers at some sites, starts the nodes, and waits for the first base backup.
func startRestoring(t *testing.T, e restorable, config string, without ...string) *restoring {
	r := &restoring{cluster: newCluster(t, e.network), servers: e}
	r.dir = filepath.Join(e.dir, "nodes")
	t.Cleanup(r.killServers)
	for _, site := range without {
		r.destroy(site)
	}
	if slices.Contains(without, "city-b") {
		e.sql("city-a", e.alone)
	}
	e.run("city-a", "mkdir", "-p", "nodes/vault")
	r.configure(strings.NewReplacer("ENGINE", e.name, "SERVERS", e.dir, " CITY", "").Replace(config), e.dsn)
	files := map[string]string{"recovery.key": testkit.NewRecoveryKey(), "stop": e.stopScript, "start": e.startScript}
	for _, site := range sites {
		files[addresses[site]+"-backup.dsn"] = fmt.Sprintf(e.backupDSN, addresses[site])
	}
	testkit.WriteFiles(t, r.dir, files)
	// The owner of the servers may not be able to enter the repository.
	program, user, group := filepath.Join(r.dir, "pharos"), fmt.Sprint(e.owner.Uid), fmt.Sprint(e.owner.Gid)
	for _, argv := range [][]string{{"install", testkit.Program(t), program}, {"chown", "-R", user + ":" + group, r.dir}} {
		if out, err := exec.Command(argv[0], argv[1:]...).CombinedOutput(); err != nil {
			t.Fatal(err, string(out))
		}
	}
	for _, node := range r.nodes {
		node.Env = []string{"HOME=" + e.dir, "TMPDIR=" + e.dir}
		node.Wrapper = []string{
			"setpriv", "--reuid=" + user, "--regid=" + group, "--init-groups", "--inh-caps=+net_bind_service", "--ambient-caps=+net_bind_service",
			"--pdeathsig=KILL", "env", "-C", r.dir, "sh", "-c", `shift; exec "$0" "$@"`, program,
		}
	}
	r.startNodes()
	r.rebuildMembers(e.rebuild)
	r.awaitStored()
	return r
}

// killServers ends the servers that nodes have started.
func (r *restoring) killServers() {
	for _, site := range sites {
		r.kill(site)
	}
}

func (r *restoring) kill(site string) {
	file := filepath.Join(r.servers.dir, fmt.Sprintf(r.servers.pidFile, site))
	text, _ := os.ReadFile(file) // it is missing if the server does not run
	var pid int
	if _, err := fmt.Sscan(string(text), &pid); err != nil {
		return
	}
	if syscall.Kill(pid, syscall.SIGKILL) == nil {
		testkit.Eventually(r.t, testkit.Gone(pid))
	}
	testkit.AwaitOrphans(r.t, filepath.Join(r.servers.dir, site))
	_ = os.Remove(file)
}

// destroy kills the server at a site, and deletes its data.
func (r *restoring) destroy(site string) {
	r.t.Helper()
	r.kill(site)
	data := filepath.Join(r.servers.dir, site)
	if link, err := os.Readlink(data); err == nil {
		testkit.Eventually(r.t, func() error { return os.RemoveAll(link) })
	}
	testkit.Eventually(r.t, func() error { return os.RemoveAll(data) })
}

// write adds rows through the name of the database, and returns a whole second between them and any later rows.
func (r *restoring) write(rows ...string) time.Time {
	r.t.Helper()
	connect := r.servers.followDNS()
	for _, row := range rows {
		testkit.Eventually(r.t, func() error {
			c := connect(0)
			defer c.close()
			return c.insert(r.t.Context(), row)
		})
	}
	r.written = append(slices.Clip(r.written), rows...)
	after := time.Now().Truncate(time.Second).Add(time.Second)
	time.Sleep(time.Until(after.Add(10 * time.Millisecond)))
	return after
}

// awaitStored waits until the store has all rows.
func (r *restoring) awaitStored() {
	r.t.Helper()
	now := time.Now()
	testkit.Eventually(r.t, func() error {
		out, err := r.pharos("remote", "", "replication", "status", "orders", "-o", "json")
		var list []struct {
			CompleteTo time.Time `json:"complete_to"`
		}
		if json.Unmarshal([]byte(out), &list) != nil || len(list) != 1 || !list[0].CompleteTo.After(now) {
			return fmt.Errorf("expected a copy that is complete to %s, found %v\n%s", now.UTC(), err, out)
		}
		return nil
	})
}

// execute runs a command of a plan at a site as soon as its dry run finds no obstacles, and returns the output.
func (r *restoring) execute(site string, args ...string) string {
	r.t.Helper()
	testkit.Eventually(r.t, func() error {
		_, err := r.pharos(site, "", append(args, "--dry-run")...)
		return err
	})
	return r.must(site, "yes\n", append(args, "--reason", "INC-12")...)
}

// awaitDone waits until the last run has ended with all its steps.
func (r *restoring) awaitDone() {
	r.t.Helper()
	testkit.Eventually(r.t, func() error {
		run, err := r.lastRun("remote")
		if err == nil && run.State != string(plan.Done) {
			err = fmt.Errorf("found %+v, expected that the run is done", run)
		}
		if err != nil && run.ID != "" && run.ended() {
			return testkit.Final(err)
		}
		return err
	})
}

// awaitReplicas waits until the last run has ended, and the lag of some members has been measured since. A rebuilt
// member looks like a second primary until it follows. No positions are recorded meanwhile, so the next lag can be too high.
func (r *restoring) awaitReplicas(members ...string) {
	r.t.Helper()
	testkit.Eventually(r.t, func() error {
		run, err := r.lastRun("remote")
		if err == nil && !run.ended() {
			err = fmt.Errorf("found %+v, expected that the run has ended", run)
		}
		return err
	})
	ended := time.Now()
	testkit.Eventually(r.t, func() error {
		out, _ := r.pharos(members[0], "", "databases", "orders", "-o", "json") // it fails with problems
		var list []lag.Status
		if err := json.Unmarshal([]byte(out), &list); err != nil || len(list) != 1 {
			return fmt.Errorf("expected one database, found %v in\n%s", err, out)
		}
		for _, site := range members {
			if m := list[0].Member(site); !m.Known() || !m.CompleteTo.After(ended) {
				return fmt.Errorf("found %+v, expected a replica that is complete to %s", m, ended.UTC())
			}
		}
		return nil
	})
}

// expectRows waits until members have exactly the written rows, apart from those of a checker.
func (r *restoring) expectRows(members ...string) {
	r.t.Helper()
	want := slices.Sorted(slices.Values(r.written))
	for _, site := range members {
		testkit.Eventually(r.t, func() error {
			found := slices.DeleteFunc(r.servers.rows(site), func(row string) bool { return strings.HasPrefix(row, "checker") })
			slices.Sort(found)
			if !slices.Equal(found, want) {
				return fmt.Errorf("%s has the rows %q, expected %q", site, found, want)
			}
			return nil
		})
	}
}

// expectCalm waits until there is no alarm about the database, its backups or a run.
func (r *restoring) expectCalm() {
	r.t.Helper()
	testkit.Eventually(r.t, func() error {
		out, _ := r.pharos("remote", "", "status", "-o", "json") // it fails with problems
		var status struct {
			Summary struct {
				Problems []struct{ Cause, Title string }
			}
		}
		if err := json.Unmarshal([]byte(out), &status); err != nil {
			return fmt.Errorf("%w in\n%s", err, out)
		}
		for _, p := range status.Summary.Problems {
			if strings.Contains(p.Cause, "orders") || strings.HasPrefix(p.Cause, "plan/run") {
				return fmt.Errorf("found the alarm %+v", p)
			}
		}
		return nil
	})
}
