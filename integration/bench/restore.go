package main

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/scloudstack/pharos/integration/lab/host"
	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/plan"
)

const restoreConfig = `
sites: {city: {metro: city}, remote: {metro: far, role: standby}}
nodes:
  city: {site: city, address: 127.0.0.1, public_key: "KEY-city", roles: [dns, probe, plan, replicate]}
  remote: {site: remote, address: 127.0.0.2, public_key: "KEY-remote", roles: [dns, probe, plan, replicate]}
cluster: {keys_file: gossip.keys}
dns: {listen: ["{address}:5300"], zones: [{name: shop.example, file: shop.zone}]}
services:
  orders-db:
    names: [db.shop.example]
    follows: {database: orders, role: primary}
    endpoints: [{site: city, address: 127.0.0.1}, {site: remote, address: 127.0.0.2}]
databases:
  orders:
    engine: postgresql
    rpo: 5s
    members:
      - {site: city, dsn_file: 1-pharos, admin_dsn_file: 1-pharos_admin, backup_dsn_file: 1-replicator, replica: false}
      - {site: remote, dsn_file: 2-pharos, admin_dsn_file: 2-pharos_admin, backup_dsn_file: 2-replicator, replica: false}
encryption: {key_file: recovery.key}
stores:
  vault: {site: remote, s3: {endpoint: "https://VAULT:9000", bucket: pharos, credentials_file: s3.key, ca_file: DIR/crt}}
datasets:
  orders:
    from: {database: orders}
    to: vault
    incremental: daily
    restore:
      - {node: city, path: DIR/source, stop: [/bin/true], start: [/bin/true]}
      - {node: remote, path: DIR/target, stop: [/bin/true], start: [/bin/bash, -c, ". DIR/functions; start target 127.0.0.2"]}
plans:
  rebuild:
    from: [city]
    to: remote
    services: [orders-db]
    datasets: [orders]
    drill: {node: remote, dir: DIR/drills, queries: {orders: "SELECT true FROM orders LIMIT 1"}}
`

// backrestConfig compresses and encrypts as Pharos does, and lets pgBackRest use all cores for the files and the WAL.
const backrestConfig = `[global]
repo1-type=s3
repo1-path=/repo
repo1-s3-bucket=pgbackrest
repo1-s3-endpoint=VAULT:9000
repo1-s3-region=us-east-1
repo1-s3-uri-style=path
repo1-s3-key=ACCESS
repo1-s3-key-secret=SECRET
repo1-storage-ca-file=DIR/crt
repo1-cipher-type=aes-256-cbc
repo1-cipher-pass=bench
repo1-bundle=y
repo1-retention-full=1
compress-type=zst
process-max=CORES
archive-async=y
start-fast=y
spool-path=DIR/spool
lock-path=DIR/lock
log-level-file=off

[orders]
pg1-path=DIR/source
pg1-socket-path=DIR
`

// restoreFunctions are for the scripts that the user postgres runs.
const restoreFunctions = `
cd DIR
PATH=$(ls -d /usr/lib/postgresql/*/bin | tail -n 1):$PATH
export PGHOST=DIR PGBACKREST_CONFIG=DIR/pgbackrest.conf PGBACKREST_STANZA=orders
start() { pg_ctl start -s -D DIR/$1 -l DIR/$1.log -o "-h $2 -k DIR $3" "${@:4}"; }
sql() { psql -qAtX -v ON_ERROR_STOP=1 "$@"; }
# A row has about 256 bytes with its index, half of which can be compressed away.
insert() { sql shop -c "INSERT INTO orders (note) SELECT (SELECT string_agg(md5(n || ':' || i || random()), '') FROM generate_series(1, 6) i)
  FROM generate_series(1, $1) n"; }
`

