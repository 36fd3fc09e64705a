package databases

import (
	"fmt"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/scloudstack/pharos/integration/lab/host"
	"github.com/scloudstack/pharos/integration/testkit"
)

// sites are the hosts of the servers. The first one starts as the primary, the second as its synchronous replica.
var sites = []string{"city-a", "city-b", "remote"}

// addresses are the last bytes of the addresses of all hosts in the networks 10.1.0.0/24, for replication, and
// 10.2.0.0/24, for everything else.
var addresses = map[string]string{"city-a": "1", "city-b": "2", "remote": "3", "edge": "4"}

// engine is a database product with a server on each host.
type engine interface {
	// create makes the data directories and starts all servers, with city-a as the primary.
	create()
	start(site string)
	statements() statements
}

// statements cause and repair failures of replication.
type statements struct {
	stopReplay, startReplay string
	breakReplication, fix   string
	revoke, grant           string
	requireTwo, requireOne  string // synchronous replicas
	promote                 string
	disconnect              string // ends the replication of a replica
	writeAlone              string // writes to the log of a primary, without waiting for a replica
	commonQuery             string // that monitoring tools use to measure the lag
	processes               string // lists the processes that answer Pharos, besides the server itself
}

// servers is the common part of both engines.
type servers struct {
	t         *testing.T
	network   *network
	dir       string
	owner     *syscall.Credential // nil: the user of this test
	wrapper   []string            // runs as root, and executes a server as its owner; nil for none
	processes map[string]*host.Process
	logs      map[string]testkit.Log
	// client returns a program that runs the statements from its standard input as the administrator.
	client func(site string) *exec.Cmd
	// application returns a client on a host, which writes to the server at an address.
	application func(from *host.Host, address string) client
}

// newServers returns servers that run as an unprivileged user, because PostgreSQL refuses to run as root.
func newServers(t *testing.T, n *network, name string) *servers {
	t.Helper()
	dir, err := os.MkdirTemp("", "pharos-"+name)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	s := &servers{t: t, network: n, dir: dir, processes: map[string]*host.Process{}, logs: map[string]testkit.Log{}}
	u, err := user.Lookup(name)
	if err != nil {
		t.Fatal(err)
	}
	uid, _ := strconv.Atoi(u.Uid)
	gid, _ := strconv.Atoi(u.Gid)
	s.owner = &syscall.Credential{Uid: uint32(uid), Gid: uint32(gid)}
	writeCertificate(t, dir)
	for _, path := range []string{dir, filepath.Join(dir, "server.crt"), filepath.Join(dir, "server.key")} {
		if err := os.Chown(path, uid, gid); err != nil {
			t.Fatal(err)
		}
	}
	return s
}

func (s *servers) command(name string, args ...string) *exec.Cmd {
	cmd := exec.Command(name, args...)
	cmd.Dir = s.dir
	// A MariaDB server deletes the temporary tables of others that share its directory for them.
	cmd.Env = append(os.Environ(), "LC_ALL=C", "HOME="+s.dir, "TMPDIR="+s.dir, "PGCONNECT_TIMEOUT=2")
	cmd.SysProcAttr = &syscall.SysProcAttr{Credential: s.owner}
	return cmd
}

// run runs a program to its end on a host.
func (s *servers) run(site, name string, args ...string) {
	s.t.Helper()
	cmd := s.command(name, args...)
	var out []byte
	err := s.network.hosts[site].Do(func() (err error) {
		out, err = cmd.CombinedOutput()
		return err
	})
	if err != nil {
		s.t.Fatalf("%s: %s: %v\n%s", site, cmd, err, out)
	}
}

func (s *servers) write(name, text string) {
	s.t.Helper()
	if err := os.WriteFile(filepath.Join(s.dir, name), []byte(text), 0o644); err != nil {
		s.t.Fatal(err)
	}
}

// launch starts a server and waits until it answers.
func (s *servers) launch(site, name string, args ...string) {
	s.t.Helper()
	testkit.AwaitOrphans(s.t, filepath.Join(s.dir, site))
	s.begin(site, name, args...)
	s.answers(site)
}

// answers waits until servers answer.
func (s *servers) answers(sites ...string) {
	s.t.Helper()
	for _, site := range sites {
		testkit.Eventually(s.t, func() error {
			_, err := s.try(site, "SELECT 1")
			return err
		})
	}
}

// begin starts a server.
func (s *servers) begin(site, name string, args ...string) {
	s.t.Helper()
	if s.logs[site] == "" {
		s.logs[site] = testkit.NewLog(s.t, "the database server at "+site)
	}
	line := slices.Concat(s.wrapper, []string{name}, args)
	cmd := s.command(line[0], line[1:]...)
	if s.wrapper != nil {
		cmd.SysProcAttr.Credential = nil
	}
	s.processes[site] = testkit.Start(s.t, s.network.hosts[site], cmd, s.logs[site])
}

