package main

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/internal/config"
	"github.com/scloudstack/pharos/internal/node"
	"github.com/scloudstack/pharos/internal/report"
	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/safeguard/bounded"
)

// printsHTML is the annotation of commands that accept -o html.
const printsHTML = "html"

// printHTMLReport prints the page of a run.
func (a *app) printHTMLReport(ctx context.Context, c *api.Client, id string) error {
	evidence, err := c.RunEvidence(ctx, id)
	if err != nil {
		return err
	}
	page, err := report.Render(evidence.Evidence)
	if err != nil {
		return err
	}
	if evidence.Warning != "" {
		a.errPage().linef("warning: the present configuration can't verify this page: %s", evidence.Warning)
	}
	_, err = a.out.Write(page)
	return err
}

func (a *app) planVerifyCmd() *cobra.Command {
	var configs []string
	cmd := &cobra.Command{
		Use: "verify FILE", Short: "Check that a report in HTML is signed and unchanged",
		Long: `Check the signed entries in a page of 'pharos plan report -o html', make the page
again from them, and compare all bytes. Needs no node and no secrets: it reads
only cluster.name, and public_key, roles and exposed of the nodes.

If the entries are signed but the page differs, it was changed or written by
another version of Pharos. The command then prints the signed facts: trust these
instead of the text of the page.

If keys or roles have changed since the run, add the former configuration with
another --config. Never add a configuration with a stolen key.

Exit codes: 0 verified · 1 rejected · 3 signed, but the text is unchecked.`,
		Example: `  pharos plan verify to-remote-7f3a.html --config pharos.yaml
  pharos plan verify to-remote-7f3a.html --config pharos.yaml --config 2025.yaml`,
		Args: requireArgs("FILE"),
		RunE: func(_ *cobra.Command, args []string) error {
			v, err := verifyReport(args[0], configs)
			if err := a.show((*page).verification)(v, err); err != nil || v.Verified {
				return err
			}
			return printedError{exitPartial}
		},
	}
	cmd.Flags().StringArrayVarP(&configs, "config", "c", []string{defaultConfig}, "configuration `file` that you trust; can be repeated")
	return cmd
}

func verifyReport(path string, configs []string) (report.Verification, error) {
	var signers []report.Signer
	for _, file := range configs {
		cluster, nodes, err := config.LoadSigners(file)
		if err != nil {
			return report.Verification{}, err
		}
		signers = append(signers, node.Signers(cluster, nodes)...)
	}
	page, err := bounded.ReadFile(path, report.MaxSize)
	if err != nil {
		return report.Verification{}, err
	}
	v, err := report.Verify(page, signers)
	if err != nil {
		return v, fmt.Errorf("%s is rejected: %w", path, err)
	}
	return v, nil
}

func (p *page) verification(v report.Verification) {
	if v.Verified {
		p.linef("%s Every byte of the page follows from these entries of the cluster %s:", p.paint(green, "Verified."), v.Cluster)
	} else {
		p.linef("%s %s", p.paint(yellow, "The text of the page is unchecked."), v.Difference)
		p.signedFacts(v.Facts)
		p.linef("\nThese facts, but not the text of the page, follow from these entries of the cluster %s:", v.Cluster)
	}
	for _, e := range v.Entries {
		p.linef("  %s %s, signed by %s at %s UTC%s", e.Kind, e.ID, e.Node, e.Written.Format(time.DateTime),
			words.Prefix(" with a former key, for which the only witness is ", string(e.Countersigner)))
	}
	p.linef("The configuration has the keys of these signers or witnesses, and their roles permit such entries.")
	p.linef("Not proven:")
	for _, limit := range []string{
		"that the page is complete: other runs, drills and later versions of these entries can be omitted",
		"that the nodes measured correctly: times, results and names of operators are their statements",
		"that no key was stolen: revocations are not checked, so the configuration must have no stolen key",
	} {
		p.linef("  %s", limit)
	}
}

// signedFacts prints the content of a report.
func (p *page) signedFacts(sections []report.Section) {
	for _, s := range sections {
		p.heading(s.Title + words.Prefix(": ", s.Outcome.Text))
		if len(s.Rows) == 0 {
			p.linef("  None.")
			continue
		}
		t := newTable("  ", words.Each(s.Columns, strings.ToUpper)...)
		for _, row := range s.Rows {
			t.add(words.Each(row, func(one report.Cell) cell { return c(one.Text) })...)
		}
		p.table(t)
	}
}
