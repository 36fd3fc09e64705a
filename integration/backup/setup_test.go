package backup

import (
	"encoding/json"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	db "github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
)

// setupConfig has nodes with different roles. Nothing listens at the second member.
const setupConfig = `
sites: {a: {metro: a}, b: {metro: b, role: standby}}
nodes:
  prober: {site: a, address: 127.0.0.1, roles: [probe]}
  planner: {site: a, address: 10.1.0.6, roles: [probe, plan]}
  copier: {site: b, address: "2001:db8::7", roles: [probe, plan, replicate]}
  spare: {site: b, address: 127.0.0.2, roles: [replicate]}
  names: {site: b, address: 10.2.0.8, roles: [dns]}
dns: {zones: [{name: shop.example., file: shop.zone}]}
services:
  shop:
    names: [www.shop.example.]
    endpoints: [{site: a, address: 192.0.2.1}, {site: b, address: 192.0.2.2}]
    needs: {databases: [shopdb]}
encryption: {key_file: recovery.key}
stores: {vault: {dir: vault, node: copier}}
datasets: {shopdb: {from: {database: shopdb}, to: vault, run_on: copier}}
plans: {away: {from: [a], to: b, services: [shop]}}
databases:
  shopdb: {engine: %s, members: [{site: a, address: "127.0.0.1:%d"}, {site: b, address: "127.0.0.1:1"}]}
`

// operator runs 'pharos databases setup' as root on the host of a server.
type operator struct {
	t   *testing.T
	dir string
	env []string
}

func newOperator(t *testing.T, engine string, port uint16, env ...string) operator {
	o := operator{t, t.TempDir(), env}
	testkit.WriteFiles(t, o.dir, map[string]string{"pharos.yaml": fmt.Sprintf(setupConfig, engine, port)})
	return o
}

// run expects an exit code and some texts, and that no password is shown.
func (o operator) run(code int, answer, flags string, texts ...string) string {
	o.t.Helper()
	cmd := exec.Command(testkit.Program(o.t), append([]string{"databases", "setup", "shopdb", "-c", "pharos.yaml"}, strings.Fields(flags)...)...)
	cmd.Dir, cmd.Env, cmd.Stdin = o.dir, o.env, strings.NewReader(answer)
	raw, _ := cmd.CombinedOutput()
	out := strings.Join(strings.Fields(string(raw)), " ")
	for _, text := range texts {
		if !strings.Contains(out, text) {
			o.t.Errorf("%s: found no %q in:\n%s", flags, text, raw)
		}
	}
	if cmd.ProcessState.ExitCode() != code {
		o.t.Fatalf("%s: found %v, expected the exit code %d:\n%s", flags, cmd.ProcessState, code, raw)
	}
	o.hidesPasswords("the output", out)
	return out
}

func (o operator) hidesPasswords(place, text string) {
	o.t.Helper()
	c, _ := db.ReadCredentials(filepath.Join(o.dir, "credentials/shopdb.credentials"))
	for purpose, a := range c.Accounts {
		if strings.Contains(text, a.Password) {
			o.t.Errorf("%s has the password for %s", place, purpose)
		}
	}
}

// files returns the written files, which only their owner may read.
func (o operator) files() map[string]string {
	o.t.Helper()
	files, folder := map[string]string{}, os.DirFS(filepath.Join(o.dir, "credentials"))
	_ = fs.WalkDir(folder, ".", func(path string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if info, err := entry.Info(); err != nil || info.Mode().Perm()&0o077 != 0 {
			o.t.Errorf("others can use %s (%v)", path, err)
		}
		if text, err := fs.ReadFile(folder, path); err == nil {
			files[path] = string(text)
		}
		return nil
	})
	return files
}

// usable expects that all accounts work at the first member, and that it has no other obstacle than these.
func (o operator) usable(flags string, problems ...string) {
	o.t.Helper()
	var report struct {
		Settings  []struct{ Problem string }
		Unchecked []struct{ Site string }
	}
	if err := json.Unmarshal([]byte(o.run(0, "", "--yes -o json "+flags)), &report); err != nil {
		o.t.Fatal(err)
	}
	var found []string
	for _, s := range report.Settings {
		found = append(found, s.Problem)
	}
	if diff := cmp.Diff(problems, found); diff != "" || fmt.Sprint(report.Unchecked) != "[{b}]" {
		o.t.Errorf("found %+v, expected that only b is not checked, and these problems (-want +got):\n%s", report, diff)
	}
}

