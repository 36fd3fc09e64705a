package api

import (
	"context"
	"net/http"
	"net/url"

	"github.com/danielgtaylor/huma/v2"

	"github.com/scloudstack/pharos/drill"
	"github.com/scloudstack/pharos/plan"
)

// DrillBackend starts drills. PlanBackend lists and ends them.
type DrillBackend interface {
	StartDrill(ctx context.Context, r drill.Request) (plan.Run, error)
}

// DrillRequest and DrillStatus have names of their own in the OpenAPI document.
type (
	DrillRequest drill.Request
	DrillStatus  drill.Status
)

func (h handlers) registerDrills(api huma.API) {
	type request struct {
		Plan string `path:"plan" maxLength:"63" example:"to-remote"`
		Body DrillRequest
	}
	register(api, newOperation(Operate, http.MethodPost, "/v1/plans/{plan}/drills", "drill-start",
		"Start a drill", "Stores the drill. The node of the key drill.node executes it in a sandbox.", http.StatusNotFound, http.StatusConflict),
		func(ctx context.Context, caller Caller, in *request) (plan.Run, error) {
			in.Body.Plan, in.Body.Author = in.Plan, caller.Author
			return h.backend.StartDrill(ctx, drill.Request(in.Body))
		})
}

// StartDrill starts a drill.
func (c *Client) StartDrill(ctx context.Context, r drill.Request) (plan.Run, error) {
	return c.post[plan.Run](ctx, "/v1/plans/"+url.PathEscape(r.Plan)+"/drills", r)
}
