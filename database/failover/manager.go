package failover

import (
	"context"
	"log/slog"
	"maps"
	"reflect"
	"slices"
	"sync"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/safeguard/admit"
	"github.com/scloudstack/pharos/safeguard/supervise"
)

// Manager is the part of a voter that checks the pairs of all databases, and changes them.
// Its methods may be called concurrently.
type Manager struct {
	cluster      Cluster
	log          *slog.Logger
	limitedLog   *slog.Logger // for errors that repeat with each message
	reconfigured chan struct{}
	limits       limits

	mu     sync.Mutex
	cfg    Config
	owners map[string]*owner // by database; only Run changes it
}

// New returns a manager that does nothing until Run.
func New(cfg Config, c Cluster, log *slog.Logger) *Manager {
	return &Manager{cluster: c, log: log, limitedLog: admit.Log(log), cfg: cfg, reconfigured: make(chan struct{}, 1), limits: newLimits(), owners: map[string]*owner{}}
}

// Run works until ctx ends.
func (m *Manager) Run(ctx context.Context) error {
	var all supervise.WaitGroup
	defer all.Wait()
	defer m.stopOwners(func(*owner) bool { return true })
	for {
		m.mu.Lock()
		cfg := m.cfg
		m.mu.Unlock()
		m.stopOwners(func(o *owner) bool { return !o.has(cfg) })
		for _, db := range cfg.Databases {
			if m.owner(db.Name) != nil {
				continue
			}
			o := newOwner(cfg, db, m.cluster, m.limits, m.log)
			ctx, stop := context.WithCancel(ctx)
			o.stop = stop
			m.mu.Lock()
			m.owners[db.Name] = o
			m.mu.Unlock()
			all.Go(ctx, func() { o.run(ctx) })
		}
		select {
		case <-ctx.Done():
			return nil
		case <-m.reconfigured:
		}
	}
}

func (m *Manager) stopOwners(stops func(*owner) bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	maps.DeleteFunc(m.owners, func(_ string, o *owner) bool {
		if !stops(o) {
			return false
		}
		o.stop()
		return true
	})
}

// has reports whether the owner works with this configuration.
func (o *owner) has(cfg Config) bool {
	same := func(db database.Config) bool { return reflect.DeepEqual(db, o.db) }
	return cfg.Observe == o.observe && slices.Equal(cfg.Voters, o.voters) && slices.ContainsFunc(cfg.Databases, same)
}

// owner returns the owner of a database, or nil.
func (m *Manager) owner(database string) *owner {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.owners[database]
}

// Reconfigure replaces the configuration. A change of a database or of the voters interrupts its procedures.
func (m *Manager) Reconfigure(cfg Config) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.cfg = cfg
	select {
	case m.reconfigured <- struct{}{}:
	default:
	}
}

// Receive takes a message from the manager of another voter. It never blocks.
func (m *Manager) Receive(from policy.NodeID, message []byte) {
	s, err := parseSighting(message)
	if err != nil {
		m.limitedLog.Warn("dropped the checks of another voter", "node", from, "error", err)
	} else if o := m.owner(s.Database); o != nil {
		o.watcher.receive(from, s)
	}
}

// Status returns the state of the pairs, in the order of the configuration. A database is missing
// until its members have had the time to reply.
func (m *Manager) Status() []Status {
	m.mu.Lock()
	defer m.mu.Unlock()
	var list []Status
	for _, db := range m.cfg.Databases {
		if o := m.owners[db.Name]; o != nil {
			if s := o.status.Load(); s != nil {
				list = append(list, *s)
			}
		}
	}
	return list
}