// setUp covers the behavior that both engines share. accounts has the purposes in the file of each node.
func (o operator) setUp(accounts map[string]string, problems ...string) {
	o.t.Helper()
	o.run(0, "", "--dry-run", append([]string{"pharos_admin", "'********'", "RETURN"}, problems...)...)
	o.run(1, "no\n", "", "nothing was changed")
	if files := o.files(); len(files) > 0 {
		o.t.Fatalf("found %d files without a confirmation", len(files))
	}
	o.run(0, "yes\n", "", "CREATE", "NEXT STEPS", "-g pharos shopdb.credentials "+o.dir+"/ ")
	first := o.files()
	for node, want := range accounts {
		var found []string
		for line := range strings.Lines(first[node+"/shopdb.credentials"]) {
			if line[0] != '#' {
				found = append(found, strings.Fields(line)[0])
			}
		}
		if strings.Join(found, " ") != want {
			o.t.Errorf("%s has the accounts %q, expected %q", node, found, want)
		}
	}

	// The files of the nodes are enough for a repetition.
	if err := os.Remove(filepath.Join(o.dir, "credentials/shopdb.credentials")); err != nil {
		o.t.Fatal(err)
	}
	o.usable("", problems...)
	for node := range accounts {
		if file := node + "/shopdb.credentials"; o.files()[file] != first[file] {
			o.t.Errorf("a repetition has changed %s", file)
		}
	}
	o.run(1, "", "--yes --to other", "the account pharos exists, but no file has its password", "--new-password monitor")
	testkit.WriteFiles(o.t, o.dir, map[string]string{"wrong/shopdb.credentials": "monitor pharos wrong"})
	o.run(1, "", "--yes --to wrong", "the account pharos exists")
	testkit.WriteFiles(o.t, o.dir, map[string]string{"credentials/prober/shopdb.credentials": "admin ann x"})
	o.run(1, "", "--yes", "add --replace")
	o.run(1, "", "--yes --new-password backup", "add --replace")
	o.usable("--replace", problems...)
	const own = "options timeout=9s\n"
	testkit.WriteFiles(o.t, o.dir, map[string]string{"credentials/copier/shopdb.credentials": first["copier/shopdb.credentials"] + own})
	o.usable("--new-password backup", problems...)
	if !strings.HasSuffix(o.files()["copier/shopdb.credentials"], own) {
		o.t.Error("a new password has removed the options of a node")
	}
	if now := o.files(); now["copier/shopdb.credentials"] == first["copier/shopdb.credentials"]+own || now["planner/shopdb.credentials"] != first["planner/shopdb.credentials"] {
		o.t.Error("expected a new password for backup, and for no other account")
	}
}

func TestSetupOfPostgreSQL(t *testing.T) {
	tier.System(t)
	t.Parallel()
	p, port := newPostgreSQL(t), testkit.FreePort(t)
	p.create(postgresBin(t)+"initdb", "--auth=trust", "--no-sync", "--pgdata=")
	// From version 18 on, initdb enables checksums, which replace wal_log_hints. pg_checksums fails if they are off.
	p.run("sh", "-c", postgresBin(t)+"pg_checksums --disable --no-sync data || true")
	p.run("sh", "-c", `printf 'local all all peer\nhost all,replication all 127.0.0.1/32 scram-sha-256\nhost all all ::/0 scram-sha-256\n' >data/pg_hba.conf`)
	p.client = append([]string{"env", fmt.Sprint("PGPORT=", port)}, p.client...)
	start := func(replica string) {
		p.launch(func() error {
			out, err := p.try("SELECT pg_is_in_recovery()")
			if err == nil && out != replica {
				err = fmt.Errorf("found %s", out)
			}
			return err
		}, postgresBin(t)+"postgres", "-D", "data", "-k", p.dir, "-p", fmt.Sprint(port), "-c", "listen_addresses=127.0.0.1",
			"-c", "shared_buffers=16MB", "-c", "fsync=off", "-c", "wal_keep_size=64MB", "-c", "log_statement=ddl")
	}
	start("f")
	p.sql(`CREATE ROLE "Shop Owner"`)
	p.sql(`CREATE DATABASE shop OWNER "Shop Owner"`)
	p.sql(`CREATE DATABASE stock`)

	o := newOperator(t, "postgresql", port, "PGHOST="+p.dir)
	p.sql(`CREATE ROLE staff IN ROLE postgres ROLE "Shop Owner"`)
	o.run(1, "", "--yes", "can become a superuser through the role postgres")
	p.sql(`DROP ROLE staff`)
	o.run(0, "", "--dry-run", `all that this owner has */ GRANT "Shop Owner" TO pharos_admin;`, "can drop it */ ALTER DATABASE stock OWNER TO pharos_admin;", "set it to on and restart the server",
		"reload the server host all pharos,pharos_admin 10.1.0.6/32 scram-sha-256 host all,replication pharos_backup 2001:db8::7/128 scram-sha-256 Dry run")
	o.setUp(map[string]string{"prober": "monitor", "planner": "monitor admin", "copier": "monitor admin backup", "spare": "", "names": ""},
		"wal_log_hints is off, so that pg_rewind can't turn a former primary into a replica",
		"max_slot_wal_keep_size is unlimited, so that a backup can fill the disk while no node runs")
	log, _ := os.ReadFile(filepath.Join(p.dir, "log"))
	o.hidesPasswords("the log of the server", string(log))

	before := o.files()
	p.sql("DROP FUNCTION pharos.promoted_at; CREATE FUNCTION pharos.promoted_at() RETURNS int RETURN 1") // fails the statements
	o.run(1, "", "--yes --new-password monitor", "The files are unchanged")
	for name, text := range before {
		if o.files()[name] != text {
			t.Errorf("a failed setup has changed %s", name)
		}
	}
	p.sql("ALTER ROLE pharos PASSWORD NULL")
	o.run(1, "", "--yes", "the account pharos exists")

	replica := exec.Command("psql", "-XwAtc", "IDENTIFY_SYSTEM", fmt.Sprintf("host=127.0.0.1 port=%d user=replicator replication=true", port))
	replica.Env = []string{"PGPASSFILE=" + filepath.Join(o.dir, "credentials/shopdb.pgpass")}
	if out, err := replica.CombinedOutput(); err != nil {
		t.Errorf("a replica can't log in: %v: %s", err, out)
	}

	p.run(postgresBin(t)+"pg_ctl", "-D", "data", "-m", "fast", "-W", "stop")
	_ = p.cmd.Wait()
	p.cmd = nil
	p.run("touch", "data/standby.signal")
	start("t")
	o.run(1, "", "--yes", "the server is a replica")
}

