package decide

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

// PreviewOrder is the dry run of an order. It returns the effect, a *policy.Refusal if a safety rule
// rejects the order, or another error if the order is invalid. It does not change the state: the
// caller stores Preview.Entries and then calls Step with an Ordered event.
func (s *State) PreviewOrder(o policy.Order, now time.Time) (policy.Preview, error) {
	before := s.fork()
	Step(before, Tick{}, now) // changes that are due anyway are no effect of the order
	return before.previewTogether([]policy.Order{o})
}

// PreviewOrders is the dry run of orders that are given one after the other. It returns the answers
// before the first order and after the last, and all warnings and approvals.
// It stops at the first rejected order.
// Consecutive orders of the same kind must differ only in their keys: they are checked together,
// because each check copies the state.
func (s *State) PreviewOrders(orders []policy.Order, now time.Time) (policy.Preview, error) {
	before := s.fork()
	Step(before, Tick{}, now)
	after := before.fork()
	var entries []policy.Entry
	var all policy.Preview
	for len(orders) > 0 {
		n := 1
		for n < len(orders) && orders[n].Kind == orders[0].Kind {
			n++
		}
		p, err := after.previewTogether(orders[:n])
		if err != nil {
			return policy.Preview{}, err
		}
		Step(after, Ordered(p.Entries), now)
		orders, entries = orders[n:], append(entries, p.Entries...)
		all.Role, all.Warnings = max(all.Role, p.Role), appendNew(all.Warnings, p.Warnings...)
	}
	all.Names = before.compareAnswers(after, entries)
	before.addApproval(after, "users of these services", &all)
	return all, nil
}

// previewTogether is the dry run of orders that differ only in their keys.
func (s *State) previewTogether(orders []policy.Order) (policy.Preview, error) {
	var list []policy.Entry
	var p policy.Preview
	for _, o := range orders {
		entries, notes, err := s.entriesOf(o)
		if err != nil {
			return policy.Preview{}, err
		}
		list, p.Warnings = append(list, entries...), append(p.Warnings, notes...)
	}
	dry := slices.Clone(list)
	for i := range dry {
		dry[i].BreakGlass = policy.BuiltinRules() // show the effect of the order even if it would be suspended
	}
	o, after := orders[0], s.fork()
	switched, refusals := s.previewSwitches(o.Switches, &p)
	Step(after, Ordered(append(switched, dry...)), s.now)
	p.Names, p.Waiting = s.compareAnswers(after, list), after.endpointsWaitingAfter(list)
	terms, _ := o.Terms() // the order is valid
	p.Role = max(p.Role, terms.Role)
	s.addApproval(after, usersOf(o), &p)
	refusals = append(refusals, s.previewApprovals(after, o, &p)...)
	refusals = append(refusals, s.previewNodeDrain(after, o, &p)...)
	refusals = append(refusals, s.previewRouters(after, o, &p)...)
	for _, e := range list {
		orderKinds[e.Kind].describe(s, after, e, &p)
		refusals = append(refusals, orderKinds[e.Kind].rules(s, after, e)...)
	}
	refusals = append(refusals, s.previewCopies(after, o, &p)...)
	if o.Kind.Info().Guarded {
		refusals = append(refusals, s.configuredRules(after)...)
	}
	var passed []string
	for _, broken := range refusals {
		if !broken.Bypassable || !slices.Contains(o.BreakGlass, broken.Rule) {
			return p, broken
		}
		passed = appendNew(passed, broken.Rule)
	}
	p.Warnings = slices.Concat(appendNew(nil, p.Warnings...), s.suspendWarnings(after, list), after.nodeWarnings(), s.routeWarnings(after))
	for _, rule := range o.BreakGlass {
		if !slices.Contains(passed, rule) {
			p.Warnings = append(p.Warnings, "break-glass "+rule+" was not needed: the order does not break this rule")
		}
	}
	for i := range list {
		list[i].BreakGlass = appendNew(list[i].BreakGlass, passed...)
	}
	p.Entries = list
	return p, nil
}

