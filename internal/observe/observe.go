// Package observe asks live DNS servers for the steered names and reports where
// the decision of this node differs, so that Pharos can be tried beside them.
package observe

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/miekg/dns"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

const (
	compareEvery   = 10 * time.Second
	compareTimeout = 2 * time.Second // for each query
	compareTries   = 2               // before a server counts as unreachable in this round
)

// Observer compares the answers of live servers with those of the newest revision.
type Observer struct {
	log      *slog.Logger
	servers  func() []netip.AddrPort
	revision func() *policy.Revision

	last    atomic.Pointer[api.ObserveStatus]
	differ  *prometheus.GaugeVec
	failed  *prometheus.GaugeVec
	checked prometheus.Counter
}

// New returns an Observer. servers returns the live servers, revision the newest revision or nil.
func New(servers func() []netip.AddrPort, revision func() *policy.Revision, log *slog.Logger, reg prometheus.Registerer) (*Observer, error) {
	o := &Observer{
		log: log, servers: servers, revision: revision,
		differ: prometheus.NewGaugeVec(prometheus.GaugeOpts{
			Name: "pharos_observe_differences",
			Help: "Answers for steered names, by name and type, that differ between a live server and this node.",
		}, []string{"server"}),
		failed: prometheus.NewGaugeVec(prometheus.GaugeOpts{
			Name: "pharos_observe_server_silent",
			Help: "1 if the last query to a live server failed.",
		}, []string{"server"}),
		checked: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "pharos_observe_comparisons_total",
			Help: "Answers of live servers that were compared.",
		}),
	}
	o.last.Store(&api.ObserveStatus{Servers: []api.ObservedServer{}, Differ: []api.Difference{}})
	for _, m := range []prometheus.Collector{o.differ, o.failed, o.checked} {
		if err := reg.Register(m); err != nil {
			return nil, err
		}
	}
	return o, nil
}

// Run compares all answers every 10 seconds until ctx ends.
func (o *Observer) Run(ctx context.Context) error {
	tick := time.Tick(compareEvery)
	for {
		o.Compare(ctx)
		select {
		case <-ctx.Done():
			return nil
		case <-tick:
		}
	}
}

// Status returns the result of the last comparison.
func (o *Observer) Status() *api.ObserveStatus { return o.last.Load() }

// Compare asks all servers for every steered name and updates Status.
func (o *Observer) Compare(ctx context.Context) {
	servers, rev := o.servers(), o.revision()
	if rev == nil {
		return
	}
	names := slices.Sorted(maps.Keys(rev.Answers))
	results := make([]serverResult, len(servers))
	var group sync.WaitGroup
	for i, at := range servers {
		group.Go(func() { results[i] = o.compareOne(ctx, at, rev, names) })
	}
	group.Wait()
	if ctx.Err() != nil {
		return
	}
	status := &api.ObserveStatus{Compared: time.Now(), Names: len(names), Servers: []api.ObservedServer{}, Differ: []api.Difference{}}
	o.differ.Reset()
	o.failed.Reset()
	for i, at := range servers {
		r := results[i]
		server := api.ObservedServer{Address: at.String()}
		silent := 0.0
		if r.err != nil {
			server.Error = r.err.Error()
			silent = 1
		} else {
			o.differ.WithLabelValues(at.String()).Set(float64(len(r.differ)))
		}
		o.failed.WithLabelValues(at.String()).Set(silent)
		status.Servers = append(status.Servers, server)
		status.Differ = append(status.Differ, r.differ...)
	}
	o.logChanges(o.last.Swap(status), status)
}

// logChanges logs new differences and those that are gone.
func (o *Observer) logChanges(before, after *api.ObserveStatus) {
	for _, d := range after.Differ {
		if !slices.Contains(before.Differ, d) {
			o.log.Info("live answer differs", "server", d.Server, "name", d.Name, "type", d.Type, "live", d.Live, "ours", d.Ours)
		}
	}
	for _, d := range before.Differ {
		same := func(e api.Difference) bool { return e.Server == d.Server && e.Name == d.Name && e.Type == d.Type }
		if !slices.ContainsFunc(after.Differ, same) {
			o.log.Info("live answer agrees again", "server", d.Server, "name", d.Name, "type", d.Type)
		}
	}
}

// serverResult is the result of comparing a server.
type serverResult struct {
	differ []api.Difference
	err    error // nil if the server answered all queries
}

func (o *Observer) compareOne(ctx context.Context, at netip.AddrPort, rev *policy.Revision, names []string) (c serverResult) {
	live := liveServer{at: at.String()}
	defer live.close()
	for _, name := range names {
		for _, qtype := range []uint16{dns.TypeA, dns.TypeAAAA} {
			reply, err := live.ask(ctx, name, qtype)
			if err != nil {
				c.err = err
				return c
			}
			o.checked.Inc()
			ours := expectedAnswer(rev, rev.Answers[name], qtype, live.local)
			if text := liveText(reply, qtype); !ours.agrees(reply, qtype) {
				c.differ = append(c.differ, api.Difference{
					Server: at.String(), Name: name, Type: dns.TypeToString[qtype], Live: text, Ours: ours.String(),
				})
			}
		}
	}
	return c
}

