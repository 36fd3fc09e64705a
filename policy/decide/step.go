package decide

import (
	"net/netip"
	"time"

	"github.com/scloudstack/pharos/policy"
)

// Event is an input of the state machine.
type Event interface{ event() }

type (
	// Observed has the results of this node's own checks.
	Observed []policy.Observation
	// Saving has orders that passed PreviewOrder and are being written to disk. Later stamps for the same
	// keys are higher, even if the author of the order stops waiting for the disk.
	Saving []policy.Entry
	// Ordered has orders that passed PreviewOrder and are on disk.
	Ordered []policy.Entry
	// Tick reports that Effects.Wake has been reached.
	Tick struct{}
	// ClockChecked has a new verdict on this node's clock. It must precede other events with its time.
	ClockChecked policy.ClockVerdict
	// Reconfigured has a new configuration.
	Reconfigured struct{ Config *policy.Config }
	// TombstonesRemoved has tombstones that all nodes have stored and that are now deleted, and expired entries.
	TombstonesRemoved []policy.EntryKey
	// Resynced has the complete set of entries after a node of a lost site was readmitted. It
	// replaces all previous entries.
	Resynced []policy.Entry
	// Discarded has void entries or those of a revoked key, which are now deleted.
	Discarded []policy.EntryKey
	// Countersigned has stored entries whose countersigner has changed.
	Countersigned []policy.Entry
	// Delivered has the notifications that a receiver has taken, by the key of the alarm.
	Delivered map[string]policy.Sent
	// NotifierStatus reports whether all alarm receivers of this node fail. Another node then sends
	// the notifications.
	NotifierStatus struct{ Failing bool }
	// Routed has all VIPs to which this node has a route, or would have one without an order.
	Routed []netip.Addr
	// FailingVIPs has all VIPs on which the check of a service fails on this node's host.
	FailingVIPs map[ServiceVIP]bool
	// Stopping reports that this node is about to withdraw its routes and to stop, see State.Handover.
	Stopping struct{}
	// ZonesLoaded describes the zones that this node now serves.
	ZonesLoaded struct {
		Digest [8]byte
		// Find looks up a canonical name in their files, which never change. It is nil without zones.
		Find func(name string) policy.PlainName
	}

	// Merged has entries of other nodes that are already stored.
	Merged []policy.Entry
	// VotesReceived has votes of reachable peers. The caller leaves out the votes of a peer until
	// both sides have exchanged all entries since the peer was last unreachable. An unchanged vote
	// is reported too, because it extends the validity.
	VotesReceived []Vote
	// Synced names peers with which this node has just exchanged all entries, in both directions.
	Synced []policy.NodeID
	// ReasonsReceived has all reasons for the current vote of a peer.
	ReasonsReceived struct {
		Node policy.NodeID
		List []Reason
	}
	// TargetListReceived has the response to a request in Effects.ListRequests.
	TargetListReceived []policy.TargetID
)

func (Observed) event()           {}
func (Saving) event()             {}
func (Ordered) event()            {}
func (ClockChecked) event()       {}
func (Tick) event()               {}
func (Reconfigured) event()       {}
func (TombstonesRemoved) event()  {}
func (Resynced) event()           {}
func (Discarded) event()          {}
func (Countersigned) event()      {}
func (Delivered) event()          {}
func (NotifierStatus) event()     {}
func (Routed) event()             {}
func (FailingVIPs) event()        {}
func (Stopping) event()           {}
func (ZonesLoaded) event()        {}
func (Merged) event()             {}
func (VotesReceived) event()      {}
func (Synced) event()             {}
func (ReasonsReceived) event()    {}
func (TargetListReceived) event() {}

// Effects are the duties of the caller after a step, in this order.
type Effects struct {
	// Store has entries to seal, store and send in one batch. The state already includes them.
	Store    []policy.Entry
	Drop     []policy.EntryKey    // delete these obsolete entries if they are stored
	Revision *policy.Revision     // serve this revision from now on; nil if it has not changed
	Changes  []Change             // log these changes
	Health   []policy.HealthEntry // write these health states to disk
	// Vote is to be sent at once. If it is nil, the last vote only needs its regular repetition.
	Vote         *Vote
	Reasons      []Reason          // send these reasons after the vote; nil if they have not changed
	ListRequests []ListRequest     // request these target lists from peers
	Probe        []policy.TargetID // check exactly these targets from now on, sorted by ID; nil if nothing changed
	Block        []policy.SiteID   // simulate a link failure to exactly these sites; nil if nothing changed
	Wake         time.Time         // send a Tick at this time or earlier; zero if none is needed
}

// ListRequest asks a node for the target list of its vote. The node responds with State.TargetList.
type ListRequest struct {
	Node   policy.NodeID
	Digest [32]byte
}

// Change is a log record about a change of the state.
type Change struct {
	Kind    string // drain, node, override, route, service, target or vote (that of this node)
	Subject string // for example "shop" or "http 10.1.8.10"
	Before  string
	After   string
	Why     string
}

// Stored is the data on disk when a node starts.
type Stored struct {
	Entries    []policy.Entry
	Health     []policy.HealthEntry
	LastServed time.Time           // last timestamp that the node wrote while it served; zero if the data directory is empty
	Clock      policy.ClockVerdict // at the start
}
