package transfer

import (
	"context"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/miekg/dns"

	"github.com/scloudstack/pharos/zones"
)

const (
	// notifyInterval is the least time between two NOTIFY messages for a zone to one address.
	notifyInterval = time.Second
	// notifyAttempts bounds the messages for one serial if none is answered (RFC 1996 §3.6).
	notifyAttempts = 10
	// maxExchanges bounds the sockets for one address, which may serve thousands of zones.
	maxExchanges = 32
)

// target is a zone at an address of a secondary.
type target struct {
	zone    string
	address netip.AddrPort
	notice  *notice
}

// notice is the state of NOTIFY for a target. Primary.mu guards it.
type notice struct {
	secondary *Secondary
	version   *version // to announce; nil if there is none
	attempts  int      // left for version
	running   bool     // a goroutine sends messages, or waits for the end of the interval
	answered  bool     // the last message has got an answer
	rejected  bool     // that was an error, or no attempt has got any
}

// setSecondaries keeps the state of the addresses that stay.
func (z *zone) setSecondaries(secondaries []*Secondary) {
	notices := map[netip.AddrPort]*notice{}
	for _, s := range secondaries {
		for _, address := range s.Addresses {
			n := z.notices[address]
			if n == nil {
				n = &notice{}
			} else if !sameKey(n.secondary.Key, s.Key) {
				n.version = nil // the secondary may have rejected the former key
			}
			n.secondary, notices[address] = s, n
		}
	}
	z.secondaries, z.notices = secondaries, notices
}

func sameKey(a, b *Key) bool { return a == b || a != nil && b != nil && *a == *b }

// Notify announces the offered serial of a zone to the secondaries that have not been notified of it.
// The DNS server must answer with that serial already, because they ask for it at once.
func (p *Primary) Notify(name string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	z := p.zones[name]
	if z == nil || !z.offered {
		return
	}
	for address, n := range z.notices {
		announced := n.version != nil && n.version.serial == z.version.serial
		n.version = z.version
		if announced || !n.secondary.accepts(n.secondary.Key) {
			continue
		}
		n.attempts = notifyAttempts
		p.start(target{name, address, n})
	}
}

// Observed reports the serial that a secondary answers with. One that is behind gets another NOTIFY:
// after an outage, it would otherwise keep old addresses until its refresh timer ends. So does one
// that has not accepted any: that must be known before a failover.
func (p *Primary) Observed(name string, secondary netip.AddrPort, serial uint32) {
	p.mu.Lock()
	defer p.mu.Unlock()
	z := p.zones[name]
	if z == nil || !z.offered {
		return
	}
	if serial == z.version.serial {
		z.forgetOutdatedFailure(secondary.Addr())
	}
	n := z.notices[secondary]
	if n == nil || n.running || n.version == nil {
		return
	}
	needed := zones.HigherSerial(n.version.serial, serial) || !n.answered || n.rejected
	if needed && n.secondary.accepts(n.secondary.Key) {
		n.attempts = 1
		p.start(target{name, secondary, n})
	}
}

// RejectsNotify reports whether a secondary has answered the last NOTIFY of a zone with an error, or not at all.
func (p *Primary) RejectsNotify(name string, secondary netip.AddrPort) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	z := p.zones[name]
	return z != nil && z.notices[secondary] != nil && z.notices[secondary].rejected
}

// start has Run send the messages for a target, unless it does so already. The caller holds mu.
func (p *Primary) start(t target) {
	if t.notice.running {
		return
	}
	t.notice.running, p.starting = true, append(p.starting, t)
	select {
	case p.wake <- struct{}{}:
	default:
	}
}

// Run sends NOTIFY messages until ctx ends. It always returns nil.
func (p *Primary) Run(ctx context.Context) error {
	var senders sync.WaitGroup
	defer senders.Wait()
	exchanges := map[netip.AddrPort]chan struct{}{} // semaphores
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-p.wake:
		}
		p.mu.Lock()
		starting := p.starting
		p.starting = nil
		p.mu.Unlock()
		for _, t := range starting {
			if exchanges[t.address] == nil {
				exchanges[t.address] = make(chan struct{}, maxExchanges)
			}
			semaphore := exchanges[t.address]
			senders.Go(func() { p.announce(ctx, t, semaphore) })
		}
	}
}

