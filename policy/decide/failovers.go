package decide

import (
	"slices"

	"github.com/scloudstack/pharos/policy"
)

// Failovers returns for each service how often an automatic failover or an order has changed the
// addresses of its answers since the start.
func (s *State) Failovers() map[policy.ServiceID]uint64 {
	counts := make(map[policy.ServiceID]uint64, len(s.svcs))
	for i := range s.svcs {
		counts[s.ix.services[i].ID] = s.svcs[i].failovers
	}
	return counts
}

// trackFailover records the new answer of name n, and reports whether it is due to a failover or an
// order. It skips the answers during an outage, so that a failover through SERVFAIL counts once.
func (st *step) trackFailover(sv *service, n int, d decision) bool {
	before, after := sv.working[n], sv.answers[n]
	if before == after || after.Fail || d.allDown || d.chain.move == nil {
		return false
	}
	sv.working[n] = after
	if before == nil || slices.EqualFunc(before.Choices, after.Choices, sameAddresses) {
		return false
	}
	reason := d.chain.move.Reason
	followsDatabase := d.bound.role != nil // a member that loses its role causes a move without a reason
	return st.ordersChanged || reason == policy.MoveFailover || followsDatabase && reason != policy.MoveReturn
}

func sameAddresses(a, b policy.Choice) bool {
	same := func(x, y policy.Member) bool { return slices.Equal(x.Addrs, y.Addrs) }
	return slices.EqualFunc(a.A, b.A, same) && slices.EqualFunc(a.AAAA, b.AAAA, same)
}
