package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/scloudstack/pharos/cluster"
	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/internal/disk"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/decide"
	"github.com/scloudstack/pharos/policy/words"
)

// orderWait limits how long an order waits for the disk.
const orderWait = 5 * time.Second

// Order previews an order and, unless it is a dry run, stores and applies it before it returns.
// Orders and deployments are serialized, so each is checked against the result of its predecessor.
// An order never waits while zones or configuration are read.
func (n *Node) Order(ctx context.Context, o policy.Order, g api.OrderOptions) (api.OrderResult, error) {
	result := api.OrderResult{DryRun: g.DryRun, Author: o.Author}
	if err := n.acceptsOrders(); err != nil && o.Kind != policy.KindRejoin { // a rejoin affects only this node
		return result, err
	}
	if err := o.CheckText(); err != nil {
		return result, api.ErrInvalid.Errorf("%w", err)
	}
	o.Reason = strings.TrimSpace(o.Reason)
	if err := n.checkAck(ctx, o); err != nil {
		return result, err
	}
	if o.Kind == policy.KindDrain && !o.Clear {
		o.Routes, o.Sessions = n.allRoutes(), n.allSessions()
	}
	drain, err := n.drainOf(ctx, o)
	if err != nil {
		return result, err
	}
	if len(drain.Databases) > 0 {
		return n.drainSite(ctx, drain, o, g)
	}
	if !g.DryRun && o.CopiesFirst() {
		return n.copyFirst(ctx, o, g)
	}
	return n.giveOrder(ctx, o, g)
}

// giveOrder does the work of Order for an order with a valid text.
func (n *Node) giveOrder(ctx context.Context, o policy.Order, g api.OrderOptions) (api.OrderResult, error) {
	result := api.OrderResult{DryRun: g.DryRun, Author: o.Author}
	if g.DryRun {
		o.Reason = cmp.Or(o.Reason, "dry run")
		var err error
		result.Preview, err = n.previewOrder(ctx, o)
		result.Preview.Warnings = append(result.Preview.Warnings, n.handover.Warnings(result.Preview.Copies)...)
		return result, err
	}
	recorded := make(chan struct{}, 1)
	sealed, err := n.commitOrder(ctx, o, g, &result, recorded)
	if err != nil {
		return result, err
	}
	n.finishOrder(ctx, o, g, sealed, &result, recorded)
	return result, nil
}

// finishOrder waits for the other nodes and for the audit record of an applied order, and logs it.
func (n *Node) finishOrder(ctx context.Context, o policy.Order, g api.OrderOptions, sealed []*cluster.Sealed, result *api.OrderResult, recorded chan struct{}) {
	inMemory := result.Partial != ""
	n.awaitAcks(ctx, g, sealed, result)
	if inMemory { // the audit record is in memory too
		result.Partial += "; a restart before that " + afterRestart(result.Nodes, n.state().running.settings.InternalNodes())
	} else {
		awaitRecord(ctx, recorded)
	}
	if n.state().waitingForPeers && result.Partial == "" {
		result.Partial = "the order is stored, but this node is waiting for peers and does not answer steered names yet: see pharos status"
	}
	n.logOrder(o, *result)
}

// acceptsOrders returns an error that names other nodes if this node is exposed.
func (n *Node) acceptsOrders() error {
	set := n.state().running.settings
	if !set.Node.Exposed {
		return nil
	}
	return api.ErrConflict.Errorf("node %s is exposed and accepts no orders: run the command on %s", set.Node.Name, words.Or(set.InternalNodes()))
}

// commitOrder previews, stores and applies an order while no other order or deployment runs. It
// rejects an order whose effect needs a higher role, or differs from g.Expect. It does not wait for
// other nodes, which would delay the next order. recorded is signaled once the audit record is on
// disk.
func (n *Node) commitOrder(ctx context.Context, o policy.Order, g api.OrderOptions, result *api.OrderResult, recorded chan struct{}) ([]*cluster.Sealed, error) {
	if err := n.deploying.lock(ctx); err != nil {
		return nil, err
	}
	defer n.deploying.unlock()
	preview, err := n.previewOrder(ctx, o)
	if err != nil {
		return nil, err
	}
	result.Preview = preview
	action := "an order that sends traffic to another metro, a standby site or an unlisted address"
	if slices.ContainsFunc(preview.Names, func(name policy.PreviewName) bool { return name.Service == "" }) {
		action = "an order for a name without a service"
	}
	if err := admitOrder(preview, g, action); err != nil {
		return nil, err
	}
	if preview.SkipsApprovals {
		if err := n.plans.RecordBypass(ctx, o.Author, o.Reason, decide.OrderText(preview.Entries)); err != nil {
			return nil, err
		}
	}
	return n.commitEntries(ctx, preview.Entries, result, []cluster.Record{orderRecord(o, preview)}, recorded)
}