// announce sends one NOTIFY per interval until the newest one is answered, or has no attempts left.
func (p *Primary) announce(ctx context.Context, t target, semaphore chan struct{}) {
	for ctx.Err() == nil {
		semaphore <- struct{}{} // all holders return when ctx ends
		m, due := p.nextNotify(t)
		if !due {
			<-semaphore
			return
		}
		interval, cancel := context.WithTimeout(ctx, notifyInterval)
		answer := m.exchange(interval)
		<-semaphore
		if answer != nil {
			p.notified(t, m.version.serial, answer.Rcode)
		}
		<-interval.Done()
		cancel()
	}
}

// notifyMessage is a NOTIFY that is due.
type notifyMessage struct {
	to      netip.AddrPort
	listen  []netip.AddrPort
	key     *Key // nil: not signed
	version *version
}

// nextNotify uses up an attempt. If there is none, it returns false and the caller must end.
func (p *Primary) nextNotify(t target) (notifyMessage, bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	z, n := p.zones[t.zone], t.notice
	n.running = z != nil && z.notices[t.address] == n && n.version != nil && n.attempts > 0
	if n.running {
		n.answered = false
	} else if n.attempts == 0 && !n.answered {
		n.rejected = true
	}
	n.attempts--
	return notifyMessage{t.address, p.listen, n.secondary.Key, n.version}, n.running
}

// notified records the answer to a NOTIFY. A failed request is the more specific reason, so it stays.
func (p *Primary) notified(t target, serial uint32, rcode int) {
	p.mu.Lock()
	if n := t.notice; n.version != nil && n.version.serial == serial {
		n.attempts = 0
	}
	t.notice.answered, t.notice.rejected = true, rcode != dns.RcodeSuccess
	p.mu.Unlock()
	switch last, failed := p.LastFailure(t.zone, t.address.Addr()); {
	case rcode != dns.RcodeSuccess && !failed:
		p.record(t.zone, t.address.Addr(), NotifyRejected)
	case rcode == dns.RcodeSuccess && last.Reason == NotifyRejected:
		p.record(t.zone, t.address.Addr(), "")
	}
}

// exchange sends the message over UDP, and returns the answer, or nil if none arrives before ctx ends.
func (m notifyMessage) exchange(ctx context.Context) *dns.Msg {
	conn, err := dialFrom(m.listen, m.to)
	if err != nil {
		return nil
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	query := new(dns.Msg).SetNotify(m.version.content.zone.Name())
	query.Compress = true
	if soa, _, err := dns.UnpackRR(m.version.soa, 0); err == nil {
		query.Answer = []dns.RR{soa} // RFC 1996 §3.7: a secondary with this serial need not ask
	}
	client := dns.Client{UDPSize: dns.DefaultMsgSize}
	if m.key != nil {
		query.SetTsig(m.key.Name, m.key.Algorithm, fudge, time.Now().Unix())
		client.TsigSecret = map[string]string{m.key.Name: m.key.secret}
	}
	// A rejected signature gives both an answer and an error.
	answer, _, _ := client.ExchangeWithConnContext(ctx, query, &dns.Conn{Conn: conn})
	if answer == nil || !answer.Response || answer.Id != query.Id {
		return nil
	}
	return answer
}

// dialFrom returns a socket whose source is an address of the DNS server. It prefers the source
// of the route.
func dialFrom(listen []netip.AddrPort, to netip.AddrPort) (*net.UDPConn, error) {
	remote := net.UDPAddrFromAddrPort(to)
	routed, err := net.DialUDP("udp", nil, remote)
	if err != nil {
		return nil, err
	}
	source := routed.LocalAddr().(*net.UDPAddr).AddrPort().Addr().Unmap()
	usable := slices.DeleteFunc(slices.Clone(listen), func(l netip.AddrPort) bool {
		return l.Addr().Is4() != source.Is4() || l.Addr().IsLoopback() && !source.IsLoopback()
	})
	if slices.ContainsFunc(usable, func(l netip.AddrPort) bool { return l.Addr() == source || l.Addr().IsUnspecified() }) {
		return routed, nil
	}
	for _, l := range usable {
		if bound, err := net.DialUDP("udp", &net.UDPAddr{IP: l.Addr().AsSlice()}, remote); err == nil {
			_ = routed.Close()
			return bound, nil
		}
	}
	return routed, nil
}
