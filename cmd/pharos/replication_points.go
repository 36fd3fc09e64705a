package main

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/recovery"
	"github.com/scloudstack/pharos/replication"
)

func (a *app) replicationPointsCmd() *cobra.Command {
	var path, from string
	cmd := &cobra.Command{
		Use:   "points DATASET",
		Short: "List the recovery points of a dataset",
		Long: `List the states to which a dataset can be restored, the latest first. SENT is
the size of the changes since the one before. A full run verifies a recovery
point: it reads all data back from the target. A database can be restored to any
time in the ranges below the list.`,
		Example: `  pharos replication points vms
  pharos replication points vms --from cloud --config /etc/pharos/pharos.yaml`,
		Args: requireArgs("DATASET"),
		RunE: func(cmd *cobra.Command, args []string) error {
			cfg, err := a.replicationConfig(cmd.Context(), path)
			if err != nil {
				return err
			}
			d, err := cfg.Find(args[0])
			if err != nil {
				return err
			}
			if d.Points == nil {
				return fmt.Errorf("dataset %s has no recovery points, because its source is the store %s", d.Name, d.Source.Name)
			}
			return a.withPoints(cmd.Context(), d, from, func(_ *recovery.Repository, points []recovery.Point) error {
				ranges, err := pointRanges(cmd.Context(), d, from, points)
				if err != nil {
					return err
				}
				return a.printResult(restorable{points, ranges}, func(p *page) { p.points(points, ranges, time.Now()) })
			})
		},
	}
	configFlag(cmd, &path)
	cmd.Flags().StringVar(&from, "from", "", "the `store` with the recovery points (default: the first target)")
	return cmd
}

// restorable are the states to which a dataset can be restored.
type restorable struct {
	Points []recovery.Point    `json:"points"`
	Ranges []replication.Range `json:"ranges,omitempty"` // of a database
}

// pointRanges returns the periods to any time of which a database can be restored, or nil for other datasets.
func pointRanges(ctx context.Context, d replication.Dataset, from string, points []recovery.Point) ([]replication.Range, error) {
	if d.Points.Database == nil {
		return nil, nil
	}
	target, err := d.Target(from)
	if err != nil {
		return nil, err
	}
	return d.Ranges(ctx, target, points)
}

// withPoints calls use with the recovery points of a dataset.
func (a *app) withPoints(ctx context.Context, d replication.Dataset, from string, use func(*recovery.Repository, []recovery.Point) error) error {
	target, err := d.Target(from)
	if err != nil {
		return err
	}
	r, err := d.OpenPoints(ctx, target)
	if err != nil {
		return err
	}
	defer r.Close()
	points, damage, err := r.ReadablePoints(ctx)
	if err != nil {
		return err
	}
	if damage != nil {
		fmt.Fprintf(a.err, "Warning: some recovery points may be missing: %s\n", escaped{damage})
	}
	return use(r, points)
}

func (p *page) points(points []recovery.Point, ranges []replication.Range, now time.Time) {
	t := newTable("", "TIME (UTC)", "AGE", "FILES", "SIZE", "SENT", "STATE")
	for _, one := range points {
		state := c("-")
		switch {
		case !one.Consistent():
			state = cs(yellow, "inconsistent: "+strings.Join(one.Changed, ", ")+" changed meanwhile")
		case one.Verified:
			state = cs(green, "verified")
		}
		t.add(c(one.Time.UTC().Format(time.DateTime)), c(words.Duration(now.Sub(one.Time))), c(words.Thousands(one.Files)),
			c(words.Bytes(float64(one.Size))), c(words.Bytes(float64(one.Sent))), state)
	}
	p.table(t)
	for _, r := range ranges {
		p.linef("Restorable to any time from %s", r)
	}
}

// parseTime reads the time of a flag, in UTC or with an offset.
func parseTime(flag, text string) (time.Time, error) {
	for _, layout := range []string{time.RFC3339Nano, "2006-01-02 15:04:05Z07:00", "2006-01-02 15:04:05 Z07:00", time.DateTime, "2006-01-02T15:04:05", "2006-01-02 15:04", time.DateOnly} {
		if t, err := time.Parse(layout, text); err == nil {
			return t, nil
		}
	}
	return time.Time{}, usagef("--%s: found %q, expected a time in UTC such as \"2026-12-17 16:01:59\", or with an offset such as 2026-12-17T17:01:59+01:00", flag, text)
}

