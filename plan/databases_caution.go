package plan

import (
	"context"
	"fmt"
	"slices"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/database/replicaset"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

// This file has the warnings about risks that only an operator can rule out. No step depends on them.

// failoverWarnings returns the risks of an unplanned run besides its stated loss, each with its remedy.
func (r *databases) failoverWarnings(ctx context.Context, status policy.Status, all records) []string {
	missing := r.unreachableNodes(status)
	list := slices.Concat(r.returnWarnings(), r.voterWarnings(missing, all), r.ownerWarnings(missing, all))
	for _, s := range r.sets {
		if s.restored || s.target.Err != nil {
			continue
		}
		list = slices.Concat(list, s.backlogWarnings(), s.errantWarnings(ctx))
	}
	return list
}

// unreachableNodes returns the nodes with the role plan that this node does not reach.
func (x *execution) unreachableNodes(status policy.Status) []Node {
	return slices.DeleteFunc(slices.Clone(x.nodes), func(n Node) bool {
		return slices.ContainsFunc(status.Members, func(m policy.MemberStatus) bool { return m.Node == n.Name && m.Reachable })
	})
}

func nodeNames(nodes []Node) []policy.NodeID {
	return words.Each(nodes, func(n Node) policy.NodeID { return n.Name })
}

// returnWarnings names the lost members that may start as primaries. No node can fence a server in the moment of its start.
func (r *databases) returnWarnings() []string {
	var names []string
	for _, m := range r.outside() {
		wasReplica := r.lastState(m).Role == database.Replica
		// After an ordinary claim, the other member of the pair waits for the target.
		waits := r.quiet.needless && m.Database.Paired(m.Site)
		if m.Down() && !wasReplica && !waits {
			names = append(names, m.String())
		}
	}
	if len(names) == 0 {
		return nil
	}
	return []string{fmt.Sprintf("%s can accept writes after a start, until a node fences %s. Keep %[2]s stopped until the run has ended, and the DNS TTL and the connection timeout of %s clients have passed",
		firstNames(names), words.Plural(len(names), "it", "them"), words.Plural(len(names), "its", "their"))}
}

// voterWarnings names the members of pairs that voters without the record of the run can open (ADR 69).
func (r *databases) voterWarnings(missing []Node, all records) []string {
	// Without a majority, the run has no hold.
	noMajority := len(missing) > 0 && 2*len(missing) >= len(r.nodes)
	var names []string
	for _, m := range r.outside() {
		recorded := all.primaries[m.Database.Name].Site
		runsInPair := recorded == "" || m.Database.Paired(recorded)
		// A voter that can't read the hold lifts its own fence.
		besideVoter := slices.ContainsFunc(missing, func(n Node) bool { return n.Site == m.Site })
		exposed := runsInPair && m.Database.Paired(m.Site) && m.Site != r.run.To
		if exposed && (noMajority || besideVoter) {
			names = append(names, m.String())
		}
	}
	if len(names) == 0 {
		return nil
	}
	return []string{fmt.Sprintf("the unreachable %s %s can open %s beside the new primary. Keep %s stopped until all nodes are connected again",
		words.Plural(len(missing), "node", "nodes"), words.And(nodeNames(missing)), firstNames(names), words.Plural(len(names), "that server", "these servers"))}
}

// ownerWarnings names the unreachable nodes that may continue an earlier failover to another site. It needs no quorum.
func (r *databases) ownerWarnings(missing []Node, all records) (list []string) {
	for _, other := range all.runs {
		open := !other.State.Final() || slices.Contains(r.run.Replaces, other.ID)
		opposes := !other.Planned() && other.To != r.run.To && overlap(other.Databases, r.run.Databases)
		// After a takeover, the record no longer names the first owner, which was at the target.
		owners := slices.DeleteFunc(slices.Clone(missing), func(n Node) bool { return n.Name != other.Owner && n.Site != other.To })
		if open && opposes && len(owners) > 0 {
			list = append(list, fmt.Sprintf("%s may still execute %s, and then replace the data at %s. Make sure that Pharos is stopped there before you confirm",
				words.Or(nodeNames(owners)), other.ID, r.run.To))
		}
	}
	return list
}

// backlogWarnings names a target whose restart would lose more than the operator confirms.
func (s replicaSet) backlogWarnings() []string {
	m := s.target
	if s.Engine.AppliesOnPromotion || !m.Is(database.Replica) || m.State.Applied.Covers(m.State.Received) {
		return nil
	}
	return []string{fmt.Sprintf("do not restart %s before its promotion: that deletes the transactions which it has received, and not applied yet", m)}
}

// errantWarnings names the replicas with transactions of their own, which an unplanned run gives up.
func (s replicaSet) errantWarnings(ctx context.Context) (list []string) {
	ctx, cancel := context.WithTimeout(ctx, 2*replicaset.RequestTimeout)
	defer cancel()
	for _, m := range s.others {
		if !s.Engine.WritableReplicas || !m.Is(database.Replica) {
			continue
		}
		found, err := m.errant(ctx, s.target)
		if err != nil { // a search that fails must not stop a rescue
			return list
		}
		if found != nil {
			list = append(list, found.String()+". A rebuild leaves them only in its kept copy")
		}
	}
	return list
}

// roleWarnings names the members without which a planned run would continue, although no node has seen their role.
func (r *databases) roleWarnings(all records) (list []string) {
	for _, m := range r.outside() {
		recorded := all.primaries[m.Database.Name].Site != ""
		mayBePrimary := !recorded && !m.RestoreOnly && r.lastState(m).Role == database.Unknown
		if m.Down() && mayBePrimary {
			list = append(list, fmt.Sprintf("the last role of %s is unknown. Confirm only if it was a replica: otherwise, the run loses its last writes", m))
		}
	}
	return list
}

// withPromotionWarnings adds to a rollback the targets that an earlier owner may have promoted without a record.
func (r *databases) withPromotionWarnings(c Condition) Condition {
	if !c.Met || !r.run.targetMayBeOpen() {
		return c
	}
	for _, s := range r.sets {
		// In a pair, the register decides.
		if s.restored || s.paired() || s.target.Is(database.Replica) {
			continue
		}
		const advice = "If so, repeat the failover. Check that before clients use the source: see pharos databases"
		c.remarks = append(c.remarks, fmt.Sprintf("Warning: an earlier owner may have promoted %s. %s", s.target, advice))
	}
	return c
}
