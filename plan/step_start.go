package plan

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

// startStep waits until the load balancers at the target accept connections. A resource can start
// machines there.
type startStep work

func (s startStep) condition() string {
	return fmt.Sprintf("load balancers at %s accept connections", s.run.To)
}

func (s startStep) check(ctx context.Context) Condition {
	refusing := s.refusingBalancers(ctx)
	balancers := unmet(words.Each(refusing, refusedText), "", "")
	if !balancers.Met && !s.run.Planned() && s.waited(StepStart, time.Now()) && s.servesAll(refusing) {
		balancers = balancers.tolerated()
	}
	return join(s.condition(), ": ", append(s.checkEach(ctx), balancers))
}

// refusedBalancers describes the load balancers at the target that do not accept connections.
func (x *execution) refusedBalancers(ctx context.Context) []string {
	return words.Each(x.refusingBalancers(ctx), refusedText)
}

func refusedText(a netip.AddrPort) string { return fmt.Sprintf("%s does not accept connections", a) }

// refusingBalancers returns the load balancers at the target that do not accept connections. It
// connects once to a load balancer that several services share.
func (x *execution) refusingBalancers(ctx context.Context) (refusing []netip.AddrPort) {
	var all []netip.AddrPort
	for _, service := range x.plan.Services {
		all = append(all, x.cluster.Balancers(service, x.run.To)...)
	}
	slices.SortFunc(all, netip.AddrPort.Compare)
	all = slices.Compact(all)
	for i, connects := range inParallel(ctx, all, func(a netip.AddrPort) bool { return x.connects(ctx, a) }) {
		if !connects {
			refusing = append(refusing, all[i])
		}
	}
	return refusing
}

// servesAll reports whether each service with load balancers at the target has one that works.
func (s startStep) servesAll(refusing []netip.AddrPort) bool {
	return !slices.ContainsFunc(s.plan.Services, func(id policy.ServiceID) bool {
		all := s.cluster.Balancers(id, s.run.To)
		return len(all) > 0 && !slices.ContainsFunc(all, func(a netip.AddrPort) bool { return !slices.Contains(refusing, a) })
	})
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
