package doctor

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/scloudstack/pharos/plan"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/probe"
	"github.com/scloudstack/pharos/probe/hosts"
)

// checkInterval replaces longer intervals of health checks.
const checkInterval = 500 * time.Millisecond

func (d *doctor) healthChecks() {
	if !d.Settings.Node.Roles.Probe || len(d.Settings.Targets) == 0 {
		return
	}
	d.startAll("", func(ctx context.Context) []Finding {
		checks, findings := d.resolveTargets(ctx)
		last := d.observe(ctx, checks)
		names := d.clientNames()
		results := make([]Finding, len(checks))
		var tests sync.WaitGroup
		for i, c := range checks {
			tests.Go(func() {
				o, observed := last[c.ID]
				f := d.checkFinding(c, o, observed)
				if f.Result == OK {
					f = cmp.Or(d.virtualHostFinding(ctx, c, names[c.of.ID]), f)
				}
				results[i] = f.of(c.Label + words.Prefix(" at ", string(c.of.Site)))
			})
		}
		tests.Wait()
		return slices.Concat(findings, results, d.shallowCheckFindings())
	})
}

// shallowCheckFindings warns of each service whose check passes without an answer of its application.
func (d *doctor) shallowCheckFindings() (findings []Finding) {
	needsNoAnswer := map[policy.TargetID]bool{}
	for _, t := range d.Settings.Targets {
		onlyConnects := t.Check.TCP != nil && t.Check.TCP.Expect == ""
		needsNoAnswer[t.ID] = onlyConnects || t.Check.ICMP != nil
	}
	for _, s := range d.Settings.Policy.Services {
		if s.Follows.Database != "" {
			continue // the nodes log in to its database
		}
		targets := s.Endpoints[0].At[0].Targets // all endpoints have the same kind of check
		if len(targets) > 0 && needsNoAnswer[targets[0]] {
			findings = append(findings, Finding{
				Object: "service " + string(s.ID),
				Result: Warning,
				Text:   "its check needs no answer of the application, so a frozen server or a load balancer without servers stays up",
				Remedy: "use an http check, a tcp check with expect, or an exec check",
			})
		}
	}
	return findings
}

// clientNames returns for each target the first name of each of its services, except wildcards.
func (d *doctor) clientNames() map[policy.TargetID][]string {
	names := map[policy.TargetID][]string{}
	for _, s := range d.Settings.Policy.Services {
		first := slices.IndexFunc(s.Names, func(name string) bool { return !strings.HasPrefix(name, "*") })
		if first < 0 {
			continue
		}
		for _, ep := range s.Endpoints {
			for _, at := range ep.At {
				for _, id := range at.Targets {
					names[id] = append(names[id], strings.TrimSuffix(s.Names[first], "."))
				}
			}
		}
	}
	return names
}

// virtualHostFinding warns of a check that gets another page than the clients of a name. It returns
// the zero value if it finds no such name.
func (d *doctor) virtualHostFinding(ctx context.Context, c check, names []string) Finding {
	ctx, cancel := d.request(ctx)
	defer cancel()
	for _, name := range names {
		if c.ServesAnotherPage(ctx, name, d.plainName) {
			return Finding{
				Result: Warning,
				Text:   "the check names no host, and the server answers differently for " + name + ": the check can pass while clients fail",
				Remedy: "set host: " + name + " in the check, with a path that this virtual host serves",
			}
		}
	}
	return Finding{}
}

// check is the health check of an address, and the configured target that it belongs to.
type check struct {
	probe.Target
	of policy.Target
}

// resolveTargets returns the checks of all addresses, and the findings of hosts that lack some.
func (d *doctor) resolveTargets(ctx context.Context) (checks []check, findings []Finding) {
	lookups := map[string]hosts.Lookup{}
	for _, t := range d.Settings.Targets {
		of := d.Settings.Policy.Targets[t.ID]
		if t.Host == "" {
			checks = append(checks, check{t, of})
			continue
		}
		l, known := lookups[t.Host]
		if !known {
			l = d.Settings.Hosts.Resolver.Resolve(ctx, t.Host)
			lookups[t.Host], findings = l, append(findings, d.hostFinding(t.Host, of, l).of(t.Host+" at "+string(of.Site)))
		}
		for _, a := range slices.Concat(l[0].Addresses, l[1].Addresses) {
			checks = append(checks, check{t.At(a), of})
		}
	}
	return checks, findings
}

