package main

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

func (a *app) auditCmd() *cobra.Command {
	return commandGroup(&cobra.Command{
		Use:   "audit",
		Short: "List orders and changes, and verify that the records are complete",
		Long: `The audit records every order and every change of an answer or of a health state.
Each node appends to its own hash chain, and all nodes store all chains.`,
		Example: `  pharos audit list --kind order --since 24h
  pharos audit verify`,
	}, a.auditListCmd(), a.auditVerifyCmd())
}

func (a *app) auditListCmd() *cobra.Command {
	var q api.AuditQuery
	var from string
	cmd := &cobra.Command{
		Use:   "list",
		Short: "List the records, newest last",
		Example: `  pharos audit list
  pharos audit list --kind order --since 24h
  pharos audit list --of edge-a1 --since 2026-11-23T17:00:00Z --limit 1000 -o json`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			since, err := parseSince(from, time.Now())
			if err != nil {
				return err
			}
			if q.Limit < 1 || q.Limit > 10_000 {
				return usagef("--limit %d: expected 1 to 10000", q.Limit)
			}
			q.Since = since
			return a.callNode(cmd.Context(), func(ctx context.Context, c *api.Client) error {
				return a.show((*page).audit)(c.Audit(ctx, q))
			})
		},
	}
	cmd.Flags().StringVar((*string)(&q.Node), "of", "", "only records from this `node`")
	cmd.Flags().StringVar(&q.Kind, "kind", "", "only records of this `kind`, such as order")
	cmd.Flags().StringVar(&from, "since", "", "only records since this `time`, such as 24h (ago) or 2026-11-23T17:00:00Z")
	cmd.Flags().IntVar(&q.Limit, "limit", 100, "maximum `number` of records; the newest are listed")
	return cmd
}

// parseSince parses a time, or a duration before now. It returns the zero time for "".
func parseSince(text string, now time.Time) (time.Time, error) {
	if text == "" {
		return time.Time{}, nil
	}
	if d, err := policy.ParseDuration(text); err == nil {
		return now.Add(-d), nil
	}
	at, err := time.Parse(time.RFC3339, text)
	if err != nil {
		return at, usagef("--since %q: expected a duration such as 24h, or a time such as 2026-11-23T17:00:00Z", text)
	}
	return at, nil
}

func (p *page) audit(records api.AuditPage) {
	if len(records.Records) == 0 {
		p.linef("No records.")
		return
	}
	if records.More {
		p.linef("%s", p.paint(dim, "There are older records: use --limit to see more."))
	}
	t := newTable("", "TIME", "NODE", "BY", "KIND", "CHANGE")
	for _, r := range slices.Backward(records.Records) {
		t.add(c(localTime(r.At, time.DateTime)), cf("%s/%d", r.Node, r.Number), auditAuthor(r), c(r.Kind), c(auditText(r)))
	}
	p.table(t)
}

// auditAuthor returns the author of a record, and the state of the key that signed it.
func auditAuthor(r api.AuditRecord) cell {
	author := cmp.Or(r.Author, "automation")
	if r.Revoked {
		return cs(red, author+" (revoked key)")
	}
	return c(policy.AuthorText(author, r.Countersigner))
}

// auditText returns the change and its reason.
func auditText(r api.AuditRecord) string {
	text := r.Subject
	if r.Before != "" || r.After != "" {
		text += ": " + cmp.Or(r.Before, "none") + " → " + cmp.Or(r.After, "none")
	}
	if r.Folded > 0 {
		text += " (and " + words.Count(int(r.Folded), "more change") + ")"
	}
	return text + words.Prefix(" · ", r.Why)
}

func (a *app) auditVerifyCmd() *cobra.Command {
	return &cobra.Command{
		Use:   "verify",
		Short: "Verify the hash chain of every node",
		Long: `Recomputes each chain from the records on this node. The exit code is 1 if a
chain is damaged. Save the head hashes elsewhere: they prove later that no record
was removed or altered.`,
		Example: `  pharos audit verify
  pharos audit verify -o json | jq -r '.chains[] | [.node, .last, .head] | @tsv'`,
		Args: cobra.NoArgs,
		RunE: a.runWithNode(func(ctx context.Context, c *api.Client, _ []string) error {
			v, err := c.VerifyAudit(ctx)
			if err := a.show((*page).auditVerdict)(v, err); err != nil || v.Good {
				return err
			}
			return printedError{exitFailed}
		}),
	}
}

func (p *page) auditVerdict(v api.AuditVerdict) {
	t := newTable("", "NODE", "CHAIN", "RECORDS", "HEAD", "")
	for _, x := range v.Chains {
		notes := words.Prefix(" · countersigned by ", words.Join(x.Countersigners, ", "))
		if x.Revoked > 0 {
			notes += " · " + words.Count(x.Revoked, "record") + " with a revoked key"
		}
		verdict := cs(green, "intact"+notes)
		if x.Problem != "" {
			verdict = cs(red, x.Problem+notes)
		}
		_, chain, _ := strings.Cut(x.Chain, "/") // NODE/RANDOM
		t.add(c(string(x.Node)), c(shortDigest(chain)), cf("%d to %d", x.First, x.Last), c(x.Head), verdict)
	}
	p.table(t)
	if v.Good {
		p.linef("%s %s verified.", p.paint(green, "OK:"), words.Count(len(v.Chains), "chain"))
	} else {
		p.linef("%s", p.paint(red, "Damaged: records are missing, altered or duplicated."))
	}
}