// restoreSource makes a database of $1 bytes, and its backup with pgBackRest. The accounts of Pharos are in accounts.sql.
const restoreSource = `
initdb -D source --auth=trust --no-sync >/dev/null
echo "max_slot_wal_keep_size = 1GB" >>source/postgresql.conf
start source 127.0.0.1 -F
sql -c "CREATE ROLE shop LOGIN" -c "CREATE DATABASE shop OWNER shop" -f accounts.sql
sql shop -U shop -c "CREATE TABLE orders (id bigserial PRIMARY KEY, note text)"
insert $(($1 / 256))
sql shop -c "VACUUM (FREEZE, ANALYZE)"
pg_ctl stop -s -D source
start source 127.0.0.1 "-F -c archive_mode=on -c archive_command='test ! -e DIR/paused && pgbackrest archive-push %p'"
pgbackrest stanza-create
pgbackrest backup --type=full
`

// restoreLog writes $1 bytes of WAL with new and changed rows, waits until pgBackRest has it, and prints the number of rows.
const restoreLog = `
from=$(sql -c "SELECT pg_current_wal_lsn()")
while [ $(sql -c "SELECT pg_current_wal_lsn() - '$from'") -lt $1 ]; do
  insert 5000
  sql shop -c "UPDATE orders SET note = reverse(note) WHERE id IN (SELECT (random() * (SELECT max(id) FROM orders))::bigint FROM generate_series(1, 200))"
done
pgbackrest check
sql shop -c "SELECT count(*) FROM orders"
`

// lostDatabase is a database whose site is lost. One S3 server has its backups by Pharos and by pgBackRest.
type lostDatabase struct {
	*session
	ctx          context.Context
	dir          string
	city, remote *testkit.Node
	rows         string
	vault        *host.Host // of the S3 server
	vaultAddress string
}

// benchRestore measures the time until a restored database accepts a write. Each round makes its own backups, because a
// failover changes those of Pharos.
func benchRestore(ctx context.Context, o options) {
	check(os.Setenv("PHAROS", o.pharos))
	seconds := map[string][]float64{}
	for round := range o.rounds {
		inSession(func(s *session) {
			d := &lostDatabase{session: s, ctx: ctx, dir: testkit.ShortDir(s), vault: s.Host, vaultAddress: "127.0.0.1"}
			d.create(o.size, func() { d.rows = d.script(restoreLog, o.size/4) })
			note := func(name string, took time.Duration) {
				seconds[name] = append(seconds[name], took.Seconds())
				fmt.Printf("round %d: %-10s %.2f s\n", round+1, name, took.Seconds())
			}
			turns := []func(){
				func() { note("pgbackrest", d.untilWrite(d.restoreWithBackrest)) },
				func() {
					note("drill", d.run("drill", "rebuild").Drill.Recovery)
					var run plan.Run
					note("pharos", d.untilWrite(func() { run = d.failOver() }))
					note("run", recoveryTime(run))
				},
			}
			if round%2 == 1 {
				slices.Reverse(turns)
			}
			for _, turn := range turns {
				turn()
			}
		})
	}
	pharos, peer, drill, run := median(seconds["pharos"]), median(seconds["pgbackrest"]), median(seconds["drill"]), median(seconds["run"])
	fmt.Printf("to the first write: pharos %.2f s, pgbackrest %.2f s: %.2f of the time (goal: at most 1.2)\n", pharos, peer, pharos/peer)
	fmt.Printf("from check to verify: drill %.2f s, real run %.2f s: %+.0f %% (goal: within 25 %%)\n", drill, run, 100*(drill/run-1))
}

// recoveryTime returns the part of a real run that the recovery time of a drill stands for.
func recoveryTime(r plan.Run) time.Duration {
	verify := slices.IndexFunc(r.Steps, func(s plan.StepRecord) bool { return s.Step == plan.StepVerify })
	return r.Steps[verify].Ended.Sub(r.Steps[0].Started)
}

