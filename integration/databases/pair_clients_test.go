package databases

import (
	"context"
	"database/sql"
	"fmt"
	"maps"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/go-sql-driver/mysql"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/stdlib"

	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
)

const (
	primaryName = "www.shop.example"
	// clientTimeout is far below the time for which a connection without timeouts hangs.
	clientTimeout = 20 * time.Second
)

// testClients loses the site of the primary under clients with the settings of docs/connecting.md, and under a
// pool without timeouts behind the example of HAProxy. All must write again.
func (p *pair) testClients() {
	clients := map[string]*load{
		"Go":      p.startPool(p.openPool(primaryName, true), "go"),
		"HAProxy": p.startPool(p.openPool(p.startHAProxy(), false), "haproxy"),
		"JDBC":    p.startJDBC(),
	}
	if p.servers.name == "postgresql" {
		clients["libpq"] = p.startPsql("host=" + primaryName + " " + p.documented("libpq"))
		clients["PgBouncer"] = p.startPsql(p.startPgBouncer())
	}
	clients["a new connection"] = &p.customers["city-b"].load
	for _, l := range clients {
		l.more(p.t)
		p.loads = append(p.loads, l)
	}
	failed := time.Now()
	repair := p.killSite("city-a")
	p.awaitWrites("city-b", "city-b")
	gaps := map[string]time.Duration{}
	for _, name := range slices.Sorted(maps.Keys(clients)) {
		first := func() time.Time { return clients[name].firstAfter(failed.Add(time.Second)) } // some commits were under way
		testkit.Within(p.t, clientTimeout, testkit.True(name+" writes again", func() bool { return !first().IsZero() }))
		gaps[name] = first().Sub(failed).Round(100 * time.Millisecond)
	}
	p.t.Logf("first write after the loss of the site: %v", gaps)
	if tier.Measuring() && gaps["HAProxy"] > gaps["a new connection"]+time.Second {
		p.t.Error("the pool behind HAProxy needed more than 1 s longer than a new connection")
	}
	repair()
	p.awaitSync()
}

// documented returns the settings of a client in docs/connecting.md.
func (p *pair) documented(client string) string {
	p.t.Helper()
	found := regexp.MustCompile(`(?m)^\| ` + client + " \\| `([^`]+)`").FindStringSubmatch(p.read("docs/connecting.md"))
	if found == nil {
		p.t.Fatalf("docs/connecting.md has no settings for %s", client)
	}
	return found[1]
}

// read returns a file of the repository.
func (p *pair) read(file string) string {
	p.t.Helper()
	text, err := os.ReadFile(filepath.Join("../..", file))
	if err != nil {
		p.t.Fatal(err)
	}
	return string(text)
}

// startProgram starts a program on the host edge, with the node at city-b as its name server. Its lines that
// start with "row-" are the rows of the result.
func (p *pair) startProgram(args ...string) *load {
	p.servers.write("resolv.conf", "nameserver 10.2.0.2\n")
	const script = `mount --bind resolv.conf /etc/resolv.conf && exec setpriv --reuid nobody --regid nogroup --clear-groups --pdeathsig KILL "$@"`
	cmd := exec.Command("unshare", append([]string{"--mount", "sh", "-c", script, "sh"}, args...)...)
	cmd.Dir = p.servers.dir
	if os.Chmod(cmd.Dir, 0o755) != nil {
		p.t.Fatalf("can't open %s for other users", cmd.Dir)
	}
	log, seen := testkit.NewLog(p.t, args[0]), map[string]bool{}
	process := testkit.Start(p.t, p.network.hosts["edge"], cmd, log)
	l := p.repeat(func(_ context.Context, l *load) {
		for _, line := range regexp.MustCompile(`(?m)^(row-\S+)\n`).FindAllStringSubmatch(log.Text(), -1) {
			if !seen[line[1]] {
				seen[line[1]] = true
				l.acknowledged(line[1])
			}
		}
	})
	stop := l.stop
	l.stop = func() { stop(); _ = process.Kill() }
	return l
}

// repeat returns a load that calls a function 20 times a second.
func (p *pair) repeat(f func(context.Context, *load)) *load {
	ctx, cancel := context.WithCancel(p.t.Context())
	var group sync.WaitGroup
	l := &load{stop: func() { cancel(); group.Wait() }}
	group.Go(func() {
		for ; ctx.Err() == nil; time.Sleep(50 * time.Millisecond) {
			f(ctx, l)
		}
	})
	p.t.Cleanup(l.stop)
	return l
}

