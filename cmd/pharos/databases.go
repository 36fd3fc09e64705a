package main

import (
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/database/lag"
	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

func (a *app) databasesCmd() *cobra.Command {
	return &cobra.Command{
		Use:   "databases [NAME]",
		Short: "Show the replication lag and the automatic failover of databases",
		Long: `Show the servers of each database with their replication mode and lag. RECEIVED
is the time whose changes a failover would lose now. APPLIED is the age of the
data that queries see. For a database with 'failover', show whether an automatic
failover is possible now. List the folders that rebuilds have kept. With NAME,
also show the errors of the servers and the reports of the last promotions.`,
		Example: `  pharos databases
  pharos databases shopdb
  pharos databases -o json | jq '.[].members[] | select(.reason)'`,
		Args: cobra.MaximumNArgs(1),
		RunE: a.runWithStatus(func(s api.Status, args []string) error {
			list := append([]lag.Status{}, s.Databases...)
			if len(args) > 0 {
				d, err := findNamed("database", args[0], list, func(d lag.Status) string { return d.Database })
				if err != nil {
					return err
				}
				list = []lag.Status{d}
			}
			result := withFailovers(list, s.Failovers)
			return a.printResult(result, func(p *page) {
				if len(list) == 0 {
					p.linef("No databases are configured: see 'databases' in docs/config.md.")
					return
				}
				for _, d := range result {
					if d.Failover != nil {
						p.pair(*d.Failover, s.Node.Now)
						p.linef("")
					}
				}
				p.databases(list, s.Node.Now, "")
				p.keptFolders(list)
				if len(args) > 0 {
					p.databaseErrors(list[0])
					p.promotions(result[0].Failover, s.Node.Now)
				}
			})
		}),
	}
}

// databaseSection prints the databases. If there are many, it only counts those without a problem.
func (p *page) databaseSection(all []lag.Status, now time.Time) {
	const most = 4
	if len(all) == 0 {
		return
	}
	p.heading("DATABASES")
	shown := all
	if len(all) > most {
		shown = slices.DeleteFunc(slices.Clone(all), lag.Status.OK)
		p.linef("  %d of %d ok. See 'pharos databases'.", len(all)-len(shown), len(all))
	}
	if len(shown) > 0 {
		p.databases(words.Each(shown[:min(len(shown), most)], withoutRawErrors), now, "  ")
	}
}

// withoutRawErrors returns a database without the errors that have stopped its replicas.
func withoutRawErrors(d lag.Status) lag.Status {
	d.Members = slices.Clone(d.Members)
	for i := range d.Members {
		d.Members[i].StoppedError = ""
	}
	return d
}

func (p *page) databases(list []lag.Status, now time.Time, indent string) {
	t := newTable(indent, "DATABASE", "RPO", "MEMBER", "ROLE", "MODE", "RECEIVED", "APPLIED", "PROBLEM")
	for _, d := range list {
		name, rpo := d.Database, ""
		if d.RPO > 0 {
			rpo = api.Duration(d.RPO).String()
		}
		for _, m := range d.Members {
			mode := string(m.Mode)
			if m.Lost != "" {
				mode += " (was " + string(m.Lost) + ")"
			}
			received := lagCell(m, m.Received)
			if d.Missed(m) {
				received.style = red
			}
			if m.Reason == lag.Idle {
				t.add(c(name), c(rpo), c(m.Site), c("idle"), c(""), c(""), c(""), c(""))
			} else {
				t.add(c(name), c(rpo), c(m.Site), c(string(m.Role)), c(mode), received, lagCell(m, m.Applied), cs(yellow, memberProblem(m, d.CrashUnsafe, now)))
			}
			name, rpo = "", ""
		}
	}
	p.table(t)
}

// keptFolders prints the former data that rebuilds have kept, if there is any.
func (p *page) keptFolders(list []lag.Status) {
	t, found := newTable("", "DATABASE", "MEMBER", "SIZE", "FOLDER"), false
	for _, d := range list {
		for _, m := range d.Members {
			for _, f := range m.Kept {
				t.add(c(d.Database), c(m.Site), c(words.Bytes(float64(f.Bytes))), c(f.Path))
				found = true
			}
		}
	}
	if found {
		p.linef("\nRebuilds have kept former data. Delete each folder when you no longer need its transactions.")
		p.table(t)
	}
}

func lagCell(m lag.Member, d *time.Duration) cell {
	switch {
	case m.Role == database.Primary:
		return c("")
	case d == nil:
		return cs(yellow, "unknown")
	}
	return c(words.Lag(*d))
}

// memberProblem returns the reason for an unknown lag with the last known value and the possible loss, or another fault.
func memberProblem(m lag.Member, crashUnsafe string, now time.Time) string {
	var parts []string
	if !m.Known() {
		text := string(m.Reason)
		if !m.Since.IsZero() {
			text += " since " + clockTime(now, m.Since)
		}
		parts = append(parts, text)
		if m.LastLag != nil {
			parts = append(parts, "last lag "+words.Lag(*m.LastLag))
		}
		if !m.CompleteTo.IsZero() {
			loss := "data loss at most "
			if !m.Synchronous.IsZero() {
				loss = "no data loss if it stayed synchronous after " + clockTime(now, m.Synchronous) + ", otherwise at most "
			}
			parts = append(parts, loss+words.Duration(now.Sub(m.CompleteTo))+policy.UnlessCrashed(crashUnsafe))
		}
	}
	if m.Stopped != "" {
		parts = append(parts, words.Clauses(": ", m.Stopped, m.StoppedError))
	}
	if m.ReadOnly && m.Role == database.Primary {
		parts = append(parts, "accepts no writes")
	}
	if m.Stalled && now.Sub(m.Steady) >= lag.WritesDelay {
		parts = append(parts, "writes hang since "+clockTime(now, m.Steady))
	}
	if !m.Unconfirmed.IsZero() {
		parts = append(parts, "too few synchronous replicas since "+clockTime(now, m.Unconfirmed))
	}
	return strings.Join(parts, "; ")
}

func (p *page) databaseErrors(d lag.Status) {
	for _, m := range d.Members {
		if m.Error != "" {
			p.linef("\n%s: %s", m.Site, p.paint(dim, m.Error))
		}
	}
}
