package main

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/scloudstack/pharos/backup"
	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/replication"
)

func (a *app) backupListCmd() *cobra.Command {
	var path, from string
	var changes bool
	var asOf asOfFlag
	cmd := &cobra.Command{
		Use:   "list [DATASET]",
		Short: "List the datasets with backups, or the times to which one can be restored",
		Long: `List the states to which a dataset can be restored, the latest first. SENT is
the size of the changes since the one before. A full run verifies all recovery
points: it reads them back from the target. Each TIME selects its own recovery
point with --at. A database can be restored to any time in the ranges below the
list, and TIME is the end of a base backup. For a machine, READ is the amount
that was read from its disks, and STATE says whether its guest was frozen.

--changes shows the share of the recovery point before that was overwritten or
deleted. A sudden rise can be the start of an attack.`,
		Example: `  pharos backup list
  pharos backup list vms
  pharos backup list vms --changes
  pharos backup list vms --as-of "2026-12-17 03:12:39"
  pharos backup list vms --from cloud --config /etc/pharos/pharos.yaml`,
		Args: cobra.MaximumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) == 0 && (path != "" || from != "" || changes || cmd.Flags().Changed("as-of")) {
				return usagef("expected DATASET")
			} else if len(args) == 0 {
				all, err := a.replicationStatus(cmd.Context(), "", "")
				return a.show((*page).backups)(slices.DeleteFunc(all, func(s replication.Status) bool { return s.Keys == nil }), err)
			}
			at, err := asOf.time()
			if err != nil {
				return err
			}
			d, err := a.findDataset(cmd.Context(), path, args[0])
			if err != nil {
				return err
			}
			d = d.AsOf(at)
			found, err := d.Restorable(cmd.Context(), from, a.warnOfDamage)
			if errors.Is(err, replication.ErrNoPoints) {
				err = fmt.Errorf("dataset %s has no recovery points, because its source is the store %s", d.Name, d.Source.Name)
			}
			if err == nil && changes {
				found.Changes, err = d.Changes(cmd.Context(), from, found.Points)
			}
			if err != nil {
				return withAsOfHint(err)
			}
			return a.printResult(found, func(p *page) { p.points(found, time.Now()) })
		},
	}
	configFlag(cmd, &path)
	asOf.add(cmd, asOfUsage)
	cmd.Flags().StringVar(&from, "from", "", "the `store` with the recovery points (default: the first target)")
	cmd.Flags().BoolVar(&changes, "changes", false, "show the share of the data that each recovery point has changed")
	return cmd
}

// backups prints the newest state that each store has of the datasets with backups.
func (p *page) backups(all []replication.Status) {
	if len(all) == 0 {
		p.linef("No dataset has backups: see docs/recovery.md.")
		return
	}
	t := newTable("", "DATASET", "STORE", "STATE", "LATEST (UTC)", "LAST DRILL")
	for _, s := range all {
		latest := cs(yellow, "none yet")
		if s.Lost {
			latest = cs(red, "lost")
		} else if !s.CompleteTo.IsZero() {
			latest = c(s.CompleteTo.UTC().Format(time.DateTime) + ", " + ago(time.Now(), s.CompleteTo))
		}
		t.add(c(s.Dataset), c(s.Target), cs(cmp.Or(conditionStyles[s.Condition], yellow), string(s.Condition)), latest, lastDrill(s))
	}
	p.table(t)
	p.linef("For all times that can be restored: pharos backup list %s", all[0].Dataset)
}

// lastDrill says when a drill has restored a dataset from its store.
func lastDrill(s replication.Status) cell {
	if s.Drilled.IsZero() {
		return cs(yellow, "never restored")
	}
	return c("restored " + ago(time.Now(), s.Drilled))
}

func (a *app) warnOfDamage(damage error) {
	a.errPage().linef("Warning: some recovery points may be missing: %s", damage)
}

// changeShare returns the larger of the shares of files and bytes. One large file must not hide many small files.
func changeShare(change *backup.Change) string {
	if change == nil {
		return "-"
	}
	share := 100 * max(float64(change.Bytes)/float64(max(1, change.OfBytes)), float64(change.Files)/float64(max(1, change.OfFiles)))
	if share > 0 && share < 0.1 {
		return "<0.1%"
	}
	return fmt.Sprintf("%.1f%%", share)
}

// isOfLateCopy reports whether a recovery point is the backup of a copy that was well behind its source.
func isOfLateCopy(p backup.Point) bool {
	return !p.CopiedTo.IsZero() && p.Time.Sub(p.CopiedTo) > time.Minute
}