// liveServer sends queries to a server over one UDP socket.
type liveServer struct {
	at    string
	conn  *dns.Conn
	local netip.Addr // the address that the server sees
}

func (s *liveServer) close() {
	if s.conn != nil {
		s.conn.Close()
	}
}

func (s *liveServer) ask(ctx context.Context, name string, qtype uint16) (*dns.Msg, error) {
	q := new(dns.Msg).SetQuestion(name, qtype)
	q.RecursionDesired = false
	q.SetEdns0(1232, false)
	var err error
	for range compareTries {
		var reply *dns.Msg
		if reply, err = s.exchange(ctx, q); err == nil {
			return reply, nil
		}
		if ctx.Err() != nil {
			break
		}
	}
	return nil, fmt.Errorf("%s %s: %w", name, dns.TypeToString[qtype], err)
}

func (s *liveServer) exchange(ctx context.Context, q *dns.Msg) (*dns.Msg, error) {
	ctx, cancel := context.WithTimeout(ctx, compareTimeout)
	defer cancel()
	client := &dns.Client{Net: "udp", UDPSize: 1232, Timeout: compareTimeout}
	if s.conn == nil {
		conn, err := client.DialContext(ctx, s.at)
		if err != nil {
			return nil, err
		}
		s.conn = conn
		if local, err := netip.ParseAddrPort(conn.LocalAddr().String()); err == nil {
			s.local = local.Addr().Unmap()
		}
	}
	reply, _, err := client.ExchangeWithConnContext(ctx, q, s.conn)
	if err != nil {
		s.conn.Close() // a late answer must not be taken for that of the next query
		s.conn = nil
		return nil, err
	}
	if reply.Truncated {
		client.Net = "tcp"
		reply, _, err = client.ExchangeContext(ctx, q, s.at)
	}
	return reply, err
}

// expected is the answer of this node, which is any of the sets.
type expected struct {
	fail bool
	sets [][]netip.Addr // sorted; an empty set is NODATA
}

// expectedAnswer returns the answer of this node for a client with the given address.
func expectedAnswer(rev *policy.Revision, a *policy.Answer, qtype uint16, client netip.Addr) expected {
	if a.Fail {
		return expected{fail: true}
	}
	choice := a.Choices[0]
	if g := clientGroup(rev.Groups, client); g < len(a.Choices) {
		choice = a.Choices[g]
	}
	members := choice.A
	if qtype == dns.TypeAAAA {
		members = choice.AAAA
	}
	var e expected
	var union []netip.Addr
	for _, m := range members {
		if m.Weight > 0 {
			e.sets = append(e.sets, sortedAddrs(m.Addrs))
		}
		union = append(union, m.Addrs...)
	}
	if len(e.sets) == 0 {
		e.sets = [][]netip.Addr{sortedAddrs(union)}
	}
	return e
}

// clientGroup returns the number of the client's group by the longest prefix, or 0 if there is
// none.
func clientGroup(groups []policy.Group, client netip.Addr) int {
	group, bits := 0, -1
	for i, g := range groups {
		for _, p := range g.Prefixes {
			if p.Bits() > bits && p.Contains(client) {
				group, bits = i+1, p.Bits()
			}
		}
	}
	return group
}

func (e expected) agrees(reply *dns.Msg, qtype uint16) bool {
	if e.fail {
		return reply.Rcode == dns.RcodeServerFailure
	}
	if reply.Rcode != dns.RcodeSuccess {
		return false
	}
	live := liveAddrs(reply, qtype)
	return slices.ContainsFunc(e.sets, func(set []netip.Addr) bool { return slices.Equal(set, live) })
}

func (e expected) String() string {
	if e.fail {
		return "SERVFAIL"
	}
	var texts []string
	for _, set := range e.sets {
		if text := addrsText(set); !slices.Contains(texts, text) {
			texts = append(texts, text)
		}
	}
	return strings.Join(texts, " or ")
}

func liveText(reply *dns.Msg, qtype uint16) string {
	if reply.Rcode != dns.RcodeSuccess {
		return dns.RcodeToString[reply.Rcode]
	}
	return addrsText(liveAddrs(reply, qtype))
}

// liveAddrs returns the sorted addresses in an answer, including those at the end of a CNAME
// chain.
func liveAddrs(reply *dns.Msg, qtype uint16) []netip.Addr {
	var addrs []netip.Addr
	for _, rr := range reply.Answer {
		switch r := rr.(type) {
		case *dns.A:
			if a, ok := netip.AddrFromSlice(r.A.To4()); ok && qtype == dns.TypeA {
				addrs = append(addrs, a)
			}
		case *dns.AAAA:
			if a, ok := netip.AddrFromSlice(r.AAAA.To16()); ok && qtype == dns.TypeAAAA {
				addrs = append(addrs, a)
			}
		}
	}
	return sortedAddrs(addrs)
}

func sortedAddrs(addrs []netip.Addr) []netip.Addr {
	return slices.Compact(slices.SortedFunc(slices.Values(addrs), netip.Addr.Compare))
}

func addrsText(addrs []netip.Addr) string {
	return cmp.Or(strings.Join(words.Each(addrs, netip.Addr.String), " "), "no addresses")
}
