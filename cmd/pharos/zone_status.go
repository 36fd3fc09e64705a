package main

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/zones/serial"
)

func (a *app) zoneStatusCmd() *cobra.Command {
	return &cobra.Command{
		Use:   "status ZONE",
		Short: "Show the serial of a zone, its keys and its secondaries",
		Long:  "The node asks each secondary for its serial now, and the parent for the DS.",
		Example: `  pharos zone status shop.example
  pharos zone status shop.example -o json`,
		Args:              requireArgs("ZONE"),
		ValidArgsFunction: a.complete(zoneNames),
		RunE: a.runWithNode(func(ctx context.Context, c *api.Client, args []string) error {
			return a.show((*page).zoneStatus)(c.ZoneStatus(ctx, args[0]))
		}),
	}
}

func (p *page) zoneStatus(s api.ZoneStatus) {
	p.linef("%s  %s", p.paint(bold, strings.TrimSuffix(s.Zone.Name, ".")), zoneHeadline(s))
	var next []string
	if s.Zone.Problem != "" {
		problem, _, _ := strings.Cut(s.Zone.Problem, "\n")
		p.linef("%s", p.paint(red, problem))
		next = append(next, "pharos zone list")
	}
	if s.DNSSEC != nil {
		p.zoneKeys(s)
		next = append(next, keyAdvice(s.DNSSEC))
	}
	if s.Versions != nil {
		p.secondaryTable(s.Versions.Secondaries, s.Now)
		next = append(next, versionAdvice(s))
	}
	if step := cmp.Or(next...); step != "" {
		p.linef("%s %s", p.paint(bold, "Next:"), step)
	}
}

// zoneHeadline returns the serial of a zone, and the number of nodes that have its newest version.
func zoneHeadline(s api.ZoneStatus) string {
	records := words.Count(s.Zone.Records, "record")
	switch v := s.Versions; {
	case s.Zone.Source == "none":
		return "not served: queries get SERVFAIL"
	case v == nil:
		return fmt.Sprintf("serial %d, %s", s.Zone.Serial, records)
	case v.Serial == 0:
		return fmt.Sprintf("no version for secondaries yet (file: %d), %s", s.Zone.Serial, records)
	default:
		return fmt.Sprintf("serial %d (file: %d) on %d of %s, %s", v.Serial, s.Zone.Serial, len(v.Nodes), words.Count(max(len(s.Servers), 1), "node"), records)
	}
}

// versionAdvice returns the next step for a zone with secondaries; "" if there is none.
func versionAdvice(s api.ZoneStatus) string {
	if s.Versions.Writer == "" {
		return "no node can write new versions of the zone; see pharos status"
	}
	for _, secondary := range s.Versions.Secondaries {
		if secondary.Advice != "" {
			return secondary.Advice
		}
	}
	lacking := slices.DeleteFunc(slices.Clone(s.Servers), func(n policy.NodeID) bool { return slices.Contains(s.Versions.Nodes, n) })
	if len(lacking) > 0 && s.Versions.Serial != 0 {
		return fmt.Sprintf("check that %s can be reached, with the same files and answers: pharos cluster status", words.And(lacking))
	}
	return ""
}

func (p *page) secondaryTable(list []serial.SecondaryStatus, now time.Time) {
	if len(list) == 0 {
		p.linef("No secondary has addresses, so none gets NOTIFY or is watched.")
		return
	}
	t := newTable("", "SECONDARY", "SERVER", "SERIAL", "STATE")
	for _, s := range list {
		number := cf("%d", s.Serial)
		if s.State == serial.Unknown {
			number = c("-")
		}
		t.add(c(s.Name), c(s.Address()), number, secondaryState(s, now))
	}
	p.table(t)
}

// secondarySection prints one line for each secondary, with the state of its worst zone.
func (p *page) secondarySection(zones []serial.Status, now time.Time) {
	t := newTable("  ")
	for _, s := range serial.Servers(zones) {
		scope := words.Count(s.Zones, "zone")
		if s.State != serial.InSync {
			scope = strings.TrimSuffix(s.Zone, ".")
		}
		t.add(c(s.Name), c(s.Address()), c(scope), secondaryState(s.SecondaryStatus, now))
	}
	if len(t.rows) > 0 {
		p.heading("SECONDARIES")
		p.table(t)
	}
}

func secondaryState(s serial.SecondaryStatus, now time.Time) cell {
	if s.Healthy() {
		return cs(green, s.Text(now))
	}
	return cs(yellow, s.Text(now))
}
