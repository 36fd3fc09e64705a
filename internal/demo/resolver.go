package demo

import (
	"context"
	"fmt"
	"net/netip"
	"sync"
	"time"

	"github.com/miekg/dns"
)

// resolver resolves one name at the nodes, and keeps the answer for its TTL, as that of a client does.
type resolver struct {
	name    string
	servers func() []netip.AddrPort // in the order in which they are asked

	mu      sync.Mutex
	answer  netip.Addr
	expires time.Time
}

func (r *resolver) resolve(ctx context.Context) (netip.Addr, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if time.Now().Before(r.expires) {
		return r.answer, nil
	}
	client := dns.Client{Timeout: time.Second / 2}
	for _, server := range r.servers() {
		reply, _, err := client.ExchangeContext(ctx, new(dns.Msg).SetQuestion(r.name, dns.TypeA), server.String())
		if err != nil || len(reply.Answer) == 0 {
			continue
		}
		if a, ok := reply.Answer[0].(*dns.A); ok {
			r.answer, _ = netip.AddrFromSlice(a.A.To4())
			r.expires = time.Now().Add(time.Duration(a.Hdr.Ttl) * time.Second)
			return r.answer, nil
		}
	}
	return netip.Addr{}, fmt.Errorf("no node answers %s", r.name)
}
