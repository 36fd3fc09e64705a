package api

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"net/http"
	"net/netip"
	"time"

	"github.com/danielgtaylor/huma/v2"

	"github.com/scloudstack/pharos/policy"
)

// Wait is the set of nodes that must have stored an order before the request returns.
type Wait string

// Each value includes the values before it.
const (
	WaitLocal     Wait = "local"     // this node's disk
	WaitReachable Wait = "reachable" // the reachable nodes
	WaitAll       Wait = "all"       // every configured node of a site that is not lost
)

const (
	// DefaultWaitFor limits the wait for other nodes if the request has no limit.
	DefaultWaitFor = 3 * time.Second
	// MaxWaitFor is the highest allowed limit. It is less than the time limit of a request.
	MaxWaitFor = 30 * time.Second
)

// MaxReason limits the reason of an order, in characters. The tag of OrderRequest.Reason has the
// same value.
const MaxReason = 500

// OrderRequest is an operator order. It has no author: that is the authenticated caller.
type OrderRequest struct {
	Kind       policy.Kind    `json:"kind" enum:"override,drain,return,gate,ack,site-lost,active-metro,rejoin,block"`
	Key        string         `json:"key" doc:"override: name/NAME, service/SERVICE or all. drain: site/SITE, endpoint/SERVICE/SITE. return: the service or all. gate: the rule. ack: the alarm's cause. site-lost and block: the site. active-metro: service/SERVICE or all. rejoin: the node" minLength:"1"`
	Also       []string       `json:"also,omitempty" maxItems:"100" doc:"site-lost: more sites, lost or readmitted together with the key"`
	Clear      bool           `json:"clear,omitempty" doc:"ends an override, a drain, an acknowledgment, a loss (readmit) or a block"`
	Override   *OverrideBody  `json:"override,omitempty"`
	ReturnTo   policy.SiteID  `json:"return_to,omitempty" doc:"site of the endpoint to return to; empty: the first that waits for its return"`
	Metro      policy.MetroID `json:"metro,omitempty" doc:"active-metro: the metro that takes over"`
	GateOpen   bool           `json:"gate_open,omitempty"`
	Reason     string         `json:"reason,omitempty" doc:"reason for the order; required except for acknowledgments, dry runs and the end of an override, a drain or a block" maxLength:"500"`
	For        Duration       `json:"for,omitzero" doc:"time after which the order expires; 0: never. Required for a block, 24h at most"`
	BreakGlass []string       `json:"break_glass,omitempty" doc:"names of safety rules to ignore; needs the role approve, and admin for the rule approvals"`
	DryRun     bool           `json:"dry_run,omitempty" doc:"show the effect without changing anything"`
	Expect     string         `json:"expect,omitempty" doc:"digest of a dry run: the order is rejected if its effect has changed since" maxLength:"64"`
	Wait       Wait           `json:"wait,omitempty" enum:"local,reachable,all" doc:"nodes that must have stored the order before the request returns; empty: reachable"`
	WaitFor    Duration       `json:"wait_for,omitzero" doc:"time limit for these nodes, 30s at most; 0: 3s"`
}

// Order converts the request to an order by the given author.
func (r OrderRequest) Order(author string) policy.Order {
	o := policy.Order{
		Kind: r.Kind, Key: r.Key, Clear: r.Clear,
		ReturnTo: r.ReturnTo, Metro: r.Metro, GateOpen: r.GateOpen,
		Author: author, Reason: r.Reason, For: time.Duration(r.For), BreakGlass: r.BreakGlass,
	}
	if len(r.Also) > 0 {
		o.Key = ""
		for _, s := range append([]string{r.Key}, r.Also...) {
			o.Sites = append(o.Sites, policy.SiteID(s))
		}
	}
	if b := r.Override; b != nil {
		o.Override = &policy.Override{
			Site: b.Site, Addresses: b.Addresses, TTL: time.Duration(b.TTL),
			KeepOther: b.KeepOther, Unlisted: b.Unlisted,
		}
	}
	return o
}

// OrderOptions control the execution of an order.
type OrderOptions struct {
	DryRun  bool          // show the effect without changing anything
	Expect  string        // digest that the effect must have; "" for any effect
	Wait    Wait          // never empty
	WaitFor time.Duration // more than 0
	Caller  Caller        // must have the role that the effect needs, except for a dry run
}

// Options returns the options of the request, with the defaults filled in.
func (r OrderRequest) Options() (OrderOptions, error) {
	g := OrderOptions{DryRun: r.DryRun, Expect: r.Expect, Wait: cmp.Or(r.Wait, WaitReachable)}
	g.WaitFor = cmp.Or(time.Duration(r.WaitFor), DefaultWaitFor)
	if g.WaitFor < 0 || g.WaitFor > MaxWaitFor {
		return g, newError(422, "wait_for %s: expected up to %s", r.WaitFor, Duration(MaxWaitFor))
	}
	return g, nil
}

// OverrideBody selects a site, or addresses (a pin).
type OverrideBody struct {
	Site      policy.SiteID `json:"site,omitempty"`
	Addresses []netip.Addr  `json:"addresses,omitempty" maxItems:"512" doc:"at most 256 of a family"`
	TTL       Duration      `json:"ttl,omitzero" doc:"0: the service's own, or 10s for a name without a service"`
	KeepOther bool          `json:"keep_other,omitempty" doc:"a pin of one address family leaves the other family unchanged, instead of answering NODATA"`
	Unlisted  bool          `json:"unlisted,omitempty" doc:"allow addresses that are not endpoints of the service"`
}