// create makes the database and its backups, calls write for its log, and then destroys its site. write must set rows.
func (d *lostDatabase) create(size int64, write func()) {
	d.configure()
	d.Cleanup(func() { d.destroy("source"); d.destroy("target") })
	s3 := exec.Command("integration/peers/versitygw", "--access", accessKey, "--secret", secretKey, "--port", ":9000",
		"--cert", d.dir+"/crt", "--key", d.dir+"/key", "--quiet", "posix", d.dir+"/s3")
	testkit.Start(d, d.vault, s3, testkit.NewLog(d, "versitygw"))
	d.script(restoreSource, size)
	d.city.Start()
	d.remote.Start()
	d.awaitStored()
	write()
	d.awaitStored()
	d.city.Kill()
	d.destroy("source")
	testkit.Eventually(d, func() error {
		out, err := d.remote.Run("failover", "rebuild", "--dry-run")
		if err == nil && !strings.Contains(out, "declares") {
			err = fmt.Errorf("expected that the quorum is lost, found\n%s", out)
		}
		return err
	})
}

func (d *lostDatabase) configure() {
	check(exec.CommandContext(d.ctx, "integration/peers/versitygw", "--version").Run()) // the host has no network to build it
	d.city, d.remote = testkit.NewNode(d, d.Host, d.dir+"/etc", "city"), testkit.NewNode(d, d.Host, d.dir+"/etc", "remote")
	files := map[string]string{
		"functions": restoreFunctions, "pgbackrest.conf": backrestConfig, "etc/pharos.yaml": restoreConfig, "etc/s3.key": "ACCESS SECRET",
		"accounts.sql":    string(must(os.ReadFile("deploy/databases/postgresql.sql"))) + string(must(os.ReadFile("deploy/databases/postgresql-monitor.sql"))),
		"etc/shop.zone":   "@ 300 IN SOA ns.example. hostmaster.example. 1 3600 600 604800 300\n@ 300 IN NS ns.example.\n",
		"etc/gossip.keys": "GOSSIP", "etc/recovery.key": "RECOVERY",
	}
	for _, name := range []string{"1-pharos", "1-pharos_admin", "1-replicator", "2-pharos", "2-pharos_admin", "2-replicator"} {
		files["etc/"+name] = fmt.Sprintf("host=127.0.0.%s sslmode=disable dbname=postgres user=%s", name[:1], name[2:])
	}
	check(os.Mkdir(d.dir+"/etc", 0o700))
	fill := strings.NewReplacer("DIR", d.dir, "VAULT", d.vaultAddress, "ACCESS", accessKey, "SECRET", secretKey, "CORES", fmt.Sprint(runtime.NumCPU()),
		"KEY-city", d.city.NewKey(), "KEY-remote", d.remote.NewKey(),
		"GOSSIP", testkit.NewGossipKey(), "RECOVERY", testkit.NewRecoveryKey())
	for name, text := range files {
		files[name] = fill.Replace(text)
	}
	testkit.WriteFiles(d, d.dir, files)
	// The user postgres may not be able to enter the repository.
	must(d.Run(d.ctx, "install", testkit.Program(d), d.dir+"/pharos"))
	must(d.Run(d.ctx, "chown", "-R", "postgres:", d.dir))
	d.script(`mkdir -p s3/{pharos,pgbackrest} drills
openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=$1 -addext subjectAltName=IP:$1,DNS:$1 -keyout key -out crt`, d.vaultAddress)
	for _, node := range []*testkit.Node{d.city, d.remote} {
		node.Wrapper = append(d.asPostgres(), "sh", "-c", `shift; exec "$0" "$@"`, d.dir+"/pharos")
	}
}

func (d *lostDatabase) asPostgres() []string {
	return []string{"setpriv", "--reuid=postgres", "--regid=postgres", "--init-groups", "--pdeathsig=KILL", "env", "-C", d.dir, "HOME=" + d.dir}
}

