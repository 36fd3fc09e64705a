package decide

import (
	"encoding/hex"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

// Explain returns the reasons for the answer of a name. For an unknown name, the error suggests the
// most similar known name.
func (s *State) Explain(q policy.Query, now time.Time) (policy.Explanation, error) {
	name := canonical(q.Name)
	ref, ok := s.ix.nameOf[name]
	if s.isPlain(policy.NameScope(name)) {
		return s.explainPlain(name, now), nil
	}
	if !ok {
		return policy.Explanation{}, s.withoutAddresses(name)
	}
	in := &s.ix.services[ref.svc]
	a := s.svcs[ref.svc].answers[ref.name]
	d := s.decisionFor(ref.svc, ref.name)
	b, c := s.mainBound(s.orders, ref.svc), s.svcs[ref.svc].main
	ex := policy.Explanation{
		Name: name, Service: in.ID, Now: now, Revision: s.rev.Number, Digest: hex.EncodeToString(s.rev.Digest[:]),
		Fail: a.Fail, A: []string{}, AAAA: []string{}, TTL: a.TTL, Rule: d.rule, Steer: in.Steer,
		Metro: b.metro, Follows: b.role.status(), Epoch: b.stamp, Waiting: s.waitingEndpoints(ref.svc), Isolated: s.isolationText(),
		Move: d.chain.move, WaitingForPeers: s.WaitingForPeers(), Quorum: s.quorumText(now), Entry: s.decidingEntry(d),
	}
	group := s.groupOf(q.Client)
	if q.Client.IsValid() {
		ex.Client = q.Client.String()
	}
	if group > 0 {
		ex.Group = s.ix.groups[group-1].Site
	}
	ex.Answer = "SERVFAIL"
	if !a.Fail {
		choice := a.Choices[0]
		if group < len(a.Choices) {
			choice = a.Choices[group]
		}
		ex.Answer = s.choiceText(a, choice, false)
		ex.A, ex.AAAA = addresses(choice)
		ex.Weights = weights(choice)
	}
	ex.TTLWhy = s.ttlWhy(in, a, d)
	if d.override != nil {
		st := s.overrideStatus(d.override, now)
		ex.Override = &st
	}
	if d.bound.override != nil {
		b, c = d.bound, d.chain
	}
	ex.Endpoints = s.endpointStatus(in, b, c, s.viewEndpoints(ref.svc, b, c))
	for i := range ex.Endpoints {
		ex.Endpoints[i].InSet = s.isAnswered(in, a, d, in.epOf[ex.Endpoints[i].Endpoint])
		results := s.resultsAt(s.ix.checkSets[in.checkSets[i]], s.targetWithVotes)
		results.copyTo(&ex.Endpoints[i])
	}
	ex.Steps = s.explainSteps(ref, a, d, group)
	return ex, nil
}

func (s *State) targetWithVotes(i int) policy.TargetStatus {
	st := s.targetStatus(i)
	st.Votes = s.voteStatus(i, -1)
	return st
}

// isAnswered reports whether an endpoint is in the answer of a name. A single client may get only a
// part of that answer.
func (s *State) isAnswered(in *serviceInfo, a *policy.Answer, d decision, e int) bool {
	if d.override == nil || d.override.site >= 0 {
		return !a.Fail && d.set != nil && d.set[e]
	}
	return slices.ContainsFunc(a.Choices, func(c policy.Choice) bool {
		return slices.ContainsFunc(slices.Concat(c.A, c.AAAA), func(m policy.Member) bool {
			return slices.ContainsFunc(m.Addrs, func(addr netip.Addr) bool { return in.endpointAt(addr) == e })
		})
	})
}

// groupOf returns the number of the client group with the longest matching prefix, or 0 if there is
// none.
func (s *State) groupOf(client netip.Addr) int {
	best, bits := 0, -1
	client = client.Unmap()
	for i, g := range s.ix.groups {
		for _, p := range g.Prefixes {
			if client.IsValid() && p.Contains(client) && p.Bits() > bits {
				best, bits = i+1, p.Bits()
			}
		}
	}
	return best
}

func weights(c policy.Choice) []policy.WeightStatus {
	list := c.A
	if len(list) == 0 {
		list = c.AAAA
	}
	var of uint32
	for _, m := range list {
		of += m.Weight
	}
	if of == 0 {
		return nil
	}
	var out []policy.WeightStatus
	for _, m := range list {
		out = append(out, policy.WeightStatus{Site: m.Site, Weight: m.Weight, Of: of})
	}
	return out
}

func (s *State) ttlWhy(in *serviceInfo, a *policy.Answer, d decision) string {
	if c := s.pendingChange(d); c.why != "" && a.TTL < seconds(in.TTL) {
		return "lowered: " + c.why
	}
	if d.override != nil && d.override.TTL > 0 {
		return "set by override " + d.override.Key
	}
	return "as configured"
}

// explainSteps returns the reasons as sentences, in order of precedence.
func (s *State) explainSteps(ref nameRef, a *policy.Answer, d decision, group int) []string {
	in := &s.ix.services[ref.svc]
	var list []string
	say := func(format string, args ...any) { list = append(list, fmt.Sprintf(format, args...)) }
	if why := s.WaitingForPeers(); why != "" {
		say("This node waits for peers: %s. It does not answer steered names until it has exchanged entries with the others.", why)
	}
	if why := s.quorumText(s.now); why != "" {
		say("%s.", words.Capital(why))
	}
	if why := s.isolationText(); why != "" {
		say("This node is isolated: %s. It makes no moves.", why)
	}
	for _, o := range s.orders.suspended {
		say("%s by %s is suspended: %s.", words.Capital(OrderText([]policy.Entry{o.Entry})), o.Author, o.suspended)
	}
	other := ""
	for ; d.override != nil && d.override.site < 0; d = *d.otherFamily {
		v := d.override
		say("Override %s by %s (%s) sets the addresses.", v.Key, v.Author, v.Reason)
		if d.otherFamily == nil {
			return list
		}
		family := "A"
		if v.Addresses[0].Unmap().Is4() {
			family = "AAAA"
		}
		say("It keeps the other family (keep-other): %s is answered as if there were no override.", family)
		other = "other "
	}
	if v := d.override; v == nil {
		say("No %soverride applies to the name.", other)
	} else {
		say("Override %s by %s (%s) limits the answer to site %s.", v.Key, v.Author, v.Reason, v.Override.Site)
	}
	if r := d.bound.role; r != nil {
		say("Service %s %s: %s. Health checks never move it to another site.", in.ID, in.Follows, r.why)
	} else if d.override == nil {
		say("The active metro of service %s is %s, %s.", in.ID, d.bound.metro, s.epochText(in.ID, d.bound))
	}
	if d.chain.move == nil {
		if d.fallback == "" {
			say("There is no endpoint to answer with.")
		} else {
			say("%s.", words.Capital(d.fallback))
		}
		return list
	}
	m := d.chain.move
	say("The newest move, number %d at %s, selected %s: %s.", m.Number, m.Start.UTC().Format(time.DateTime), in.setText(d.chain), m.Cause)
	if !d.chain.madeAt.IsZero() {
		say("The move is in effect but not stored yet: another node should store it; otherwise, this one does at %s.", d.chain.writeAt.UTC().Format(time.TimeOnly))
	}
	if d.allDown {
		say("No endpoint was up then, so %s applies.", d.rule)
	}
	if d.fallback != "" {
		say("%s.", words.Capital(d.fallback))
	}
	fallsToPrimary := d.allDown && in.AllDown == policy.AllDownPrimary
	if !a.Fail && d.steer == in.Steer && !fallsToPrimary && d.fallback == "" {
		say("%s", s.steerText(in, a, group))
	}
	for _, w := range s.waitingEndpoints(ref.svc) {
		until := ""
		if !w.Until.IsZero() {
			until = " until " + w.Until.UTC().Format(time.DateTime)
		}
		say("%s (%s) is up and waits%s: %s.", w.Endpoint, w.Site, until, w.Why)
	}
	return list
}

// decidingEntry returns the stored entry that determines a decision: an override with addresses, the
// roles of a database, or the newest move. It returns nil if there is none.
func (s *State) decidingEntry(d decision) *policy.Entry {
	switch {
	case d.override != nil && d.override.site < 0:
		return new(d.override.Entry)
	case d.bound.role != nil && d.bound.role.Primary != "":
		return new(s.entries[policy.EntryKey{Kind: policy.KindRoles, Key: d.bound.role.Database}])
	case d.chain.move == nil || !d.chain.madeAt.IsZero():
		return nil
	}
	e, ok := s.entries[policy.EntryKey{Kind: policy.KindMove, Key: moveKey(d.chain.move)}]
	if !ok {
		return nil
	}
	return &e
}

func (s *State) epochText(id policy.ServiceID, b bound) string {
	if b.stamp == (policy.Stamp{}) {
		return "as configured"
	}
	text := "by the order of " + b.stamp.Time().Format(time.DateTime)
	if e := s.entries[policy.EntryKey{Kind: policy.KindActiveMetro, Key: string(id)}]; e.Stamp == b.stamp {
		text += fmt.Sprintf(" (%s: %s)", e.Author, e.Reason)
	}
	return text
}

func (s *State) steerText(in *serviceInfo, a *policy.Answer, group int) string {
	switch in.Steer {
	case policy.ActiveActive:
		return "Active-active: all endpoints of the set, in rotating order."
	case policy.Weighted:
		return "Weighted: each answer has one endpoint of the set, selected by weight."
	case policy.Nearest:
		if group == 0 {
			return "Nearest: the client is in no site's networks, so the most preferred site of the set is answered."
		}
		site := s.ix.groups[group-1].Site
		choice := a.Choices[min(group, len(a.Choices)-1)]
		if slices.ContainsFunc(slices.Concat(choice.A, choice.AAAA), func(m policy.Member) bool { return m.Site == site }) {
			return fmt.Sprintf("Nearest: the client is in the networks of site %s, which is in the set.", site)
		}
		return fmt.Sprintf("Nearest: the client is in the networks of site %s, which is not in the set, so the most preferred site is answered.", site)
	}
	return "Failover: the most preferred site of the set."
}
