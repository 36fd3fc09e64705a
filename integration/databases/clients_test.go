package databases

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"maps"
	"math/rand/v2"
	"net"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/go-sql-driver/mysql"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/miekg/dns"

	"github.com/scloudstack/pharos/integration/lab/host"
)

// client is an application that writes to one server.
type client struct {
	insert func(ctx context.Context, row string) error
	close  func()
}

// postgresClient returns a client of the server at an address, which may have a port. So does mariaClient.
func postgresClient(from *host.Host, address string) client {
	address, port, _ := strings.Cut(address, ":")
	cfg, err := pgconn.ParseConfig("host=" + address + " user=shop dbname=shop sslmode=disable port=" + cmp.Or(port, "5432"))
	if err != nil {
		panic(err)
	}
	cfg.DialFunc = from.Dial
	var conn *pgconn.PgConn
	closeConn := func() {
		if conn != nil {
			_ = conn.Close(context.Background())
		}
	}
	return client{func(ctx context.Context, row string) (err error) {
		if conn == nil || conn.IsClosed() {
			if conn, err = pgconn.ConnectConfig(ctx, cfg); err != nil {
				return err
			}
		}
		_, err = conn.Exec(ctx, "INSERT INTO orders VALUES ('"+row+"')").ReadAll()
		return err
	}, closeConn}
}

func mariaClient(from *host.Host, address string) client {
	cfg := mysql.NewConfig()
	cfg.User, cfg.Passwd, cfg.Net, cfg.Addr, cfg.DBName = "app", "secret", "tcp", address, "shop"
	cfg.Timeout, cfg.Logger = time.Second, &mysql.NopLogger{}
	cfg.DialFunc = func(ctx context.Context, _, address string) (net.Conn, error) { return from.Dial(ctx, "tcp", address) }
	connector, err := mysql.NewConnector(cfg)
	if err != nil {
		panic(err)
	}
	db := sql.OpenDB(connector)
	db.SetMaxOpenConns(1)
	return client{func(ctx context.Context, row string) error {
		_, err := db.ExecContext(ctx, "INSERT INTO acknowledged VALUES ('"+row+"')")
		return err
	}, func() { _ = db.Close() }}
}

// at returns clients on the host of a site, which write to the server there.
func (s *servers) at(site string) func(errors int) client {
	return func(int) client { return s.application(s.network.hosts[site], "127.0.0.1") }
}

// inTurn returns clients that change to the next site after an error.
func (s *servers) inTurn(errors int) client {
	return s.application(s.network.hosts["edge"], "10.2.0."+addresses[sites[errors%len(sites)]])
}

// followDNS returns clients that write to the address of the service in DNS.
func (s *servers) followDNS() func(errors int) client {
	r := &resolver{host: s.network.hosts["edge"]}
	return func(int) client { return s.application(r.host, r.lookUp()) }
}

// resolver caches the address of the service for its TTL. It asks another node if one does not answer, and keeps the
// address if none does.
type resolver struct {
	host  *host.Host
	nodes []string // last bytes of their addresses, in the order of the attempts; nil: all, in a random order
	// recheck is the time without a new attempt after all nodes have failed (RFC 8767, section 5).
	recheck time.Duration

	mu      sync.Mutex
	address string
	expires time.Time
}

func (r *resolver) lookUp() string {
	r.mu.Lock()
	defer r.mu.Unlock()
	nodes := r.nodes
	if nodes == nil {
		nodes = slices.Collect(maps.Values(addresses))
		rand.Shuffle(len(nodes), func(i, j int) { nodes[i], nodes[j] = nodes[j], nodes[i] })
	}
	for _, node := range nodes {
		if time.Now().Before(r.expires) {
			break
		}
		if a, err := r.ask(node); err == nil {
			r.address, r.expires = a.A.String(), time.Now().Add(time.Duration(a.Hdr.Ttl)*time.Second)
		}
	}
	if r.address != "" && !time.Now().Before(r.expires) {
		r.expires = time.Now().Add(r.recheck)
	}
	return r.address
}

func (r *resolver) ask(node string) (*dns.A, error) {
	// The time of the node begins after Dial, which waits for a new thread of this process.
	conn, err := r.host.Dial(context.Background(), "udp", "10.2.0."+node+":53")
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	ctx, cancel := context.WithTimeout(context.Background(), 500*time.Millisecond)
	defer cancel()
	question := new(dns.Msg).SetQuestion("www.shop.example.", dns.TypeA)
	answer, _, err := new(dns.Client).ExchangeWithConnContext(ctx, question, &dns.Conn{Conn: conn})
	if err != nil || len(answer.Answer) != 1 {
		return nil, errors.Join(err, errors.New("expected one address"))
	}
	a, is := answer.Answer[0].(*dns.A)
	if !is {
		return nil, errors.New("expected an A record")
	}
	return a, nil
}
