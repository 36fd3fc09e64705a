package summary

import (
	"fmt"
	"slices"
	"time"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

// explain returns the command that shows the checks and votes of the first service, or of the nodes if there is none.
func explain(services []Service) string {
	if len(services) == 0 {
		return "pharos cluster status"
	}
	return "pharos explain " + services[0].Names[0]
}

// Run is the execution of a disaster-recovery plan.
type Run struct {
	Plan, Kind string
	Unplanned  bool // a failback that does not need its source
}

// Command returns the command line that starts the run. The operator adds the reason.
func (r Run) Command() string { return r.start() + ` --reason "…"` }

// DryRunCommand returns the command line that checks the conditions of the run.
func (r Run) DryRunCommand() string { return r.start() + " --dry-run" }

func (r Run) start() string {
	return fmt.Sprintf("pharos %s %s%s", r.Kind, r.Plan, either(r.Unplanned, " --unplanned", ""))
}

// losesData reports whether the run leaves behind the changes that its target lacks.
func (r Run) losesData() bool { return r.Kind == "failover" || r.Unplanned }

// addCommand puts the order of a problem into words. A plan replaces a failover, because it moves
// the data too.
func (v *view) addCommand(p *Problem) {
	if p.next == nil {
		return
	}
	p.Command, p.run = Describe(*p.next).Command, Planned(v.Services, p.next.Key, p.next.Metro)
	if p.run == nil {
		return
	}
	// A planned run must block the writes at its source, and copy the last changes from there.
	sourceFails := slices.ContainsFunc(v.down, func(s Service) bool { return len(s.unwritable) > 0 || v.siteFails(s) })
	p.run.Unplanned = p.run.Kind == "failback" && p.Code == policy.AlarmServiceDown && sourceFails
	p.Command = p.run.Command()
}

// siteFails reports whether a service is answered with a site that is unreachable, down or lost.
func (v *view) siteFails(s Service) bool {
	return slices.ContainsFunc(s.Answered, func(site policy.SiteID) bool {
		return slices.Contains([]SiteState{Unreachable, SiteDown, SiteLost}, v.siteState(*v.site(site)))
	})
}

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
			return &Run{Plan: name, Kind: "failover"}
		case metro == s.Plan.From:
			return &Run{Plan: name, Kind: "failback"}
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

// Text returns the services, the site and the reason of the wait.
func (w Wait) Text(now time.Time) string {
	subject := "service " + string(w.Services[0]) + " waits"
	if len(w.Services) > 1 {
		subject = fmt.Sprintf("%d services wait", len(w.Services))
	}
	return fmt.Sprintf("%s to return to %s: %s%s", subject, w.Site, w.Why, words.Prefix(", until ", words.Clock(w.Until, now)))
}

// Preparations returns a sentence for each copy and switchover that precedes an order.
func Preparations(p policy.Preview) []string {
	copies := words.Each(p.Copies, func(c policy.Copy) string { return fmt.Sprintf("First copies %s.", c) })
	return append(copies, words.Each(p.Switches, func(s policy.Switch) string {
		return fmt.Sprintf("First switches %s. Writes are blocked meanwhile.", s)
	})...)
}

// SideEffects returns sentences about the links that an order cuts, and the orders that it
// replaces or, with clears, ends.
func SideEffects(p policy.Preview, clears bool) (list []string) {
	if p.Cuts != "" {
		list = append(list, fmt.Sprintf("Cuts off %s.", p.Cuts))
	}
	for _, e := range p.Replaced {
		list = append(list, either(clears, "Ends ", "Replaces ")+ReplacedText(e))
	}
	return list
}

// OpenConnections is the note for a drain or a planned run: a new answer does not move the clients that are connected.
const OpenConnections = "if the application still runs at the former site, restart it: open connections stay there"

// LeavesConnections reports whether an order with this effect needs the note OpenConnections.
func LeavesConnections(o policy.Order, p policy.Preview) bool {
	moves := slices.ContainsFunc(p.Names, func(n policy.PreviewName) bool { return n.Changed })
	return o.Kind == policy.KindDrain && !o.Clear && moves
}

// OnlyDNS returns the caution for a failover whose services have a plan, or "". See Planned.
func OnlyDNS(services []policy.ServiceStatus, key string, metro policy.MetroID) string {
	if run := Planned(services, key, metro); run != nil {
		return "This changes only DNS. To move the data too, run " + run.Command()
	}
	return ""
}
