package api

import (
	"context"
	"net/http"
	"net/url"

	"github.com/danielgtaylor/huma/v2"

	"github.com/scloudstack/pharos/internal/report"
)

// ReportBackend reads the signed entries of runs.
type ReportBackend interface {
	RunEvidence(ctx context.Context, run string) (RunEvidence, error)
}

// RunEvidence has the signed entries for the report of a run.
type RunEvidence struct {
	report.Evidence
	Warning string `json:"warning,omitempty" doc:"reason why the configuration of the node can't verify the entries"`
}

func (h handlers) registerReports(api huma.API) {
	register(api, newOperation(Read, http.MethodGet, "/v1/runs/{run}/evidence", "run-evidence",
		"The signed entries of a run", "'pharos plan report -o html' makes its page from them.", http.StatusNotFound),
		func(ctx context.Context, _ Caller, in *runInput) (RunEvidence, error) {
			return h.backend.RunEvidence(ctx, in.Run)
		})
}

// RunEvidence returns the signed entries for the report of a run.
func (c *Client) RunEvidence(ctx context.Context, run string) (RunEvidence, error) {
	return c.get[RunEvidence](ctx, "/v1/runs/"+url.PathEscape(run)+"/evidence", nil)
}