func (d *doctor) hostFinding(host string, of policy.Target, l hosts.Lookup) Finding {
	found, ignored := slices.Concat(l[0].Addresses, l[1].Addresses), slices.Concat(l[0].Ignored, l[1].Ignored)
	private, public, mixed := hosts.PrivateBesidePublic(found, slices.Concat(found, d.addressesBeside(host)))
	switch {
	case len(ignored) > 0:
		return failed("it resolves to "+ignored[0].String()+", which is ignored",
			"correct the records of that name or the key host, or set dns.resolvers to resolvers without DNS64")
	case mixed:
		return Finding{
			Result: Warning,
			Text:   fmt.Sprintf("it resolves to the private address %s, but its service also has %s: clients may not reach both", private, public),
			Remedy: "unless they do, set dns.resolvers to resolvers that answer as those of the clients do, or correct the key host",
		}
	case len(found) > 0:
		return passed("it has %d %s", len(found), words.Plural(len(found), "address", "addresses"))
	case l[0].Err != nil:
		return failed("it can't be resolved: "+l[0].Err.Error(), "repair the resolver, or set dns.resolvers")
	case d.startedByPlan(of):
		return notTested("it has no address in DNS, but a plan starts the applications of this site", "rehearse the plan")
	}
	return failed("it has no address in DNS", "create the load balancer, or correct the key host")
}

// addressesBeside returns the fixed addresses of the services that have an endpoint with a host.
func (d *doctor) addressesBeside(host string) (list []netip.Addr) {
	for _, s := range d.Settings.Policy.Services {
		if !slices.ContainsFunc(s.Endpoints, func(e policy.Endpoint) bool { return e.Host == host }) {
			continue
		}
		for _, e := range s.Endpoints {
			list = append(list, e.Addresses...)
		}
	}
	return list
}

// startedByPlan reports whether the hook of a plan starts a service with this target, or the site that requires it.
func (d *doctor) startedByPlan(t policy.Target) bool {
	var services []policy.ServiceID
	for _, s := range d.Settings.Policy.Services {
		for _, ep := range s.Endpoints {
			if slices.ContainsFunc(ep.At, func(at policy.EndpointSite) bool { return slices.Contains(at.Targets, t.ID) }) {
				services = append(services, s.ID)
			}
		}
	}
	return slices.ContainsFunc(d.Settings.Plans.Plans, func(p plan.Plan) bool {
		moves := slices.ContainsFunc(services, func(id policy.ServiceID) bool { return slices.Contains(p.Services, id) })
		return p.To == t.Site && len(p.Start.Exec) > 0 && (moves || len(services) == 0)
	})
}

// observe returns the last result of each health check. As in a node, a check fails only after
// several failures in a row.
func (d *doctor) observe(ctx context.Context, checks []check) map[policy.TargetID]policy.Observation {
	if len(checks) == 0 {
		return nil
	}
	ctx, done := context.WithCancel(ctx)
	defer done()
	var mu sync.Mutex
	last, left := map[policy.TargetID]policy.Observation{}, map[policy.TargetID]int{}
	targets := words.Each(checks, func(c check) probe.Target { return c.Target })
	for i, t := range targets {
		left[t.ID] = checks[i].of.Fall
		targets[i].Interval, targets[i].Jitter = min(cmp.Or(t.Interval, checkInterval), checkInterval), 0
	}
	prober := probe.New(probe.Config{Plain: d.plainName}, func(o policy.Observation) {
		mu.Lock()
		defer mu.Unlock()
		if _, open := left[o.Target]; !open {
			return
		}
		last[o.Target] = o
		left[o.Target]--
		if left[o.Target] <= 0 || o.Outcome == policy.Success {
			delete(left, o.Target)
		}
		if len(left) == 0 {
			done()
		}
	}, slog.New(slog.DiscardHandler), prometheus.NewRegistry())
	prober.Set(targets)
	_ = prober.Run(ctx) // it fails only if it has run before
	return last
}

// plainName returns the records of a canonical name in the file of its closest zone.
func (d *doctor) plainName(name string) (closest policy.PlainName) {
	for _, z := range d.Zones {
		if p := z.Plain(name); len(p.Zone) > len(closest.Zone) {
			closest = p
		}
	}
	return closest
}

func (d *doctor) checkFinding(c check, o policy.Observation, observed bool) Finding {
	switch {
	case !observed:
		return notTested("the check has not ended in time", "raise --timeout")
	case o.Outcome == policy.Success:
		return passed("%s", o.Reason)
	case o.Outcome == policy.Unable:
		return notTested(o.Reason, "if the service has the rights that you lack, repeat the command with sudo")
	case o.Outcome == policy.Timeout && c.Check.Exec != nil:
		return failed(o.Reason, "run the program by hand to see what it waits for, or raise the timeout of the check")
	case o.Outcome == policy.Timeout:
		return failed(o.Reason, "let this host through the firewalls to that address, and check that it is up")
	case d.startedByPlan(c.of):
		return notTested(o.Reason+", but a plan starts the applications of this site", "rehearse the plan")
	}
	return failed(o.Reason, "start or repair the service there, or correct the check in the configuration")
}
