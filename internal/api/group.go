package api

import (
	"cmp"
	"context"
	"net/http"
	"net/url"
	"slices"
	"time"

	"github.com/danielgtaylor/huma/v2"

	"github.com/scloudstack/pharos/plan"
	"github.com/scloudstack/pharos/safeguard/supervise"
)

// MaxGroupCommand limits the bytes of a command for a group, which has the questions of all its runs.
const MaxGroupCommand = 4 << 20

// GroupBackend starts the plans of a group. PlanBackend lists and changes their runs.
type GroupBackend interface {
	DryRunGroup(ctx context.Context, r plan.Request) (plan.GroupForecast, error)
	StartGroup(ctx context.Context, r plan.Request) (plan.GroupRun, error)
}

// Groups returns the names of the groups of plans.
func (all Plans) Groups() (names []string) {
	for _, p := range all.Plans {
		if p.Group != "" && !slices.Contains(names, p.Group) {
			names = append(names, p.Group)
		}
	}
	return names
}

// Members returns the plans of a group; none if there is no such group.
func (all Plans) Members(group string) []plan.Overview {
	return slices.DeleteFunc(slices.Clone(all.Plans), func(p plan.Overview) bool { return p.Group != group || group == "" })
}

func (h handlers) registerGroups(api huma.API) {
	type request struct {
		Group string `path:"group" maxLength:"63" example:"city"`
		Body  plan.Request
	}
	register(api, long(newOperation(Operate, http.MethodPost, "/v1/groups/{group}/dry-run", "group-dry-run",
		"Check all conditions for the plans of a group", "Changes nothing. Only nodes with the role plan can check.", http.StatusNotFound, http.StatusConflict)),
		func(ctx context.Context, caller Caller, in *request) (plan.GroupForecast, error) {
			in.Body.Plan, in.Body.Database, in.Body.Dataset, in.Body.Site, in.Body.Author = in.Group, "", "", "", caller.Author
			return h.backend.DryRunGroup(ctx, in.Body)
		})

	register(api, long(newOperation(Approve, http.MethodPost, "/v1/groups/{group}/runs", "group-start",
		"Start a run for each plan of a group", "The runs are listed like others, with the field group. They wait for a confirmation.", http.StatusNotFound, http.StatusConflict)),
		func(ctx context.Context, caller Caller, in *request) (plan.GroupRun, error) {
			in.Body.Plan, in.Body.Database, in.Body.Dataset, in.Body.Site, in.Body.Author = in.Group, "", "", "", caller.Author
			if err := caller.mayBypassApprovals(in.Body.SkipApprovals); err != nil {
				return plan.GroupRun{}, err
			}
			return h.backend.StartGroup(ctx, in.Body)
		})

	type run struct {
		Run string `path:"run" maxLength:"80" example:"city-7f3a"`
	}
	register(api, newOperation(Read, http.MethodGet, "/v1/group-runs/{run}", "group-run",
		"The runs that one command has started for a group", "The name of a group stands for its last run.", http.StatusNotFound),
		func(ctx context.Context, _ Caller, in *run) (plan.GroupRun, error) {
			return FindGroupRun(ctx, h.backend, in.Run)
		})

	type command struct {
		Run  string `path:"run" maxLength:"80" example:"city-7f3a"`
		Body plan.GroupCommand
	}
	op := long(newOperation(Approve, http.MethodPost, "/v1/group-runs/{run}", "group-command",
		"Resume, confirm or abort the runs of a group", "Returns the IDs of the runs that have got the command.", http.StatusNotFound, http.StatusConflict))
	op.MaxBodyBytes = MaxGroupCommand
	register(api, op,
		func(ctx context.Context, caller Caller, in *command) ([]string, error) {
			if err := caller.mayBypassApprovals(in.Body.SkipApprovals); err != nil {
				return nil, err
			}
			return CommandGroup(ctx, h.backend, caller, in.Run, in.Body)
		})
}

// FindGroupRun returns the run of a group with this ID, or the last run of a group with this name.
func FindGroupRun(ctx context.Context, b PlanBackend, name string) (plan.GroupRun, error) {
	all, err := b.Plans(ctx)
	g, found := plan.FindGroupRun(all.Runs, name)
	if err == nil && !found {
		err = ErrNotFound.Errorf("there is no run %s of a group: see pharos plan list", name)
	}
	return g, err
}

// CommandGroup gives a command to the runs of a group, and returns the IDs of those that it concerns.
func CommandGroup(ctx context.Context, b PlanBackend, caller Caller, id string, c plan.GroupCommand) ([]string, error) {
	g, err := FindGroupRun(ctx, b, id)
	if err != nil {
		return nil, err
	}
	commands, err := g.Commands(c)
	if err != nil {
		return nil, ErrConflict.Errorf("%w", err)
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Minute) // a client that disconnects must not confirm only a part
	defer cancel()
	runs, failed := make([]string, len(commands)), make([]error, len(commands))
	var all supervise.WaitGroup
	for i, one := range commands {
		one.Author, one.User, runs[i] = caller.Author, caller.User, one.Run
		all.Go(ctx, func() { failed[i] = b.CommandPlan(ctx, one) })
		if one.SkipApprovals {
			all.Wait() // the first command raises the alarm for all
		}
	}
	all.Wait()
	return runs, cmp.Or(failed...)
}

// GroupRun returns the runs that one command has started for a group.
func (c *Client) GroupRun(ctx context.Context, id string) (plan.GroupRun, error) {
	return get[plan.GroupRun](ctx, c, "/v1/group-runs/"+url.PathEscape(id), nil)
}

// DryRunGroup checks all conditions for the plans of the group r.Plan.
func (c *Client) DryRunGroup(ctx context.Context, r plan.Request) (plan.GroupForecast, error) {
	return post[plan.GroupForecast](ctx, c, "/v1/groups/"+url.PathEscape(r.Plan)+"/dry-run", r)
}

// StartGroup starts a run for each plan of the group r.Plan.
func (c *Client) StartGroup(ctx context.Context, r plan.Request) (plan.GroupRun, error) {
	return post[plan.GroupRun](ctx, c, "/v1/groups/"+url.PathEscape(r.Plan)+"/runs", r)
}

// CommandGroup changes the runs of a group, and returns their IDs.
func (c *Client) CommandGroup(ctx context.Context, id string, command plan.GroupCommand) ([]string, error) {
	return post[[]string](ctx, c, "/v1/group-runs/"+url.PathEscape(id), command)
}
