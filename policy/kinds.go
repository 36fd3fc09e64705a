package policy

import (
	"errors"
	"fmt"
	"strings"

	"github.com/scloudstack/pharos/policy/words"
)

// Kind is the type of an entry. It determines the format of Key and Value, and which of two entries
// with the same key is kept.
type Kind string

const (
	KindOverride    Kind = "override"     // key: name/NAME, service/SERVICE or all
	KindDrain       Kind = "drain"        // key: site/SITE, node/NODE, endpoint/SERVICE/SITE or vip/PREFIX
	KindActiveMetro Kind = "active-metro" // key: the service
	KindSiteLost    Kind = "site-lost"    // key: the site
	KindReturn      Kind = "return"       // key: the service
	KindGate        Kind = "gate"         // key: the gate
	KindAck         Kind = "ack"          // key: the alarm
	KindRejoin      Kind = "rejoin"       // a node stopped waiting for peers; key: the node
	KindBlock       Kind = "block"        // a simulated link failure between a node and a site; key: NODE/SITE
	KindMove        Kind = "move"         // key: service and epoch, or service and override; rank: number of the move
	KindOverrideEnd Kind = "fall"         // end of an expired override; key: the override's stamp
	KindRun         Kind = "run"          // a run of a disaster-recovery plan; key: the run; rank: the version of the record
	KindRunCommand  Kind = "run-command"  // an operator changed a run; key: the run
	KindApproval    Kind = "approval"     // an operator confirmed the question of a run that needs several; key: RUN/USER
	KindBypass      Kind = "bypass"       // an operator used --break-glass approvals; key: NODE/TIME
	KindDrill       Kind = "drill"        // a drill of a plan; key: the run; rank: the version of the record
	KindPrimary     Kind = "primary"      // a member of a database was promoted; key: the database; rank: the version of the record
	KindRoles       Kind = "roles"        // the roles of the members of a database; key: the database; rank: see failover.Publisher
	KindPromotion   Kind = "promotion"    // the report of an automatic promotion; key: DATABASE/ID
	KindDirection   Kind = "direction"    // the source of a dataset has changed; key: NODE/DATASET
	KindCopy        Kind = "copy"         // the last complete copy of a dataset to a site; key: DATASET/SITE
	KindCopyRequest Kind = "copy-request" // an order waits for a new copy; key: DATASET/SITE
	KindAddresses   Kind = "addresses"    // the addresses of an endpoint with a host; key: see HostKey
	KindSerial      Kind = "serial"       // the newest version of a zone with secondaries; key: the zone; rank: see serial.Version
	KindText        Kind = "text"         // a TXT value of an update, or nothing; key: KEY/NAME/NODE/SLOT
	KindSent        Kind = "sent"         // receivers were notified of an alarm; key: the alarm
	KindRevoke      Kind = "revoke"       // a stolen key of a node; key: see Revocation
	// KindAudit is a record of a node's audit chain; key: NODE/CHAIN/NUMBER. It does not affect
	// decisions.
	KindAudit Kind = "audit"
)

// Writers names the nodes that may write a kind of entry.
type Writers uint8

const (
	InternalNodes  Writers = iota // all nodes that are not exposed
	PlanNodes                     // nodes with the role plan
	ReplicateNodes                // nodes with the role replicate
	OwnNode                       // each node about itself: the key is its name, or names its audit chain
)

// NodeRoles has the settings of a node that determine the kinds of entries that it may write.
type NodeRoles struct {
	Exposed   bool
	Plan      bool
	Replicate bool
}

// MayWrite returns an error if a node with these roles may not be the author of an entry.
func (r NodeRoles) MayWrite(e Entry) error {
	switch writers := e.Kind.Info().Writers; {
	case writers == OwnNode:
		if node := string(e.Stamp.Node); e.Key != node && (e.Kind != KindAudit || !strings.HasPrefix(e.Key, node+"/")) {
			return errors.New("its key does not name its author")
		}
	case r.Exposed:
		return errors.New("its author is exposed")
	case writers == PlanNodes && !r.Plan:
		return errors.New("its author does not have the role plan")
	case writers == ReplicateNodes && !r.Replicate:
		return errors.New("its author does not have the role replicate")
	}
	return nil
}

// KindInfo has the properties of a kind of entry.
type KindInfo struct {
	Kind    Kind
	Merge   Merge
	Decides bool // the decision reads it; other entries are only stored and forwarded
	// AboutNodes is set if the entry concerns nodes, sites or other servers instead of answers. It then counts
	// even if it was written at a lost site.
	AboutNodes bool
	Writers    Writers // the nodes from which others accept it

	Order     bool // an operator gives it; the other fields apply only to orders
	Role      Role // lowest role that may give or end it
	Expires   bool // it can have a duration
	Reason    bool // it needs a reason
	EndReason bool // its end needs a reason too
	Guarded   bool // the gates and rules of the section safety apply to it
	Conflicts bool // an alarm reports different orders for the same key from two sides of a partition
}