// sql runs statements, and returns a line for each row of the results.
func (s *servers) sql(site, text string) string {
	s.t.Helper()
	out, err := s.try(site, text)
	if err != nil {
		s.t.Fatal(err)
	}
	return out
}

func (s *servers) try(site, text string) (string, error) {
	cmd := s.client(site)
	cmd.Stdin = strings.NewReader(text)
	var out []byte
	err := s.network.hosts[site].Do(func() (err error) {
		out, err = cmd.CombinedOutput()
		return err
	})
	if err != nil {
		return "", fmt.Errorf("%s: %s: %w\n%s", site, text, err, out)
	}
	return strings.TrimSpace(string(out)), nil
}

// postgres has PostgreSQL servers.
type postgres struct {
	*servers
	programs string // directory of the newest release
}

func newPostgres(t *testing.T, n *network) postgres {
	t.Helper()
	s := newServers(t, n, "postgres")
	s.client = func(string) *exec.Cmd {
		return s.command("psql", "-h", "127.0.0.1", "-U", "postgres", "-qAtX", "-v", "ON_ERROR_STOP=1")
	}
	s.application = postgresClient
	return postgres{s, testkit.PostgreSQL(t) + "/"}
}

const requireOne = `ALTER SYSTEM SET synchronous_standby_names = '"city-b"'; SELECT pg_reload_conf();`

func (p postgres) statements() statements {
	return statements{
		stopReplay: "SELECT pg_wal_replay_pause()", startReplay: "SELECT pg_wal_replay_resume()",
		breakReplication: "ALTER SYSTEM SET primary_conninfo = 'host=10.1.0.99 user=replicator'; SELECT pg_reload_conf();",
		fix:              "ALTER SYSTEM SET primary_conninfo = 'host=10.1.0.1 user=replicator'; SELECT pg_reload_conf();",
		revoke:           "REVOKE pg_read_all_stats FROM pharos", grant: "GRANT pg_read_all_stats TO pharos",
		requireTwo: `ALTER SYSTEM SET synchronous_standby_names = 'FIRST 2 ("city-b", missing)'; SELECT pg_reload_conf();`, requireOne: requireOne,
		promote:    "SELECT pg_promote(); INSERT INTO t DEFAULT VALUES;",
		disconnect: "ALTER SYSTEM SET primary_conninfo = ''; SELECT pg_reload_conf();",
		writeAlone: "SET synchronous_commit = local; INSERT INTO t DEFAULT VALUES",
		commonQuery: "SELECT CASE WHEN pg_last_wal_receive_lsn() = pg_last_wal_replay_lsn() THEN 0 " +
			"ELSE round(extract(epoch FROM now() - pg_last_xact_replay_timestamp()), 1) END",
		processes: "SELECT pid FROM pg_stat_activity WHERE usename = 'pharos'",
	}
}

func (p postgres) create() {
	p.t.Helper()
	p.run("city-a", p.programs+"initdb", "-D", "city-a", "-U", "postgres", "--auth=trust", "--no-sync")
	p.write("server.conf", strings.ReplaceAll(`
listen_addresses = '*'
unix_socket_directories = ''
shared_buffers = 16MB
fsync = off
wal_sender_timeout = 60s
wal_receiver_status_interval = 1s
wal_retrieve_retry_interval = 500ms
wal_log_hints = on
wal_keep_size = 256MB
ssl = on
ssl_cert_file = 'DIR/server.crt'
ssl_key_file = 'DIR/server.key'
`, "DIR", p.dir))
	include := "include '" + p.dir + "/server.conf'\ncluster_name = "
	for file, text := range map[string]string{
		"city-a/postgresql.conf": include + "'city-a'\n",
		"city-a/pg_hba.conf":     "host all all 0.0.0.0/0 trust\nhost replication all 0.0.0.0/0 trust\n",
	} {
		p.write(file, text)
	}
	p.start("city-a")
	administrator, err := os.ReadFile("../../deploy/databases/postgresql.sql")
	if err != nil {
		p.t.Fatal(err)
	}
	p.sql("city-a", "CREATE ROLE shop LOGIN; CREATE DATABASE shop OWNER shop;\n"+string(administrator))
	p.sql("city-a", "CREATE TABLE t (id serial); "+documentedGrants(p.t, "postgresql"))
	for _, site := range sites[1:] {
		p.run(site, p.programs+"pg_basebackup", "-h", "10.1.0.1", "-U", "replicator", "-D", site, "-X", "stream", "-R", "-c", "fast", "--no-sync")
		p.write(site+"/postgresql.conf", include+"'"+site+"'\n")
		p.start(site)
	}
	p.sql("city-a", requireOne)
}

