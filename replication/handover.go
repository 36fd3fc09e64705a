package replication

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/safeguard/supervise"
)

const (
	handoverInterval = 100 * time.Millisecond // between two reads of the entries
	// handoverWait leaves time for the switchovers of a drain within one request to the API.
	handoverWait = 15 * time.Second
	// repeatWithin is the time in which a repeated order still gets the result of its first request.
	// Otherwise, an order could never succeed if each run takes longer than handoverWait.
	repeatWithin = 2 * time.Minute
	ownerSilence = 30 * time.Second // after which the owner of a copy counts as lost
	maxFailure   = 500              // characters of a reason in an entry
)

// Handover brings the datasets of a service to a site before the service moves there. It uses entries,
// because the node that decides or takes an order may not be able to reach any store. All fields must
// be set.
type Handover struct {
	Replicator *Replicator
	// Entries returns those of policy.KindCopy and policy.KindCopyRequest.
	Entries func(context.Context) ([]policy.Entry, error)
	// Store signs, stores and sends an entry.
	Store func(context.Context, policy.Entry) error
	// Awaited returns the copies for which an automatic return waits.
	Awaited func(context.Context) ([]policy.Copy, error)
	// Reported returns the state of all copies from the reports of all nodes.
	Reported func() []Status

	mu      sync.Mutex
	pending map[policy.Copy]time.Time // when Copy last returned without the result
}

// copyEntries has the entries of a copy. Missing entries are zero.
type copyEntries struct {
	request policy.Stamp // zero also if it is for another source
	state   policy.CopyState
}

func findCopyEntries(all []policy.Entry, c policy.Copy) (found copyEntries) {
	for _, e := range all {
		var request policy.CopyRequest
		switch {
		case e.Key != c.Key() || e.Deleted:
		case e.Kind == policy.KindCopy && e.Value.Decode(&found.state) != nil:
			found.state = policy.CopyState{}
		case e.Kind == policy.KindCopyRequest && e.Value.Decode(&request) == nil && request.From == c.From:
			found.request = e.Stamp
		}
	}
	return found
}

func (e copyEntries) requested() bool { return e.request != policy.Stamp{} }
func (e copyEntries) answered() bool  { return e.requested() && e.request == e.state.Request }

func (h *Handover) store(ctx context.Context, kind policy.Kind, c policy.Copy, value any) error {
	text, err := json.Marshal(value)
	if err != nil {
		return err
	}
	return h.Store(ctx, policy.Entry{Kind: kind, Key: c.Key(), Author: "machine", Value: text})
}

// copyOf returns the copy with this state.
func (c Config) copyOf(s Status) policy.Copy {
	return policy.Copy{Dataset: s.Dataset, From: policy.SiteID(c.Stores[s.Source].Site), To: policy.SiteID(c.Stores[s.Target].Site)}
}

// recentUntil returns when a complete copy gets too old for the return of the service: after the RPO
// goal or, without one, after two intervals.
func (d Dataset) recentUntil(completeTo time.Time) time.Time {
	if d.RPO > 0 {
		return completeTo.Add(d.RPO)
	}
	schedule := cmp.Or(d.Incremental, d.Full)
	return schedule.Next(schedule.Next(completeTo.Local())) // cron expressions are in the node's time zone
}

// requestedRun is the run that this node has ordered for a request.
type requestedRun struct {
	request policy.Stamp
	number  uint64 // see Orders.Run
}

// Run answers the requests for the copies that this node owns, and publishes their state while a return
// waits for them, until ctx ends.
func (h *Handover) Run(ctx context.Context) error {
	runs, failing := map[policy.Copy]requestedRun{}, false
	for supervise.Sleep(ctx, handoverInterval) {
		err := h.publish(ctx, runs)
		if err != nil && !failing && ctx.Err() == nil {
			h.Replicator.log.Warn("can't publish the state of a copy, so its service does not return", "error", err)
		}
		failing = err != nil
	}
	return nil
}

func (h *Handover) publish(ctx context.Context, runs map[policy.Copy]requestedRun) error {
	cfg := h.Replicator.config()
	if !slices.ContainsFunc(cfg.Datasets, func(d Dataset) bool { return d.Service != "" }) {
		return nil
	}
	entries, err := h.Entries(ctx)
	if err != nil {
		return err
	}
	awaited, err := h.Awaited(ctx)
	for _, s := range h.Replicator.Status() {
		d, _ := cfg.Find(s.Dataset)
		if d.Service == "" {
			continue
		}
		c := cfg.copyOf(s)
		last := findCopyEntries(entries, c)
		if s.Owner != cfg.Node {
			if last.requested() && !last.answered() {
				h.Replicator.needOwner(s)
			}
			continue
		}
		next, ended := last.state, false
		if last.requested() && !last.answered() {
			if failure, done := h.runFor(ctx, s, last.request, c, runs); done {
				next.Request, next.Failure, ended = last.request, fmt.Sprintf("%.*s", maxFailure, failure), true
			}
		}
		next.From, next.CompleteTo, next.Until = c.From, time.Time{}, time.Time{}
		if !s.CompleteTo.IsZero() && time.Until(s.CompleteTo) < time.Minute { // else a clock was wrong
			next.CompleteTo, next.Until = s.CompleteTo.UTC(), d.recentUntil(s.CompleteTo).UTC()
		}
		changed := next.From != last.state.From || !next.CompleteTo.Equal(last.state.CompleteTo) || !next.Until.Equal(last.state.Until)
		if ended || changed && slices.Contains(awaited, c) {
			err = cmp.Or(h.store(ctx, policy.KindCopy, c, next), err)
		}
	}
	return err
}

