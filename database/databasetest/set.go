package databasetest

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

// Set has the servers of one database. An engine that promotes late behaves like PostgreSQL, any other like MariaDB.
type Set struct {
	Engine   database.Engine
	Failover *database.Failover // nil if no commit waits for a replica
	Sites    []policy.SiteID
	Servers  map[policy.SiteID]*Server
	Written  []Write // the index is the number of a transaction

	// Linked reports whether the network between two sites works.
	Linked func(a, b policy.SiteID) bool
	// Logf gets a line for each change of a server.
	Logf func(format string, args ...any)
	// SilentCuts keeps a replica connected across a cut link, like TCP in the first seconds.
	SilentCuts bool
	// Segment is the number of transactions by which a replica of PostgreSQL can be ahead, and still connect.
	Segment int
	// IgnoresLocks lets any session change a server, also after its expiry.
	IgnoresLocks bool

	branches uint32
}

// Write is a transaction.
type Write struct {
	At           time.Time
	Acknowledged bool // to a client
	origin       origin
}

// origin is all that real servers know about a transaction, besides its position.
type origin struct {
	server, branch uint32
}

// Server is a database server. Tests change its fields to cause faults.
type Server struct {
	Log      Log
	Source   policy.SiteID // of a replica; "" for a primary
	Fenced   bool
	Required int       // replicas for which it waits
	InPair   bool      // it has got the settings of a pair
	Complete time.Time // last time at which a replica had all transactions of its source
	Boots    int       // a restart ends all sessions

	Stopped     time.Time // start of an outage; zero while it runs
	StartsAt    time.Time // end of that outage
	StallsUntil time.Time // a replica receives nothing
	Unmeasured  time.Time // start of the time in which it rejects the sessions of probes; zero if it does not
	// Unfenced reports that it was lost as a primary, and has not been fenced since. After its return
	// it accepts writes until a node reaches it, but DNS sends no clients there.
	Unfenced bool

	Foreign   bool // it is a new server, which no replica accepts
	CutOff    bool // its source has deleted log that it needs
	Blocked   bool // a query keeps a replica from applying its log
	Frozen    bool
	Hidden    bool // it replicates, but no node reaches it
	DiskStuck bool
	DiskFull  bool // with DiskStuck: Flush succeeds
	Third     bool // a replica outside the pair confirms its commits
	// Refusal is the answer to new sessions, the others are those to a fence and a promotion; nil if they work.
	Refusal, FenceError, PromotionError error

	Errant       bool // a replica has a transaction in a domain of its own
	Unsearchable int  // number of searches of its log that still fail
	// Rejects is the source whose transactions fail on a replica. They stay in its relay log.
	Rejects policy.SiteID
	// Checkpoints makes a primary write to its log when the first replica leaves, even if it is fenced.
	Checkpoints bool
	Kept        bool      // the programs of its place control another server, so that a restore does not reach it
	Started     time.Time // with restored data
	Adopted     string    // the position that Adopt has got
	Obstacles   []words.Obstacle
	Review      database.Review
	Events      database.Events

	branch     uint32            // changes with each promotion, like a timeline
	own        int               // number of the transactions that it has written itself
	resumed    database.Position // at its last start; nil if it had none
	startLog   Log               // at its last start; nil once a replica has confirmed. The log has only one file
	errants    int               // number of those at the end of its log that it has written as a replica of MariaDB
	reconnects int               // number of starts of its replication
	relay      Log               // nil unless it Rejects its source
	confirmed  int               // length of the log that the replica has confirmed
	waiting    int               // length of the log with the commit that waits; 0 if none does
	lock       *Session
	promotesAt time.Time // of a pending promotion; zero if there is none
}

// Log has the numbers of transactions.
type Log []int

// Covers implements database.Position for the History of a server.
func (l Log) Covers(other database.Position) bool {
	o := other.(Log)
	return len(o) <= len(l) && slices.Equal(l[:len(o)], o)
}

func (l Log) String() string { return words.Count(len(l), "transaction") }

// NewSet returns a primary at the first site, and its replicas at the others.
func NewSet(engine database.Engine, sites ...policy.SiteID) *Set {
	s := &Set{Engine: engine, Sites: sites, Servers: map[policy.SiteID]*Server{sites[0]: {}}, Logf: func(string, ...any) {}}
	for _, site := range sites[1:] {
		s.Servers[site] = &Server{Source: sites[0], Fenced: !engine.PromotesLate}
	}
	return s
}

// Up reports whether the server runs.
func (m *Server) Up() bool { return m.Stopped.IsZero() }

