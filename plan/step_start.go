package plan

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/scloudstack/pharos/policy"
)

// startStep waits until the load balancers at the target accept connections. A resource can start
// machines there.
type startStep work

func (s startStep) condition() string {
	return fmt.Sprintf("load balancers at %s accept connections", s.run.To)
}

func (s startStep) check(ctx context.Context) Condition {
	balancers := unmet(s.refusedBalancers(ctx), "", "")
	if !balancers.Met && !s.run.Planned() && s.waited(StepStart, time.Now()) && s.servesAll(ctx) {
		balancers = balancers.tolerated()
	}
	return join(s.condition(), ": ", append(s.checkEach(ctx), balancers))
}

// refusedBalancers returns the load balancers at the target that do not accept connections.
func (x *execution) refusedBalancers(ctx context.Context) []string {
	var refused []string
	for _, service := range x.plan.Services {
		for _, a := range x.cluster.Balancers(service, x.run.To) {
			if !x.connects(ctx, a) {
				refused = append(refused, fmt.Sprintf("%s does not accept connections", a))
			}
		}
	}
	return refused
}

// servesAll reports whether each service with load balancers at the target has one that works.
func (s startStep) servesAll(ctx context.Context) bool {
	return !slices.ContainsFunc(s.plan.Services, func(id policy.ServiceID) bool {
		all := s.cluster.Balancers(id, s.run.To)
		return len(all) > 0 && !slices.ContainsFunc(all, func(a netip.AddrPort) bool { return s.connects(ctx, a) })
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
