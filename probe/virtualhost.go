package probe

import (
	"context"
	"log/slog"
	"net"
	"net/netip"
	"strings"

	"github.com/scloudstack/pharos/policy"
)

// page is the result of a request, without the host that was requested.
type page struct {
	status   int // 0 if the server has refused the connection or the handshake
	location string
	body     string
}

// ServesAnotherPage reports whether the target of an HTTP check that names no host answers
// differently if the request has the name that clients use. The check then tests another virtual
// host than theirs. The result is false if it can't be told, as for a page that always changes.
func (t Target) ServesAnotherPage(ctx context.Context, name string) bool {
	if t.Check.HTTP == nil || t.Check.HTTP.Host != "" {
		return false
	}
	u, err := t.Check.HTTP.target(t.Address)
	if err != nil {
		return false
	}
	if _, err := netip.ParseAddr(u.Hostname()); err != nil {
		return false // the URL has a name
	}
	host := name
	if u.Port() != "" {
		host = net.JoinHostPort(name, u.Port())
	}
	// Backends behind a load balancer can differ too, so each page must repeat several times.
	const rounds = 3
	pages := map[string]page{}
	for range rounds {
		for _, requested := range []string{"", host, host, ""} {
			p, known := t.fetch(ctx, requested, name)
			former, repeated := pages[requested]
			if !known || repeated && p != former {
				return false
			}
			pages[requested] = p
		}
		if pages[""] == pages[host] {
			return false
		}
	}
	return true
}

// fetch makes the request of an HTTP check once with a Host header; "" is that of the URL. It
// removes the name and the address from the page, because links repeat the requested host.
func (t Target) fetch(ctx context.Context, host, name string) (_ page, known bool) {
	request := *t.Check.HTTP
	request.Host = host
	request.Body = "^" // a check keeps the body only for a pattern
	t.Check.HTTP = &request
	c, err := newHTTPChecker(t, &tlsFiles{log: slog.New(slog.DiscardHandler)}, nil)
	if err != nil {
		return page{}, false
	}
	defer c.close()
	a, err := c.ask(ctx, c.first, false)
	if err != nil {
		return page{}, judgeHTTP(err, c.name).outcome == policy.Refused
	}
	address := t.Address.String()
	withoutHost := strings.NewReplacer(name, "", "["+address+"]", "", address, "")
	return page{a.status, withoutHost.Replace(a.location), withoutHost.Replace(string(a.body))}, true
}
