package main

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/internal/summary"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

func (a *app) clusterCmd() *cobra.Command {
	return commandGroup(&cobra.Command{
		Use:   "cluster",
		Short: "Set up a cluster, show its nodes, and manage their keys",
		Example: `  pharos cluster init 10.1.0.5 10.2.0.5 10.3.0.5
  pharos cluster status`,
	}, a.clusterStatusCmd(), a.clusterInitCmd(), a.clusterRejoinCmd(), a.clusterRevokeCmd(), a.clusterBlockCmd(), a.clusterUnblockCmd(), a.keyCmd(), a.gossipKeyCmd())
}

func (a *app) clusterStatusCmd() *cobra.Command {
	return &cobra.Command{
		Use:   "status",
		Short: "Show the quorum, the voting sites and the state of each node",
		Example: `  pharos cluster status
  pharos cluster status -o json | jq '.members[] | select(.state != "alive")'`,
		Args: cobra.NoArgs,
		RunE: a.runWithNode(func(ctx context.Context, c *api.Client, _ []string) error {
			return a.show((*page).cluster)(c.Cluster(ctx))
		}),
	}
}

func (a *app) clusterRejoinCmd() *cobra.Command {
	order := api.OrderRequest{Kind: policy.KindRejoin}
	var alone bool
	cmd := &cobra.Command{
		Use:   "rejoin --alone --reason REASON",
		Short: "Let a node answer although it is still waiting for its peers",
		Long: `A node that starts after a long stop waits for its peers before it answers
steered names, because they may have failed over. This command ends the wait.
First make sure that the other sites are down: if they failed over, this node
would answer with the old addresses while they answer with the new ones. Needs
the role approve.`,
		Example: `  pharos cluster rejoin --alone --reason "power failure; all other sites are down"`,
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if !alone {
				return usagef("expected --alone, which confirms that the node starts without its peers")
			}
			if err := checkOrder(order); err != nil {
				return err
			}
			return a.callNode(cmd.Context(), func(ctx context.Context, c *api.Client) error {
				s, err := c.Status(ctx)
				if err != nil {
					return err
				}
				order.Key = s.Node.Name
				return a.sendOrder(ctx, c, order)
			})
		},
	}
	addOrderFlags(cmd, &order)
	cmd.Flags().BoolVar(&alone, "alone", false, "confirm that the node starts without its peers")
	return cmd
}

func (a *app) clusterBlockCmd() *cobra.Command {
	order := api.OrderRequest{Kind: policy.KindBlock}
	cmd := a.orderCmd(&order, &cobra.Command{
		Use:   "block SITE --for TIME --reason REASON",
		Short: "Simulate a cut link: block the traffic between this node and a site",
		Long: `The node drops the gossip of the site's nodes, and its health checks of the site
fail, as if the link were down. Run it on the nodes of both sites to simulate a
broken link. The block ends after --for. It needs cluster.drills: true in the
configuration and the role approve.`,
		Example:           `  pharos cluster block city-b --for 5m --reason "drill: DWDM failure"`,
		Args:              requireArgs("SITE"),
		ValidArgsFunction: a.complete(sites),
	}, func([]string) error {
		if order.For == 0 {
			return usagef("a drill needs a time limit, such as --for 5m")
		}
		return nil
	})
	addExpiry(cmd, &order, fmt.Sprintf("required, at most %.0fh", policy.MaxBlock.Hours()))
	return cmd
}

func (a *app) clusterUnblockCmd() *cobra.Command {
	return a.orderCmd(&api.OrderRequest{Kind: policy.KindBlock, Clear: true}, &cobra.Command{
		Use:               "unblock SITE",
		Short:             "End a block before its time limit",
		Example:           "  pharos cluster unblock city-b",
		Args:              requireArgs("SITE"),
		ValidArgsFunction: a.complete(blockedSites),
	}, nil)
}

// cluster prints the page of 'pharos cluster status'.
func (p *page) cluster(s api.ClusterStatus) {
	p.linef("%s · seen from %s", p.paint(bold, "cluster "+s.Name), s.Node)
	p.quorum(s.Quorum)
	if s.QuorumText != "" {
		p.linef("%s", s.QuorumText)
	}
	p.votingSites(s)
	p.members(s.Members)
	p.gossipKeys(s.Members)
	p.revocations(s.Revoked, s.Now)
	p.drills(s.Blocks, s.Now)
	if len(s.Entries) > 0 || s.Parked > 0 {
		p.heading("ENTRIES")
		t := newTable("  ")
		for _, kind := range slices.Sorted(maps.Keys(s.Entries)) {
			t.add(c(string(kind)), cf("%d", s.Entries[kind]))
		}
		if s.Parked > 0 {
			t.add(cs(yellow, "parked"), cf("%d from nodes that are not in the configuration", s.Parked))
		}
		p.table(t)
	}
}

