package probe

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"net/netip"
	"slices"
	"strings"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

// page is the result of a request, without the host that was requested.
type page struct {
	status   int // 0 if the server has refused the connection or the handshake
	location string
	body     string
}

// newPage removes a name and an address from an answer, because links repeat the requested host.
func newPage(a answer, name string, address netip.Addr) page {
	withoutHost := strings.NewReplacer(name, "", "["+address.String()+"]", "", address.String(), "")
	body := withoutHost.Replace(string(a.body))
	// Where a long body was cut depends on the length of the host in it.
	body = body[:min(len(body), maxBody/2)]
	return page{a.status, withoutHost.Replace(a.location), body}
}

// ServesAnotherPage reports whether the target of an HTTP check that names no host answers
// differently if the request has the name that clients use. The check then tests another virtual
// host than theirs. The result is false if it can't be told. plain is as in Config.
func (t Target) ServesAnotherPage(ctx context.Context, name string, plain func(string) policy.PlainName) bool {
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
	var ofCheck, ofClients []page
	// Backends behind a load balancer can differ too, so both hosts get several turns in both orders.
	for _, requested := range slices.Repeat([]string{"", host, host, ""}, 3) {
		a, known := t.fetch(ctx, requested, plain)
		if !known {
			return false
		}
		p := newPage(a, name, t.Address)
		if requested == "" {
			ofCheck = append(ofCheck, p)
		} else {
			ofClients = append(ofClients, p)
		}
		if overlap(ofCheck, ofClients) {
			return false
		}
	}
	if len(slices.Compact(slices.Clone(ofCheck))) == 1 {
		return true
	}
	// The page of the check changes by itself, as with a token in a form, so only the status tells.
	status := func(p page) int { return p.status }
	return !overlap(words.Each(ofCheck, status), words.Each(ofClients, status))
}

func overlap[T comparable](a, b []T) bool {
	return slices.ContainsFunc(a, func(v T) bool { return slices.Contains(b, v) })
}

// fetch returns the last answer that an HTTP check gets with a Host header; "" is that of the URL.
// The answer is empty if the server refuses.
func (t Target) fetch(ctx context.Context, host string, plain func(string) policy.PlainName) (_ answer, known bool) {
	request := *t.Check.HTTP
	request.Host = host
	request.Body = "^" // a check keeps the body only for a pattern
	t.Check.HTTP = &request
	c, err := newHTTPChecker(t, &tlsFiles{log: slog.New(slog.DiscardHandler)}, plain)
	if err != nil {
		return answer{}, false
	}
	defer c.close()
	h := c.first
	for redirects := 0; ; redirects++ {
		a, err := c.ask(ctx, h, false)
		if err != nil {
			return answer{}, judgeHTTP(err, c.name).outcome == policy.Refused
		}
		if a.location == "" || redirects == request.FollowRedirects {
			return a, true
		}
		h, err = c.follow(ctx, h, a)
		if err != nil {
			return a, errors.Is(err, errOtherService)
		}
	}
}
