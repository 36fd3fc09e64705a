package main

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/policy/words"
)

func (a *app) zoneCmd() *cobra.Command {
	return commandGroup(&cobra.Command{
		Use:   "zone",
		Short: "List, dump, compare, reload and roll back zones",
		Example: `  pharos zone list
  pharos zone diff shop.example
  pharos zone reload shop.example --accept`,
	}, a.zoneListCmd(), a.zoneStatusCmd(), a.zoneDumpCmd(), a.zoneDiffCmd(), a.zoneReloadCmd(), a.zoneRollbackCmd(), a.zoneKeyCmd())
}

func (a *app) zoneListCmd() *cobra.Command {
	var versions bool
	cmd := &cobra.Command{
		Use:   "list",
		Short: "List the zones with the version that is served",
		Example: `  pharos zone list
  pharos zone list --versions`,
		Args: cobra.NoArgs,
		RunE: a.runWithNode(func(ctx context.Context, c *api.Client, _ []string) error {
			return a.show(func(p *page, zones []api.Zone) {
				if len(zones) == 0 {
					p.linef("No zones.")
				}
				p.zones(zones)
				if versions {
					p.zoneVersions(zones)
				}
			})(c.Zones(ctx))
		}),
	}
	cmd.Flags().BoolVar(&versions, "versions", false, "also list the versions that a rollback can restore")
	return cmd
}

func (a *app) zoneDumpCmd() *cobra.Command {
	return &cobra.Command{
		Use:               "dump ZONE",
		Short:             "Print the served version of a zone as a zone file",
		Example:           "  pharos zone dump shop.example > shop.example.zone",
		Args:              requireArgs("ZONE"),
		ValidArgsFunction: a.complete(zoneNames),
		RunE: a.runWithNode(func(ctx context.Context, c *api.Client, args []string) error {
			if a.output != "json" {
				return c.ZoneDump(ctx, args[0], a.out)
			}
			var text strings.Builder
			if err := c.ZoneDump(ctx, args[0], &text); err != nil {
				return err
			}
			return a.printJSON(map[string]string{"name": api.Canonical(args[0]), "master_file": text.String()})
		}),
	}
}

func (a *app) zoneDiffCmd() *cobra.Command {
	return &cobra.Command{
		Use:   "diff ZONE",
		Short: "Compare the file of a zone with the served version",
		Example: `  pharos zone diff shop.example
  pharos zone diff shop.example -o json`,
		Args:              requireArgs("ZONE"),
		ValidArgsFunction: a.complete(zoneNames),
		RunE: a.runWithNode(func(ctx context.Context, c *api.Client, args []string) error {
			return a.show((*page).zoneDiff)(c.ZoneDiff(ctx, args[0]))
		}),
	}
}

func (a *app) zoneReloadCmd() *cobra.Command {
	var accept bool
	cmd := &cobra.Command{
		Use:   "reload [ZONE]",
		Short: "Load the file of a zone, or of all zones, again",
		Long: `A file with an error is rejected as a whole, and the node keeps serving the
previous version. It also rejects a zone that shrinks by more than 20 %, whose
serial goes back, or whose file seems to be cut off, unless --accept is given.
--accept needs the role approve.`,
		Example: `  pharos zone reload
  pharos zone reload shop.example --accept`,
		Args:              cobra.MaximumNArgs(1),
		ValidArgsFunction: a.complete(zoneNames),
		RunE: func(cmd *cobra.Command, args []string) error {
			name := strings.Join(args, "")
			if accept && name == "" {
				return usagef("--accept needs a ZONE")
			}
			return a.callNode(cmd.Context(), func(ctx context.Context, c *api.Client) error {
				zones, err := c.ZoneReload(ctx, name, accept)
				if err != nil {
					return mayBeApplied(err)
				}
				outdated, unknown := outdatedNodes(ctx, c)
				type result struct {
					Zones    []api.Zone     `json:"zones"`
					Outdated []outdatedNode `json:"outdated"`
				}
				if err := a.printResult(result{zones, outdated}, func(p *page) {
					p.zones(zones)
					p.outdated(outdated, cmd.CommandPath())
				}); err != nil {
					return err
				}
				return cmp.Or(unknown, rejectedZones(zones))
			})
		},
	}
	cmd.Flags().BoolVar(&accept, "accept", false, "accept a zone that shrank by more than 20 %, whose serial went back, or whose file seems to be cut off")
	return cmd
}

