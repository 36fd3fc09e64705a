package main

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

func (a *app) clusterRevokeCmd() *cobra.Command {
	var flags api.OrderRequest
	var from string
	cmd := &cobra.Command{
		Use:   "revoke NODE [--since TIME] --reason REASON",
		Short: "Discard the orders and other entries of a stolen node",
		Long: `First remove the node from the configuration, or replace its public_key, and
reload every node. All nodes then discard the entries that its former keys have
signed. Its audit records stay, and are marked. Orders that its entries had
replaced do not return, so read the dry run. A revocation can't be undone, and
needs the role approve.

--since keeps the entries with an earlier stamp. A thief can backdate stamps:
check the entries that the dry run lists as kept.`,
		Example: `  pharos cluster revoke edge-b1 --dry-run
  pharos cluster revoke edge-b1 --since 2026-11-23T17:00:00Z --reason "INC-9: break-in"`,
		Args: requireArgs("NODE"),
		RunE: func(cmd *cobra.Command, args []string) error {
			since, err := parseSince(from, time.Now())
			if err := cmp.Or(err, checkOrderFlags(flags, true)); err != nil {
				return err
			}
			q := api.RevokeRequest{Node: policy.NodeID(args[0]), Since: since, Reason: flags.Reason, DryRun: flags.DryRun, Wait: flags.Wait, WaitFor: flags.WaitFor}
			return a.callNode(cmd.Context(), func(ctx context.Context, c *api.Client) error { return a.revoke(ctx, c, q) })
		},
	}
	cmd.Flags().StringVar(&from, "since", "", "discard only entries stamped since this `time`, such as 24h (ago) or 2026-11-23T17:00:00Z")
	cmd.Flags().StringVarP(&flags.Reason, "reason", "r", "", "`reason` for the revocation, shown in the status and the audit")
	cmd.Flags().BoolVarP(&flags.DryRun, "dry-run", "n", false, "show the entries and the answers before and after, change nothing")
	addWait(cmd, &flags)
	return cmd
}

func (a *app) revoke(ctx context.Context, c *api.Client, q api.RevokeRequest) error {
	res, err := c.Revoke(ctx, q)
	switch {
	case err != nil && q.DryRun:
		return err
	case err != nil:
		return mayBeApplied(err)
	}
	if err := a.printResult(res, func(p *page) { p.revokeResult(q.Node, res) }); err != nil || res.Partial == "" {
		return err
	}
	return &partialError{res.Partial + "; a node accepts the revocation once its configuration no longer lists the key"}
}

func (p *page) revokeResult(node policy.NodeID, res api.RevokeResult) {
	p.revokedEntries("Discarded", res.Discarded, true)
	if len(res.Kept) > 0 {
		p.revokedEntries("Kept, although a thief may have written them", res.Kept, false)
	}
	p.preview(res.Preview.Names)
	if !slices.ContainsFunc(res.Preview.Names, func(n policy.PreviewName) bool { return n.Changed }) {
		p.linef("No answer changes.")
	}
	for _, w := range res.Preview.Warnings {
		p.linef("%s %s", p.paint(yellow, "warning:"), w)
	}
	if res.DryRun {
		p.approval(res.Preview)
		p.linef("%s Nothing was changed.", p.paint(bold, "Dry run."))
		return
	}
	p.linef("%s %s of %s revoked by %s in revision %d.", p.paint(green, "Done:"), words.Count(len(res.Preview.Entries), "former key"), node, res.Author, res.Revision)
	p.storedOn(res.Nodes)
}

// revokedEntries lists entries. It only counts moves and other routine entries, of which there are many.
func (p *page) revokedEntries(title string, list []api.RevokedEntry, discarded bool) {
	t, routine := newTable("  "), map[policy.Kind]int{}
	for _, e := range list {
		if slices.Contains([]policy.Kind{policy.KindMove, policy.KindSent, policy.KindRejoin}, e.Kind) {
			routine[e.Kind]++
			continue
		}
		t.add(c(localTime(e.Given, time.DateTime)), c(e.Text), c("by "+cmp.Or(e.Author, "automation")+words.Prefix(": ", e.Reason)))
		if was := e.Replaces; discarded && was.Node != "" {
			t.add(c(""), cs(yellow, "the entry that it replaced does not return"), cf("from %s at %s", was.Node, localTime(was.Time(), time.DateTime)))
		}
	}
	counts := words.Each(slices.Sorted(maps.Keys(routine)), func(k policy.Kind) string { return fmt.Sprintf("%s: %d", k, routine[k]) })
	p.linef("%s %d", p.paint(bold, title+":"), len(list))
	p.table(t)
	if len(counts) > 0 {
		p.linef("  routine entries (%s)", strings.Join(counts, ", "))
	}
}

// revocations lists the revoked keys.
func (p *page) revocations(all []api.RevocationStatus, now time.Time) {
	if len(all) == 0 {
		return
	}
	p.heading("REVOKED KEYS")
	t := newTable("  ")
	for _, r := range all {
		scope := "all entries"
		if !r.Since.IsZero() {
			scope = "since " + localTime(r.Since, time.DateTime)
		}
		t.add(c(string(r.Node)), c(r.Key), c(scope), orderOrigin(r.By(), r.Reason, r.Given, time.Time{}, now, false, false))
	}
	p.table(t)
}
