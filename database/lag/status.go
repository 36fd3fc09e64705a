package lag

import (
	"errors"
	"slices"
	"time"

	"github.com/scloudstack/pharos/database"
)

// Mode is the effective mode of replication, which can differ from the configured mode.
type Mode string

// The modes of replication.
const (
	Sync     Mode = "sync"
	SemiSync Mode = "semi-sync"
	Async    Mode = "async"
)

// Reason is the reason why a lag is unknown: a constant below, or a database.Fault.
type Reason string

// The reasons for an unknown lag.
const (
	NoPrimary        Reason = "no member is a primary"
	SeveralPrimaries Reason = "several members are primaries"
	Diverged         Reason = "has transactions that the primary lacks"
	FarBehind        Reason = "lacks all changes"
	NotMeasured      Reason = "not measured"
	// Idle is no fault: a member that never replicates accepts no writes, and another member is the primary, or was the last one.
	Idle Reason = "idle until a restore"
)

// Status is the state of a database.
type Status struct {
	Database string        `json:"database"`
	Engine   string        `json:"engine"`
	RPO      time.Duration `json:"rpo_ns,omitempty"` // 0 if there is none
	Members  []Member      `json:"members"`
	// SyncBlocksWrites is that of the engine. Each node takes it from its configuration.
	SyncBlocksWrites bool `json:"-"`
	// OpenAdvice is that of the engine too.
	OpenAdvice string `json:"-"`
	// CrashUnsafe is that of the engine too.
	CrashUnsafe string `json:"crash_unsafe,omitempty" doc:"the kind of tables that can lose rows in a crash; absent if the engine has none"`
}

// newStatus returns the state of a database without its members.
func newStatus(d database.Config) Status {
	return Status{
		Database: d.Name, Engine: d.Engine.Name, RPO: d.RPO,
		SyncBlocksWrites: d.Engine.SyncBlocksWrites, OpenAdvice: d.Engine.OpenAdvice, CrashUnsafe: d.Engine.CrashUnsafe,
	}
}

// Member is a server of a database. The lag of a replica has two values: Received is the data loss if a failover
// happened now, Applied is the age of the data that queries see.
type Member struct {
	Site         string         `json:"site"`
	Role         database.Role  `json:"role" enum:"primary,replica,unknown"`
	ReadOnly     bool           `json:"read_only,omitempty" doc:"the server rejects the writes of applications"`
	Mode         Mode           `json:"mode,omitempty" enum:"sync,semi-sync,async"`
	Lost         Mode           `json:"lost_mode,omitempty" enum:"sync,semi-sync" doc:"the mode before replication fell back to async"`
	Received     *time.Duration `json:"received_ns,omitempty" doc:"lag of the received changes; absent: unknown"`
	Applied      *time.Duration `json:"applied_ns,omitempty" doc:"lag of the applied changes; absent: unknown"`
	Age          time.Duration  `json:"age_ns,omitempty" doc:"age of the measurement of a known state"`
	Stopped      string         `json:"stopped,omitempty" doc:"why a replica does not receive or apply changes"`
	StoppedError string         `json:"stopped_error,omitempty" doc:"the message of the server about that"`
	Required     int            `json:"required,omitempty" doc:"the number of replicas for which a primary is configured to wait"`
	// Disconnected is zero while a replica may be receiving changes.
	Disconnected time.Time `json:"disconnected_since,omitzero" doc:"a replica has been stopped, and has received nothing, in all measurements since then"`
	// Unconfirmed is the start of the time with too few replicas that confirm commits. It is zero if there are enough, or
	// if the primary is not configured to wait for replicas.
	Unconfirmed time.Time `json:"unconfirmed_since,omitzero" doc:"a primary should wait for replicas, but too few confirm its commits since then"`
	Stalled     bool      `json:"stalled,omitempty" doc:"writes wait on a primary, and its log has not advanced since the measurement before"`
	Steady      time.Time `json:"steady_since,omitzero" doc:"a primary has had these values of read_only and stalled since then"`
	DiskFull    time.Time `json:"disk_full_since,omitzero" doc:"a primary can't extend its files since then"`

	Lingering []database.Client `json:"lingering_clients,omitempty" doc:"clients that it had as the primary and still has, although another member accepts the writes; at most 5"`
	Replaced  time.Time         `json:"replaced_at,omitzero" doc:"with lingering_clients: the last time at which it accepted writes"`

	Kept []database.Folder `json:"kept_folders,omitempty" doc:"former data that rebuilds have kept on its host, at most 10 folders"`

	WasPrimary bool `json:"was_primary,omitzero" doc:"its role is unknown beside another primary, and it was a primary when it last answered"`

	Reason      Reason         `json:"reason,omitempty" doc:"why the state or the lag is unknown"`
	Error       string         `json:"error,omitempty" doc:"error message of the server or the network"`
	Since       time.Time      `json:"since,omitzero" doc:"start of the reason"`
	LastLag     *time.Duration `json:"last_received_ns,omitempty" doc:"last known lag of the received changes"`
	CompleteTo  time.Time      `json:"complete_to,omitzero" doc:"everything that the primary wrote before this time has been received; a failover loses at most the changes since then"`
	Synchronous time.Time      `json:"synchronous_at,omitzero" doc:"last measurement of the primary, if its commits waited for this replica then; if they did so to the end, a failover loses no confirmed commit, except in the tables of crash_unsafe"`

	// Merge sets these fields.
	silent    time.Time // since when the server has served no node; zero if it does, or if that is unknown
	witnessed bool      // by two nodes, or by the only node
}

