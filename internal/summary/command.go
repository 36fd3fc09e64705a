package summary

import (
	"fmt"
	"slices"
	"strings"

	"github.com/scloudstack/pharos/policy"
)

// explain returns the command that shows the checks and votes of the first service, or of the nodes if there is none.
func explain(services []Service) string {
	if len(services) == 0 {
		return "pharos cluster status"
	}
	return "pharos explain " + services[0].Names[0]
}

// Command returns the command line that gives an order. The operator adds the reason. This is the
// only place that turns orders into commands: a decision returns the order that helps.
func Command(o policy.Order) string {
	text := "pharos " + action(o)
	if o.For > 0 {
		text += fmt.Sprintf(" --for %gh", o.For.Hours())
	}
	if NeedsReason(o.Kind, o.Clear) {
		text += ` --reason "…"`
	}
	return text
}

// NeedsReason reports whether an order must have a reason. Acknowledgments and most orders that end another one need none.
func NeedsReason(kind policy.Kind, clear bool) bool {
	return kind != policy.KindAck && (!clear || kind == policy.KindSiteLost)
}

// Run is the execution of a disaster-recovery plan.
type Run struct{ Plan, Kind string }

// Command returns the command line that starts the run. The operator adds the reason.
func (r Run) Command() string { return fmt.Sprintf(`pharos %s %s --reason "…"`, r.Kind, r.Plan) }

// DryRunCommand returns the command line that checks the conditions of the run.
func (r Run) DryRunCommand() string { return fmt.Sprintf("pharos %s %s --dry-run", r.Kind, r.Plan) }

// Planned returns the run that does the same as a failover to another metro, but moves the data too. It is nil if none of the
// services has a plan.
func Planned(services []policy.ServiceStatus, o policy.Order) *Run {
	if o.Kind != policy.KindActiveMetro {
		return nil
	}
	for _, s := range services {
		if o.Key != "all" && o.Key != "service/"+string(s.Service) || s.ActiveMetro == o.Metro {
			continue
		}
		switch o.Metro {
		case s.Plan.To:
			return &Run{s.Plan.Name, "failover"}
		case s.Plan.From:
			return &Run{s.Plan.Name, "failback"}
		}
	}
	return nil
}

func action(o policy.Order) string {
	switch o.Kind {
	case policy.KindOverride:
		if o.Clear {
			return "override clear " + scopeFlag(o.Key)
		}
		return fmt.Sprintf("override set %s%s", scopeFlag(o.Key), overrideArgs(*o.Override))
	case policy.KindDrain:
		return either(o.Clear, "undrain ", "drain ") + o.Key
	case policy.KindSiteLost:
		sites := []string{o.Key}
		for i, site := range o.Sites {
			sites = append(sites[:i], string(site))
		}
		return either(o.Clear, "site readmit ", "site lost ") + strings.Join(sites, " ")
	case policy.KindActiveMetro:
		return fmt.Sprintf("failover %s --to %s", scopeFlag(o.Key), o.Metro)
	case policy.KindReturn:
		return fmt.Sprintf("return %s --to %s", either(o.Key == "all", "--all", o.Key), o.ReturnTo)
	case policy.KindGate:
		return either(o.GateOpen, "gate open ", "gate close ") + o.Key
	}
	return "alarm ack " + o.Key
}

// overrideArgs returns the answer of an override as arguments, each with a space before it.
func overrideArgs(v policy.Override) string {
	var b strings.Builder
	for _, a := range v.Addresses {
		fmt.Fprintf(&b, " %s", a)
	}
	if v.Site != "" {
		fmt.Fprintf(&b, " --site %s", v.Site)
	}
	if v.TTL > 0 {
		fmt.Fprintf(&b, " --ttl %s", v.TTL)
	}
	return b.String() + either(v.KeepOther, " --keep-other", "") + either(v.Unlisted, " --unlisted", "")
}

// scopeFlag returns the argument that selects a name, a service or all services.
func scopeFlag(key string) string {
	scope, rest, _ := strings.Cut(key, "/")
	switch scope {
	case "name":
		return strings.TrimSuffix(rest, ".")
	case "service":
		return "--service " + rest
	}
	return "--all"
}

func either(first bool, a, b string) string {
	if first {
		return a
	}
	return b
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
	policy.WaitStatus // of the last one that returns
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
		o.Key = "all"
	}
	return o
}
