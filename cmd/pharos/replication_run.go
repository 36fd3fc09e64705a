package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/replication"
	"github.com/scloudstack/pharos/replication/meter"
	"github.com/scloudstack/pharos/safeguard/supervise"
)

// orderedRun follows the run to a target that an operator ordered.
type orderedRun struct {
	number  uint64    // of the order
	read    time.Time // Status.Read of the newest state
	changed time.Time // when that state arrived
	stalled bool      // no node works on the run
}

// ownerTimeout is the time in which another node takes over, or a node tests a store again that it could not use.
const ownerTimeout = time.Minute

// over reports whether the run has ended. A run that was paused, or that no node works on, also counts.
func (r *orderedRun) over(s replication.Status, now time.Time) bool {
	if r.changed.IsZero() || !s.Read.Equal(r.read) {
		r.read, r.changed = s.Read, now
	}
	r.stalled = now.Sub(r.changed) > ownerTimeout
	paused := s.Done >= r.number && s.Condition == replication.Paused
	ended := s.Ended >= r.number && s.FullOrder < r.number
	return ended || paused || r.stalled
}

// failure returns the reason why the run did not copy everything. It is empty if the status shows the reason.
func (r *orderedRun) failure(s replication.Status) string {
	switch {
	case r.stalled:
		return fmt.Sprintf("the run to %s waits for a node that can use both stores%s", s.Target, words.Prefix(": ", s.Reason))
	case s.Condition == replication.Copying: // the next run
		return fmt.Sprintf("the run to %s was not complete%s", s.Target, words.Prefix(": ", s.Reason))
	}
	return ""
}

// runDataset gives the order and shows the progress until the runs to all ordered targets are over.
func (a *app) runDataset(ctx context.Context, name string, order api.ReplicationOrder) error {
	all, runs, err := a.awaitRuns(ctx, name, order)
	if err != nil {
		return err
	}
	return a.ranDataset(all, runs)
}

// awaitRuns orders a run, and shows its progress. It returns the state of the ordered targets at its end, and their
// runs by Status.Lease.
func (a *app) awaitRuns(ctx context.Context, name string, order api.ReplicationOrder) ([]replication.Status, map[string]*orderedRun, error) {
	runs := map[string]*orderedRun{}
	err := a.callNode(ctx, func(ctx context.Context, c *api.Client) error {
		receipt, err := c.OrderWithReceipt(ctx, name, order)
		for lease, number := range receipt.Runs {
			runs[lease] = &orderedRun{number: number}
		}
		return err
	})
	if err != nil {
		return nil, nil, err
	}
	bar := a.progressBar()
	for {
		all, err := a.replicationStatus(ctx, "", name)
		if ctx.Err() != nil {
			bar.end()
			a.errPage().linef("The run continues: pharos replication status %s", name)
			return nil, nil, ctx.Err()
		}
		if err != nil {
			return nil, nil, err
		}
		all = slices.DeleteFunc(all, func(s replication.Status) bool { return runs[s.Lease] == nil })
		if len(all) < len(runs) {
			bar.end()
			return nil, nil, fmt.Errorf("found %d of the %d ordered copies of %s: the configuration has changed. See pharos replication status %[3]s", len(all), len(runs), name)
		}
		running := false
		var total meter.Amount
		for _, s := range all {
			if !runs[s.Lease].over(s, time.Now()) {
				running = true
				total = total.Add(s.Amount)
			}
		}
		if !running {
			bar.end()
			return all, runs, nil
		}
		bar.draw(total, time.Now())
		supervise.Sleep(ctx, 200*time.Millisecond)
	}
}

// ranDataset shows the state of the ordered targets. It returns an error unless all runs were complete.
func (a *app) ranDataset(all []replication.Status, runs map[string]*orderedRun) error {
	if err := a.printResult(all, func(p *page) { p.replication(all, true, time.Now()) }); err != nil {
		return err
	}
	complete := true
	var failures []string
	for _, s := range all {
		if run := runs[s.Lease]; s.Complete < run.number {
			complete = false
			if text := run.failure(s); text != "" {
				failures = append(failures, text)
			}
		}
	}
	switch {
	case complete:
		return nil
	case len(failures) == 0:
		return printedError{exitFailed}
	}
	return errors.New(strings.Join(failures, "\n"))
}
