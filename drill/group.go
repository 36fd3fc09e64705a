package drill

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/scloudstack/pharos/plan"
	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/probe"
	"github.com/scloudstack/pharos/safeguard/supervise"
)

// The drill of a group restores the data of all its plans into one sandbox. The steps start and verify then
// run for each plan on its own.

// plans returns the parts of a group, or the plan itself.
func (p *Plan) plans() []Plan {
	if len(p.Parts) > 0 {
		return p.Parts
	}
	return []Plan{*p}
}

// part returns the execution of one plan of a group. It shares the sandbox and the restores with x.
func (x *execution) part(p *Plan) *execution {
	one := &execution{cfg: x.cfg, plan: p, cluster: x.cluster, log: x.log.With("plan", p.Name), run: x.run, box: x.box}
	one.restores = slices.DeleteFunc(slices.Clone(x.restores), func(r *restore) bool { return !slices.Contains(p.Restorable, r.dataset.Name) })
	one.run.Drill = new(*x.run.Drill)
	one.run.Drill.Data = slices.DeleteFunc(slices.Clone(x.run.Drill.Data), func(d plan.DrillData) bool { return !slices.Contains(p.Restorable, d.Dataset) })
	return one
}

// startParts starts each plan as soon as those in its key after have passed their checks.
func (x *execution) startParts(ctx context.Context) (string, error) {
	parts, verified := x.plan.Parts, map[string]chan struct{}{}
	for _, p := range parts {
		verified[p.Name] = make(chan struct{})
	}
	evidence := make([]string, len(parts))
	all, ctx := supervise.WithContext(ctx)
	for i, p := range parts {
		all.Go(func() error {
			after := slices.DeleteFunc(slices.Clone(p.After), func(name string) bool { return verified[name] == nil })
			for _, name := range after {
				select {
				case <-verified[name]:
				case <-ctx.Done():
					return context.Cause(ctx)
				}
			}
			one := x.part(&p)
			text, err := one.start(ctx)
			if err == nil && slices.ContainsFunc(parts, func(o Plan) bool { return slices.Contains(o.After, p.Name) }) {
				_, err = one.verify(ctx)
			}
			if err != nil {
				return fmt.Errorf("%s: %w", p.Name, err)
			}
			evidence[i] = fmt.Sprintf("%s%s: %s", p.Name, words.Prefix(", after ", words.And(after)), text)
			close(verified[p.Name])
			return nil
		})
	}
	err := all.Wait()
	return strings.Join(evidence, ". "), err
}

// verifyParts checks all plans while all of them run, and names those that fail.
func (x *execution) verifyParts(ctx context.Context) (string, error) {
	passed, failed := make([]string, len(x.plan.Parts)), make([]string, len(x.plan.Parts))
	var all supervise.WaitGroup
	for i, p := range x.plan.Parts {
		all.Go(ctx, func() {
			text, err := x.part(&p).verify(ctx)
			if err != nil {
				failed[i] = p.Name + ": " + err.Error()
			}
			passed[i] = p.Name + ": " + text + plan.GoalText("RTO", time.Since(x.run.Steps[0].Started)-x.uncounted, p.RTO)
		})
	}
	all.Wait()
	if failed = slices.DeleteFunc(failed, func(text string) bool { return text == "" }); len(failed) > 0 {
		return "", errors.New(strings.Join(failed, ". "))
	}
	return strings.Join(passed, ". "), nil
}

// sharedStandIns describes the checks of a part that the application of another part can answer. In the sandbox, all
// endpoints with a host have one address.
func (p *Plan) sharedStandIns(part Plan) (list []string) {
	ports := func(of Plan) (all []uint16) {
		for _, s := range of.Services {
			for _, t := range s.Checks {
				if t.Address == probe.StandIn && t.Port() != 0 {
					all = append(all, t.Port())
				}
			}
		}
		return all
	}
	for _, port := range ports(part) {
		if slices.ContainsFunc(p.Parts, func(o Plan) bool { return o.Name != part.Name && slices.Contains(ports(o), port) }) {
			list = append(list, fmt.Sprintf("the health of each service on its own (their hosts share %s:%d)", probe.StandIn, port))
		}
	}
	return list
}
