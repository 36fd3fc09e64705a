package plan

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/scloudstack/pharos/internal/bounded"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

// step checks and changes the condition of one Step.
type step interface {
	// condition returns the text of the condition, such as "shop is healthy at remote".
	condition() string
	check(ctx context.Context) Condition
	// apply makes the change. The next check decides whether it had the effect.
	apply(ctx context.Context) error
	// revert undoes the change. It returns Met once the state before the step is restored, with a
	// text if it changed anything.
	revert(ctx context.Context) Condition
}

// execution has everything that the steps of one run use.
type execution struct {
	plan    Plan
	run     *Run // the current record; read-only for steps
	cluster Cluster
	members *members
	log     *slog.Logger
	copies  map[string]uint64 // the last copy of each dataset since the fence
	ran     map[Step]bool     // steps whose program has run
	// hookError is the error of the hook fence in an unplanned run; nil if it has succeeded.
	hookError error
}

// unchangeable is the part of steps that change nothing.
type unchangeable struct{ permanent }

func (unchangeable) apply(context.Context) error { return nil }

// permanent is the part of steps without anything to revert.
type permanent struct{}

func (permanent) revert(context.Context) Condition { return Condition{Met: true} }

// step returns the code of a step.
func (x *execution) step(s Step) step {
	switch s {
	case StepCheck:
		return checkStep{x, unchangeable{}}
	case StepStart:
		return startStep{x}
	case StepFence:
		return fenceStep{x}
	case StepSync:
		return syncStep{x}
	case StepPromote:
		return promoteStep{x, permanent{}}
	case StepVerify:
		return verifyStep{x, unchangeable{}}
	case StepRedirect:
		return redirectStep{x, permanent{}}
	}
	return protectStep{x, permanent{}}
}

// runHook runs the program of a hook, if there is one. If its arguments have {from}, it runs for all sites that the
// services leave, at the same time.
func (x *execution) runHook(ctx context.Context, program []string, timeout time.Duration) error {
	if len(program) == 0 {
		return nil
	}
	limited, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	var all sync.WaitGroup
	failed := make([]error, len(x.run.From))
	for i, from := range x.run.From {
		argv := x.arguments(program, from, x.run.To)
		if i > 0 && slices.Equal(argv, x.arguments(program, x.run.From[0], x.run.To)) {
			break
		}
		all.Go(func() {
			failed[i] = x.runProgram(limited, argv)
			if failed[i] != nil && ctx.Err() == nil && limited.Err() != nil {
				failed[i] = fmt.Errorf("%s did not end within %s", strings.Join(argv, " "), timeout)
			}
		})
	}
	all.Wait()
	return errors.Join(failed...)
}

func (x *execution) runProgram(ctx context.Context, argv []string) error {
	x.log.Info("running a program", "program", argv)
	output, err := bounded.Program{Argv: argv}.Run(ctx)
	if err != nil {
		return fmt.Errorf("%s: %w%s", strings.Join(argv, " "), err, words.Prefix(": ", output))
	}
	return nil
}

// arguments replaces {from}, {to} and {site} in the arguments of a program.
func (x *execution) arguments(program []string, from, site policy.SiteID) []string {
	r := strings.NewReplacer("{from}", string(from), "{to}", string(x.run.To), "{site}", string(site))
	argv := make([]string, len(program))
	for i, arg := range program {
		argv[i] = r.Replace(arg)
	}
	return argv
}

func (x *execution) databaseNames() string {
	list := make([]string, len(x.plan.Databases))
	for i, d := range x.plan.Databases {
		list[i] = d.Name
	}
	return strings.Join(list, ", ")
}

// unmet returns a condition with reasons; it is met if there are none.
func unmet(reasons []string, evidence, change string) Condition {
	if len(reasons) == 0 {
		return Condition{Met: true, Text: evidence}
	}
	return Condition{Text: strings.Join(reasons, "; "), Change: change}
}

// ask returns a condition that waits for a confirmation, or nil if there is nothing to confirm.
func (x *execution) ask(q Question) *Condition {
	if x.run.confirmed(q) {
		return nil
	}
	return &Condition{Text: "waiting for a confirmation", Question: &q}
}

// service returns the state of a service.
func service(s policy.Status, id policy.ServiceID) policy.ServiceStatus {
	i := slices.IndexFunc(s.Services, func(v policy.ServiceStatus) bool { return v.Service == id })
	if i < 0 {
		return policy.ServiceStatus{Service: id}
	}
	return s.Services[i]
}

// metro returns the metro of a site.
func metro(s policy.Status, site policy.SiteID) policy.MetroID {
	i := slices.IndexFunc(s.Sites, func(v policy.SiteStatus) bool { return v.Site == site })
	if i < 0 {
		return ""
	}
	return s.Sites[i].Metro
}

// siteLost reports whether a site was declared lost, or is unreachable.
func siteLost(s policy.Status, site policy.SiteID) bool {
	return slices.ContainsFunc(s.Sites, func(v policy.SiteStatus) bool { return v.Site == site && (v.Lost || v.Voting && !v.Reachable) })
}

// failedSince returns the time of the first failed check after which the services had no healthy endpoint at the sites, and
// the time at which they counted as failed. Both are zero if they have one.
func failedSince(status policy.Status, services []policy.ServiceID, sites []policy.SiteID) (first, detected time.Time) {
	for _, id := range services {
		var last policy.TargetStatus // of the endpoint that failed last
		for _, e := range service(status, id).Endpoints {
			if !slices.ContainsFunc(e.Sites, func(s policy.SiteID) bool { return slices.Contains(sites, s) }) {
				continue
			}
			i := slices.IndexFunc(e.Targets, func(t policy.TargetStatus) bool { return t.Own == policy.Down })
			if i < 0 {
				return time.Time{}, time.Time{}
			}
			if t := e.Targets[i]; t.OwnSince.After(last.OwnSince) {
				last = t
			}
		}
		if detected.IsZero() || last.OwnSince.Before(detected) {
			first, detected = last.FailingSince, last.OwnSince
		}
	}
	if first.IsZero() || first.After(detected) { // this node has started again
		first = detected
	}
	return first, detected
}
