package engine

import (
	"slices"
	"time"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/zones/serial"
)

// steering has the kinds of entries with which operators change answers without quorum. A run that has
// promoted a database writes its roles.
var steering = []policy.Kind{policy.KindOverride, policy.KindDrain, policy.KindActiveMetro, policy.KindSiteLost, policy.KindRoles}

// SerialCluster returns the state of the cluster for the versions of zones, without reports. nodes has all
// configured nodes.
func (e *Engine) SerialCluster(nodes []policy.NodeID) serial.Cluster {
	reachable := e.State.ReachableNodes()
	c := serial.Cluster{
		Self: e.self, Nodes: slices.Sorted(slices.Values(nodes)), Ready: e.State.ReadyNodes(),
		Split: len(reachable) < len(nodes), Rejoined: e.Rejoined(),
	}
	c.Quorum, c.Unreachable = e.State.Reach()
	c.Shared, c.VoteTTL = e.State.SharesAnswers(), e.State.VoteTTL()
	checksum, newest := e.steeringOrders()
	c.Orders, c.NewestOrder = checksum-e.ordersAtStart, newest
	c.OwnOrder = slices.Contains(reachable, newest.Node)
	return c
}

// steeringOrders returns a checksum of the entries of the kinds in steering, and the stamp of the newest.
func (e *Engine) steeringOrders() (checksum uint64, newest policy.Stamp) {
	for s := range e.Replica.Entries(steering...) {
		checksum += uint64(s.Entry.Stamp.Wall) + uint64(s.Entry.Stamp.Logical)
		if s.Entry.Stamp.Compare(newest) > 0 {
			newest = s.Entry.Stamp
		}
	}
	return checksum, newest
}

// settledOrders returns the checksum of steeringOrders for a node that starts. It is one less if the
// newest order was given just before the node stopped, so that this order counts as new: it may be in
// no version yet.
func (e *Engine) settledOrders(lastServed time.Time) uint64 {
	checksum, newest := e.steeringOrders()
	recent := lastServed.Sub(newest.Time()) <= 2*e.State.VoteTTL()
	if recent && !lastServed.IsZero() {
		return checksum - 1
	}
	return checksum
}
