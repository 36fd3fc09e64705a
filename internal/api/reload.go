package api

import (
	"context"
	"net/http"
	"net/url"
	"time"

	"github.com/danielgtaylor/huma/v2"

	"github.com/scloudstack/pharos/policy"
)

// ReloadFailure is a rejected reload.
type ReloadFailure struct {
	At       time.Time       `json:"at"`
	Problems policy.Problems `json:"problems"`
}

// DiffResult lists the changes that a configuration would make.
type DiffResult struct {
	Config   string                    `json:"config" doc:"path that was read"`
	Names    []policy.PreviewName      `json:"names" doc:"all steered names; changed is set if the answer would change"`
	Zones    []ZoneDiff                `json:"zones,omitempty" doc:"zones whose content would change"`
	Unjudged []policy.UncheckedService `json:"unjudged,omitempty" doc:"services whose answer depends on the first health checks of new targets"`
	Notes    []string                  `json:"notes,omitempty" doc:"changes of listeners, zones and targets"`
	Refused  policy.Problems           `json:"refused,omitempty" doc:"reasons why a reload would reject it, with the remedy; empty if a reload would accept it"`
	Warnings policy.Problems           `json:"warnings,omitempty"`
}

// ReloadRequest asks for a reload of the configuration.
type ReloadRequest struct {
	Confirm Duration `json:"confirm,omitzero" doc:"time after which the previous configuration returns unless this one is confirmed; 0: keep it"`
	// UnlessTrial is for scripts, which must not confirm a trial.
	UnlessTrial bool     `json:"unless_trial,omitempty" doc:"fail (409) while a configuration is on trial, instead of confirming it"`
	Accept      []string `json:"accept,omitempty" doc:"zones, in lower case and with the final dot, whose DNSSEC keys may change at once"`
}

// ReloadResult is the effect of a reload.
type ReloadResult struct {
	Config    string               `json:"config"`
	Revision  uint64               `json:"revision"`
	Names     []policy.PreviewName `json:"names,omitempty" doc:"all steered names; changed is set if the answer changed"`
	Zones     []Zone               `json:"zones,omitempty" doc:"zones that are not served from their file"`
	Warnings  policy.Problems      `json:"warnings,omitempty"`
	ConfirmBy time.Time            `json:"confirm_by,omitzero"`
	EndsTrial bool                 `json:"ends_trial,omitempty" doc:"the reload ended the trial of the previous configuration"`
}

// ConfigBackend loads and compares configurations.
type ConfigBackend interface {
	// Diff returns the answers that would change if the configuration at path were loaded. An empty
	// path is the node's own file.
	Diff(ctx context.Context, path string) (DiffResult, error)
	// Reload loads the configuration again, completely or not at all.
	Reload(ctx context.Context, r ReloadRequest, author string) (ReloadResult, error)
	// Confirm ends the trial of a configuration and keeps it.
	Confirm(ctx context.Context, author string) (ReloadResult, error)
}

func (h handlers) registerConfig(api huma.API) {
	type diffInput struct {
		Config string `query:"config" maxLength:"4096" doc:"absolute path of a configuration on the node; empty: the node's own file"`
	}
	register(api, newOperation(Read, http.MethodGet, "/v1/diff", "diff",
		"Effect of a configuration", "Compares a configuration and its zones with the running ones. One comparison runs at a time. A path other than the node's own file needs the role admin."),
		func(ctx context.Context, caller Caller, in *diffInput) (DiffResult, error) {
			if in.Config != "" {
				status, err := h.backend.Status(ctx)
				if err == nil && status.Node.Config != in.Config { // errors could reveal files that only the node's user may read
					err = caller.Authorize(Admin, "a diff of another file than "+status.Node.Config)
				}
				if err != nil {
					return DiffResult{}, err
				}
			}
			return h.backend.Diff(ctx, in.Config)
		})

	register(api, long(newOperation(Admin, http.MethodPost, "/v1/reload", "reload",
		"Reload the configuration", "Completely or not at all: an error (422) lists all problems with their positions. With confirm, the previous configuration returns unless this one is confirmed in time.",
		http.StatusConflict)),
		func(ctx context.Context, caller Caller, in *body[ReloadRequest]) (ReloadResult, error) {
			if in.Body.Confirm < 0 {
				return ReloadResult{}, newError(422, "confirm %s: expected a positive duration, or 0 to keep the configuration", in.Body.Confirm)
			}
			return h.backend.Reload(ctx, in.Body, caller.Author)
		})

	register(api, newOperation(Admin, http.MethodPost, "/v1/reload/confirm", "reload-confirm",
		"Confirm the configuration", "Ends the trial of a configuration and keeps it.", http.StatusConflict),
		func(ctx context.Context, caller Caller, _ *struct{}) (ReloadResult, error) {
			return h.backend.Confirm(ctx, caller.Author)
		})
}

// Diff returns the changes that the configuration at an absolute path would make. An empty path is
// the node's own file.
func (c *Client) Diff(ctx context.Context, config string) (DiffResult, error) {
	return c.get[DiffResult](ctx, "/v1/diff", url.Values{"config": {config}})
}

// Reload loads the configuration again.
func (c *Client) Reload(ctx context.Context, r ReloadRequest) (ReloadResult, error) {
	return c.post[ReloadResult](ctx, "/v1/reload", r)
}

// Confirm ends the trial of a configuration and keeps it.
func (c *Client) Confirm(ctx context.Context) (ReloadResult, error) {
	return c.post[ReloadResult](ctx, "/v1/reload/confirm", nil)
}
