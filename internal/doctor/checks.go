package doctor

import (
	"cmp"
	"context"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/scloudstack/pharos/plan"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/probe"
)

// checkInterval replaces longer intervals of health checks.
const checkInterval = 500 * time.Millisecond

func (d *doctor) healthChecks() {
	if !d.Settings.Node.Roles.Probe || len(d.Settings.Targets) == 0 {
		return
	}
	d.startAll("", func(ctx context.Context) []Finding {
		last := d.observe(ctx)
		return words.Each(d.Settings.Targets, func(t probe.Target) Finding {
			site := d.Settings.Policy.Targets[t.ID].Site
			o, observed := last[t.ID]
			return d.checkFinding(site, o, observed).of(t.Label + words.Prefix(" at ", string(site)))
		})
	})
}

// observe returns the last result of each health check. As in a node, a check fails only after
// several failures in a row.
func (d *doctor) observe(ctx context.Context) map[policy.TargetID]policy.Observation {
	ctx, done := context.WithCancel(ctx)
	defer done()
	var mu sync.Mutex
	last, left := map[policy.TargetID]policy.Observation{}, map[policy.TargetID]int{}
	targets := slices.Clone(d.Settings.Targets)
	for i, t := range targets {
		left[t.ID] = d.Settings.Policy.Targets[t.ID].Fall
		targets[i].Interval, targets[i].Jitter = min(cmp.Or(t.Interval, checkInterval), checkInterval), 0
	}
	prober := probe.New(probe.Config{}, func(o policy.Observation) {
		mu.Lock()
		defer mu.Unlock()
		if _, open := left[o.Target]; !open {
			return
		}
		last[o.Target] = o
		if left[o.Target]--; left[o.Target] <= 0 || o.Outcome == policy.Success {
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

func (d *doctor) checkFinding(site policy.SiteID, o policy.Observation, observed bool) Finding {
	startedByPlan := slices.ContainsFunc(d.Settings.Plans.Plans, func(p plan.Plan) bool { return p.To == site && len(p.Start.Exec) > 0 })
	switch {
	case !observed:
		return notTested("the check has not ended in time", "raise --timeout")
	case o.Outcome == policy.Success:
		return passed("%s", o.Reason)
	case o.Outcome == policy.Unable:
		return notTested(o.Reason, "if the service has the rights that you lack, repeat the command with sudo")
	case o.Outcome == policy.Timeout:
		return failed(o.Reason, "let this host through the firewalls to that address, and check that it is up")
	case startedByPlan:
		return notTested(o.Reason+", but a plan starts the applications of this site", "rehearse the plan")
	}
	return failed(o.Reason, "start or repair the service there, or correct the check in the configuration")
}
