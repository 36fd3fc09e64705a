package decide

import (
	"errors"
	"fmt"
	"maps"
	"net/netip"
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

func (s *State) overrideEntry(o policy.Order, e *policy.Entry) error {
	key, svc, err := s.overrideKey(o.Key)
	if o.Clear && err != nil { // allow overrides of objects that are no longer configured
		for _, v := range s.orders.overrides {
			if v.unmatched != "" && (v.Key == o.Key || v.Key == "name/"+canonical(strings.TrimPrefix(o.Key, "name/"))) {
				key, err = v.Key, nil
			}
		}
	}
	if err != nil {
		name := strings.TrimSuffix(strings.TrimPrefix(o.Key, "name/"), ".")
		if _, ok := s.ix.svcOf[policy.ServiceID(name)]; ok {
			o.Key = "service/" + name
			return &policy.InvalidOrder{Text: err.Error(), Meant: o}
		}
		return err
	}
	e.Key = key
	if o.Clear {
		return s.endOrder(e)
	}
	if o.Override == nil {
		return errors.New("an override needs addresses or a site")
	}
	v := *o.Override
	v.Addresses = slices.Clone(v.Addresses)
	switch {
	case v.Site != "" && len(v.Addresses) > 0:
		return errors.New("an override takes either addresses or a site, not both")
	case v.Site == "" && len(v.Addresses) == 0:
		return errors.New("an override needs addresses or a site")
	case v.TTL < 0 || v.TTL > 0 && v.TTL < time.Second || v.TTL > maxTTL:
		return fmt.Errorf("found a TTL of %v, expected 1s to %s", v.TTL, words.Exact(maxTTL))
	case v.TTL%time.Second != 0:
		return fmt.Errorf("found a TTL of %v, expected whole seconds", v.TTL)
	case v.Site != "" && (v.KeepOther || v.Unlisted):
		return errors.New("the options keep-other and unlisted apply only to addresses, not to a site")
	case v.Site != "":
		err = s.checkSite(v.Site, svc)
	default:
		err = s.checkAddresses(&v, svc)
	}
	e.Value = encodeValue(v)
	return err
}

const maxTTL = 24 * time.Hour

// overrideKey validates a key "name/NAME", "service/SERVICE" or "all". It returns the canonical key
// and the service, or -1 for all services.
func (s *State) overrideKey(key string) (string, int, error) {
	scope, rest, _ := strings.Cut(key, "/")
	switch scope {
	case "all":
		return "all", -1, nil
	case "name":
		name := canonical(rest)
		ref, ok := s.ix.nameOf[name]
		if !ok {
			return "", 0, s.unknownSteeredName(name)
		}
		return "name/" + name, ref.svc, nil
	case "service":
		i, err := s.service(policy.ServiceID(rest))
		return key, i, err
	}
	return "", 0, fmt.Errorf("override of %q: expected name/NAME, service/SERVICE or all", key)
}

// unknownSteeredName returns the error for a name that is not steered. It may be that of a service.
func (s *State) unknownSteeredName(name string) error {
	if svc, ok := s.ix.svcOf[policy.ServiceID(strings.TrimSuffix(name, "."))]; ok {
		in := &s.ix.services[svc]
		return fmt.Errorf("%s is a service, not a name: its name is %s", in.ID, in.Names[0])
	}
	return unknownNameError("steered name", name, s.names())
}

func canonical(name string) string {
	return strings.TrimSuffix(strings.ToLower(name), ".") + "."
}

// checkSite returns an error if the service has no endpoint at the site. With svc -1, one service
// with an endpoint there is enough.
func (s *State) checkSite(id policy.SiteID, svc int) error {
	site, err := s.site(id)
	if err != nil {
		return err
	}
	if s.ix.sites[site].Role == policy.Witness {
		return fmt.Errorf("site %s is a witness and has no endpoints", id)
	}
	for i := range s.ix.services {
		if svc < 0 || svc == i {
			if slices.ContainsFunc(s.ix.services[i].eps, func(ep endpointInfo) bool { return ep.inSite(site) }) {
				return nil
			}
		}
	}
	if svc < 0 {
		return fmt.Errorf("no service has an endpoint at site %s", id)
	}
	return fmt.Errorf("service %s has no endpoint at site %s, only at %s", s.ix.services[svc].ID, id, s.sitesOf(svc))
}

func (s *State) sitesOf(svc int) string {
	var list []string
	for _, ep := range s.ix.services[svc].eps {
		for _, at := range ep.At {
			if !slices.Contains(list, string(at.Site)) {
				list = append(list, string(at.Site))
			}
		}
	}
	return strings.Join(list, ", ")
}

// checkAddresses returns an error if there are too many addresses for an answer or, to detect
// typing errors, if one belongs to no endpoint.
func (s *State) checkAddresses(v *policy.Override, svc int) error {
	if v4, v6 := splitFamilies(v.Addresses); max(len(v4), len(v6)) > policy.MaxAddresses {
		return fmt.Errorf("found %d IPv4 and %d IPv6 addresses, expected at most %d per family, so that they fit into an answer",
			len(v4), len(v6), policy.MaxAddresses)
	}
	for i, a := range v.Addresses {
		if !a.IsValid() || a.Zone() != "" || a.IsUnspecified() || a.IsMulticast() {
			return fmt.Errorf("address %v can't be used in an answer", a)
		}
		a = a.Unmap()
		if slices.Contains(v.Addresses[:i], a) {
			return fmt.Errorf("address %v is given twice", a)
		}
		v.Addresses[i] = a
		if !v.Unlisted && !s.isEndpointAddress(a, svc) {
			return s.notEndpointError(a, svc)
		}
	}
	if v4, v6 := splitFamilies(v.Addresses); v.KeepOther && len(v4) > 0 && len(v6) > 0 {
		return errors.New("keep-other needs addresses of one family, found IPv4 and IPv6")
	}
	return nil
}

func (s *State) isEndpointAddress(a netip.Addr, svc int) bool {
	for i := range s.ix.services {
		if (svc < 0 || svc == i) && s.ix.services[i].endpointAt(a) >= 0 {
			return true
		}
	}
	return false
}

func (s *State) notEndpointError(a netip.Addr, svc int) error {
	if svc < 0 {
		return fmt.Errorf("address %v is not an endpoint of any service; use the option unlisted to answer with it anyway", a)
	}
	var have []string
	for _, ep := range s.ix.services[svc].eps {
		for _, addr := range ep.Addresses {
			have = append(have, addr.String())
		}
	}
	return fmt.Errorf("address %v is not an endpoint of service %s, which has %s; use the option unlisted to answer with it anyway",
		a, s.ix.services[svc].ID, strings.Join(have, ", "))
}

func (s *State) drainEntry(o policy.Order, e *policy.Entry) error {
	scope, rest, _ := strings.Cut(o.Key, "/")
	e.Key = o.Key
	switch scope {
	case "site":
		if o.Clear {
			break // also for sites that are no longer configured
		}
		site, err := s.site(policy.SiteID(rest))
		if err != nil {
			return err
		}
		if s.ix.sites[site].Role == policy.Witness {
			return fmt.Errorf("site %s is a witness and has no endpoints", rest)
		}
	case "endpoint":
		id, site, _ := strings.Cut(rest, "/")
		if o.Clear {
			break
		}
		svc, err := s.service(policy.ServiceID(id))
		if err != nil {
			return err
		}
		if err := s.checkSite(policy.SiteID(site), svc); err != nil {
			return err
		}
	case "vip":
		key, err := s.parseVIP(rest)
		if err != nil {
			return err
		}
		e.Key = "vip/" + key
	default:
		return fmt.Errorf("drain of %q: expected site/NAME, endpoint/SERVICE/SITE or vip/PREFIX", o.Key)
	}
	if o.Clear {
		return s.endOrder(e)
	}
	e.Value = encodeValue(policy.Drain{})
	return nil
}

// parseVIP returns the key of a VIP, given as an address or as a prefix with a single address.
func (s *State) parseVIP(text string) (string, error) {
	a, err := netip.ParseAddr(text)
	if err != nil {
		p, perr := netip.ParsePrefix(text)
		if perr != nil || !p.IsSingleIP() {
			return "", fmt.Errorf("vip %q: expected an address or a prefix with one address, such as 203.0.113.10/32", text)
		}
		a = p.Addr()
	}
	a = a.Unmap()
	if !s.isEndpointAddress(a, -1) {
		return "", fmt.Errorf("vip %v is not an endpoint of any service", a)
	}
	return vipKey(a), nil
}

func (s *State) returnEntry(o policy.Order, e *policy.Entry) error {
	if o.Clear {
		return errors.New("a return can't be cleared; drain the endpoint instead")
	}
	svc, err := s.service(policy.ServiceID(o.Key))
	if err != nil {
		return err
	}
	e.Key = o.Key
	in := &s.ix.services[svc]
	c := s.svcs[svc].main
	views := s.viewEndpoints(svc, s.mainBound(s.orders, svc), c)
	to := o.ReturnTo
	if to == "" {
		for _, n := range in.preference {
			if v := &views[n]; v.eligible && !v.inSet && v.health == policy.Up && v.preferred {
				to = in.eps[n].At[0].Site
				break
			}
		}
		if to == "" {
			return fmt.Errorf("service %s has no endpoint that waits for its return%s", in.ID, s.otherEndpoints(svc))
		}
	}
	if err := s.checkSite(to, svc); err != nil {
		return err
	}
	e.Value = encodeValue(policy.ReturnOrder{To: to})
	return s.checkReturn(in, s.ix.siteOf[to], views)
}

// lastExit returns when the endpoints of a return order last left the answer or their site was
// readmitted.
func (s *State) lastExit(e policy.Entry) time.Time {
	var last time.Time
	v, _ := decodeValue[policy.ReturnOrder](e)
	svc, site := s.ix.svcOf[policy.ServiceID(e.Key)], s.ix.siteOf[v.To]
	in := &s.ix.services[svc]
	for i := range in.eps {
		ep := &in.eps[i]
		if !ep.inSite(site) {
			continue
		}
		for _, at := range []time.Time{s.svcs[svc].main.history(ep.ID).Left, s.orders.readmittedAt(ep)} {
			if at.After(last) {
				last = at
			}
		}
	}
	return last
}

// checkReturn returns an error if no endpoint at the site can return to service.
func (s *State) checkReturn(in *serviceInfo, site int, views []endpointView) error {
	var why error
	for e := range in.eps {
		v := &views[e]
		if !in.eps[e].inSite(site) {
			continue
		}
		name := in.endpointName(e)
		switch {
		case v.inSet && v.eligible:
			why = fmt.Errorf("%s is already in service", name)
		case v.inactiveReason != "":
			why = fmt.Errorf("%s can't return: %s", name, v.inactiveReason)
		case !v.eligible:
			why = fmt.Errorf("%s can't return: it is outside the active metro", name)
		case v.health != policy.Up:
			why = fmt.Errorf("%s can't return: it is %s", name, v.health)
		case !v.preferred:
			why = fmt.Errorf("%s does not wait for its return: a preferred endpoint is in service", name)
		default:
			return nil
		}
	}
	return why
}

func (s *State) gateEntry(o policy.Order, e *policy.Entry) error {
	if _, ok := s.ix.gates[o.Key]; !ok {
		var names []string
		for _, r := range s.ix.cfg.Rules {
			if r.Service == "" {
				names = append(names, r.Name)
			}
		}
		return unknownNameError("gate", o.Key, names)
	}
	if o.Clear {
		return errors.New("a gate is opened or closed, not cleared")
	}
	e.Key, e.Value = o.Key, encodeValue(policy.Gate{Open: o.GateOpen})
	return nil
}

func (s *State) ackEntry(o policy.Order, e *policy.Entry) error {
	e.Key = o.Key
	if o.Clear {
		return s.endOrder(e)
	}
	return nil
}