func (p postgres) start(site string) {
	p.t.Helper()
	_ = os.Remove(filepath.Join(p.dir, site, "postmaster.pid")) // of a killed server
	p.launch(site, p.programs+"postgres", "-D", site)
}

// mariadb has MariaDB servers.
type mariadb struct{ *servers }

func newMariaDB(t *testing.T, n *network) mariadb {
	t.Helper()
	s := newServers(t, n, "mysql")
	s.client = func(site string) *exec.Cmd {
		return s.command("mariadb", "--no-defaults", "-S", s.dir+"/"+site+".sock", "-u", "root", "-N", "-B", "--unbuffered", "--connect-timeout=2")
	}
	s.application = mariaClient
	return mariadb{s}
}

func (m mariadb) statements() statements {
	return statements{
		stopReplay: "STOP SLAVE SQL_THREAD", startReplay: "START SLAVE SQL_THREAD",
		breakReplication: "SET sql_log_bin = 0; DROP TABLE shop.t;",
		fix:              "SET sql_log_bin = 0; CREATE TABLE shop.t (id INT AUTO_INCREMENT PRIMARY KEY); START SLAVE;",
		revoke:           "REVOKE PROCESS ON *.* FROM pharos; KILL USER pharos;", grant: "GRANT PROCESS ON *.* TO pharos",
		promote:     "STOP SLAVE; RESET SLAVE ALL; SET GLOBAL read_only = 0; INSERT INTO shop.t VALUES ();",
		disconnect:  "STOP SLAVE;",
		writeAlone:  "DO 0", // the writer goes on by itself, when replication falls back to asynchronous
		commonQuery: "SHOW SLAVE STATUS",
	}
}

func (m mariadb) create() { m.createWith("") }

// createWith is create with another line in the configuration.
func (m mariadb) createWith(setting string) {
	m.t.Helper()
	restoreFence, err := os.ReadFile("../../deploy/databases/mariadb-init.sql")
	if err != nil {
		m.t.Fatal(err)
	}
	m.write("init.sql", string(restoreFence))
	for i, site := range sites {
		m.write(site+".cnf", fmt.Sprintf(`[mysqld]
init-file = %[1]s/init.sql
datadir = %[1]s/%[2]s
tmpdir = %[1]s/%[2]s
socket = %[1]s/%[2]s.sock
pid-file = %[1]s/%[2]s.pid
server-id = %[3]d
log-bin = bin
log-slave-updates = ON
gtid-strict-mode = ON
binlog-format = ROW
innodb-buffer-pool-size = 16M
innodb-log-file-size = 8M
innodb-flush-log-at-trx-commit = 2
skip-name-resolve
rpl-semi-sync-master-enabled = %[4]d
rpl-semi-sync-slave-enabled = %[5]d
rpl-semi-sync-master-timeout = 1000
slave-net-timeout = 60
ssl-cert = %[1]s/server.crt
ssl-key = %[1]s/server.key
`, m.dir, site, i+1, btoi(i < 2), btoi(i == 1))+setting+"\n")
	}
	m.run("city-a", "mariadb-install-db", "--no-defaults", "--datadir="+m.dir+"/city-a", "--tmpdir="+m.dir+"/city-a", "--auth-root-authentication-method=normal", "--skip-test-db")
	for _, site := range sites[1:] {
		m.run(site, "cp", "-r", "city-a/.", site)
	}
	for _, site := range sites {
		m.begin(site, "/usr/sbin/mariadbd", "--defaults-file="+m.dir+"/"+site+".cnf")
	}
	m.answers(sites...)
	m.sql("city-a", "CREATE USER replicator IDENTIFIED BY 'secret'; GRANT REPLICATION SLAVE ON *.* TO replicator; "+
		"CREATE DATABASE shop; CREATE TABLE shop.t (id INT AUTO_INCREMENT PRIMARY KEY); "+documentedGrants(m.t, "mariadb"))
	for _, site := range sites[1:] {
		m.sql(site, "CHANGE MASTER TO master_host = '10.1.0.1', master_user = 'replicator', master_password = 'secret', "+
			"master_use_gtid = slave_pos, master_connect_retry = 1; START SLAVE;")
	}
}

func btoi(yes bool) int {
	if yes {
		return 1
	}
	return 0
}

func (m mariadb) start(site string) {
	m.t.Helper()
	m.launch(site, "/usr/sbin/mariadbd", "--defaults-file="+m.dir+"/"+site+".cnf")
}

// documentedGrants returns the statements that create the account monitor.
func documentedGrants(t *testing.T, engine string) string {
	t.Helper()
	text, err := os.ReadFile("../../deploy/databases/" + engine + "-monitor.sql")
	if err != nil {
		t.Fatal(err)
	}
	_, statements, _ := strings.Cut(string(text), "\n") // after a comment
	return statements
}