// entriesOf validates an order. It returns an entry for each site or service that the order names,
// and notes about the services that it omits.
func (s *State) entriesOf(o policy.Order) ([]policy.Entry, []string, error) {
	if err := s.checkOrder(o); err != nil {
		return nil, nil, err
	}
	kind := orderKinds[o.Kind]
	keys, notes, err := kind.split(s, o)
	if err != nil {
		return nil, nil, err
	}
	var list []policy.Entry
	for _, o.Key = range keys {
		e := policy.Entry{Kind: o.Kind, Key: o.Key, Author: o.Author, Reason: strings.TrimSpace(o.Reason), Deleted: o.Clear}
		if err := kind.entry(s, o, &e); err != nil {
			return nil, nil, err
		}
		earliest := e.Stamp.Wall
		e.Stamp, e.Replaces = s.newStamp(e.EntryKey(), s.now), s.entries[e.EntryKey()].Stamp
		e.Stamp.Wall = max(e.Stamp.Wall, earliest)
		if o.For > 0 {
			e.Expires = later(s.now, s.expiry.agreed).Add(o.For) // else the others would end it at once if this clock is behind
		}
		list = append(list, e)
	}
	return list, notes, nil
}

// checkOrder validates the fields that all kinds of orders have.
func (s *State) checkOrder(o policy.Order) error {
	if err := o.CheckText(); err != nil {
		return err
	}
	switch terms, err := o.Terms(); {
	case err != nil:
		return err
	case o.Author == "":
		return errors.New("the order has no author")
	case terms.NeedsReason && strings.TrimSpace(o.Reason) == "":
		return fmt.Errorf("%s needs a reason", o.Kind)
	case o.For != 0 && o.For < time.Second:
		return fmt.Errorf("found a duration of %v, expected at least 1s", o.For)
	case o.For != 0 && !terms.CanExpire:
		return fmt.Errorf("only a new %s can have a duration", words.Or(policy.Kinds(func(k policy.KindInfo) bool { return k.Expires })))
	}
	known := append(policy.BuiltinRules(), policy.RuleApprovals)
	for _, r := range s.ix.cfg.Rules {
		known = append(known, r.Name)
	}
	for _, rule := range o.BreakGlass {
		if !slices.Contains(known, rule) {
			return unknownNameError("rule", rule, known)
		}
	}
	return nil
}

// standing returns the order with a key. It reports false if there is none, or if it has ended.
func (s *State) standing(key policy.EntryKey) (policy.Entry, bool) {
	e, ok := s.entries[key]
	ended := s.expired(e, s.now)
	if key.Kind == policy.KindOverride { // it stays after its expiry, until an entry records its end
		ended = s.overrideEnded(e.Key, e.Stamp)
	}
	return e, ok && !e.Deleted && !ended
}

// ordersOfKind returns the orders of a kind that have not ended, by key.
func (s *State) ordersOfKind(kind policy.Kind) []policy.Entry {
	var list []policy.Entry
	for key := range s.entries {
		if key.Kind != kind {
			continue
		}
		if e, ok := s.standing(key); ok {
			list = append(list, e)
		}
	}
	slices.SortFunc(list, func(a, b policy.Entry) int { return cmp.Compare(a.Key, b.Key) })
	return list
}

// endOrder turns e into the tombstone of the order with the same key. If there is no such order, the
// error has the text missing, and then either the text none, or the heading others with their keys.
func (s *State) endOrder(e *policy.Entry, missing, none, others string) error {
	if old, ok := s.standing(e.EntryKey()); ok {
		e.Ends, e.Value, e.BreakGlass = old.Stamp, old.Value, slices.Clone(old.BreakGlass)
		return nil
	}
	keys := words.Each(s.ordersOfKind(e.Kind), func(e policy.Entry) string { return e.Key })
	if len(keys) == 0 {
		return fmt.Errorf("%s; %s", missing, none)
	}
	return fmt.Errorf("%s; %s: %s", missing, others, strings.Join(keys, ", "))
}

// nodeWarnings lists problems of this node that can affect the order.
func (s *State) nodeWarnings() []string {
	var list []string
	if s.peerWait != nil {
		list = append(list, fmt.Sprintf("node %s waits for peers (%s): the order is stored, but steered names get no answers until the wait ends", s.ix.cfg.Self, s.WaitingForPeers()))
	}
	if d := s.expiry.doubt; d == policy.ClockDiffers || d == policy.ClockJumped {
		list = append(list, fmt.Sprintf("the clock of node %s may be wrong: an order with an expiry may end at another time", s.ix.cfg.Self))
	}
	return list
}

// appendNew appends the values that list does not contain yet.
func appendNew[T comparable](list []T, values ...T) []T {
	for _, v := range values {
		if !slices.Contains(list, v) {
			list = append(list, v)
		}
	}
	return list
}