func (p *page) points(found replication.Restorable, now time.Time) {
	points, amount := found.Points, "SENT"
	if found.Changes != nil {
		amount = "CHANGED"
	}
	if len(found.Lost) > 0 {
		defer p.linef("Lost from the store: %s", strings.Join(words.Each(found.Lost, backup.FormatTime), ", "))
	}
	if len(points) > 0 && points[0].Machine != nil {
		p.machinePoints(found, amount, now)
		return
	}
	content, methods := "FILES", slices.ContainsFunc(points, func(one backup.Point) bool { return one.Method != "" })
	if methods { // a base backup is always one file
		content = "METHOD"
	}
	t := newTable("", "TIME (UTC)", "AGE", content, "SIZE", amount, "STATE")
	for i, one := range points {
		state := c("-")
		switch {
		case one.Damage != "":
			state = cs(red, "damaged: "+one.Damage)
		case one.Suspect != nil:
			state = cs(red, "suspect: "+replication.ChangeText(one.Suspect))
		case one.Time.After(now.Add(time.Minute)):
			state = cs(yellow, "dated in the future")
		case one.Inexact != "":
			state = cs(yellow, "inexact: "+one.Inexact)
		case !one.Consistent():
			state = cs(yellow, "inconsistent: "+one.Inconsistency("meanwhile"))
		case len(one.Dependencies) > 0:
			state = cs(yellow, one.DependencyText())
		case len(one.EmptySubvolumes) > 0:
			state = cs(yellow, one.SubvolumeText())
		case one.Verified:
			state = cs(green, "verified")
		case isOfLateCopy(one) || one.LagUnknown:
			state = c("not verified")
		}
		if one.LagUnknown {
			state.text += ", files of an unknown age"
		} else if isOfLateCopy(one) {
			state.text += c(", files as of " + backup.FormatTime(one.CopiedTo)).text
		}
		files := words.Thousands(one.Files)
		if methods {
			files = strings.TrimPrefix(one.MethodName(), "a ")
		}
		sent := words.Bytes(float64(one.Sent))
		if found.Changes != nil {
			sent = changeShare(found.Changes[i])
		}
		t.add(c(backup.FormatTime(one.ShownTime())), c(words.Duration(max(now.Sub(one.Time), 0))), c(files),
			c(words.Bytes(float64(one.Size))), c(sent), state)
	}
	p.table(t)
	if methods {
		p.linef("Method of the latest base backup: %s", points[0].Method)
		p.linef("Each base backup can be restored with --to, and only a dump with --dsn-file.")
	}
	if i := slices.IndexFunc(points, func(one backup.Point) bool { return one.Trimmed(points) }); i >= 0 {
		p.linef("Until %s, only the times of these base backups can be restored: their log has expired.", backup.FormatTime(points[i].ShownTime()))
	}
	for _, r := range found.Ranges {
		if r.To.Sub(r.From) > time.Nanosecond {
			p.linef("Restorable to any time from %s", r)
		}
	}
}

// machinePoints prints each further statement about a recovery point on a line of its own.
func (p *page) machinePoints(found replication.Restorable, amount string, now time.Time) {
	t := newTable("", "TIME (UTC)", "AGE", "SIZE", "READ", amount, "STATE")
	for i, one := range found.Points {
		read, sent, states := "-", words.Bytes(float64(one.Sent)), machineStates(one, now)
		if one.Machine != nil {
			read = words.Bytes(float64(one.Machine.Read()))
		}
		if found.Changes != nil {
			sent = changeShare(found.Changes[i])
		}
		t.add(c(backup.FormatTime(one.ShownTime())), c(words.Duration(max(now.Sub(one.Time), 0))),
			c(words.Bytes(float64(one.Size))), c(read), c(sent), states[0])
		for _, state := range states[1:] {
			t.add(c(""), c(""), c(""), c(""), c(""), state)
		}
	}
	p.table(t)
}

func machineStates(one backup.Point, now time.Time) (states []cell) {
	if one.Damage != "" {
		states = append(states, cs(red, "damaged: "+one.Damage))
	}
	if one.Suspect != nil {
		states = append(states, cs(red, "suspect: "+replication.ChangeText(one.Suspect)))
	}
	if one.Time.After(now.Add(time.Minute)) {
		states = append(states, cs(yellow, "dated in the future"))
	}
	switch m := one.Machine; {
	case m == nil:
		return append(states, c("files, not a machine"))
	case m.Consistency == backup.CrashConsistent:
		states = append(states, cs(yellow, replication.ConsistencyText(m.MachineState)))
	default:
		states = append(states, c(replication.ConsistencyText(m.MachineState)))
	}
	states = append(states, words.Each(replication.ReadTexts(*one.Machine), c)...)
	if one.Verified {
		states = append(states, cs(green, "verified"))
	}
	return states
}

// recoveryKeys prints the nodes with the key of recovery points, and a warning if only one site has it.
func (p *page) recoveryKeys(all []replication.Status) {
	i := slices.IndexFunc(all, func(s replication.Status) bool { return s.Keys != nil })
	if i < 0 {
		return
	}
	nodes, sites := map[string][]string{}, map[string]bool{}
	for _, k := range all[i].Keys {
		nodes[k.Fingerprint] = append(nodes[k.Fingerprint], k.Node)
		sites[k.Site] = true
	}
	for _, key := range slices.Sorted(maps.Keys(nodes)) {
		p.linef("Recovery key %s: on %s", key, strings.Join(nodes[key], ", "))
	}
	switch {
	case len(nodes) == 0:
		p.linef("Warning: no node has the recovery key. Nothing can be restored without it.")
	case len(nodes) > 1:
		p.linef("Warning: the nodes have different recovery keys. Copy one key to all of them.")
	case len(sites) == 1:
		p.linef("Warning: only one site has the recovery key. Copy it to another one: nothing can be restored without it.")
	}
}
