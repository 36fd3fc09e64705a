package plan

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/safeguard/supervise"
)

// startStep waits until the load balancers at the target accept connections. A resource can start
// machines there.
type startStep work

func (s startStep) condition() string {
	if len(s.plan.Services) == 0 {
		return verifyStep(s).condition()
	}
	return fmt.Sprintf("load balancers at %s accept connections", s.run.To)
}

func (s startStep) check(ctx context.Context) Condition {
	parts := s.checkEach(ctx)
	if c := join("", "", parts); !c.Met && !slices.ContainsFunc(parts, func(p Condition) bool { return !p.Met && p.Change != "" }) {
		c.Change = "" // machines boot: the hook need not run again meanwhile
		return c
	}
	refused, servesAll := s.tryBalancers(ctx)
	balancers := unmet(words.Each(refused, words.Plain), "", "")
	rescueHasWaited := !s.run.Planned() && s.waited(StepStart, time.Now())
	if !balancers.Met && rescueHasWaited && servesAll {
		balancers = balancers.tolerated()
	}
	if !balancers.Met && s.run.record(StepStart) != nil && !s.run.promoted() {
		balancers = s.offerSkip(balancers.reasons)
	}
	return join(s.condition(), ": ", append(parts, balancers))
}

// offerSkip adds the next step for an application that can't listen before the promotion.
func (s startStep) offerSkip(refused []words.Message) Condition {
	refused[len(refused)-1].Remedy = fmt.Sprintf(
		"if it listens only after the promotion, run pharos plan resume %s --skip, and start it after the step promote", s.run.ID)
	return unmet(refused, "", "")
}

// startSkipped reports whether an operator has skipped the step start. No step before verify then waits for the
// services at the target, and the machines start without an order.
func (r *Run) startSkipped() bool {
	s := r.record(StepStart)
	return s != nil && s.Result == "skipped"
}

// Balancer is a load balancer. It works if any of its addresses accepts connections.
type Balancer struct {
	Host      string           // "" if its address is configured
	Addresses []netip.AddrPort // empty while Host is missing in DNS; the port is 0 if the health check has none
}

func (b Balancer) refusal() string {
	switch {
	case b.Host == "":
		return fmt.Sprintf("%s does not accept connections", b.Addresses[0])
	case len(b.Addresses) == 0:
		return b.Host + " has no address in DNS"
	}
	return b.Host + " does not accept connections"
}

// balancers returns the load balancers of a service at the target.
func (x *execution) balancers(ctx context.Context, id policy.ServiceID) []Balancer {
	list := words.Each(x.cluster.Balancers(id, x.run.To), func(a netip.AddrPort) Balancer { return Balancer{Addresses: []netip.AddrPort{a}} })
	if x.cluster.NamedBalancers != nil {
		list = append(list, x.cluster.NamedBalancers(ctx, id, x.run.To)...)
	}
	return list
}

// refusedBalancers describes the load balancers at the target that do not accept connections.
func (x *execution) refusedBalancers(ctx context.Context) []string {
	refused, _ := x.tryBalancers(ctx)
	return refused
}

// tryBalancers describes the load balancers at the target that do not accept connections, and reports
// whether each service with load balancers there has one that works. It connects once to an address that
// several services share.
func (x *execution) tryBalancers(ctx context.Context) (refused []string, servesAll bool) {
	byService := words.Each(x.plan.Services, func(id policy.ServiceID) []Balancer { return x.balancers(ctx, id) })
	var all []netip.AddrPort
	for _, b := range slices.Concat(byService...) {
		all = append(all, b.Addresses...)
	}
	slices.SortFunc(all, netip.AddrPort.Compare)
	all = slices.Compact(all)
	connects := supervise.Map(ctx, maxParallel, all, func(a netip.AddrPort) bool { return a.Port() == 0 || x.connects(ctx, a) })
	works := func(b Balancer) bool {
		return slices.ContainsFunc(b.Addresses, func(a netip.AddrPort) bool { return connects[slices.Index(all, a)] })
	}
	servesAll = true
	for _, list := range byService {
		servesAll = servesAll && (len(list) == 0 || slices.ContainsFunc(list, works))
		refused = append(refused, words.Each(slices.DeleteFunc(list, works), Balancer.refusal)...)
	}
	return words.Unique(refused), servesAll
}

func (x *execution) connects(ctx context.Context, a netip.AddrPort) bool {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	conn, err := x.dial(ctx, "tcp", a.String())
	if err == nil {
		_ = conn.Close()
	}
	return err == nil
}
