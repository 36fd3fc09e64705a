package api

import (
	"context"
	"net/http"
	"net/netip"
	"net/url"
	"time"

	"github.com/danielgtaylor/huma/v2"

	"github.com/scloudstack/pharos/database/failover"
	"github.com/scloudstack/pharos/database/lag"
	"github.com/scloudstack/pharos/internal/summary"
	"github.com/scloudstack/pharos/plan"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/replication/appfolder"
	"github.com/scloudstack/pharos/replication/restorer"
	"github.com/scloudstack/pharos/zones/serial"
)

// Version describes the running program.
type Version struct {
	Version string    `json:"version" doc:"release, or the commit of a development build" example:"0.2.0"`
	Commit  string    `json:"commit,omitempty"`
	Built   time.Time `json:"built,omitzero" doc:"time of the commit"`
	Go      string    `json:"go" example:"go1.27.5"`
	OS      string    `json:"os" example:"linux/amd64"`
}

// Identity is the caller as the node identifies it.
type Identity struct {
	Author string `json:"author" doc:"name in orders and the audit" example:"alice"`
	Role   string `json:"role" enum:"read,operate,approve,admin"`
}

// Readiness reports whether the node answers all names that it should.
type Readiness struct {
	Ready bool   `json:"ready"`
	Why   string `json:"why,omitempty" doc:"reason why the node is not ready" example:"waiting for peers"`
}

// Status is the complete state of a node.
type Status struct {
	Node     NodeStatus      `json:"node"`
	Summary  summary.Summary `json:"summary" doc:"verdict, problems and services"`
	Decision policy.Status   `json:"decision" doc:"sites, services, endpoints and orders"`
	Zones    []Zone          `json:"zones"`
	BGP      *BGPStatus      `json:"bgp,omitempty" doc:"only on nodes with the role bgp"`
	Links    []LinkStatus    `json:"links,omitempty" doc:"the connections between sites"`
	Observe  *ObserveStatus  `json:"observe,omitempty" doc:"only in mode observe"`

	Secondaries []serial.Status `json:"secondaries,omitempty" doc:"the zones with secondaries; only on nodes with the role dns"`

	Databases []lag.Status        `json:"databases,omitempty" doc:"replication of the configured databases"`
	Failovers []failover.Overview `json:"failovers,omitempty" doc:"the databases with automatic failover"`
	Runs      []plan.Run          `json:"runs,omitempty" doc:"runs of disaster-recovery plans that have not ended"`
	Folders   appfolder.States    `json:"folders,omitempty" doc:"the folders that applications use, or would use after a failover"`
	Places    []restorer.Status   `json:"places,omitempty" doc:"the places where datasets can be restored, with the data that restores have replaced"`

	Reports []summary.NodeReport `json:"-"` // from which Summary is made, with Decision
}

// NodeStatus is the state of the process.
type NodeStatus struct {
	Name       string           `json:"name" example:"edge-a1"`
	Site       string           `json:"site,omitempty" example:"city-a"`
	Mode       string           `json:"mode" enum:"serve,observe"`
	Roles      []string         `json:"roles,omitempty"`
	PID        int              `json:"pid"`
	Started    time.Time        `json:"started"`
	Now        time.Time        `json:"now" doc:"the node's clock"`
	Config     string           `json:"config" doc:"path of the configuration file"`
	Loaded     time.Time        `json:"loaded" doc:"time of the last successful reload"`
	DataDir    string           `json:"data_dir"`
	Readiness  Readiness        `json:"readiness"`
	Listen     []netip.AddrPort `json:"listen" doc:"addresses where DNS is answered, over UDP and TCP"`
	Revision   RevisionStatus   `json:"revision"`
	ConfirmBy  time.Time        `json:"confirm_by,omitzero" doc:"time when the previous configuration returns unless this one is confirmed"`
	LastReload *ReloadFailure   `json:"last_reload,omitempty" doc:"the last reload, if it was rejected"`
}

// RevisionStatus identifies a revision of the answers.
type RevisionStatus struct {
	Number uint64    `json:"number"`
	Digest string    `json:"digest" doc:"hexadecimal; equal on nodes with the same answers"`
	Made   time.Time `json:"made"`
}

// StatusBackend returns the state of the node.
type StatusBackend interface {
	Version() Version
	// Ready reports whether the node answers all names that it should.
	Ready() Readiness
	Status(ctx context.Context) (Status, error)
	// Summary returns the verdict, the problems and the state of each service.
	Summary(ctx context.Context) (summary.Summary, error)
	// Explain returns the reasons for the answer to a name.
	Explain(ctx context.Context, q policy.Query) (policy.Explanation, error)
}

func (h handlers) registerStatus(api huma.API) {
	registerRead(api, "/v1/version", "version", "Version of the node", "Release, commit and platform of the node.",
		func(context.Context) (Version, error) { return h.backend.Version(), nil })
	register(api, newOperation(Read, http.MethodGet, "/v1/caller", "caller",
		"Your name and role", "The name that orders get, and the role of the caller."),
		func(_ context.Context, caller Caller, _ *struct{}) (Identity, error) {
			return Identity{Author: caller.Author, Role: caller.Role.String()}, nil
		})

	registerRead(api, "/v1/status", "status", "State of the node",
		"Alarms, sites, services, endpoints with their health, orders and zones.", h.backend.Status)
	registerRead(api, "/v1/summary", "summary", "Verdict, problems and services",
		"Problems are grouped by cause, with the next command. Each problem is an alarm.", h.backend.Summary)
	type explainInput struct {
		Name   string `query:"name" required:"true" minLength:"1" maxLength:"255" doc:"a steered name" example:"www.shop.example"`
		Client string `query:"client" maxLength:"45" doc:"address of the client; empty: a client outside all groups" example:"10.1.2.3"`
	}
	register(api, newOperation(Read, http.MethodGet, "/v1/explain", "explain",
		"Reasons for an answer", "Endpoints with their health and its evidence, the rule in use, orders, TTL and revision.", http.StatusNotFound),
		func(ctx context.Context, _ Caller, in *explainInput) (policy.Explanation, error) {
			q := policy.Query{Name: Canonical(in.Name)}
			if in.Client != "" {
				addr, err := netip.ParseAddr(in.Client)
				if err != nil {
					return policy.Explanation{}, newError(http.StatusUnprocessableEntity, "client %q is not an IP address", in.Client)
				}
				q.Client = addr
			}
			return h.backend.Explain(ctx, q)
		})
}

// Version returns the version of the node.
func (c *Client) Version(ctx context.Context) (Version, error) {
	return c.get[Version](ctx, "/v1/version", nil)
}

// Caller returns the name and the role of this client.
func (c *Client) Caller(ctx context.Context) (Identity, error) {
	return c.get[Identity](ctx, "/v1/caller", nil)
}

// Status returns the complete state of the node.
func (c *Client) Status(ctx context.Context) (Status, error) {
	return c.get[Status](ctx, "/v1/status", nil)
}

// Summary returns the verdict, the problems and the state of each service.
func (c *Client) Summary(ctx context.Context) (summary.Summary, error) {
	return c.get[summary.Summary](ctx, "/v1/summary", nil)
}

// Explain returns the reasons for the answer to a name. The zero address is a client outside all
// groups.
func (c *Client) Explain(ctx context.Context, name string, client netip.Addr) (policy.Explanation, error) {
	q := url.Values{"name": {name}}
	if client.IsValid() {
		q.Set("client", client.String())
	}
	return c.get[policy.Explanation](ctx, "/v1/explain", q)
}