func (a *app) zoneRollbackCmd() *cobra.Command {
	return &cobra.Command{
		Use:   "rollback ZONE",
		Short: "Serve the previous version of a zone",
		Long: `Each further rollback goes back one more version. The zone file stays as it is:
correct it before the next reload. Needs the role approve.`,
		Example:           "  pharos zone rollback shop.example",
		Args:              requireArgs("ZONE"),
		ValidArgsFunction: a.complete(zoneNames),
		RunE: a.runWithNode(func(ctx context.Context, c *api.Client, args []string) error {
			z, err := c.ZoneRollback(ctx, args[0])
			return a.show(func(p *page, z api.Zone) { p.zones([]api.Zone{z}) })(z, mayBeApplied(err))
		}),
	}
}

// rejectedZones returns an error that names the zones whose files were rejected. It is a
// partialError if other zones were loaded.
func rejectedZones(zones []api.Zone) error {
	var rejected []string
	for _, z := range zones {
		if z.Problem != "" {
			rejected = append(rejected, z.Name)
		}
	}
	switch {
	case len(rejected) == 0:
		return nil
	case len(rejected) == len(zones):
		return fmt.Errorf("rejected: %s; the previous version is still served", strings.Join(rejected, " "))
	default:
		return &partialError{"rejected: " + strings.Join(rejected, " ") + "; the other zones were loaded"}
	}
}

func (p *page) zones(zones []api.Zone) {
	t := newTable("  ", "ZONE", "SERIAL", "RECORDS", "FROM", "FILE")
	for _, z := range zones {
		from := cs(green, z.Source)
		switch z.Source {
		case "file":
		case "none":
			from = cs(red, "none: SERVFAIL")
		default:
			from = cs(yellow, z.Source)
		}
		t.add(c(z.Name), cf("%d", z.Serial), cf("%d", z.Records), from, c(z.File))
	}
	p.table(t)
	for _, z := range zones {
		if z.Problem != "" {
			lines := strings.Split(z.Problem, "\n")
			p.linef("  %s %s", p.paint(red, z.Name), lines[0])
			for _, line := range lines[1:] {
				p.linef("    %s", line)
			}
		}
		for _, w := range z.Warnings {
			p.linef("  %s %s", p.paint(yellow, "warning:"), w)
		}
	}
}

func (p *page) zoneVersions(zones []api.Zone) {
	p.heading("VERSIONS")
	t := newTable("  ", "ZONE", "SERIAL", "RECORDS", "LOADED", "")
	for _, z := range zones {
		for _, v := range z.Versions {
			now := c("")
			if v.Serving {
				now = cs(green, "served")
			}
			t.add(c(z.Name), cf("%d", v.Serial), cf("%d", v.Records), c(localTime(v.Taken, time.DateTime)), now)
		}
	}
	p.table(t)
}

func (p *page) zoneDiff(d api.ZoneDiff) {
	if !d.Unserved && d.AddedCount+d.RemovedCount == 0 {
		p.linef("%s serial %d: no difference.", d.Name, d.From)
	} else {
		p.linef("%s %s", p.paint(bold, d.Name), zoneDiffText(d))
	}
	side := func(s style, sign string, records []string, all int) {
		for _, r := range records {
			p.linef("%s", p.paint(s, sign+" "+strings.ReplaceAll(r, "\t", " ")))
		}
		if more := all - len(records); more > 0 {
			p.linef("%s", p.paint(s, fmt.Sprintf("%s and %d more", sign, more)))
		}
	}
	side(red, "-", d.Removed, d.RemovedCount)
	side(green, "+", d.Added, d.AddedCount)
	for _, n := range d.Notes {
		p.linef("%s %s", p.paint(yellow, "warning:"), n)
	}
	if d.Refused != "" {
		p.linef("%s %s", p.paint(yellow, "A reload would reject this file:"), d.Refused)
		p.linef("  → pharos zone reload %s --accept", d.Name)
	}
}

// zoneDiffText returns the old and new serial and the number of changed records.
func zoneDiffText(d api.ZoneDiff) string {
	if d.Unserved {
		return fmt.Sprintf("not served (SERVFAIL) → serial %d: %s", d.To, words.Count(d.AddedCount, "record"))
	}
	return fmt.Sprintf("serial %d → %d: %s added, %d removed", d.From, d.To, words.Count(d.AddedCount, "record"), d.RemovedCount)
}