// OrderResult is the effect of an order, or of a dry run.
type OrderResult struct {
	Preview  policy.Preview `json:"preview"`
	Digest   string         `json:"digest" doc:"of the effect, for expect"`
	DryRun   bool           `json:"dry_run,omitempty"`
	Author   string         `json:"author"`
	Revision uint64         `json:"revision,omitempty" doc:"number of this node's revision with the order; empty if it is not served yet"`
	// Nodes has every configured node. It is empty for a dry run.
	Nodes []OrderCopy `json:"nodes,omitempty" doc:"every configured node and whether it has stored the order"`
	// Partial is the reason why a stored order is not in effect everywhere: a node did not store
	// it, this node is waiting for peers, or a primary still waits for a drained replica. The command
	// line then exits with status 3.
	Partial string `json:"partial,omitempty" doc:"reason why the stored order is not in effect on all nodes yet"`
	// Doubts do not limit the effect of the order, but the command line exits with status 3 for them too.
	Doubts []string `json:"doubts,omitempty" doc:"warnings about the copies to which the order has moved a service, if the last full run could not verify them, or chmod has closed files there"`
}

// OrderCopy reports whether a node has stored an order, and the revision that the node serves.
type OrderCopy struct {
	Node     policy.NodeID `json:"node"`
	Site     policy.SiteID `json:"site"`
	Self     bool          `json:"self,omitempty" doc:"the node that accepted the order"`
	Stored   bool          `json:"stored" doc:"the order is on its disk"`
	Revision uint64        `json:"revision,omitempty" doc:"number of the revision that the node serves; each node counts its own"`
	Digest   string        `json:"digest,omitempty" doc:"hexadecimal; equal on nodes with the same answers"`
	Lost     bool          `json:"lost,omitempty" doc:"its site is declared lost, so that orders do not wait for it"`
	Note     string        `json:"note,omitempty" doc:"reason why the node has not stored the order" example:"unreachable for 4m"`
}

// EffectDigest returns a digest of the answers before and after an order, the orders that it replaces, its
// switchovers, its copies and the statements to confirm.
func EffectDigest(p policy.Preview) string {
	h := sha256.New()
	for _, n := range p.Names {
		fmt.Fprintf(h, "%q %q %q\n", n.Name, cmp.Or(n.BeforeByHost, n.Before), cmp.Or(n.AfterByHost, n.After))
	}
	for _, e := range p.Replaced {
		fmt.Fprintln(h, e.Stamp)
	}
	for _, s := range p.Switches {
		fmt.Fprintln(h, s)
	}
	for _, c := range p.Copies {
		fmt.Fprintln(h, c)
	}
	fmt.Fprintf(h, "%q %q", p.Cuts, p.Confirm)
	return hex.EncodeToString(h.Sum(nil)[:16])
}

// OrderBackend executes operator orders.
type OrderBackend interface {
	// Order previews an order and, unless it is a dry run, stores and applies it. It rejects the order
	// if the caller lacks the role of the preview, and waits for other nodes as the options say.
	Order(ctx context.Context, o policy.Order, options OrderOptions) (OrderResult, error)
}

func (h handlers) registerOrders(api huma.API) {
	register(api, newOperation(Operate, http.MethodPost, "/v1/orders", "order",
		"Execute an order", "Checks, stores and applies an order, and waits for other nodes. The result lists the changed answers and the nodes that stored the order. With dry_run nothing changes. A rejected order (409) has the name of the safety rule. break_glass, gates, site-lost, active-metro, rejoin and block need the role approve, and so does an override that sends traffic outside the active metro, and the drain of a site with the primary of a database, which is switched first. A return or a drain first copies the datasets of the services that it moves. The preview has the required role, and the statements that the operator must confirm first.",
		http.StatusNotFound, http.StatusConflict),
		func(ctx context.Context, caller Caller, in *body[OrderRequest]) (OrderResult, error) {
			return GiveOrder(ctx, h.backend, caller, in.Body)
		})
}

// GiveOrder executes an order if the role of the caller permits it. A dry run needs the role operate.
// The backend checks the role that depends on the effect.
func GiveOrder(ctx context.Context, b OrderBackend, caller Caller, r OrderRequest) (OrderResult, error) {
	order := r.Order(caller.Author)
	terms, err := order.Terms()
	if err != nil {
		return OrderResult{}, ErrInvalid.Errorf("%w", err)
	}
	need, action := terms.Role, "break-glass, gate, site lost, site readmit, failover, cluster rejoin and cluster block"
	if need == Operate || r.DryRun {
		need, action = Operate, "an order"
	}
	if err := caller.Authorize(need, action); err != nil {
		return OrderResult{}, err
	}
	options, err := r.Options()
	if err != nil {
		return OrderResult{}, err
	}
	options.Caller = caller
	result, err := b.Order(ctx, order, options)
	result.Digest = EffectDigest(result.Preview)
	return result, err
}

// Order executes an order.
func (c *Client) Order(ctx context.Context, r OrderRequest) (OrderResult, error) {
	return c.post[OrderResult](ctx, "/v1/orders", r)
}