// runFor orders a run for a request once. It reports whether the request is done, with the reason if
// the run was not complete.
func (h *Handover) runFor(ctx context.Context, s Status, request policy.Stamp, c policy.Copy, runs map[policy.Copy]requestedRun) (failure string, done bool) {
	run := runs[c]
	switch {
	case run.request == request && s.Complete >= run.number:
		return "", true
	case s.Condition == Paused: // an operator may have paused it to protect the target
		return s.obstacle(), true
	case run.request == request:
		return s.obstacle(), s.Ended >= run.number && s.obstacle() != ""
	}
	err := h.Replicator.Order(ctx, s.Dataset, s.Target, func(o *Orders) {
		o.Run++
		o.Full, o.Accept, o.Discard = false, false, false
		run = requestedRun{request, o.Run}
	})
	if err != nil {
		return err.Error(), ctx.Err() == nil && !s.Idle // another node may reach the store, and take over
	}
	runs[c] = run
	return "", false
}

// obstacle returns why a copy is not expected to become complete, or "".
func (s Status) obstacle() string {
	switch s.Condition {
	case Paused:
		return "it is paused"
	case Blocked:
		return "it is blocked: " + s.Reason
	case Failing:
		return "its last run failed: " + s.Reason
	}
	return ""
}

// reported returns the newest state of a copy; zero if no node has it in this direction.
func (h *Handover) reported(c policy.Copy) (newest Status) {
	cfg := h.Replicator.config()
	for _, s := range h.Reported() {
		if cfg.copyOf(s) == c && !s.Read.Before(newest.Read) {
			newest = s
		}
	}
	return newest
}

// Warnings describes the copies that would probably fail, and those of Doubts.
func (h *Handover) Warnings(list []policy.Copy) (warnings []string) {
	for _, c := range list {
		if why := h.reported(c).obstacle(); why != "" {
			warnings = append(warnings, fmt.Sprintf("the copy of %s may fail, which rejects the order: %s", c, why))
		}
	}
	return append(warnings, h.Doubts(list)...)
}

// Doubts returns Status.Doubts of the copies. It must precede the move, which begins a new state.
func (h *Handover) Doubts(list []policy.Copy) (doubts []string) {
	for _, c := range list {
		doubts = append(doubts, h.reported(c).Doubts()...)
	}
	return doubts
}

// Copy requests a run of each copy, and waits until all are complete. The error is a *policy.Refusal if
// a copy has failed, or is pending after handoverWait. The next call then waits for the same runs.
func (h *Handover) Copy(ctx context.Context, list []policy.Copy) error {
	if err := h.request(ctx, list); err != nil {
		return err
	}
	for end := time.Now().Add(handoverWait); ; {
		entries, err := h.Entries(ctx)
		if err != nil {
			return err
		}
		var left []policy.Copy
		for _, c := range list {
			if e := findCopyEntries(entries, c); !e.answered() {
				left = append(left, c)
			} else if e.state.Failure != "" {
				return copyFailed(c, e.state.Failure)
			}
		}
		if len(left) == 0 {
			return nil
		}
		if time.Now().After(end) {
			return h.giveUp(list, left)
		}
		if !supervise.Sleep(ctx, handoverInterval) {
			return ctx.Err()
		}
	}
}

// request stores a request for each copy, unless an earlier call has left one pending.
func (h *Handover) request(ctx context.Context, list []policy.Copy) error {
	entries, err := h.Entries(ctx)
	if err != nil {
		return err
	}
	for _, c := range list {
		h.mu.Lock()
		since, pending := h.pending[c]
		delete(h.pending, c)
		h.mu.Unlock()
		e := findCopyEntries(entries, c)
		alreadyRequested := pending && e.requested()
		if alreadyRequested && (!e.answered() || time.Since(since) < repeatWithin) {
			continue
		}
		if err := h.store(ctx, policy.KindCopyRequest, c, policy.CopyRequest{From: c.From}); err != nil {
			return fmt.Errorf("request the copy of %s: %w", c, err)
		}
	}
	return nil
}

// giveUp returns the refusal for the copies of a list that are left after handoverWait.
func (h *Handover) giveUp(list, left []policy.Copy) error {
	for _, c := range left {
		if s := h.reported(c); s.Owner == "" || s.Idle || time.Since(s.Read) > ownerSilence {
			return copyFailed(c, "no reachable node with the role replicate runs it"+words.Prefix(": ", s.Reason))
		}
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.pending == nil {
		h.pending = map[policy.Copy]time.Time{}
	}
	for _, c := range list {
		h.pending[c] = time.Now()
	}
	return &policy.Refusal{
		Rule: policy.RuleCopy, Bypassable: true, Pending: true,
		Text: fmt.Sprintf("the copy of %s is still running, and no answer has changed: repeat the order on this node to wait for it", left[0]),
	}
}

func copyFailed(c policy.Copy, why string) error {
	return &policy.Refusal{
		Rule: policy.RuleCopy, Bypassable: true,
		Text: fmt.Sprintf("can't copy %s first: %s. See pharos replication status %s", c, why, c.Dataset),
	}
}
