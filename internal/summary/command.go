package summary

import (
	"fmt"
	"slices"

	"github.com/scloudstack/pharos/policy"
)

// explain returns the command that shows the checks and votes of the first service, or of the nodes if there is none.
func explain(services []Service) string {
	if len(services) == 0 {
		return "pharos cluster status"
	}
	return "pharos explain " + services[0].Names[0]
}

// Run is the execution of a disaster-recovery plan.
type Run struct{ Plan, Kind string }

// Command returns the command line that starts the run. The operator adds the reason.
func (r Run) Command() string { return fmt.Sprintf(`pharos %s %s --reason "…"`, r.Kind, r.Plan) }

// DryRunCommand returns the command line that checks the conditions of the run.
func (r Run) DryRunCommand() string { return fmt.Sprintf("pharos %s %s --dry-run", r.Kind, r.Plan) }

// Planned returns the run that does the same as a failover of the services in the scope of a key, but moves the data too. It is
// nil if metro is "", or if none of the services has a plan. For all services, the group of that plan stands for it.
func Planned(services []policy.ServiceStatus, key string, metro policy.MetroID) *Run {
	scope := policy.ParseScope(key)
	for _, s := range services {
		inScope := scope.Type == policy.ScopeAll || scope.Service == s.Service
		name := s.Plan.Name
		if scope.Type == policy.ScopeAll && s.Plan.Group != "" {
			name = s.Plan.Group
		}
		switch {
		case !inScope, metro == "", metro == s.ActiveMetro:
		case metro == s.Plan.To:
			return &Run{name, "failover"}
		case metro == s.Plan.From:
			return &Run{name, "failback"}
		}
	}
	return nil
}

// ReturnOrder returns the order that returns a waiting endpoint to service now.
func ReturnOrder(service policy.ServiceID, w policy.WaitStatus) policy.Order {
	if w.Gate != "" {
		return policy.Order{Kind: policy.KindGate, Key: w.Gate, GateOpen: true}
	}
	return policy.Order{Kind: policy.KindReturn, Key: string(service), ReturnTo: w.Site}
}

// Wait is the wait of services for their return to a site, for the same reason.
type Wait struct {
	policy.WaitStatus // of the service that returns last
	Services          []policy.ServiceID
}

// Waits groups the endpoints that wait after an order.
func Waits(list []policy.PreviewWait) []Wait {
	var waits []Wait
	for _, w := range list {
		i := slices.IndexFunc(waits, func(g Wait) bool { return g.Site == w.Site && g.Why == w.Why && g.Gate == w.Gate })
		if i < 0 {
			i, waits = len(waits), append(waits, Wait{WaitStatus: w.WaitStatus})
		}
		g := &waits[i]
		g.Until = latest(g.Until, w.Until)
		if last := len(g.Services) - 1; last < 0 || g.Services[last] != w.Service { // it may have several endpoints there
			g.Services = append(g.Services, w.Service)
		}
	}
	return waits
}

// Order returns the order that returns the services now.
func (w Wait) Order() policy.Order {
	o := ReturnOrder(w.Services[0], w.WaitStatus)
	if len(w.Services) > 1 && o.Kind == policy.KindReturn {
		o.Key = policy.AllServices
	}
	return o
}
