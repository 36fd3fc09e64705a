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

// MaxRunCommand limits the bytes of a command for runs. That for a group has the questions of all its runs.
const MaxRunCommand = 4 << 20

// PlanBackend executes disaster-recovery plans. A request names a group of plans, or else a single run as a group of one.
type PlanBackend interface {
	Plans(ctx context.Context) (Plans, error)
	DryRunPlan(ctx context.Context, r plan.Request) (plan.GroupForecast, error)
	StartPlan(ctx context.Context, r plan.Request) (plan.GroupRun, error)
	CommandPlan(ctx context.Context, c plan.Command) error
}

// Plans has all plans and their runs.
type Plans struct {
	Plans []plan.Overview `json:"plans"`
	Runs  []plan.Run      `json:"runs" doc:"the oldest first"`
	// Drills are apart from Runs, because they move nothing.
	Drills    []plan.Run    `json:"drills,omitempty" doc:"the last 100 of each plan, the oldest first"`
	Schedules []DrillStatus `json:"drill_schedules,omitempty" doc:"one for each plan with the key drill"`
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

// Run is plan.FindGroupRun for all runs and drills. A drill can't hide a run. Its error is ErrNotFound.
func (all Plans) Run(name string) (plan.GroupRun, error) {
	for _, runs := range [][]plan.Run{all.Runs, all.Drills} {
		if g, found := plan.FindGroupRun(runs, name); found {
			return g, nil
		}
	}
	return plan.GroupRun{}, ErrNotFound.Errorf("there is no run %s: see 'pharos plan list'", name)
}

// The inputs that start a run name its object in the path. That replaces any object in the body.
type (
	planInput struct {
		Plan string `path:"plan" maxLength:"63" example:"to-remote"`
		Body plan.Request
	}
	pairInput struct {
		Database string `path:"database" minLength:"1" maxLength:"63" example:"orders"`
		Body     plan.Request
	}
	restoreInput struct {
		Dataset string `path:"dataset" minLength:"1" maxLength:"63" example:"orders"`
		Body    plan.Request
	}
)

func (h handlers) registerPlans(api huma.API) {
	registerRead(api, "/v1/plans", "plans", "All disaster-recovery plans and their runs",
		"Each run has its steps, with the evidence for each condition.", h.backend.Plans)
	registerStart(api, h.backend, "/v1/plans/{plan}", "plan", "the run of a plan, or a run for each plan of a group", func(in *planInput) plan.Request {
		in.Body.Plan, in.Body.Database, in.Body.Dataset, in.Body.Site = in.Plan, "", "", ""
		return in.Body
	})
	registerStart(api, h.backend, "/v1/databases/{database}", "database", "a switchover or failover within the pair of a database", func(in *pairInput) plan.Request {
		in.Body.Plan, in.Body.Database, in.Body.Dataset = "", in.Database, ""
		return in.Body
	})
	registerStart(api, h.backend, "/v1/restores/{dataset}", "restore", "a restore in place, whose kind is failover", func(in *restoreInput) plan.Request {
		in.Body.Plan, in.Body.Database, in.Body.Dataset = "", "", in.Dataset
		return in.Body
	})
	h.registerRuns(api)
	h.registerReports(api)
	h.registerDrills(api)
}

// registerStart adds the dry run and the start of runs below a path. subject describes these runs.
func registerStart[In any](api huma.API, b PlanBackend, path, id, subject string, request func(*In) plan.Request) {
	register(api, long(newOperation(Operate, http.MethodPost, path+"/dry-run", id+"-dry-run",
		"Check all conditions of "+subject, "Changes nothing. Only nodes with the role plan can check.", http.StatusNotFound, http.StatusConflict)),
		func(ctx context.Context, caller Caller, in *In) (plan.GroupForecast, error) {
			q := request(in)
			q.Author = caller.Author
			return b.DryRunPlan(ctx, q)
		})

	register(api, long(newOperation(Approve, http.MethodPost, path+"/runs", id+"-start",
		"Start "+subject, "A node with the role plan at the new site executes each run. A single run is a group of one.", http.StatusNotFound, http.StatusConflict)),
		func(ctx context.Context, caller Caller, in *In) (plan.GroupRun, error) {
			q := request(in)
			q.Author = caller.Author
			if err := caller.mayBypassApprovals(q.SkipApprovals); err != nil {
				return plan.GroupRun{}, err
			}
			return b.StartPlan(ctx, q)
		})
}

// runInput names a run, a drill or the run of a group.
type runInput struct {
	Run string `path:"run" maxLength:"80" example:"to-remote-7f3a"`
}

func (h handlers) registerRuns(api huma.API) {
	register(api, newOperation(Read, http.MethodGet, "/v1/runs/{run}", "run",
		"A run, or the runs that one command has started for a group", "The name of a group stands for its last run.", http.StatusNotFound),
		func(ctx context.Context, _ Caller, in *runInput) (plan.GroupRun, error) {
			return findRun(ctx, h.backend, in.Run)
		})

	type command struct {
		Run  string `path:"run" maxLength:"80" example:"to-remote-7f3a"`
		Body plan.GroupCommand
	}
	op := long(newOperation(Approve, http.MethodPost, "/v1/runs/{run}", "run-command", "Resume, confirm or abort a run, or the runs of a group",
		"Returns the IDs of the runs that have got the command. Their owners carry it out.", http.StatusNotFound, http.StatusConflict))
	op.MaxBodyBytes = MaxRunCommand
	register(api, op, func(ctx context.Context, caller Caller, in *command) ([]string, error) {
		if err := caller.mayBypassApprovals(in.Body.SkipApprovals); err != nil {
			return nil, err
		}
		g, err := findRun(ctx, h.backend, in.Run)
		if err != nil {
			return nil, err
		}
		return CommandRuns(ctx, h.backend, caller, g, in.Body)
	})
}

func findRun(ctx context.Context, b PlanBackend, name string) (plan.GroupRun, error) {
	all, err := b.Plans(ctx)
	if err != nil {
		return plan.GroupRun{}, err
	}
	return all.Run(name)
}

// CommandRuns gives a command to runs, and returns the IDs of those that it concerns.
func CommandRuns(ctx context.Context, b PlanBackend, caller Caller, g plan.GroupRun, c plan.GroupCommand) ([]string, error) {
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

// objectPath returns the path of the plan, the group, the database or the dataset of a request.
func objectPath(r plan.Request) string {
	if r.Dataset != "" {
		return "/v1/restores/" + url.PathEscape(r.Dataset)
	}
	if r.Database != "" {
		return "/v1/databases/" + url.PathEscape(r.Database)
	}
	return "/v1/plans/" + url.PathEscape(r.Plan)
}

// Plans returns all plans and their runs.
func (c *Client) Plans(ctx context.Context) (Plans, error) {
	return c.get[Plans](ctx, "/v1/plans", nil)
}

// DryRunPlan checks all conditions of the runs of a request.
func (c *Client) DryRunPlan(ctx context.Context, r plan.Request) (plan.GroupForecast, error) {
	return c.post[plan.GroupForecast](ctx, objectPath(r)+"/dry-run", r)
}

// StartPlan starts the runs of a request.
func (c *Client) StartPlan(ctx context.Context, r plan.Request) (plan.GroupRun, error) {
	return c.post[plan.GroupRun](ctx, objectPath(r)+"/runs", r)
}

// Run is Plans.Run.
func (c *Client) Run(ctx context.Context, name string) (plan.GroupRun, error) {
	return c.get[plan.GroupRun](ctx, "/v1/runs/"+url.PathEscape(name), nil)
}

// CommandRuns changes a run or the runs of a group, and returns the IDs of those that have got the command.
func (c *Client) CommandRuns(ctx context.Context, id string, command plan.GroupCommand) ([]string, error) {
	return c.post[[]string](ctx, "/v1/runs/"+url.PathEscape(id), command)
}