// quorum prints whether enough sites are reachable to decide.
func (p *page) quorum(m summary.Quorum) {
	reach := fmt.Sprintf("%d of %s reachable, %d needed", m.Have, words.Count(m.Of, "site"), m.Need)
	switch {
	case m.Margin < 0:
		p.linef("%s %s", p.paint(red, "quorum lost:"), reach)
	case m.Margin == 0 && m.Of > 1:
		p.linef("%s %s", p.paint(yellow, "quorum at risk:"), reach)
	default:
		p.linef("%s %s", p.paint(green, "quorum:"), reach)
	}
	for _, cut := range m.Cuts {
		p.linef("%s", cut.Text())
	}
}

func (p *page) votingSites(s api.ClusterStatus) {
	p.heading("VOTING SITES")
	t := newTable("  ")
	for _, site := range s.VotingSites {
		state := cs(green, "reachable")
		switch {
		case site.Lost:
			state = cs(dim, "declared lost, does not vote")
		case !site.Reachable:
			state = cs(red, "unreachable"+words.Prefix(" for ", since(s.Now, site.UnreachableSince)))
		case site.Isolated:
			state = cs(yellow, "isolated, does not vote")
		}
		t.add(c(string(site.Site)), state)
	}
	p.table(t)
}

// members lists the nodes with their state, revision and problems.
func (p *page) members(all []api.Member) {
	p.heading("NODES")
	t := newTable("  ", "NODE", "SITE", "STATE", "REVISION", "")
	for _, m := range all {
		revision := c("")
		if m.Revision > 0 {
			revision = cf("%d (%s)", m.Revision, shortDigest(m.Digest))
		}
		t.add(c(string(m.Node)), c(string(m.Site)), memberState(m), revision, c(memberNotes(m)))
	}
	p.table(t)
}

// gossipKeys lists the keys of each reachable node.
func (p *page) gossipKeys(all []api.Member) {
	t := newTable("  ")
	for _, m := range all {
		if len(m.Keys) == 0 {
			continue
		}
		text := "sends with " + shortDigest(m.Keys[0])
		for _, key := range m.Keys[1:] {
			text += ", accepts " + shortDigest(key)
		}
		t.add(c(string(m.Node)), c(text))
	}
	if len(t.rows) > 0 {
		p.heading("GOSSIP KEYS")
		p.table(t)
	}
}

func memberState(m api.Member) cell {
	switch {
	case m.Self:
		return cs(green, "this node")
	case m.State == api.Alive:
		return cs(green, "reachable")
	case m.State == api.MemberUnreachable:
		return cs(red, "unreachable for "+words.Duration(m.Age))
	}
	return cs(red, "never reachable")
}

func memberNotes(m api.Member) string {
	var notes []string
	note := func(is bool, text string) {
		if is {
			notes = append(notes, text)
		}
	}
	note(m.Exposed, "exposed")
	note(m.Lost, "its site is declared lost")
	if m.State == api.Alive {
		note(m.WaitingForPeers, "waits for peers: answers steered names with SERVFAIL")
		note(m.Isolated, "isolated: does not vote")
		note(m.Probes && !m.MakesMoves && !m.WaitingForPeers && !m.Isolated && !m.Lost, "no quorum")
		note(!m.SameAnswers, "different answers")
		note(!m.SameConfig, "different configuration")
		note(!m.SameZones, "different zones")
	}
	if m.Offset != nil && *m.Offset != 0 {
		notes = append(notes, "clock "+signed(*m.Offset))
	}
	note(m.Problem != "", m.Problem)
	return strings.Join(notes, " · ")
}

// signed formats a clock offset with its sign: "+1h", "-20ms".
func signed(d api.Duration) string {
	if d > 0 {
		return "+" + d.String()
	}
	return d.String()
}

// drills lists the simulated link failures.
func (p *page) drills(all []policy.BlockStatus, now time.Time) {
	if len(all) > 0 {
		p.heading("DRILLS")
	}
	for _, b := range all {
		if b.Ignored {
			p.linef("  %s does not block %s, because cluster.drills is false (%s left, by %s: %s)", p.paint(yellow, string(b.Node)), b.Site, words.Duration(b.Expires.Sub(now)), b.Author, b.Reason)
			continue
		}
		p.linef("  %s blocks %s for %s more, by %s: %s", p.paint(yellow, string(b.Node)), b.Site, words.Duration(b.Expires.Sub(now)), b.Author, b.Reason)
	}
}