func (p *pair) startPsql(conninfo string) *load {
	const loop = `while sleep 0.1; do echo "INSERT INTO orders VALUES ('row-' || gen_random_uuid()) RETURNING * \watch 0.1" | psql -qAtX "$0"; done`
	return p.startProgram("bash", "-c", loop, conninfo+" user=shop dbname=shop")
}

// startPgBouncer returns the settings with which clients connect to it.
func (p *pair) startPgBouncer() string {
	p.servers.write("bouncer.users", `"shop" ""`)
	p.servers.write("bouncer.ini", "[databases]\n* = host="+primaryName+"\n[pgbouncer]\nlisten_addr = 127.0.0.1\nunix_socket_dir =\n"+
		"auth_type = trust\nauth_file = bouncer.users\n"+strings.ReplaceAll(p.documented("PgBouncer"), " ", "\n"))
	p.startProgram("/usr/sbin/pgbouncer", "bouncer.ini")
	return "host=127.0.0.1 port=6432"
}

func (p *pair) startJDBC() *load {
	url := "jdbc:postgresql://" + primaryName + "/shop?user=shop&" + p.documented("JDBC, PostgreSQL")
	if p.servers.name == "mariadb" {
		url = "jdbc:mariadb://" + primaryName + "/shop?user=app&password=secret&" + p.documented("JDBC, MariaDB")
	}
	p.servers.write("Client.java", p.read("integration/databases/testdata/Client.java"))
	const drivers = "/usr/share/java/postgresql.jar:/usr/share/java/mariadb-java-client.jar"
	return p.startProgram("java", p.documented("Java"), "-cp", drivers, "Client.java", url, p.table())
}

func (p *pair) table() string {
	return map[string]string{"postgresql": "orders", "mariadb": "acknowledged"}[p.servers.name]
}

// startHAProxy starts the example with the addresses of this network, and returns its address.
func (p *pair) startHAProxy() string {
	port := map[string]string{"postgresql": ":5432", "mariadb": ":3306"}[p.servers.name]
	p.servers.write("haproxy.cfg", strings.NewReplacer(
		"10.1.0.20", "10.2.0.1", "10.2.0.20", "10.2.0.2", "10.9.0.20", "10.2.0.3", "10.2.0.5", "10.2.0.2",
		"shopdb.db.example", primaryName, ":5432", port, ":5000", port).Replace(p.read("deploy/haproxy/database.cfg")))
	p.startProgram("/usr/sbin/haproxy", "-db", "-n", "100", "-f", "haproxy.cfg")
	return "127.0.0.1"
}

// pool is a pool of Go on the host edge.
type pool struct {
	*sql.DB
	deadline time.Duration // of each statement
}

// openPool returns a pool with the documented timeouts, or without any.
func (p *pair) openPool(host string, timeouts bool) pool {
	p.t.Helper()
	r := &resolver{host: p.network.hosts["edge"], nodes: []string{addresses["city-b"]}}
	dial := func(ctx context.Context, network, address string) (net.Conn, error) {
		return r.host.Dial(ctx, network, strings.Replace(address, primaryName, r.lookUp(), 1))
	}
	settings := func(client string) string { return map[bool]string{true: p.documented(client)}[timeouts] }
	if p.servers.name == "postgresql" {
		cfg, err := pgx.ParseConfig("host=" + host + " user=shop dbname=shop sslmode=disable " + settings("Go, pgx"))
		if err != nil {
			p.t.Fatal(err)
		}
		cfg.DialFunc, cfg.LookupFunc = dial, func(_ context.Context, name string) ([]string, error) { return []string{name}, nil }
		return pool{stdlib.OpenDB(*cfg), map[bool]time.Duration{true: 5 * time.Second, false: time.Hour}[timeouts]}
	}
	cfg, err := mysql.ParseDSN("app:secret@tcp(" + host + ":3306)/shop?" + settings("Go, mysql"))
	if err != nil {
		p.t.Fatal(err)
	}
	cfg.DialFunc, cfg.Logger = dial, &mysql.NopLogger{}
	connector, err := mysql.NewConnector(cfg)
	if err != nil {
		p.t.Fatal(err)
	}
	return pool{sql.OpenDB(connector), time.Hour}
}

func (p *pair) startPool(db pool, prefix string) *load {
	p.t.Cleanup(func() { _ = db.Close() })
	rows := 0
	return p.repeat(func(ctx context.Context, l *load) {
		ctx, cancel := context.WithTimeout(ctx, db.deadline)
		defer cancel()
		rows++
		row := fmt.Sprintf("%s-%d", prefix, rows)
		if _, err := db.ExecContext(ctx, "INSERT INTO "+p.table()+" VALUES ('"+row+"')"); err == nil {
			l.acknowledged(row)
		}
	})
}
