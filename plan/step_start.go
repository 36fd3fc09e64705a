package plan

import (
	"context"
	"fmt"
	"time"
)

// startStep waits until the load balancers at the target accept connections. A resource can start
// machines there.
type startStep work

func (s startStep) condition() string {
	return fmt.Sprintf("load balancers at %s accept connections", s.run.To)
}

func (s startStep) check(ctx context.Context) Condition {
	var refused []string
	for _, service := range s.plan.Services {
		for _, a := range s.cluster.Balancers(service, s.run.To) {
			limited, cancel := context.WithTimeout(ctx, time.Second)
			if conn, err := s.dial(limited, "tcp", a.String()); err != nil {
				refused = append(refused, fmt.Sprintf("%s does not accept connections", a))
			} else {
				_ = conn.Close()
			}
			cancel()
		}
	}
	return join(s.condition(), ": ", append(s.checkEach(ctx), unmet(refused, "", "")))
}
