package main

import (
	"cmp"
	"context"
	"fmt"
	"net/netip"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/internal/summary"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

func (a *app) explainCmd() *cobra.Command {
	var client string
	cmd := &cobra.Command{
		Use:   "explain NAME",
		Short: "Explain the current answer of a name",
		Long: `Shows the answer with the rule and the orders behind it, and the health of each
endpoint with the check results and votes of all sites.`,
		Example: `  pharos explain www.shop.example
  pharos explain www.shop.example --client 10.2.0.7`,
		Args:              requireArgs("NAME"),
		ValidArgsFunction: a.complete(steeredNames),
		RunE: func(cmd *cobra.Command, args []string) error {
			var addr netip.Addr
			if client != "" {
				var err error
				if addr, err = netip.ParseAddr(client); err != nil {
					return usagef("--client %q is not an IP address", client)
				}
			}
			return a.callNode(cmd.Context(), func(ctx context.Context, c *api.Client) error {
				return a.show((*page).explanation)(c.Explain(ctx, args[0], addr))
			})
		},
	}
	cmd.Flags().StringVar(&client, "client", "", "explain the answer for the client with this `address`")
	return cmd
}

func (p *page) explanation(e policy.Explanation) {
	answer := p.paint(green, e.Answer)
	if e.Fail {
		answer = p.paint(red, e.Answer)
	}
	p.linef("%s → %s", p.paint(bold, e.Name), answer)
	t := newTable("  ")
	if e.Alias != "" {
		t.add(cs(dim, "alias"), cf("%s is a CNAME of this name", e.Alias))
	}
	switch {
	case e.Service == "":
		t.add(cs(dim, "zone"), c(cmp.Or(e.Zone, "none")))
	case e.Follows != nil:
		t.add(cs(dim, "service"), cf("%s, %s", e.Service, e.Follows))
	default:
		t.add(cs(dim, "service"), cf("%s, %s, active metro %s", e.Service, e.Steer, e.Metro))
	}
	if e.Client != "" {
		t.add(cs(dim, "client"), cf("%s, %s", e.Client, cmp.Or(words.Prefix("group ", string(e.Group)), "no group")))
	}
	t.add(cs(dim, "rule"), c(e.Rule))
	t.add(cs(dim, "ttl"), cf("%ds, %s", e.TTL, e.TTLWhy))
	t.add(cs(dim, "revision"), cf("%d (%s)", e.Revision, shortDigest(e.Digest)))
	if m := e.Move; m != nil {
		text := fmt.Sprintf("%d, %s: %s", m.Number, ago(e.Now, m.Start), m.Cause)
		t.add(cs(dim, "move"), c(text))
	}
	if r := e.Entry; r != nil {
		t.add(cs(dim, "entry"), cf("%s %s, from %s at %s", r.Kind, r.Key, r.Stamp.Node, clockTime(e.Now, r.Stamp.Time())))
	}
	if o := e.Override; o != nil {
		t.add(cs(dim, "override"), cf("%s: %s", o.Key, o.Override.Text()))
		t.add(c(""), orderOrigin(policy.AuthorText(o.Author, o.Countersigner), o.Reason, o.Given, o.Expires, e.Now, o.Suspended, o.Expired))
	}
	p.table(t)
	if e.Isolated != "" {
		p.linef("  %s %s", p.paint(yellow, "this node is isolated:"), e.Isolated)
	}
	p.heading("WHY")
	for i, step := range e.Steps {
		p.linef("  %d. %s", i+1, step)
	}
	p.endpoints(e)
	p.routes(e.Routes)
	for _, w := range e.Weights {
		p.linef("  %s gets %d of %d answers", w.Site, w.Weight, w.Of)
	}
	for _, w := range e.Waiting {
		p.linef("  %s waits to return: %s", p.paint(yellow, string(w.Site)), w.Why)
		p.linef("    → %s", summary.Describe(summary.ReturnOrder(e.Service, w)).Command)
	}
}

// routes lists the nodes that announce the endpoints over BGP.
func (p *page) routes(list []policy.NodeRoute) {
	if len(list) == 0 {
		return
	}
	p.heading("BGP ROUTES")
	t := newTable("  ")
	for _, r := range list {
		t.add(c(r.Address.String()), c(string(r.Node)), cs(routeStyles[r.State], r.State.String()), c(r.Reason))
	}
	p.table(t)
}

// endpoints lists every endpoint with the check results and votes that decide its health.
func (p *page) endpoints(e policy.Explanation) {
	if e.Service == "" {
		return
	}
	p.heading("ENDPOINTS")
	for _, ep := range e.Endpoints {
		eligible := cs(green, "eligible")
		if !ep.Eligible {
			eligible = cs(dim, "not eligible: "+ep.Why)
		}
		mark := safeText(" ")
		if ep.InSet {
			mark = p.paint(green, "*")
		}
		h := endpointHealthCell(ep)
		p.linef("%s %s in %s · %s%s · %s", mark, p.paint(bold, ep.Label()), words.Join(ep.Sites, "+"),
			p.cell(h), words.Prefix(" for ", since(e.Now, ep.Since)), p.cell(eligible))
		if !ep.Host.Changed.IsZero() {
			t := newTable("      ")
			t.add(c("addresses changed "+ago(e.Now, ep.Host.Changed)), c(strings.Join(ep.Addresses, " ")))
			p.table(t)
		}
		t := newTable("      ")
		for _, target := range ep.Targets {
			t.add(targetCells(target, e.Now)...)
			if votes := voteTable(target); votes != nil {
				p.table(t)
				p.table(votes)
				t = newTable(t.indent)
			}
		}
		p.table(t)
	}
}

// targetCells returns the table row of a check: its health and the last result on this node.
func targetCells(s policy.TargetStatus, now time.Time) []cell {
	last := ""
	switch {
	case !s.LastResult.IsZero():
		last = ago(now, s.LastResult)
	case s.Probed:
		last = "never"
	}
	detail := s.Detail
	if detail == s.Health.String() {
		detail = ""
	}
	return []cell{c(s.Label), healthCell(s.Health), c(detail), cs(dim, last), c(s.Reason)}
}

// voteTable returns the votes of all sites and nodes on a target, or nil if only one node votes.
func voteTable(s policy.TargetStatus) *table {
	if len(s.Votes) == 0 || len(s.Votes) == 1 && len(s.Votes[0].Nodes) == 1 {
		return nil
	}
	t := newTable("        ")
	for _, site := range s.Votes {
		name, vote := c(string(site.Site)), healthCell(site.Vote)
		switch {
		case !site.Voting:
			vote = cs(dim, "not voting")
		case site.Vote == policy.Unknown:
			vote = cs(yellow, "no vote")
		}
		for _, n := range site.Nodes {
			age := "now"
			if n.Age > 0 {
				age = words.Duration(n.Age) + " old"
			}
			t.add(name, vote, c(string(n.Node)), healthCell(n.State), cs(dim, age), c(voteReason(n)))
			name, vote = c(""), c("")
		}
	}
	return t
}

// voteReason returns the reason why a node's vote does not count, if it does not, and its check
// result.
func voteReason(n policy.NodeVote) string {
	if n.Why != "" {
		return n.Why + words.Prefix(" · ", n.Reason)
	}
	return n.Reason
}
