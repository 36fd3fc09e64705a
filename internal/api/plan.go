package api

import (
	"context"
	"net/http"
	"net/url"

	"github.com/danielgtaylor/huma/v2"

	"github.com/scloudstack/pharos/plan"
)

// PlanBackend executes disaster-recovery plans.
type PlanBackend interface {
	Plans(ctx context.Context) (Plans, error)
	DryRunPlan(ctx context.Context, r plan.Request) (plan.Forecast, error)
	StartPlan(ctx context.Context, r plan.Request) (plan.Run, error)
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

func (h handlers) registerPlans(api huma.API) {
	registerRead(api, "/v1/plans", "plans", "All disaster-recovery plans and their runs",
		"Each run has its steps, with the evidence for each condition.", h.backend.Plans)
	type request struct {
		Plan string `path:"plan" maxLength:"63" example:"to-remote"`
		Body plan.Request
	}
	register(api, long(newOperation(Operate, http.MethodPost, "/v1/plans/{plan}/dry-run", "plan-dry-run",
		"Check all conditions of a run", "Changes nothing. Only nodes with the role plan can check.", http.StatusNotFound, http.StatusConflict)),
		func(ctx context.Context, caller Caller, in *request) (plan.Forecast, error) {
			in.Body.Plan, in.Body.Database, in.Body.Dataset, in.Body.Site, in.Body.Author = in.Plan, "", "", "", caller.Author
			return h.backend.DryRunPlan(ctx, in.Body)
		})

	register(api, long(newOperation(Approve, http.MethodPost, "/v1/plans/{plan}/runs", "plan-start",
		"Start a run", "Stores the run. A node with the role plan at the new site executes it.", http.StatusNotFound, http.StatusConflict)),
		func(ctx context.Context, caller Caller, in *request) (plan.Run, error) {
			in.Body.Plan, in.Body.Database, in.Body.Dataset, in.Body.Site, in.Body.Author = in.Plan, "", "", "", caller.Author
			if err := caller.mayBypassApprovals(in.Body.SkipApprovals); err != nil {
				return plan.Run{}, err
			}
			return h.backend.StartPlan(ctx, in.Body)
		})

	h.registerGroups(api)
	h.registerPairRuns(api)
	h.registerRestores(api)
	h.registerReports(api)
	h.registerDrills(api)

	type command struct {
		Run  string `path:"run" maxLength:"80" example:"to-remote-7f3a"`
		Body plan.Command
	}
	register(api, newOperation(Approve, http.MethodPost, "/v1/runs/{run}", "run-command",
		"Resume, confirm or abort a run", "The owner of the run carries the command out.", http.StatusNotFound, http.StatusConflict),
		func(ctx context.Context, caller Caller, in *command) (plan.Command, error) {
			in.Body.Run, in.Body.Author, in.Body.User = in.Run, caller.Author, caller.User
			if err := caller.mayBypassApprovals(in.Body.SkipApprovals); err != nil {
				return plan.Command{}, err
			}
			return in.Body, h.backend.CommandPlan(ctx, in.Body)
		})
}

func (h handlers) registerPairRuns(api huma.API) {
	type request struct {
		Database string `path:"database" minLength:"1" maxLength:"63" example:"orders"`
		Body     plan.Request
	}
	register(api, newOperation(Operate, http.MethodPost, "/v1/databases/{database}/dry-run", "database-dry-run",
		"Check all conditions of a switchover or failover within the pair of a database", "Changes nothing. Only nodes with the role plan can check.", http.StatusNotFound, http.StatusConflict),
		func(ctx context.Context, caller Caller, in *request) (plan.Forecast, error) {
			in.Body.Plan, in.Body.Database, in.Body.Dataset, in.Body.Author = "", in.Database, "", caller.Author
			return h.backend.DryRunPlan(ctx, in.Body)
		})

	register(api, newOperation(Approve, http.MethodPost, "/v1/databases/{database}/runs", "database-start",
		"Start a switchover or failover within the pair of a database", "Stores the run, which is listed and changed like that of a plan.", http.StatusNotFound, http.StatusConflict),
		func(ctx context.Context, caller Caller, in *request) (plan.Run, error) {
			in.Body.Plan, in.Body.Database, in.Body.Dataset, in.Body.Author = "", in.Database, "", caller.Author
			return h.backend.StartPlan(ctx, in.Body)
		})
}

func (h handlers) registerRestores(api huma.API) {
	type request struct {
		Dataset string `path:"dataset" minLength:"1" maxLength:"63" example:"orders"`
		Body    plan.Request
	}
	restore := func(in *request, caller Caller) plan.Request {
		in.Body.Plan, in.Body.Database, in.Body.Dataset, in.Body.Author = "", "", in.Dataset, caller.Author
		return in.Body
	}
	register(api, long(newOperation(Operate, http.MethodPost, "/v1/restores/{dataset}/dry-run", "restore-dry-run",
		"Check all conditions of a restore in place", "Changes nothing. Only nodes with the role plan can check.", http.StatusNotFound, http.StatusConflict)),
		func(ctx context.Context, caller Caller, in *request) (plan.Forecast, error) {
			return h.backend.DryRunPlan(ctx, restore(in, caller))
		})

	register(api, long(newOperation(Approve, http.MethodPost, "/v1/restores/{dataset}/runs", "restore-start",
		"Start a restore in place", "Stores the run, which is listed and changed like that of a plan. Its kind is failover.", http.StatusNotFound, http.StatusConflict)),
		func(ctx context.Context, caller Caller, in *request) (plan.Run, error) {
			if err := caller.mayBypassApprovals(in.Body.SkipApprovals); err != nil {
				return plan.Run{}, err
			}
			return h.backend.StartPlan(ctx, restore(in, caller))
		})
}

// objectPath returns the path of the plan, the database or the dataset of a request.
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
	return get[Plans](ctx, c, "/v1/plans", nil)
}

// DryRunPlan checks all conditions of a run.
func (c *Client) DryRunPlan(ctx context.Context, r plan.Request) (plan.Forecast, error) {
	return post[plan.Forecast](ctx, c, objectPath(r)+"/dry-run", r)
}

// StartPlan starts a run.
func (c *Client) StartPlan(ctx context.Context, r plan.Request) (plan.Run, error) {
	return post[plan.Run](ctx, c, objectPath(r)+"/runs", r)
}

// CommandPlan changes a run.
func (c *Client) CommandPlan(ctx context.Context, command plan.Command) error {
	_, err := post[plan.Command](ctx, c, "/v1/runs/"+url.PathEscape(command.Run), command)
	return err
}
