package decide

import (
	"crypto/sha256"
	"maps"
	"slices"
	"time"

	"github.com/scloudstack/pharos/policy"
)

// publish creates a revision if an answer, a record or a VIP changed, or if force is set and the
// client groups changed.
func (st *step) publish(force bool) {
	vips, otherVIPs := st.nextVIPs(force)
	groups := st.ix.groups
	if force && st.rev != nil && equalGroups(groups, st.rev.Groups) {
		force = false
		groups = st.rev.Groups
	}
	records := st.orders.records
	otherRecords := st.ordersChanged && st.rev != nil && !maps.EqualFunc(records, st.rev.Records, policy.Records.Equal)
	needed := force || otherVIPs || otherRecords || st.rev == nil
	if len(st.changedNames)+len(st.removedNames) == 0 && !needed {
		return
	}
	slices.Sort(st.changedNames)
	st.changedNames = slices.Compact(st.changedNames) // a service can be evaluated twice
	digest := sha256.Sum256(slices.Concat(st.answersDigest[:], digestGroups(groups), st.orders.recordsDigest))
	if st.rev != nil {
		st.changedNames = slices.DeleteFunc(st.changedNames, func(name string) bool {
			ref := st.ix.nameOf[name]
			return st.svcs[ref.svc].answers[ref.name] == st.rev.Answers[name]
		})
		if len(st.changedNames)+len(st.removedNames) == 0 && !needed && digest == st.rev.Digest {
			return
		}
	}
	changed := make(map[string]*policy.Answer, len(st.changedNames)+len(st.removedNames))
	for _, name := range st.removedNames {
		changed[name] = nil
	}
	for _, name := range st.changedNames {
		ref := st.ix.nameOf[name]
		changed[name] = st.svcs[ref.svc].answers[ref.name]
	}
	rev := st.rev.Next(changed)
	rev.Made, rev.Groups, rev.Digest, rev.VIPs = st.now, groups, digest, vips
	rev.Records = records
	st.rev, st.fx.Revision = rev, rev
}

func equalGroups(a, b []policy.Group) bool {
	return slices.EqualFunc(a, b, func(x, y policy.Group) bool { return x.Site == y.Site && slices.Equal(x.Prefixes, y.Prefixes) })
}

func equalAnswers(a, b *policy.Answer) bool {
	return a.Name == b.Name && a.Service == b.Service && a.Fail == b.Fail && a.TTL == b.TTL && a.NegTTL == b.NegTTL &&
		a.FullTTL == b.FullTTL && a.FullNegTTL == b.FullNegTTL &&
		a.PickBy == b.PickBy && slices.EqualFunc(a.Choices, b.Choices, equalChoices) &&
		(a.Last == nil) == (b.Last == nil) && (a.Last == nil || equalChoices(*a.Last, *b.Last))
}

func equalChoices(a, b policy.Choice) bool {
	return slices.EqualFunc(a.A, b.A, equalMembers) && slices.EqualFunc(a.AAAA, b.AAAA, equalMembers)
}

func equalMembers(a, b policy.Member) bool {
	return a.Site == b.Site && a.Weight == b.Weight && slices.Equal(a.Addrs, b.Addrs)
}

// IfAllUp returns the answers for a configuration if all targets were up and there were no orders.
func IfAllUp(cfg *policy.Config) *policy.Revision {
	alone := *cfg // a single node that sees everything
	alone.Nodes = nil
	if len(cfg.Sites) > 0 {
		alone.Nodes = []policy.Node{{ID: cfg.Self, Site: cfg.Sites[0].ID, Probes: true}}
	}
	s := newState(&alone, time.Time{})
	for i := range s.targets {
		s.targets[i].state = policy.Up
	}
	s.resetOwnVote()
	st := s.begin(s.now)
	st.ordersChanged = true
	st.touchAll()
	st.finish(true)
	return s.rev
}
