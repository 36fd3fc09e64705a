package decide

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/scloudstack/pharos/policy"
)

// PreviewOrder is the dry run of an order. It returns the effect, a *policy.Refusal if a safety rule
// rejects the order, or another error if the order is invalid. It does not change the state: the
// caller stores Preview.Entries and then calls Step with an Ordered event.
func (s *State) PreviewOrder(o policy.Order, now time.Time) (policy.Preview, error) {
	if err := o.CheckText(); err != nil {
		return policy.Preview{}, err
	}
	base := s.fork()
	Step(base, Tick{}, now) // changes that are due anyway are no effect of the order
	list, notes, err := base.entriesOf(o)
	if err != nil {
		return policy.Preview{}, err
	}
	for _, rule := range o.BreakGlass {
		if err := base.checkRuleName(rule); err != nil {
			return policy.Preview{}, err
		}
	}
	dry := slices.Clone(list)
	for i := range dry {
		dry[i].BreakGlass = policy.BuiltinRules() // show the effect of the order even if it would be suspended
	}
	after := base.fork()
	Step(after, Ordered(dry), now)
	var scope []nameRef
	for _, e := range list {
		scope = append(scope, base.scopeOf(e)...)
	}
	p := policy.Preview{Names: base.compareAnswers(after, scope), Replaced: base.replacedBy(list), Warnings: notes, Waiting: after.endpointsWaitingAfter(list)}
	var passed []string
	for _, e := range list {
		if e.Kind == policy.KindBlock && !e.Deleted { // a block has a single entry
			p.Cuts = base.blockEffect(e)
		}
		p.Warnings = appendNew(p.Warnings, base.warnings(e, after)...)
		for _, broken := range base.violations(e, after) {
			if !broken.Bypassable || !slices.Contains(o.BreakGlass, broken.Rule) {
				return p, broken
			}
			passed = appendNew(passed, broken.Rule)
		}
	}
	p.Warnings = append(p.Warnings, base.suspendWarnings(after, list)...)
	p.Warnings = append(p.Warnings, after.nodeWarnings()...)
	p.Warnings = append(p.Warnings, base.routeWarnings(after)...)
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

// orderEntry validates an order and returns its entry.
func (s *State) orderEntry(o policy.Order) (policy.Entry, error) {
	e := policy.Entry{Kind: o.Kind, Author: o.Author, Reason: strings.TrimSpace(o.Reason), Deleted: o.Clear}
	if o.Author == "" {
		return e, errors.New("the order has no author")
	}
	if e.Reason == "" && !o.Clear && o.Kind != policy.KindAck {
		return e, fmt.Errorf("%s needs a reason", o.Kind)
	}
	if o.For < 0 || o.For > 0 && o.For < time.Second {
		return e, fmt.Errorf("found a duration of %v, expected at least 1s", o.For)
	}
	if o.For > 0 && (o.Clear || o.Kind != policy.KindOverride && o.Kind != policy.KindDrain && o.Kind != policy.KindBlock) {
		return e, errors.New("only a new override, drain or block can have a duration")
	}
	var err error
	switch o.Kind {
	case policy.KindOverride:
		err = s.overrideEntry(o, &e)
	case policy.KindDrain:
		err = s.drainEntry(o, &e)
	case policy.KindReturn:
		if err = s.returnEntry(o, &e); err != nil {
			err = s.suggestFailback(o, err)
		}
	case policy.KindGate:
		err = s.gateEntry(o, &e)
	case policy.KindAck:
		err = s.ackEntry(o, &e)
	case policy.KindSiteLost:
		err = s.siteLostEntry(o, &e)
	case policy.KindActiveMetro:
		err = s.activeMetroEntry(o, &e)
	case policy.KindRejoin:
		err = s.rejoinEntry(o, &e)
	case policy.KindBlock:
		err = s.blockEntry(o, &e)
	default:
		err = fmt.Errorf("unknown kind of order %q: expected override, drain, return, gate, ack, site-lost, active-metro, rejoin or block", o.Kind)
	}
	if err != nil {
		return e, err
	}
	e.Stamp = s.newStamp(e.EntryKey(), s.now)
	e.Replaces = s.entries[e.EntryKey()].Stamp
	if e.Kind == policy.KindReturn { // a return must be later than the endpoint's exit, even if the clock was ahead then
		if after := s.lastExit(e); e.Stamp.Wall <= after.UnixMilli() {
			e.Stamp.Wall = after.UnixMilli() + 1
		}
	}
	if o.For > 0 {
		e.Expires = s.now.Add(o.For)
	}
	return e, nil
}

// endOrder turns e into the tombstone of the order with the same key. It returns an error if there
// is none in force.
func (s *State) endOrder(e *policy.Entry) error {
	old, ok := s.entries[e.EntryKey()]
	if ok && !old.Deleted {
		_, fallen := s.entries[policy.EntryKey{Kind: policy.KindOverrideEnd, Key: old.Stamp.String()}]
		ok = !fallen && (e.Kind == policy.KindOverride || !old.Expired(s.now))
	}
	if !ok || old.Deleted {
		return s.notInForce(e)
	}
	e.Ends, e.Value, e.BreakGlass = old.Stamp, old.Value, slices.Clone(old.BreakGlass)
	return nil
}

// notInForce returns the error for the end of an order that is not in force. It lists those that
// are.
func (s *State) notInForce(e *policy.Entry) error {
	text := map[policy.Kind][3]string{
		policy.KindOverride: {"no override is set for %s", "no overrides are active", "active overrides"},
		policy.KindDrain:    {"%s is not drained", "no drains are active", "active drains"},
		policy.KindSiteLost: {"site %s is not declared lost", "no sites are declared lost", "lost sites"},
		policy.KindBlock:    {"%s is not blocked", "no blocks are active", "active blocks"},
		policy.KindAck:      {"alarm %s is not acknowledged", "no alarms are acknowledged", "acknowledged alarms"},
	}[e.Kind]
	var keys []string
	for _, have := range s.ordersOfKind(e.Kind) {
		keys = append(keys, have.Key)
	}
	if len(keys) == 0 {
		return fmt.Errorf(text[0]+"; %s", e.Key, text[1])
	}
	return fmt.Errorf(text[0]+"; %s: %s", e.Key, text[2], strings.Join(keys, ", "))
}

// ordersOfKind returns the orders of a kind that are in force or suspended.
func (s *State) ordersOfKind(kind policy.Kind) []policy.Entry {
	var list []policy.Entry
	switch kind {
	case policy.KindOverride:
		for _, v := range s.orders.overrides {
			list = append(list, v.Entry)
		}
	case policy.KindSiteLost:
		for _, id := range slices.Sorted(maps.Keys(s.orders.lost)) {
			list = append(list, s.orders.lost[id].Entry)
		}
	case policy.KindBlock:
		list = s.orders.blocks
	case policy.KindAck:
		list = s.acknowledgments()
	default:
		for _, d := range s.orders.drains {
			list = append(list, d.Entry)
		}
	}
	return list
}

// entriesOf returns the entries of an order, and notes about services that it does not affect. An
// order has one entry for each site or service that it names.
func (s *State) entriesOf(o policy.Order) ([]policy.Entry, []string, error) {
	orders, notes, err := s.splitOrder(o)
	if err != nil {
		return nil, nil, err
	}
	var list []policy.Entry
	for _, one := range orders {
		e, err := s.orderEntry(one)
		if err != nil {
			return nil, nil, err
		}
		list = append(list, e)
	}
	return list, notes, nil
}

func (s *State) splitOrder(o policy.Order) (list []policy.Order, notes []string, err error) {
	one := func(key string) {
		c := o
		c.Key, c.Sites = key, nil
		list = append(list, c)
	}
	switch {
	case o.Kind == policy.KindSiteLost && len(o.Sites) > 0:
		if o.Key != "" {
			return nil, nil, errors.New("site lost: name the sites either in key or in sites, not in both")
		}
		for i, id := range o.Sites {
			if slices.Contains(o.Sites[:i], id) {
				return nil, nil, fmt.Errorf("site %s is given twice", id)
			}
			one(string(id))
		}
	case o.Kind == policy.KindActiveMetro && o.Key == "all":
		for svc := range s.ix.services {
			id := s.ix.services[svc].ID
			if why := s.failoverObstacle(svc, o.Metro); why != "" {
				notes = append(notes, fmt.Sprintf("does not apply to service %s: %s", id, why))
				continue
			}
			one("service/" + string(id))
		}
		if len(list) == 0 {
			if err := s.checkMetro(o.Metro); err != nil {
				return nil, nil, err
			}
			return nil, nil, fmt.Errorf("no service can fail over to metro %s: %s", o.Metro, strings.Join(notes, "; "))
		}
	case o.Kind == policy.KindReturn && o.Key == "all" && !o.Clear:
		if o.ReturnTo != "" {
			if _, err := s.site(o.ReturnTo); err != nil {
				return nil, nil, err
			}
		}
		for svc := range s.ix.services {
			id := string(s.ix.services[svc].ID)
			if s.returnEntry(policy.Order{Key: id, ReturnTo: o.ReturnTo}, &policy.Entry{}) == nil {
				one(id)
			}
		}
		if len(list) == 0 {
			return nil, nil, s.suggestFailback(o, errors.New("no service has an endpoint that waits for its return"))
		}
	default:
		list = []policy.Order{o}
	}
	return list, notes, nil
}

// nodeWarnings lists problems of this node that can affect the order.
func (s *State) nodeWarnings() []string {
	var list []string
	if s.peerWait != nil {
		list = append(list, fmt.Sprintf("node %s waits for peers (%s): the order is stored, but not applied until the wait ends", s.ix.cfg.Self, s.WaitingForPeers()))
	}
	if e := s.orders.stampedAhead; e != nil && e.Stamp.Node != s.ix.cfg.Self {
		list = append(list, fmt.Sprintf("an order of node %s is dated %s ahead of this node's clock: is this clock right?",
			e.Stamp.Node, e.Stamp.Time().Sub(s.now).Round(time.Second)))
	}
	return list
}