// script runs a script with restoreFunctions, and returns its output.
func (d *lostDatabase) script(text string, args ...any) string {
	argv := append(d.asPostgres(), "bash", "-ec", ". ./functions\n"+text, "script", fmt.Sprint(args...))
	return strings.TrimSpace(must(d.Run(d.ctx, argv[0], argv[1:]...)))
}

// destroy stops a server, and deletes its data. It also works after an interrupt.
func (d *lostDatabase) destroy(name string) {
	after := *d
	after.ctx = context.WithoutCancel(d.ctx)
	after.script("[ ! -e $1/postmaster.pid ] || pg_ctl stop -s -m immediate -D $1; rm -rf $1", name)
}

// awaitStored waits until Pharos has stored all commits.
func (d *lostDatabase) awaitStored() {
	now := time.Now()
	check(testkit.Poll{For: time.Hour, Every: time.Second}.Until(func() error {
		complete, err := completeTo(d.remote)
		if complete.After(now) {
			return nil
		}
		if err = fmt.Errorf("expected a copy that is complete to %s, found %v, %v", now.UTC(), complete, err); d.ctx.Err() != nil {
			return testkit.Final(err)
		}
		return err
	}))
}

// completeTo returns the time before which all commits are stored, as far as a node knows.
func completeTo(n *testkit.Node) (time.Time, error) {
	out, err := n.Run("replication", "status", "orders", "-o", "json")
	var list []struct {
		CompleteTo time.Time `json:"complete_to"`
	}
	if json.Unmarshal([]byte(out), &list) != nil || len(list) != 1 {
		return time.Time{}, fmt.Errorf("%v: %s", err, out)
	}
	return list[0].CompleteTo, nil
}

func (d *lostDatabase) restoreWithBackrest() {
	d.script("pgbackrest restore --pg1-path=$PWD/target --archive-mode=off; start target 127.0.0.2 '' --no-wait")
}

// failOver stops the node afterwards, whose next backup would slow down the other program.
func (d *lostDatabase) failOver() plan.Run {
	fmt.Print(must(d.remote.RunWith(strings.NewReader("yes\n"), "failover", "rebuild", "--reason", "benchmark")))
	run := d.run("plan", "status")
	d.remote.Kill()
	return run
}

// run executes a command that prints the record of a run.
func (d *lostDatabase) run(args ...string) (r plan.Run) {
	syscall.Sync() // the data of the former work
	check(json.Unmarshal([]byte(must(d.remote.Run(append(args, "-o", "json")...))), &r))
	return r
}

// untilWrite returns the time from the call of restore to the first commit of a client. It then checks and deletes the data.
func (d *lostDatabase) untilWrite(restore func()) time.Duration {
	cfg := must(pgconn.ParseConfig("host=127.0.0.2 user=shop dbname=shop sslmode=disable"))
	cfg.DialFunc = d.Dial
	syscall.Sync()
	began, written := time.Now(), make(chan error, 1)
	var took time.Duration
	go func() {
		err := testkit.Poll{For: time.Hour, Every: 50 * time.Millisecond}.Until(func() error { return d.write(cfg) })
		took = time.Since(began)
		written <- err
	}()
	restore()
	check(<-written)
	if rows := d.script(`sql shop -c "SELECT count(note) FROM orders"`); rows != d.rows {
		check(fmt.Errorf("found %s rows, expected %s", rows, d.rows))
	}
	d.destroy("target")
	return took
}

func (d *lostDatabase) write(cfg *pgconn.Config) error {
	conn, err := pgconn.ConnectConfig(d.ctx, cfg)
	if d.ctx.Err() != nil {
		return testkit.Final(d.ctx.Err())
	} else if err != nil {
		return err
	}
	defer func() { _ = conn.Close(d.ctx) }()
	_, err = conn.Exec(d.ctx, "INSERT INTO orders DEFAULT VALUES").ReadAll()
	return err
}