// Known reports whether the state of the member and its lag are known.
func (m Member) Known() bool { return m.Reason == "" }

// unknownInUse reports whether the state or the lag of a member is unknown, although it is not idle.
func (m Member) unknownInUse() bool { return !m.Known() && m.Reason != Idle }

// maxAge is the age up to which a measurement is current. A node measures every second and reports
// every second, so it is 2 s at most while everything works.
const maxAge = 2500 * time.Millisecond

// aged returns the state of a member after more time has passed. It is unknown once it is too old.
func (m Member) aged(by time.Duration, now time.Time) Member {
	if !m.Known() {
		return m
	}
	m.Age += by
	if m.Age > maxAge {
		return m.unknown(NotMeasured, now.Add(-m.Age))
	}
	return m
}

// unknown returns a known state as the last known state.
func (m Member) unknown(reason Reason, since time.Time) Member {
	m.Reason, m.Since, m.LastLag = reason, since, m.Received
	m.Received, m.Applied, m.Age = nil, nil, 0
	return m
}

// Missed reports whether a failover to a member would lose the changes of a longer time than the RPO.
func (s Status) Missed(m Member) bool { return s.RPO > 0 && m.Received != nil && *m.Received > s.RPO }

// OK reports whether the state of all members is known and no member has a problem.
func (s Status) OK() bool {
	return len(s.Primaries()) == 1 && !s.closed() && !slices.ContainsFunc(s.Members, func(m Member) bool {
		replicationFails := m.Stopped != "" || !m.Unconfirmed.IsZero() || s.Missed(m)
		return m.unknownInUse() || replicationFails || !m.DiskFull.IsZero()
	})
}

// Primaries returns the site of the primary. If that is ambiguous, it returns the sites of all primaries, sorted.
func (s Status) Primaries() []string {
	var observed []database.Observed
	for _, m := range s.Members {
		observed = append(observed, database.Observed{Name: m.Site, Primary: m.Role == database.Primary && m.Known()})
	}
	p, err := database.CurrentPrimary(observed)
	if several, is := errors.AsType[*database.AmbiguousError](err); is {
		return slices.Sorted(slices.Values(several.Primaries))
	}
	if err != nil {
		return nil
	}
	return []string{p.Name}
}