// admitOrder returns an error if an effect needs a higher role than the caller has, or differs from g.Expect.
func admitOrder(p policy.Preview, g api.OrderOptions, action string) error {
	if p.SkipsApprovals {
		action = "--break-glass approvals"
	}
	if err := g.Caller.Authorize(p.Role, action); err != nil {
		return err
	}
	if g.Expect != "" && g.Expect != api.EffectDigest(p) {
		return api.ErrConflict.Errorf("the effect of the order has changed since its dry run; nothing was changed")
	}
	return nil
}

// commitEntries signs, stores and applies entries, with their audit records.
func (n *Node) commitEntries(ctx context.Context, entries []policy.Entry, result *api.OrderResult, records []cluster.Record, recorded chan struct{}) ([]*cluster.Sealed, error) {
	sealed, err := n.signEntries(ctx, entries)
	if err != nil {
		return nil, err
	}
	// Once, because the disk may confirm an order that was applied in memory meanwhile.
	apply := sync.OnceValues(func() (*policy.Revision, error) {
		return n.applyOrder(context.WithoutCancel(ctx), sealed, records, recorded)
	})
	rev, err := n.storeAndApply(ctx, sealed, apply)
	if gone := ctx.Err(); gone != nil && errors.Is(err, gone) { // the disk is not the cause
		return nil, fmt.Errorf("the request ended before the disk confirmed the order, which may be in effect: %w", err)
	}
	if err != nil && n.opt.Volatile && !errors.Is(err, disk.ErrStopping) {
		result.Partial = fmt.Sprintf("in effect, but only in memory until the disk is writable again (%v)", err)
		if rev, err = apply(); err == nil {
			n.disk.Keep(sealed, nil, nil)
		}
	}
	if err != nil {
		return nil, api.ErrUnavailable.Errorf("%w", err)
	}
	result.Revision = rev.Number
	return sealed, nil
}

// afterRestart describes the effect of a restart on an order that this node has only in memory.
// Only internal nodes can send it back.
func afterRestart(nodes []api.OrderCopy, internal []policy.NodeID) string {
	var copies []string
	for _, n := range nodes {
		if n.Stored && !n.Lost && slices.Contains(internal, n.Node) {
			copies = append(copies, string(n.Node))
		}
	}
	if len(copies) == 0 {
		return "loses the order"
	}
	return "restores the order from " + strings.Join(copies, ", ")
}