// kinds is the only list of the kinds of entries.
var kinds = []KindInfo{
	{Kind: KindOverride, Decides: true, Order: true, Role: Operate, Expires: true, Reason: true, Guarded: true, Conflicts: true},
	{Kind: KindDrain, Decides: true, Order: true, Role: Operate, Expires: true, Reason: true, Guarded: true, Conflicts: true},
	{Kind: KindReturn, Decides: true, Order: true, Role: Operate, Reason: true, Guarded: true, Conflicts: true},
	{Kind: KindGate, Decides: true, Order: true, Role: Approve, Reason: true, Conflicts: true},
	{Kind: KindAck, Decides: true, Order: true, Role: Operate},
	{Kind: KindSiteLost, Decides: true, AboutNodes: true, Order: true, Role: Approve, Reason: true, EndReason: true, Guarded: true, Conflicts: true},
	{Kind: KindActiveMetro, Decides: true, Order: true, Role: Approve, Reason: true, Guarded: true, Conflicts: true},
	{Kind: KindRejoin, Decides: true, AboutNodes: true, Writers: OwnNode, Order: true, Role: Approve, Reason: true},
	{Kind: KindBlock, Decides: true, AboutNodes: true, Order: true, Role: Approve, Expires: true, Reason: true},
	{Kind: KindMove, Merge: MergeHighest, Decides: true},
	{Kind: KindOverrideEnd, Merge: MergeFirst, Decides: true},
	{Kind: KindRun, Merge: MergeHighest, Decides: true, Writers: PlanNodes},
	{Kind: KindRunCommand},
	{Kind: KindApproval, Writers: PlanNodes},
	{Kind: KindBypass, Merge: MergeFirst, AboutNodes: true}, // it counts even if it was written at a lost site
	{Kind: KindDrill, Merge: MergeHighest, Writers: ReplicateNodes},
	{Kind: KindPrimary, Merge: MergeHighest, Writers: PlanNodes},
	{Kind: KindRoles, Merge: MergeHighest, Decides: true, Writers: PlanNodes},
	{Kind: KindDirection, AboutNodes: true, Writers: ReplicateNodes}, // the stores have it, even if it was written at a lost site
	{Kind: KindCopy, Decides: true, Writers: ReplicateNodes},
	{Kind: KindCopyRequest},
	{Kind: KindAddresses, Decides: true},
	{Kind: KindSerial, Merge: MergeHighest, AboutNodes: true}, // secondaries have it, even if it was written at a lost site
	{Kind: KindText, Decides: true},
	{Kind: KindSent},
	{Kind: KindPromotion, Merge: MergeFirst, Writers: PlanNodes},
	{Kind: KindRevoke, Merge: MergeFirst, AboutNodes: true},
	{Kind: KindAudit, Merge: MergeFirst, AboutNodes: true, Writers: OwnNode},
}

// Info returns the properties of a kind. They are all zero for a kind of a later release, whose
// entries are stored and forwarded, but have no effect.
func (k Kind) Info() KindInfo {
	for _, info := range kinds {
		if info.Kind == k {
			return info
		}
	}
	return KindInfo{}
}

// Kinds returns the kinds whose properties match.
func Kinds(match func(KindInfo) bool) []Kind {
	var list []Kind
	for _, info := range kinds {
		if match(info) {
			list = append(list, info.Kind)
		}
	}
	return list
}

// Terms are the conditions for an order that do not depend on the state of the cluster.
type Terms struct {
	Role        Role // lowest role that may give it; its effect can need a higher role, see Preview
	NeedsReason bool
	CanExpire   bool
}

// Terms returns the conditions for the order, or an error if its kind is no kind of order.
func (o Order) Terms() (Terms, error) {
	info := o.Kind.Info()
	if !info.Order {
		return Terms{}, fmt.Errorf("unknown kind of order %q: expected %s", o.Kind, words.Or(Kinds(func(k KindInfo) bool { return k.Order })))
	}
	t := Terms{Role: info.Role, NeedsReason: info.Reason, CanExpire: info.Expires}
	if o.Clear {
		t.NeedsReason, t.CanExpire = info.EndReason, false
	}
	if len(o.BreakGlass) > 0 {
		t.Role = max(t.Role, Approve)
	}
	return t, nil
}
