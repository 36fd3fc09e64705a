package main

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/plan"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

func (a *app) databasesCompareCmd() *cobra.Command {
	var path, site string
	cmd := &cobra.Command{
		Use:   "compare NAME",
		Short: "Compare the tables of the replicas with those of the primary",
		Long: `Read all tables at the primary and at each replica, and list the rows that
differ. Clients can write meanwhile: nothing is changed. Parts that could not be
compared are listed too, such as rows that always change.

The command connects to the servers itself, with the account 'compare' of the
credentials file. 'pharos databases setup NAME --compare NODE' creates it.

Exit codes: 0 no differences · 1 failed · 3 differences.`,
		Example: `  pharos databases compare shopdb
  pharos databases compare shopdb --site remote -o json`,
		Args: requireArgs("NAME"),
		RunE: func(cmd *cobra.Command, args []string) error {
			settings, _, err := a.loadSettings(cmd.Context(), path)
			if err != nil {
				return err
			}
			d, err := findNamed("database", args[0], settings.Databases.Databases, func(d database.Config) string { return d.Name })
			if err != nil {
				return err
			}
			sites, err := replicasToCompare(cmd.Context(), d, site)
			if err != nil {
				return err
			}
			return a.compareReplicas(cmd.Context(), d, sites)
		},
	}
	cmd.Flags().StringVarP(&path, "config", "c", "", "configuration `file` (default: the file of the running node)")
	cmd.Flags().StringVar(&site, "site", "", "only the replica at the `site` (default: all replicas)")
	return cmd
}

// replicasToCompare returns a site with a member, or the sites of all replicas if site is "".
func replicasToCompare(ctx context.Context, d database.Config, site string) ([]policy.SiteID, error) {
	if site == "" {
		return d.ComparableReplicas(ctx)
	}
	sites := words.Each(d.Members, func(m database.Member) policy.SiteID { return m.Site })
	if !slices.Contains(sites, policy.SiteID(site)) {
		return nil, usagef("--site %s: expected %s", site, words.Or(sites))
	}
	return []policy.SiteID{policy.SiteID(site)}, nil
}

// compareReplicas compares one replica after the other, also after a failure.
func (a *app) compareReplicas(ctx context.Context, d database.Config, sites []policy.SiteID) error {
	var all []database.Comparison
	code := exitDone
	for i, site := range sites {
		bar := a.progressBar()
		found := d.Compare(ctx, site, func(p database.CompareProgress) { bar.drawText(p.Share(), p.String(), time.Now()) })
		bar.end()
		if ctx.Err() != nil {
			return ctx.Err()
		}
		if all = append(all, found); len(found.Differences) > 0 {
			code = exitPartial
		} else if found.Error != "" || len(found.Failures()) > 0 {
			code = max(code, exitFailed)
		}
		if a.output != "json" {
			if i > 0 {
				a.page().linef("")
			}
			a.page().comparison(found)
		}
	}
	if err := a.printResult(all, func(*page) {}); err != nil || code == exitDone {
		return err
	}
	return printedError{code}
}

// awaitComparison repeats the dry run of one plan until the node has compared the databases. The node delays each
// answer until then.
func (a *app) awaitComparison(ctx context.Context, c *api.Client, f plan.Forecast) (plan.Forecast, error) {
	for bar := a.progressBar(); f.Comparing != nil; {
		bar.drawText(f.Comparing.Share(), f.Comparing.String(), time.Now())
		g, err := c.DryRunPlan(ctx, f.Request)
		bar.end()
		if err != nil {
			return f, err
		}
		f = g.Plans[0]
	}
	return f, nil
}

func (p *page) comparison(c database.Comparison) {
	p.linef("%s at %s%s:", c.Database, c.Replica, words.Prefix(", compared with the primary at ", string(c.Primary)))
	printPerTable(p, p.paint(red, "differs:"), c.Differences, func(d database.Difference) string { return d.Table })
	printPerTable(p, p.paint(yellow, "not compared:"), c.NotCompared, func(o database.Omission) string { return o.Table })
	scope := fmt.Sprintf("%s %s of %s", words.Thousands(c.Rows), words.Plural(int(c.Rows), "row", "rows"), words.Count(c.Tables, "table"))
	rest := ""
	if n := len(c.NotCompared); n > 0 {
		rest = fmt.Sprintf(" %s %s not compared.", words.Count(n, "part"), words.Plural(n, "was", "were"))
	}
	if n := len(c.Differences); n > 0 {
		p.linef("%s in %s.%s Find the cause, then set the member up as a new replica.", p.paint(red, words.Count(n, "difference")), scope, rest)
	} else if c.Error == "" {
		p.linef("No differences in %s.%s", scope, rest)
	}
	if c.Error != "" {
		p.linef("%s %s", p.paint(red, "The comparison has failed:"), c.Error)
	}
}

// printPerTable prints the first items of each table. They must be in the order of their tables.
func printPerTable[T fmt.Stringer](p *page, label safeText, items []T, table func(T) string) {
	const most = 10
	for len(items) > 0 {
		n := 1
		for n < len(items) && table(items[n]) == table(items[0]) {
			n++
		}
		for _, item := range items[:min(n, most)] {
			p.linef("  %s %s", label, item.String())
		}
		if n > most {
			p.linef("  %s %s: %d more, see -o json", label, table(items[0]), n-most)
		}
		items = items[n:]
	}
}