func TestSetupOfMariaDB(t *testing.T) {
	tier.System(t)
	t.Parallel()
	m, port := &mariadb{server: newServer(t, "mysql")}, testkit.FreePort(t)
	m.client = []string{"mariadb", "--no-defaults", "-S", m.dir + "/sock", "-u", "root", "-NBe"}
	m.create("mariadb-install-db", "--no-defaults", "--auth-root-authentication-method=normal", "--skip-test-db", "--tmpdir="+m.dir, "--datadir=")
	m.launch(func() error {
		_, err := m.try("SELECT 1")
		return err
	}, "/usr/sbin/mariadbd", "--no-defaults", "--datadir="+m.dir+"/data", "--socket="+m.dir+"/sock", "--pid-file="+m.dir+"/pid", "--tmpdir="+m.dir,
		"--bind-address=127.0.0.1", fmt.Sprint("--port=", port), "--skip-name-resolve", "--log-bin=bin", "--log-slave-updates",
		"--innodb-buffer-pool-size=16M", "--innodb-log-file-size=8M")

	o := newOperator(t, "mariadb", port, "MYSQL_UNIX_PORT="+m.dir+"/sock")
	problems := []string{"a restart would end the fence", "found binlog_format = MIXED, expected ROW"}
	o.setUp(map[string]string{"prober": "monitor", "planner": "monitor admin replication", "copier": "monitor admin backup replication", "spare": "", "names": ""}, problems...)
	o.hidesPasswords("the binary log", m.sql("SHOW BINLOG EVENTS"))

	m.sql("INSTALL SONAME 'auth_ed25519'; ALTER USER pharos IDENTIFIED VIA ed25519 USING PASSWORD('other')")
	o.run(1, "", "--yes", "the account pharos exists")
	known, _ := db.ReadCredentials(filepath.Join(o.dir, "credentials/shopdb.credentials"))
	m.sql("ALTER USER pharos IDENTIFIED VIA ed25519 USING PASSWORD('" + known.Accounts[db.Monitor].Password + "')")
	o.usable("", problems...)

	m.sql("INSTALL SONAME 'simple_password_check'") // the server then rejects hashes
	o.env = []string{}
	testkit.WriteFiles(t, o.dir, map[string]string{"root.dsn": m.dsn("root")})
	o.usable("--dsn-file root.dsn --new-password admin", problems...)

	m.sql(o.files()["shopdb-replica.sql"] + "CHANGE MASTER TO MASTER_HOST = '127.0.0.2'")
	o.run(1, "", "--dsn-file root.dsn --yes", "the server is a replica")
}
