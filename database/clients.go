package database

import (
	"cmp"
	"context"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/scloudstack/pharos/policy/words"
)

// Client is an account of an application at a host.
type Client struct {
	Account string `json:"account"`
	Address string `json:"address"`
}

func (c Client) String() string { return c.Account + " from " + c.Address }

// ClientsInterval is the time between two readings of State.Connected.
const ClientsInterval = 5 * time.Second

// connected returns the clients that have a session. They are housekeeping, so a failure leaves the list as it was.
func (s *Server) connected(ctx context.Context) []Client {
	if time.Since(s.surveyed) < ClientsInterval {
		return s.clients
	}
	s.surveyed = time.Now()
	found, err := s.engine.protocol.clients(ctx, s.session)
	if err != nil {
		return s.clients
	}
	found = slices.DeleteFunc(found, Client.onLoopback)
	slices.SortFunc(found, func(a, b Client) int { return cmp.Compare(a.String(), b.String()) })
	s.clients = slices.Compact(found)
	return s.clients
}

// onLoopback reports whether a client has chosen its member on purpose: no name of a service leads to that address.
func (c Client) onLoopback() bool {
	address, err := netip.ParseAddr(c.Address)
	return c.Address == "localhost" || err == nil && address.IsLoopback()
}

// pgClients leaves out the accounts of monitoring, which connect to each member on purpose.
const pgClients = `
SELECT DISTINCT usename, host(client_addr) AS address FROM ` + pgSessions + ` s JOIN pg_roles r ON r.oid = usesysid
WHERE backend_type = 'client backend' AND client_addr IS NOT NULL AND application_name <> 'pharos'
  AND (rolsuper OR NOT pg_has_role(usesysid, 'pg_read_all_stats', 'usage'))`

func clientsPostgreSQL(ctx context.Context, s session) ([]Client, error) {
	rows, err := s.query(ctx, pgClients)
	return words.Each(rows, func(r row) Client { return Client{words.OneLine(r["usename"]), r["address"]} }), err
}

// clientsMariaDB leaves out the sessions without a database, as those of monitoring and of replication.
func clientsMariaDB(ctx context.Context, s session) (found []Client, err error) {
	sessions, err := listSessions(ctx, s)
	for _, r := range sessions {
		host, _, hasPort := strings.CutLast(r["Host"], ":") // a local socket has no port
		if r["db"] != "" && r["db"] != "pharos" && hasPort {
			found = append(found, Client{words.OneLine(r["User"]), host})
		}
	}
	return found, err
}
