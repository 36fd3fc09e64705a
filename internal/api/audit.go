package api

import (
	"context"
	"net/http"
	"net/url"
	"strconv"
	"time"

	"github.com/danielgtaylor/huma/v2"

	"github.com/scloudstack/pharos/policy"
)

// AuditQuery selects audit records.
type AuditQuery struct {
	Node  policy.NodeID `query:"node" maxLength:"64" doc:"name of a node; empty: all nodes"`
	Kind  string        `query:"kind" maxLength:"64" doc:"kind of records; empty: all kinds" example:"order"`
	Since time.Time     `query:"since" doc:"time of the oldest record; zero for no limit"`
	Limit int           `query:"limit" minimum:"1" maximum:"10000" default:"100" doc:"maximum number of records"`
}

// AuditPage lists audit records, newest first.
type AuditPage struct {
	Records []AuditRecord `json:"records"`
	More    bool          `json:"more,omitempty" doc:"there are older records"`
}

// AuditRecord is a link of a node's hash chain.
type AuditRecord struct {
	Node    policy.NodeID `json:"node" doc:"owner of the chain"`
	Chain   string        `json:"chain" doc:"name of the chain, NODE/RANDOM; a node starts a new one with an empty data folder"`
	Number  uint64        `json:"number"`
	At      time.Time     `json:"at"`
	Kind    string        `json:"kind" example:"order"`
	Subject string        `json:"subject" example:"override name/www.shop.example."`
	Author  string        `json:"author,omitempty" doc:"operator; empty for automatic changes"`
	Before  string        `json:"before,omitempty"`
	After   string        `json:"after,omitempty"`
	Why     string        `json:"why,omitempty" doc:"reason of the order, or evidence of the health checks"`
	Folded  uint64        `json:"folded,omitempty" doc:"number of changes of a flapping target that were combined, or of older records that were deleted"`
	Hash    string        `json:"hash" doc:"hexadecimal, of this record and the previous hash"`

	Countersigner policy.NodeID `json:"countersigner,omitempty" doc:"node that vouches for a record with a former key of its node"`
	Revoked       bool          `json:"revoked,omitempty" doc:"a revoked key has signed it: a thief may have written it"`
}

// AuditVerdict is the result of checking the hash chains.
type AuditVerdict struct {
	Good   bool         `json:"good"`
	Chains []AuditChain `json:"chains"`
}

// AuditChain is a hash chain and its problem, if any.
type AuditChain struct {
	Node    policy.NodeID `json:"node"`
	Chain   string        `json:"chain"`
	Records int           `json:"records" doc:"number of records on this node"`
	First   uint64        `json:"first" doc:"number of the oldest record"`
	Last    uint64        `json:"last"`
	Oldest  time.Time     `json:"oldest,omitzero"`
	Newest  time.Time     `json:"newest,omitzero"`
	Head    string        `json:"head" doc:"hash of the newest record, hexadecimal. Save it elsewhere to prove later that no record was deleted"`
	Problem string        `json:"problem,omitempty" example:"fork at 812: two records of one number"`

	Countersigners []policy.NodeID `json:"countersigners,omitempty" doc:"nodes that vouch for its records with a former key"`
	Revoked        int             `json:"revoked,omitempty" doc:"number of records that a revoked key has signed"`
}

// AuditBackend reads the audit.
type AuditBackend interface {
	// Audit returns the records that match the query, newest first.
	Audit(ctx context.Context, q AuditQuery) (AuditPage, error)
	// VerifyAudit checks the hash chains of all nodes.
	VerifyAudit(ctx context.Context) (AuditVerdict, error)
}

func (h handlers) registerAudit(api huma.API) {
	register(api, newOperation(Read, http.MethodGet, "/v1/audit", "audit",
		"Audit records", "Orders and changes of answers, health and configuration, newest first."),
		func(ctx context.Context, _ Caller, in *AuditQuery) (AuditPage, error) {
			return h.backend.Audit(ctx, *in)
		})

	register(api, newOperation(Read, http.MethodPost, "/v1/audit/verify", "audit-verify",
		"Verify the audit", "Checks the hash chains of all nodes. It changes nothing."),
		func(ctx context.Context, _ Caller, _ *struct{}) (AuditVerdict, error) {
			return h.backend.VerifyAudit(ctx)
		})
}

// Audit returns the records that match the query, newest first.
func (c *Client) Audit(ctx context.Context, a AuditQuery) (AuditPage, error) {
	q := url.Values{"node": {string(a.Node)}, "kind": {a.Kind}, "limit": {strconv.Itoa(a.Limit)}}
	if !a.Since.IsZero() {
		q.Set("since", a.Since.UTC().Format(time.RFC3339Nano))
	}
	return c.get[AuditPage](ctx, "/v1/audit", q)
}

// VerifyAudit checks the hash chains of all nodes.
func (c *Client) VerifyAudit(ctx context.Context) (AuditVerdict, error) {
	return c.post[AuditVerdict](ctx, "/v1/audit/verify", nil)
}
