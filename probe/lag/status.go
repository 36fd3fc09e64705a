package lag

import (
	"cmp"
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
)

// Status is the state of a database.
type Status struct {
	Database string        `json:"database"`
	Engine   string        `json:"engine"`
	RPO      time.Duration `json:"rpo_ns,omitempty"` // 0 if there is none
	Members  []Member      `json:"members"`
	// SyncBlocksWrites is that of the engine. Each node takes it from its configuration.
	SyncBlocksWrites bool `json:"-"`
}

// newStatus returns the state of a database without its members.
func newStatus(d database.Config) Status {
	return Status{Database: d.Name, Engine: d.Engine.Name, RPO: d.RPO, SyncBlocksWrites: d.Engine.SyncBlocksWrites}
}

// Member is a server of a database. The lag of a replica has two values: Received is the data loss if a failover
// happened now, Applied is the age of the data that queries see.
type Member struct {
	Site     string         `json:"site"`
	Role     database.Role  `json:"role" enum:"primary,replica,unknown"`
	Mode     Mode           `json:"mode,omitempty" enum:"sync,semi-sync,async"`
	Lost     Mode           `json:"lost_mode,omitempty" enum:"sync,semi-sync" doc:"the mode before replication fell back to async"`
	Received *time.Duration `json:"received_ns,omitempty" doc:"lag of the received changes; absent: unknown"`
	Applied  *time.Duration `json:"applied_ns,omitempty" doc:"lag of the applied changes; absent: unknown"`
	Stopped  string         `json:"stopped,omitempty" doc:"why a replica does not receive or apply changes"`
	// Unconfirmed is the start of the time with too few replicas that confirm commits. It is zero if there are enough, or
	// if the primary is not configured to wait for replicas.
	Unconfirmed time.Time `json:"unconfirmed_since,omitzero" doc:"a primary should wait for replicas, but too few confirm its commits since then"`

	Reason     Reason         `json:"reason,omitempty" doc:"why the state or the lag is unknown"`
	Error      string         `json:"error,omitempty" doc:"error message of the server or the network"`
	Since      time.Time      `json:"since,omitzero" doc:"start of the reason"`
	LastLag    *time.Duration `json:"last_received_ns,omitempty" doc:"last known lag of the received changes"`
	CompleteTo time.Time      `json:"complete_to,omitzero" doc:"everything that the primary wrote before this time has been received; a failover loses at most the changes since then"`
}

// Known reports whether the state of the member and its lag are known.
func (m Member) Known() bool { return m.Reason == "" }

// Report is the measurement of a node.
type Report struct {
	Databases []Status
	Received  time.Time // zero for the own node
}

// MaxReportAge is the age at which the report of another node no longer counts as a measurement.
const MaxReportAge = 15 * time.Second

// Merge returns the state of the configured databases from the measurements of all nodes. A node that can't reach a
// server does not hide the measurement of another node.
func Merge(cfg Config, now time.Time, reports ...Report) []Status {
	merged := make([]Status, len(cfg.Databases))
	for i, d := range cfg.Databases {
		merged[i] = newStatus(d)
		for _, configured := range d.Members {
			best := Member{Site: string(configured.Site), Role: database.Unknown, Reason: NotMeasured}
			for _, r := range reports {
				if m, found := r.member(d.Name, best.Site, now); found && better(m, best) {
					best = m
				}
			}
			if !best.Known() {
				best = best.completed(reports, d.Name, now)
			}
			merged[i].Members = append(merged[i].Members, best)
		}
	}
	return merged
}

func (r Report) member(name, site string, now time.Time) (Member, bool) {
	for _, s := range r.Databases {
		for _, m := range s.Members {
			if s.Database != name || m.Site != site {
				continue
			}
			if !r.Received.IsZero() && now.Sub(r.Received) > MaxReportAge {
				m = m.outdated(r.Received)
			}
			return m, true
		}
	}
	return Member{}, false
}

// completed adds the newest time to which any node, even a node that failed, found the replica complete: a node that takes
// over has no history.
func (m Member) completed(reports []Report, name string, now time.Time) Member {
	for _, r := range reports {
		last, found := r.member(name, m.Site, now)
		wasReplica := found && last.Role == database.Replica
		if wasReplica && m.Role != database.Primary && last.CompleteTo.After(m.CompleteTo) {
			m.CompleteTo, m.LastLag = last.CompleteTo, last.LastLag
		}
	}
	return m
}

// outdated returns the state of a member that was measured last at a time.
func (m Member) outdated(at time.Time) Member {
	if !m.Known() {
		return m
	}
	m.Reason, m.Since, m.LastLag = NotMeasured, at, m.Received
	m.Received, m.Applied = nil, nil
	return m
}

// better reports whether a says more about a member than b.
func better(a, b Member) bool {
	rank := func(m Member) int {
		switch {
		case m.Known():
			return 2
		case m.Reason != NotMeasured:
			return 1
		}
		return 0
	}
	if c := cmp.Compare(rank(a), rank(b)); c != 0 {
		return c > 0
	}
	if a.Received != nil && b.Received != nil { // each is an upper bound
		return *a.Received < *b.Received
	}
	betterKnown := a.Role != database.Unknown && b.Role == database.Unknown
	return a.CompleteTo.After(b.CompleteTo) || a.CompleteTo.Equal(b.CompleteTo) && betterKnown
}

// Missed reports whether a failover to a member would lose the changes of a longer time than the RPO.
func (s Status) Missed(m Member) bool { return s.RPO > 0 && m.Received != nil && *m.Received > s.RPO }

// OK reports whether the state of all members is known and no member has a problem.
func (s Status) OK() bool {
	return len(s.Primaries()) == 1 && !slices.ContainsFunc(s.Members, func(m Member) bool {
		return !m.Known() || m.Stopped != "" || !m.Unconfirmed.IsZero() || s.Missed(m)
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
