package policy

import (
	"errors"
	"time"

	"github.com/scloudstack/pharos/policy/words"
)

// Severity is the urgency of an alarm, or of the state of a service.
type Severity string

// The severities, the least urgent first. No alarm has OK.
const (
	OK       Severity = "ok"
	Warning  Severity = "warning"
	Critical Severity = "critical"
)

// Above reports whether s is more urgent than other. An unknown severity counts as OK.
func (s Severity) Above(other Severity) bool {
	return s == Critical && other != Critical || s == Warning && other != Critical && other != Warning
}

// Fault describes a fault. Each text is a clause in lower case, without a final period; only Title
// must not be empty. Screens choose among the fields, and never take a text apart.
type Fault struct {
	Title  string `json:"title"`            // the object and its state: "link dwdm is degraded"
	Reason string `json:"reason,omitempty"` // the one reason that decides
	Error  string `json:"error,omitempty"`  // the raw error of a driver, a store or a program
	Effect string `json:"effect,omitempty"` // on customers or data
	Detail string `json:"detail,omitempty"` // further facts, which the first screen omits
}

// Explanation returns all texts except the title as one line.
func (f Fault) Explanation() string {
	return words.Clauses("; ", words.Clauses(": ", f.Reason, f.Error), f.Effect, f.Detail)
}

// Headline returns the title and the explanation as one line.
func (f Fault) Headline() string { return words.Clauses(": ", f.Title, f.Explanation()) }

// WithError returns the fault with an error. The Problems of a file are in Pharos's own words, so
// they become the reason.
func (f Fault) WithError(err error) Fault {
	if _, own := errors.AsType[Problems](err); own {
		f.Reason = err.Error()
	} else {
		f.Error = err.Error()
	}
	return f
}

// Map returns the fault with each text changed by a function.
func (f Fault) Map(change func(string) string) Fault {
	return Fault{Title: change(f.Title), Reason: change(f.Reason), Error: change(f.Error), Effect: change(f.Effect), Detail: change(f.Detail)}
}

// WithoutError returns the fault in Pharos's own words.
func (f Fault) WithoutError() Fault {
	f.Error = ""
	return f
}

// AlarmStatus is a fault that a node found at itself, at another node or in a shared object.
type AlarmStatus struct {
	Code     AlarmCode `json:"code"`
	Severity Severity  `json:"severity"`
	Cause    string    `json:"cause"` // identifies the object with the fault: "zone/shop.example."
	Fault
	Remedy  string    `json:"remedy,omitempty"` // a next step that is no command, or precedes Command
	Command string    `json:"command"`          // suggested next command; "" if there is none
	Since   time.Time `json:"since"`            // zero if unknown
	Stage   int       `json:"stage,omitempty"`  // higher once the fault is worse: receivers are notified again
	// Ending is set if the fault is gone, and the alarm only stays in case it returns. It causes no new notification.
	Ending bool `json:"ending,omitempty"`

	Shared bool   `json:"shared,omitempty"` // several nodes may report the fault with this cause
	Local  bool   `json:"local,omitempty"`  // Command of a shared fault works only on a node that reports it
	Peer   NodeID `json:"peer,omitempty"`   // the other node with the fault; "" if there is none
	Site   SiteID `json:"site,omitempty"`   // the site that is up, but unreachable because of the fault
	// DependsOn has the sites whose failure explains the fault. While one of them is down, a warning is an
	// effect of that site's problem, with no notification of its own.
	DependsOn []SiteID `json:"depends_on,omitempty"`
	// Database is set if a run that moves or restores this database causes the fault for a while.
	Database string `json:"database,omitempty"`
	// Promotes is the site to which Command moves a database; "" if it moves none.
	Promotes SiteID `json:"promotes,omitempty"`
}

// AlarmCode identifies a kind of fault. Alert rules depend on the codes, so they never change.
type AlarmCode string