// storeAndApply applies the entries of an order once they are on disk, and returns the revision
// after it. If ctx ends first, the error is that of ctx.
func (n *Node) storeAndApply(ctx context.Context, sealed []*cluster.Sealed, apply func() (*policy.Revision, error)) (*policy.Revision, error) {
	rejected := func(outcome string, err error) error {
		if n.opt.Volatile { // commitOrder accepts the order in memory
			return err
		}
		return fmt.Errorf("%s: %w; repair the disk, or start the node with --volatile to accept orders in memory only", outcome, err)
	}
	subject := "the order"
	if len(sealed) > 0 && sealed[0].Entry.Kind == policy.KindText {
		subject = "the update"
	}
	if err := n.disk.State().Hangs(); err != nil {
		return nil, rejected(subject+" was rejected", err)
	}
	type outcome struct {
		rev *policy.Revision
		err error
	}
	done := make(chan outcome, 1)
	n.disk.Store(sealed, func(err error) {
		// The disk calls this function, so the order also takes effect if the client disconnected
		// or was told that the disk hangs.
		var o outcome
		if err != nil {
			o.err = rejected(subject+" was rejected", err)
		} else {
			o.rev, o.err = apply()
		}
		done <- o
	})
	select {
	case o := <-done:
		return o.rev, o.err
	case <-time.After(orderWait):
		return nil, rejected(subject+" takes effect only if the disk still stores it", fmt.Errorf("the disk has not answered for %v", orderWait))
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// awaitRecord waits for the audit record of an order, so that a confirmed order is on record after
// a crash. The order stays in effect if the disk rejects the record.
func awaitRecord(ctx context.Context, recorded <-chan struct{}) {
	select {
	case <-recorded:
	case <-time.After(orderWait):
	case <-ctx.Done():
	}
}

// checkAck rejects the acknowledgment of an alarm that does not exist.
func (n *Node) checkAck(ctx context.Context, o policy.Order) error {
	if o.Kind != policy.KindAck || o.Clear {
		return nil
	}
	view, err := n.Summary(ctx)
	if err != nil {
		return err
	}
	keys := view.AlarmKeys()
	if slices.Contains(keys, o.Key) {
		return nil
	}
	if len(keys) == 0 {
		return api.ErrNotFound.Errorf("there is no alarm %s; no alarms are active", o.Key)
	}
	return api.ErrNotFound.Errorf("there is no alarm %s; active alarms are %s", o.Key, strings.Join(keys, ", "))
}

// previewOrder returns the effect of an order without changing anything.
func (n *Node) previewOrder(ctx context.Context, o policy.Order) (policy.Preview, error) {
	var notes []string
	if scope := policy.ParseScope(o.Key); scope.Type == policy.ScopeName && o.Kind == policy.KindOverride {
		if target := n.state().followAliases(scope.Name); target != "" {
			o.Key = policy.NameScope(target).String()
			notes = append(notes, fmt.Sprintf("%s is a CNAME of %s: the order applies to that name, with all its aliases", scope.Name, target))
		}
	}
	preview, err := n.dryRun(ctx, func(s *decide.State, now time.Time) (policy.Preview, error) { return s.PreviewOrder(o, now) })
	preview.Warnings = slices.Concat(notes, preview.Warnings, n.clockWarnings(o))
	return preview, err
}

// dryRun calls judge in the loop. An error of judge that is no *policy.Refusal wraps api.ErrInvalid.
func (n *Node) dryRun(ctx context.Context, judge func(*decide.State, time.Time) (policy.Preview, error)) (policy.Preview, error) {
	var rejected error
	preview, err := n.loop.queryState(ctx, func(s *decide.State, now time.Time) (p policy.Preview) {
		p, rejected = judge(s, now)
		return p
	})
	if err != nil {
		return preview, err
	}
	if _, refused := errors.AsType[*policy.Refusal](rejected); rejected != nil && !refused {
		rejected = api.ErrInvalid.Errorf("%w", rejected)
	}
	return preview, rejected
}

// clockWarnings warns of nodes whose clocks differ from this node's, because an order expires by
// the clock of the node that accepted it.
func (n *Node) clockWarnings(o policy.Order) []string {
	ahead := n.findings.skewed()
	if len(ahead) == 0 {
		return nil
	}
	text := "entries of " + strings.Join(ahead, ", ") + " have timestamps ahead of this node's clock: check both clocks"
	if o.For > 0 {
		text += ". If this node's clock is wrong, the order expires at the wrong time elsewhere: use another node"
	}
	return []string{text}
}

// signEntries signs the entries of an order.
func (n *Node) signEntries(ctx context.Context, entries []policy.Entry) ([]*cluster.Sealed, error) {
	var failed error
	sealed, err := n.loop.change(ctx, func(l *loop, now time.Time) []*cluster.Sealed {
		list, ready, err := l.Sign(entries, now)
		if failed = err; err == nil {
			l.apply(ready)
		}
		return list
	})
	return sealed, errors.Join(err, failed)
}

// applyOrder applies stored entries and returns the revision after them. recorded is signaled once
// the audit records are on disk, or were rejected.
func (n *Node) applyOrder(ctx context.Context, sealed []*cluster.Sealed, records []cluster.Record, recorded chan struct{}) (*policy.Revision, error) {
	return n.loop.change(ctx, func(l *loop, now time.Time) *policy.Revision {
		for _, s := range sealed { // before Commit, because only the new replica receives the acknowledgments
			l.watchReadmission([]policy.Entry{s.Entry})
		}
		l.apply(l.Commit(sealed, now))
		l.discardVoid(words.Each(sealed, func(s *cluster.Sealed) policy.Entry { return s.Entry })) // they have arrived during the write
		l.record(records...)
		l.flushAudit(recorded)
		return l.revision
	})
}

// orderRecord returns the audit record of an order.
func orderRecord(o policy.Order, p policy.Preview) cluster.Record {
	r := cluster.Record{Who: o.Author, What: "order", Subject: decide.OrderText(p.Entries), Why: o.Reason}
	for _, rule := range o.BreakGlass {
		r.Why += " (break-glass " + rule + ")"
	}
	r.Before, r.After = changedAnswers(p.Names)
	return r
}

// changedAnswers lists the names whose answers change, with the answers before and after.
func changedAnswers(names []policy.PreviewName) (before, after string) {
	for _, name := range names {
		if name.Changed {
			before += name.Name + " " + name.Before + "; "
			after += name.Name + " " + name.After + "; "
		}
	}
	return strings.TrimSuffix(before, "; "), strings.TrimSuffix(after, "; ")
}

// orderKeys returns the keys of all entries of an order: it may concern several sites, or every
// service.
func orderKeys(o policy.Order, p policy.Preview) string {
	if len(p.Entries) == 0 {
		return o.Key
	}
	return strings.Join(words.Each(p.Entries, func(e policy.Entry) string { return e.Key }), ", ")
}

func (n *Node) logOrder(o policy.Order, r api.OrderResult) {
	var changed []string
	for _, name := range r.Preview.Names {
		if name.Changed {
			changed = append(changed, fmt.Sprintf("%s: %s → %s", name.Name, name.Before, name.After))
		}
	}
	n.log.Info("order applied", "kind", o.Kind, "key", orderKeys(o, r.Preview), "clear", o.Clear, "author", o.Author, "reason", o.Reason,
		"break_glass", o.BreakGlass, "changes", changed, "revision", r.Revision, "partial", r.Partial)
}

// mutex is a mutual exclusion lock whose lock method honors a context.
type mutex chan struct{}

func newMutex() mutex { return make(mutex, 1) }

func (t mutex) lock(ctx context.Context) error {
	select {
	case t <- struct{}{}:
		return nil
	case <-ctx.Done():
		return api.ErrUnavailable.Errorf("another order, reload, zone load or comparison is under way: %w", ctx.Err())
	}
}

func (t mutex) unlock() { <-t }
