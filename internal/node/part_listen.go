package node

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/scloudstack/pharos/internal/config"
	"github.com/scloudstack/pharos/policy"
)

const (
	addressInterval = time.Second // between two checks of the listen addresses
	// addressGrace is the time until a missing address raises an alarm. Duplicate address
	// detection, which delays the use of a new IPv6 address (RFC 4862 §5.4), takes less.
	addressGrace = 5 * time.Second
)

// addressWatch raises an alarm for each listen address that this host does not have. The sockets
// are open all the same (IP_FREEBIND) and receive packets as soon as the address appears.
type addressWatch struct {
	mu      sync.Mutex
	missing map[netip.Addr]policy.AlarmStatus // guarded by mu
}

func (n *Node) listenPart(*builder) (part, error) {
	w := &addressWatch{}
	return part{name: "listen", alarms: w.alarms, run: func(ctx context.Context) error {
		return every(ctx, addressInterval, func() { w.update(missingAddresses(n.state().running.settings), n.log) })
	}}, nil
}

func (w *addressWatch) update(missing map[netip.Addr]policy.AlarmStatus, log *slog.Logger) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for address, alarm := range missing {
		if before, known := w.missing[address]; known {
			alarm.Since = before.Since
			missing[address] = alarm
		} else {
			log.Warn("listen address is missing", "error", alarm.Headline())
		}
	}
	for address := range w.missing {
		if _, still := missing[address]; !still {
			log.Info("listen address is no longer missing", "address", address)
		}
	}
	w.missing = missing
}

// alarms returns those of addresses that have been missing for addressGrace.
func (w *addressWatch) alarms() []policy.AlarmStatus {
	w.mu.Lock()
	defer w.mu.Unlock()
	var all []policy.AlarmStatus
	for _, a := range w.missing {
		if since(a.Since) >= addressGrace {
			all = append(all, a)
		}
	}
	return all
}

// addressWarnings returns a warning for each listen address in the settings that this host does not
// have.
func addressWarnings(set *config.Settings) policy.Problems {
	var all policy.Problems
	for _, a := range missingAddresses(set) {
		all = append(all, policy.Problem{File: set.Path, Text: a.Headline()})
	}
	slices.SortFunc(all, func(a, b policy.Problem) int { return strings.Compare(a.Text, b.Text) })
	return all
}

// missingAddresses returns an alarm for each listen address that this host does not have.
func missingAddresses(set *config.Settings) map[netip.Addr]policy.AlarmStatus {
	missing := map[netip.Addr]policy.AlarmStatus{}
	add := func(key, effect string, listen []netip.AddrPort) {
		for _, l := range listen {
			if !onHost(l.Addr()) {
				missing[l.Addr()] = policy.AlarmStatus{
					Code: policy.AlarmAddressMissing, Severity: policy.Warning, Cause: "listen/" + l.Addr().String(), Since: clock(),
					Title:  fmt.Sprintf("%s: this host does not have the address %s", key, l.Addr()),
					Effect: effect + " there",
					Detail: "it has " + hostAddresses(l.Addr().Is4()),
					Remedy: "add the address to an interface (no restart needed), or correct the configuration and run pharos reload",
				}
			}
		}
	}
	add("api.listen", "the API is not reachable", set.API.Listen)
	if set.Node.Roles.DNS && !set.Observe {
		add("dns.listen", "DNS queries are not answered", set.DNS.Listen)
	}
	return missing
}

// onHost reports whether the kernel delivers packets to an address on this host. Unlike the
// addresses of the interfaces, its routing table has all of 127.0.0.0/8 and of a route of type
// local, and no address that is still checked for duplicates.
func onHost(a netip.Addr) bool {
	if a.IsUnspecified() {
		return true
	}
	routes, err := netlink.RouteGet(a.AsSlice())
	if err != nil { // other errors than those of the routing table say nothing about the address
		noRoute := []error{
			unix.ENETUNREACH, unix.EHOSTUNREACH,
			unix.EACCES, unix.EINVAL, // routes of type prohibit and blackhole
			unix.EOPNOTSUPP, // the kernel has no IPv6
		}
		return !slices.ContainsFunc(noRoute, func(e error) bool { return errors.Is(err, e) })
	}
	return slices.ContainsFunc(routes, func(r netlink.Route) bool { return r.Type == unix.RTN_LOCAL })
}

// maxShownAddresses limits the addresses of the host in an alarm.
const maxShownAddresses = 5

// hostAddresses lists the addresses of this host's interfaces, so that an operator sees a typing
// error.
func hostAddresses(is4 bool) string {
	found, err := net.InterfaceAddrs()
	if err != nil {
		return "unknown addresses: " + err.Error()
	}
	var shown []string
	for _, f := range found {
		p, err := netip.ParsePrefix(f.String())
		if a := p.Addr(); err == nil && a.Is4() == is4 && a.IsGlobalUnicast() {
			shown = append(shown, a.String())
		}
	}
	if len(shown) == 0 {
		return "no address of that family"
	}
	if more := len(shown) - maxShownAddresses; more > 0 {
		shown = append(shown[:maxShownAddresses], fmt.Sprintf("%d more", more))
	}
	return strings.Join(shown, ", ")
}