// The codes of all alarms. docs/alarms.md explains each, and a test compares both lists.
const (
	AlarmFailover      AlarmCode = "service-failed-over" // only in notifications
	AlarmReturn        AlarmCode = "service-returned"    // only in notifications
	AlarmServiceDown   AlarmCode = "service-down"
	AlarmNoRedundancy  AlarmCode = "service-no-redundancy"
	AlarmStandbyDown   AlarmCode = "service-standby-down"
	AlarmFamilyDown    AlarmCode = "service-family-down"
	AlarmReturnWaiting AlarmCode = "service-return-waiting"

	AlarmSiteDown        AlarmCode = "site-down"
	AlarmSiteUnreachable AlarmCode = "site-unreachable"
	AlarmSiteLost        AlarmCode = "site-lost"
	AlarmQuorumLost      AlarmCode = "quorum-lost"

	AlarmOrderExpiring    AlarmCode = "order-expiring"
	AlarmOrderIneffective AlarmCode = "order-ineffective"
	AlarmOrderSuspended   AlarmCode = "order-suspended"
	AlarmOrderConflict    AlarmCode = "order-conflict"

	AlarmNodeWaiting      AlarmCode = "node-waiting"
	AlarmNodeIsolated     AlarmCode = "node-isolated"
	AlarmFilesDiffer      AlarmCode = "node-files-differ"
	AlarmAnswersDiffer    AlarmCode = "node-answers-differ"
	AlarmClockSkew        AlarmCode = "node-clock-skew"
	AlarmKeyInvalid       AlarmCode = "node-key-invalid"
	AlarmMessagesRejected AlarmCode = "node-messages-rejected"
	AlarmEntriesDenied    AlarmCode = "node-entries-denied"
	AlarmEntriesInvalid   AlarmCode = "node-entries-invalid"

	AlarmDiskFailing          AlarmCode = "disk-failing"
	AlarmDiskDamaged          AlarmCode = "disk-damaged"
	AlarmConfigRejected       AlarmCode = "config-rejected"
	AlarmConfigUnconfirmed    AlarmCode = "config-unconfirmed"
	AlarmConfigRolledBack     AlarmCode = "config-rolled-back"
	AlarmAddressMissing       AlarmCode = "address-missing"
	AlarmFileMissing          AlarmCode = "file-missing"
	AlarmGossipFailing        AlarmCode = "gossip-failing"
	AlarmAgentFailing         AlarmCode = "agent-failing"
	AlarmStoresFailing        AlarmCode = "stores-failing"
	AlarmAPIFailing           AlarmCode = "api-failing"
	AlarmPanic                AlarmCode = "part-panicked"
	AlarmTokenExpiring        AlarmCode = "token-expiring"
	AlarmNotificationsFailing AlarmCode = "notifications-failing"
	AlarmChecksNotRunning     AlarmCode = "checks-not-running"
	AlarmCheckFilesStale      AlarmCode = "checks-files-stale"
	AlarmChecksFlapping       AlarmCode = "checks-flapping"

	AlarmHostUnresolved     AlarmCode = "host-unresolved"
	AlarmHostAddressIgnored AlarmCode = "host-address-ignored"
	AlarmHostAddressesMixed AlarmCode = "host-addresses-mixed"

	AlarmZoneNotServed     AlarmCode = "zone-not-served"
	AlarmZoneNotSteered    AlarmCode = "zone-not-steered"
	AlarmZoneOutdated      AlarmCode = "zone-outdated"
	AlarmZoneDSMismatch    AlarmCode = "zone-ds-mismatch"
	AlarmZoneSignaturesOld AlarmCode = "zone-signatures-old"

	AlarmSecondaryBehind AlarmCode = "secondary-behind"

	AlarmLinkDegraded     AlarmCode = "link-degraded"
	AlarmLinkDown         AlarmCode = "link-down"
	AlarmLinkFiltered     AlarmCode = "link-filtered"
	AlarmLinksNotMeasured AlarmCode = "link-not-measured"

	AlarmBGPSessionDown   AlarmCode = "bgp-session-down"
	AlarmBFDDown          AlarmCode = "bgp-bfd-down"
	AlarmTooManyRoutes    AlarmCode = "bgp-too-many-routes"
	AlarmVIPNotAnnounced  AlarmCode = "vip-not-announced"
	AlarmVIPLowPreference AlarmCode = "vip-low-preference"
	AlarmVIPAnswersARP    AlarmCode = "vip-answers-arp"

	AlarmSeveralPrimaries   AlarmCode = "database-several-primaries"
	AlarmPrimaryUnknown     AlarmCode = "database-primary-unknown"
	AlarmLagUnknown         AlarmCode = "database-lag-unknown"
	AlarmRPOMissed          AlarmCode = "database-rpo-missed"
	AlarmReplicaStopped     AlarmCode = "database-replica-stopped"
	AlarmNotSynchronous     AlarmCode = "database-not-synchronous"
	AlarmNoReplica          AlarmCode = "database-no-replica"
	AlarmLostTransactions   AlarmCode = "database-lost-transactions"
	AlarmErrantTransactions AlarmCode = "database-errant-transactions"
	AlarmFenceFailed        AlarmCode = "database-fence-failed"
	AlarmNoWrites           AlarmCode = "database-no-writes"
	AlarmLingeringClients   AlarmCode = "database-lingering-clients"

	AlarmPrimaryDown        AlarmCode = "database-primary-down"
	AlarmRunsAlone          AlarmCode = "database-runs-alone"
	AlarmFailoverImpossible AlarmCode = "database-failover-impossible"
	AlarmFailoverLimit      AlarmCode = "database-failover-limit"
	AlarmPromoted           AlarmCode = "database-failed-over" // only in notifications
	AlarmVoterFailing       AlarmCode = "database-voter-failing"

	AlarmCopyBlocked    AlarmCode = "replication-blocked"
	AlarmCopyUntrusted  AlarmCode = "replication-record-untrusted"
	AlarmCopyReversed   AlarmCode = "replication-direction-changed" // only in notifications
	AlarmCopyFailing    AlarmCode = "replication-failing"
	AlarmCopyLate       AlarmCode = "replication-late"
	AlarmCopyAtRisk     AlarmCode = "replication-at-risk"
	AlarmCopyUnverified AlarmCode = "replication-unverified"
	AlarmCopyUnusable   AlarmCode = "replication-unusable"
	AlarmCopyConflicts  AlarmCode = "replication-conflicts"
	AlarmForeignWrites  AlarmCode = "replication-foreign-writes"
	AlarmPointSuspect   AlarmCode = "replication-source-suspect"
	AlarmChangesMissed  AlarmCode = "replication-changes-missed"
	AlarmMachineFrozen  AlarmCode = "machine-frozen"
	AlarmPointsHidden   AlarmCode = "replication-points-hidden"
	AlarmPointsLost     AlarmCode = "replication-points-lost"
	AlarmCredentials    AlarmCode = "replication-credentials"
	AlarmLockBehind     AlarmCode = "replication-lock-behind"
	AlarmLogGap         AlarmCode = "replication-log-gap"
	AlarmLogRetained    AlarmCode = "replication-log-retained"
	AlarmLogDropped     AlarmCode = "replication-log-dropped"
	AlarmRestoreFailing AlarmCode = "restore-failing"

	AlarmMachinePaused    AlarmCode = "machine-paused"
	AlarmMachineDamaged   AlarmCode = "machine-damaged"
	AlarmMachineCopyStuck AlarmCode = "machine-copy-stuck"

	AlarmPlanWouldFail    AlarmCode = "plan-would-fail"
	AlarmMachineReplaced  AlarmCode = "machine-replaced"
	AlarmRunWaiting       AlarmCode = "run-waiting"
	AlarmRunNeedsApproval AlarmCode = "run-needs-approval"
	AlarmRunPaused        AlarmCode = "run-paused"
	AlarmRunAbandoned     AlarmCode = "run-abandoned"
	AlarmRunStuck         AlarmCode = "run-stuck"
	AlarmRunBlocksWrites  AlarmCode = "run-blocks-writes"

	AlarmApprovalsBypassed AlarmCode = "approvals-bypassed"

	AlarmDrillFailed  AlarmCode = "drill-failed"
	AlarmDrillSlow    AlarmCode = "drill-missed-rto"
	AlarmDrillOverdue AlarmCode = "drill-overdue"
	AlarmDrillLeft    AlarmCode = "drill-not-removed"
)
