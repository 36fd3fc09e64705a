package api

import (
	"context"
	"net/http"
	"time"

	"github.com/danielgtaylor/huma/v2"

	"github.com/scloudstack/pharos/policy"
)

// RevokeRequest discards the entries of a stolen node.
type RevokeRequest struct {
	Node    policy.NodeID `json:"node" minLength:"1" maxLength:"64" doc:"a node that was removed from the configuration, or has a new key"`
	Since   time.Time     `json:"since,omitzero" doc:"keep the entries with an earlier stamp; a thief can backdate stamps. Empty: discard all entries"`
	Reason  string        `json:"reason,omitempty" maxLength:"500" doc:"required except for a dry run"`
	DryRun  bool          `json:"dry_run,omitempty" doc:"show the effect without changing anything"`
	Wait    Wait          `json:"wait,omitempty" enum:"local,reachable,all" doc:"as for an order"`
	WaitFor Duration      `json:"wait_for,omitzero" doc:"as for an order"`
}

// RevokeResult is the effect of a revocation on the node that accepted it.
type RevokeResult struct {
	OrderResult
	Discarded []RevokedEntry `json:"discarded" doc:"oldest first"`
	Kept      []RevokedEntry `json:"kept" doc:"revocations that the node has signed, and entries with a stamp before since, oldest first"`
}

// RevokedEntry is an entry that a revoked key has signed. A thief can choose all of its fields.
type RevokedEntry struct {
	Kind     policy.Kind  `json:"kind"`
	Text     string       `json:"text" example:"drain site/city-a"`
	Author   string       `json:"author,omitempty" doc:"operator; empty for automatic entries"`
	Reason   string       `json:"reason,omitempty"`
	Given    time.Time    `json:"given"`
	Replaces policy.Stamp `json:"replaces,omitzero" doc:"stamp of the entry that it replaced, which does not return"`
}

// RevocationStatus is a revoked key.
type RevocationStatus struct {
	Node  policy.NodeID `json:"node"`
	Key   string        `json:"key" doc:"as in nodes.NAME.public_key"`
	Since time.Time     `json:"since,omitzero" doc:"entries with an earlier stamp are kept; empty: none are"`
	policy.OrderOrigin
}

func (h handlers) registerRevoke(api huma.API) {
	register(api, newOperation(Approve, http.MethodPost, "/v1/cluster/revoke", "cluster-revoke",
		"Discard the entries of a stolen node", "Revokes the keys of a node that the configuration no longer lists. All nodes discard the entries with these keys, except audit records. It can't be undone. The result lists the entries and the changed answers. With dry_run nothing changes."),
		func(ctx context.Context, caller Caller, in *body[RevokeRequest]) (RevokeResult, error) {
			options, err := OrderRequest{DryRun: in.Body.DryRun, Wait: in.Body.Wait, WaitFor: in.Body.WaitFor}.Options()
			if err != nil {
				return RevokeResult{}, err
			}
			options.Caller = caller
			result, err := h.backend.Revoke(ctx, in.Body, options)
			result.Digest = EffectDigest(result.Preview)
			return result, err
		})
}

// Revoke discards the entries of a stolen node.
func (c *Client) Revoke(ctx context.Context, r RevokeRequest) (RevokeResult, error) {
	return c.post[RevokeResult](ctx, "/v1/cluster/revoke", r)
}