// restorePoint restores the last recovery point at or before a time, or the latest one if at is empty. The base backup of a
// database is the last one until base, unless that is empty.
func (a *app) restorePoint(ctx context.Context, d replication.Dataset, from, to, at, base string, overwrite bool) error {
	limit := time.Now().Add(time.Hour) // clocks differ
	baseLimit := limit
	var err error
	if at != "" {
		limit, err = parseTime("at", at)
	}
	if base != "" && err == nil {
		baseLimit, err = parseTime("base", base)
	}
	if err != nil {
		return err
	}
	return a.withPoints(ctx, d, from, func(r *recovery.Repository, points []recovery.Point) error {
		ranges, err := pointRanges(ctx, d, from, points)
		if err != nil {
			return err
		}
		if at != "" {
			if err := replication.CheckRange(ranges, limit); err != nil {
				return fmt.Errorf("can't restore %s to %s: %w", d.Name, limit.UTC().Format(time.DateTime), err)
			}
		}
		for i, p := range points {
			switch {
			case d.Points.Database != nil && !p.End.After(limit) && !p.Time.Truncate(time.Second).After(baseLimit):
				if at == "" {
					limit = time.Time{}
				}
				return a.restoreDatabase(ctx, d, from, r, points[i:], to, limit, ranges)
			case d.Points.Database == nil && !p.Time.After(limit):
				return a.restoreFrom(ctx, r, p, to, overwrite)
			}
		}
		return fmt.Errorf("there is no recovery point of %s before %s: see 'pharos replication points %s'", d.Name, limit.UTC().Format(time.DateTime), d.Name)
	})
}

// restoreDatabase restores the first of some base backups and the log after it, until a time or completely.
func (a *app) restoreDatabase(ctx context.Context, d replication.Dataset, from string, r *recovery.Repository, points []recovery.Point, to string, at time.Time, ranges []replication.Range) error {
	target, err := d.Target(from)
	if err != nil {
		return err
	}
	p := points[0]
	progress := newDatabaseProgress(p, at)
	var start string
	r.Copying = progress.count
	a.drawRestore(ctx, progress.draw, func(ctx context.Context) {
		start, err = d.RestoreDatabase(ctx, r, p, target, to, at, &progress.log.Progress)
	})
	if err == nil {
		progress.end(a.progressBar(), time.Now())
	} else if damage := progress.damage.Load(); damage != nil { // it is the cause
		err = *damage
		if len(points) > 1 {
			err = fmt.Errorf("%w\nTo restore from the base backup before it, start the command again with an empty destination and --base %q", err, points[1].Time.UTC().Format(time.DateTime))
		}
	}
	if err != nil {
		return err
	}
	result := struct {
		Base  time.Time `json:"base_backup"`
		To    string    `json:"to"`
		Start string    `json:"start,omitempty"` // the command that starts the server
	}{p.Time, to, start}
	return a.printResult(result, func(page *page) {
		page.linef("Restored the base backup of %s and the log after it.", p.Time.UTC().Format(time.DateTime))
		if n := len(ranges); n > 0 && (at.IsZero() || at.After(ranges[n-1].To)) {
			page.linef("The log is complete to %s. Later transactions may be missing.", ranges[n-1].To.UTC().Format(time.DateTime))
		}
		if result.Start != "" {
			page.linef("Start %s. It accepts connections when it has recovered:\n%s", d.Points.Database.Engine.Title, start)
		}
	})
}

func (a *app) restoreFrom(ctx context.Context, r *recovery.Repository, p recovery.Point, to string, overwrite bool) error {
	progress := &replication.Progress{Started: time.Now()}
	var result recovery.Restored
	var err error
	a.drawRestore(ctx, drawObjects(progress), func(ctx context.Context) {
		result, err = r.Restore(ctx, p, to, overwrite, replication.PointProgress{Progress: progress})
	})
	if err != nil {
		return fmt.Errorf("%w\nStart the command again to continue", err)
	}
	name := p.Time.UTC().Format(time.DateTime)
	err = a.printResult(result, func(page *page) {
		page.linef("Restored %s of the recovery point %s to %s; %d were there already.", words.Count(int(result.Files), "file"), name, to, result.Present)
	})
	switch {
	case err != nil:
		return err
	case len(result.Damaged) > 0:
		return fmt.Errorf("recovery point %s is damaged at the target: %s. The readable parts are in files that end with %s. Try an earlier recovery point or another target",
			name, strings.Join(result.Damaged, ", "), recovery.Partial)
	case len(result.Conflicts) > 0:
		return &partialError{fmt.Sprintf("kept %s with another content: %s; add --overwrite to replace them", words.Count(len(result.Conflicts), "file"), strings.Join(result.Conflicts[:min(len(result.Conflicts), 10)], ", "))}
	}
	return nil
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
