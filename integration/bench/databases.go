package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"time"

	"github.com/scloudstack/pharos/integration/testkit"
)

// databaseServers runs a primary and two replicas of each engine in the working folder, until SIGTERM.
// Each primary gets ten rows per second. The file "ready" appears after the start.
const databaseServers = `
trap 'trap "" TERM; kill 0; wait; exit' TERM EXIT
chmod 777 .
openssl req -x509 -newkey rsa:2048 -nodes -days 2 -subj /CN=database -addext subjectAltName=IP:127.0.0.1 -keyout key -out crt
install -o postgres -m 600 key pg.key
install -o mysql -m 600 key my.key
as() { setpriv --reuid "$1" --regid "$1" --clear-groups "${@:2}"; }
write() { while sleep 0.1; do echo "INSERT INTO t VALUES (1);"; done; }

bin=$(ls -d /usr/lib/postgresql/*/bin | tail -n 1)
pg="psql -h 127.0.0.1 -p 5001 -U postgres -q"
as postgres "$bin/initdb" -D pg1 -U postgres --auth=trust --no-sync
for i in 1 2 3; do
  [ $i = 1 ] || as postgres "$bin/pg_basebackup" -h 127.0.0.1 -p 5001 -U postgres -D pg$i -R -c fast
  as postgres "$bin/postgres" -D pg$i -p 500$i -k '' --ssl=on --ssl_cert_file="$PWD/crt" --ssl_key_file="$PWD/pg.key" &
  until pg_isready -h 127.0.0.1 -p 500$i; do sleep 0.1; done
done
$pg -c "CREATE TABLE t (n int); CREATE ROLE pharos LOGIN; GRANT pg_read_all_stats TO pharos"
write | $pg &

my() { mariadb --no-defaults -S "$PWD/my$1.sock" "${@:2}"; }
for i in 1 2 3; do
  as mysql mariadb-install-db --no-defaults --datadir="$PWD/my$i" --auth-root-authentication-method=normal --skip-test-db
  as mysql /usr/sbin/mariadbd --no-defaults --datadir="$PWD/my$i" --socket="$PWD/my$i.sock" --port=330$i --server-id=$i \
    --log-bin=bin --log-slave-updates --ssl-cert="$PWD/crt" --ssl-key="$PWD/my.key" &
  until my $i -e "SELECT 1"; do sleep 0.1; done
  [ $i = 1 ] || my $i -e "CHANGE MASTER TO master_host = '127.0.0.1', master_port = 3301, master_user = 'root', master_use_gtid = slave_pos; START SLAVE"
done
my 1 -e "CREATE DATABASE shop; CREATE TABLE shop.t (n INT); CREATE USER pharos IDENTIFIED BY 'secret'; GRANT SLAVE MONITOR, PROCESS ON *.* TO pharos"
write | my 1 shop &
touch ready
wait
`

// benchDatabases prints the processor time and the memory of a node without databases and with ten.
// It connects to the servers over TLS.
func benchDatabases(ctx context.Context, o options) {
	check(os.Setenv("PHAROS", o.pharos))
	inSession(func(s *session) {
		dir := testkit.ShortDir(s)
		cmd := exec.Command("bash", "-ec", databaseServers)
		cmd.Dir = dir
		servers := testkit.Start(s, s.Host, cmd, testkit.NewLog(s, "the database servers"))
		s.Cleanup(func() { _ = servers.Stop(time.Minute) })
		testkit.Eventually(s, testkit.WhileRunning(servers, func() error {
			_, err := os.Stat(filepath.Join(dir, "ready"))
			return err
		}))
		node := testkit.NewNode(s, s.Host, dir, "edge")
		for _, databases := range slices.Repeat([]int{0, 10}, o.rounds) {
			check(ctx.Err())
			testkit.WriteFiles(s, dir, databaseFiles(dir, databases))
			node.Start()
			time.Sleep(5 * time.Second) // until all connections are open
			pid := node.Process().PID
			before := cpuTime(pid)
			time.Sleep(time.Duration(o.seconds) * time.Second)
			share := 100 * (cpuTime(pid) - before).Seconds() / float64(o.seconds)
			var size, resident int
			must(fmt.Sscan(string(must(os.ReadFile(fmt.Sprintf("/proc/%d/statm", pid)))), &size, &resident))
			fmt.Printf("%d databases: %.2f %% of a core, %d MB\n", databases, share, resident*os.Getpagesize()>>20)
			if databases > 0 {
				fmt.Print(must(node.Run("databases", "db0")), must(node.Run("databases", "db1")))
			}
			node.Kill()
		}
	})
}

// databaseFiles returns the configuration of a node with a number of databases, and its DSN files.
func databaseFiles(dir string, databases int) map[string]string {
	config := `
sites: {city-a: {metro: city}, city-b: {metro: city}, remote: {metro: far, role: standby}}
nodes: {edge: {site: city-a}}
dns: {listen: ["127.0.0.1:53"]}
`
	for i := range databases {
		if i == 0 {
			config += "databases:\n"
		}
		config += fmt.Sprintf("  db%d: {engine: %s, rpo: 2s, members: [{site: city-a, dsn_file: %[2]s1}, {site: city-b, dsn_file: %[2]s2}, {site: remote, dsn_file: %[2]s3}]}\n",
			i, []string{"postgresql", "mariadb"}[i%2])
	}
	files := map[string]string{"pharos.yaml": config}
	for i := 1; i <= 3; i++ {
		files[fmt.Sprint("postgresql", i)] = fmt.Sprintf("host=127.0.0.1 port=500%d dbname=postgres user=pharos sslmode=verify-full sslrootcert=%s/crt", i, dir)
		files[fmt.Sprint("mariadb", i)] = fmt.Sprintf("pharos:secret@tcp(127.0.0.1:330%d)/?ssl_ca=%s/crt", i, dir)
	}
	return files
}