// Writable reports whether the server is an open primary.
func (m *Server) Writable() bool { return m.Up() && m.Source == "" && !m.Fenced }

// ShutDown stops the server. The simulation calls Start at the given time.
func (m *Server) ShutDown(until time.Time) {
	if m.Up() {
		m.Stopped = time.Now()
	}
	m.Boots, m.StartsAt, m.waiting = m.Boots+1, until, 0
}

// Start starts a server that is stopped. A primary of MariaDB then waits for its replica again.
func (s *Set) Start(site policy.SiteID) {
	m := s.Servers[site]
	if !m.Up() && !s.Engine.PromotesLate && m.InPair && m.Source == "" {
		m.Required = 1
	}
	if !m.Up() {
		m.Stopped, m.resumed = time.Time{}, s.Position(site)
		m.startLog = append(Log{}, m.Log...)
	}
}

// Revert gives a server the state of an earlier copy of it, like a snapshot of its machine. That ends all sessions.
func (m *Server) Revert(snapshot Server) {
	snapshot.Boots, snapshot.waiting, snapshot.confirmed, snapshot.resumed = m.Boots+1, 0, 0, nil
	*m = snapshot
}

// MakePrimary promotes a replica at once.
func (s *Set) MakePrimary(site policy.SiteID) {
	m := s.Servers[site]
	s.branches++
	m.Source, m.promotesAt, m.confirmed, m.errants, m.branch = "", time.Time{}, 0, 0, s.branches
}

// Commit adds a transaction to the log of a server, whatever its state.
func (s *Set) Commit(site policy.SiteID, acknowledged bool) {
	m := s.Servers[site]
	m.Log, m.own = append(slices.Clip(m.Log), len(s.Written)), m.own+1
	if m.Source != "" && s.Engine.WritableReplicas {
		m.errants++
	}
	s.Written = append(s.Written, Write{time.Now(), acknowledged, s.origin(site)})
}

func (s *Set) origin(site policy.SiteID) origin {
	return origin{uint32(slices.Index(s.Sites, site) + 1), s.Servers[site].branch}
}

// Begin sends the next commit of a client to a server, unless the last one still waits.
func (s *Set) Begin(site policy.SiteID) {
	if m := s.Servers[site]; m.waiting == 0 && m.works() {
		s.Commit(site, false)
		m.waiting = len(m.Log)
	}
}

func (m *Server) works() bool { return m.Up() && !m.Frozen && !m.DiskStuck }

// Acknowledge returns the transaction of Begin as soon as the server acknowledges it.
func (s *Set) Acknowledge(site policy.SiteID) (number int, acknowledged bool) {
	m := s.Servers[site]
	if m.waiting == 0 || !m.works() {
		return 0, false
	}
	if s.Waits(site) {
		s.receive(s.Failover.Other(site))
		if m.Third {
			m.confirmed, m.startLog = len(m.Log), nil
		}
		if m.confirmed < m.waiting {
			return 0, false
		}
	}
	number, m.waiting = m.Log[m.waiting-1], 0
	s.Written[number].Acknowledged = true
	return number, true
}

// Waits reports whether the commits of a server wait for the other member of the pair.
func (s *Set) Waits(site policy.SiteID) bool {
	return s.partner(site) != "" && s.Servers[site].Required > 0
}

func (s *Set) partner(site policy.SiteID) policy.SiteID {
	if s.Failover == nil {
		return ""
	}
	return s.Failover.Other(site)
}

// Replicate completes promotions, and sends each replica the log of its source.
func (s *Set) Replicate() {
	for _, site := range s.Sites {
		if m := s.Servers[site]; m.Up() && !m.promotesAt.IsZero() && past(m.promotesAt) {
			s.MakePrimary(site)
			s.Logf("the promotion of %s takes effect", site)
		}
		s.receive(site)
	}
}

func (s *Set) receive(site policy.SiteID) {
	m := s.Servers[site]
	source := s.Servers[m.Source]
	switch {
	case source == nil, !past(m.StallsUntil):
	case m.Source == m.Rejects:
		m.relay = source.Log
	case s.ReplicationFault(site) == "" && s.Linked(site, m.Source) && m.works() && source.works():
		if len(m.Log) < len(source.Log) {
			m.Log = append(slices.Clip(m.Log), source.Log[len(m.Log):]...)
		}
		m.Complete, m.branch = time.Now(), source.branch
		if source.Source != "" {
			m.Complete = source.Complete
		}
		if s.Engine.PromotesLate { // its fence is a transaction
			m.Fenced = source.Fenced
		}
		if s.partner(m.Source) == site {
			source.confirmed, source.startLog = len(m.Log), nil
		}
	}
}

