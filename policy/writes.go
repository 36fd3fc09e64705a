package policy

import "time"

// DatabaseStatus is the state of a database, as far as its services depend on it.
type DatabaseStatus struct {
	Database string      `json:"database"`
	NeededBy []ServiceID `json:"needed_by,omitempty"`
	Writes   Writes      `json:"writes"`
	// Run is the run that blocks its writes, or has done so a moment ago; "" if there is none.
	Run     string `json:"run,omitempty"`
	Planned bool   `json:"planned,omitempty"` // that run has caused the outage
	Fenced  bool   `json:"fenced,omitempty"`  // that run still blocks the writes
	// Moving is the start of the planned run that is moving it without trouble; zero if there is none.
	Moving time.Time `json:"moving_since,omitzero"`
	// Blocked is the start of that run's fence; zero before it.
	Blocked time.Time `json:"blocked_since,omitzero"`
	// Failover is the automatic failover to the current primary; zero if there was none.
	Failover DatabaseFailover `json:"failover,omitzero"`
}

// DatabaseFailover is an automatic failover, which loses no acknowledged commit.
type DatabaseFailover struct {
	From   SiteID    `json:"from"`
	Failed time.Time `json:"failed"`
	Opened time.Time `json:"opened"`
	// CrashUnsafe names the tables that can have lost rows all the same; "" if the engine has none.
	CrashUnsafe string `json:"crash_unsafe,omitempty"`
}

// Writes is the answer to whether a database accepts writes.
type Writes struct {
	State WriteState `json:"state"`
	Sites []SiteID   `json:"sites,omitempty"` // of the members that are or may be the primary
	Since time.Time  `json:"since,omitzero"`  // start of a fault
}

// WriteState is Writable, WritesUnknown, or the reason why a database accepts no writes.
type WriteState string

// The states of writes.
const (
	Writable           WriteState = "writable"
	WritesUnknown      WriteState = "unknown"
	PrimarySilent      WriteState = "no-reply"
	PrimaryReadOnly    WriteState = "read-only"   // or fenced
	CommitsHang        WriteState = "hanging"     // the log does not advance, as with a full disk
	DiskFull           WriteState = "disk-full"   // writes fail if a table must grow
	CommitsWait        WriteState = "unconfirmed" // for a synchronous replica
	NoPrimary          WriteState = "no-primary"
	CompetingPrimaries WriteState = "several-primaries" // the writes of one of them will be lost
)

// Fail reports whether writes are known to fail.
func (w Writes) Fail() bool { return w.State != Writable && w.State != WritesUnknown }
