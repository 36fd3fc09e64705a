// Package hosts finds the addresses of endpoints that have a host name, such as the load balancers of a
// public cloud. Its inputs are DNS responses, the results of health checks and the stored entries. Its
// outputs are the addresses to check, one result for each endpoint, and the entries to write.
//
// resolve.go asks the resolvers, and name.go ages the addresses of their responses. tracker.go combines
// the health checks, and publish.go elects the writer and chooses the addresses. Those three have no clock
// and no sockets. scope.go tells private addresses from public ones. Watcher connects all to a node;
// its Run owns all goroutines.
package hosts

import (
	"net/netip"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/probe"
)

// Config has the endpoints with a host.
type Config struct {
	Node      policy.NodeID
	Endpoints []Endpoint
	Resolver  Resolver
}

// Endpoint is an endpoint with a host.
type Endpoint struct {
	Service    policy.ServiceID
	Site       policy.SiteID
	Target     probe.Target // has the host
	Fall, Rise int
}

// Key returns the key of the entry with the addresses of the endpoint.
func (e Endpoint) Key() string { return policy.HostKey(e.Service, e.Target.Host) }

// Resolver resolves hosts.
type Resolver struct {
	Servers []netip.AddrPort // asked in this order; nil for those of /etc/resolv.conf
	// Steered has the canonical names of all services, sorted. A host that is an alias of one would
	// follow its own answers.
	Steered []string
	// Reserved has the VIPs and the configured addresses of the services with a host. No host can have them.
	Reserved map[netip.Addr]bool
}