// The reasons why a source rejects a replica.
const (
	diverged = "it has transactions that the primary lacks"
	lacksLog = "the primary has deleted log that it needs"
)

// ReplicationFault returns the reason why a replica is not connected to its source, or "".
func (s *Set) ReplicationFault(site policy.SiteID) string {
	m := s.Servers[site]
	switch source := s.Servers[m.Source]; {
	case source == nil:
	case !m.Up() || !source.Up() || source.Foreign, !s.SilentCuts && !s.Linked(site, m.Source):
		return "not connected to a primary"
	case !s.accepts(m.Source, m.Log):
		return diverged
	case m.CutOff:
		return lacksLog
	}
	return ""
}

// accepts reports whether a server takes a log for a part of its own.
func (s *Set) accepts(site policy.SiteID, log Log) bool {
	own := s.Servers[site].Log
	if ahead := len(log) - len(own); ahead > 0 {
		return s.Engine.PromotesLate && ahead <= s.Segment && s.Written[log[len(log)-1]].origin == s.origin(site)
	}
	return s.common(own, log) == len(log)
}

// common returns the length at which two logs seem to part.
func (s *Set) common(a, b Log) (n int) {
	for n = min(len(a), len(b)); n > 0 && s.Written[a[n-1]].origin != s.Written[b[n-1]].origin; n-- {
	}
	return n
}

// forgot reports whether a log continues that of a server with transactions of that server.
func (s *Set) forgot(site policy.SiteID, log Log) bool {
	m := s.Servers[site]
	shared := m.Log
	if !s.Engine.PromotesLate && s.Waits(site) && m.startLog != nil {
		shared = m.startLog
	}
	rest := log[min(len(log), len(shared)):]
	return slices.ContainsFunc(rest, func(number int) bool { return s.Written[number].origin.server == s.origin(site).server })
}

// recordSize is the number of bytes that a transaction has in the log of PostgreSQL.
const recordSize = 1024

// Position returns the end of the log of a server.
func (s *Set) Position(site policy.SiteID) database.Position {
	return s.position(s.Servers[site], s.Servers[site].Log)
}

func (s *Set) position(m *Server, log Log) database.Position {
	switch {
	case s.Engine.PromotesLate:
		return database.WAL{Timeline: 1 + m.branch, LSN: uint64(len(log)) * recordSize}
	case len(log) == 0:
		return database.GTIDs{}
	}
	return database.GTIDs{{Server: s.Written[log[len(log)-1]].origin.server, Sequence: uint64(len(log))}}
}

// Lacks returns the acknowledged transactions that a server does not have.
func (s *Set) Lacks(site policy.SiteID) (numbers []int) {
	log := slices.Sorted(slices.Values(s.Servers[site].Log))
	for number, w := range s.Written {
		if _, has := slices.BinarySearch(log, number); w.Acknowledged && !has {
			numbers = append(numbers, number)
		}
	}
	return numbers
}

// RebuildTime is the duration of Rebuild.
const RebuildTime = 3 * time.Second

// Rebuild is the rebuild program, with the arguments SITE [OPTION] PRIMARY. If it is interrupted, the server stays
// stopped until an operator starts it. Without an option, PostgreSQL only copies the log from where it seems to part,
// unless the member lacks log that it had written.
func (c *Client) Rebuild(ctx context.Context, args []string) error {
	s, source := c.Set, policy.SiteID(args[len(args)-1])
	m, primary := s.Servers[policy.SiteID(args[0])], s.Servers[source]
	m.ShutDown(time.Now().Add(5 * time.Minute))
	boots, sourceBoots := m.Boots, primary.Boots
	ended := c.Pause(ctx, RebuildTime)
	disconnected := primary.Boots != sourceBoots || !primary.Up() // a copy is one session at its source
	if !ended || m.Boots != boots || disconnected {
		return errors.New("interrupted")
	}
	kept := 0
	rewinds := s.Engine.PromotesLate && len(args) == 2 && !m.Foreign // pg_rewind refuses a server with another identity
	if rewinds && (m.Source != "" || !s.forgot(policy.SiteID(args[0]), primary.Log)) {
		kept = s.common(m.Log, primary.Log)
	}
	*m = Server{Log: slices.Concat(m.Log[:kept], primary.Log[kept:]), Source: source, Fenced: true, Boots: boots, Complete: time.Now(), branch: primary.branch}
	return nil
}

func past(t time.Time) bool { return !time.Now().Before(t) }
