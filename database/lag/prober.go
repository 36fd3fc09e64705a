package lag

import (
	"context"
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"sync"
	"time"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/safeguard/supervise"
)

const (
	interval     = time.Second
	timeout      = 2 * time.Second
	diskInterval = 5 * time.Second
	// replicaDelay is the time between the measurements of a primary and its replicas. A replica that receives changes
	// at once has then reached the position of the primary.
	replicaDelay = 200 * time.Millisecond
)

// Config has the databases of all sites.
type Config struct{ Databases []database.Config }

// Promotion is the last promotion of a database that the cluster has recorded.
type Promotion struct {
	Site     policy.SiteID
	Replaced []policy.SiteID // whose members are not replicas yet
}

// Prober measures the databases for which this node has an account.
type Prober struct {
	log     *slog.Logger
	changed chan struct{} // wakes Run

	mu         sync.Mutex
	standby    bool
	promotions map[string]Promotion
	trackers   []*tracker // mu protects their contents too
}

// New returns a prober. It connects to no server before Run.
func New(cfg Config, log *slog.Logger) *Prober {
	p := &Prober{log: log, changed: make(chan struct{}, 1)}
	p.Reconfigure(cfg)
	return p
}

// Reconfigure replaces the databases. Those with the same servers keep their measurements.
func (p *Prober) Reconfigure(cfg Config) {
	p.mu.Lock()
	defer p.mu.Unlock()
	next := make([]*tracker, len(cfg.Databases))
	for i, d := range cfg.Databases {
		next[i] = newTracker(d, time.Now())
		for _, old := range p.trackers {
			if old.measures(d) {
				old.Config, next[i] = d, old
			}
		}
	}
	p.replace(next)
}

// SetStandby ends the measurements while another node of the site makes them. They start again without a history.
func (p *Prober) SetStandby(standby bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if standby == p.standby {
		return
	}
	p.standby = standby
	next := make([]*tracker, len(p.trackers))
	for i, t := range p.trackers {
		next[i] = newTracker(t.Config, time.Now())
	}
	p.replace(next)
}

// SetPromotions replaces the last promotions, by the names of their databases. The roles of the servers do not
// show which of two primaries is the former one.
func (p *Prober) SetPromotions(promotions map[string]Promotion) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.promotions = promotions
	p.passPromotions()
}

func (p *Prober) passPromotions() {
	for _, t := range p.trackers {
		t.promotion = p.promotions[t.Name]
	}
}

func (p *Prober) replace(next []*tracker) {
	p.trackers = next
	p.passPromotions()
	select {
	case p.changed <- struct{}{}:
	default:
	}
}

// Files returns the number of members for which this node has an account.
func (p *Prober) Files() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	n := 0
	for _, t := range p.trackers {
		for _, m := range t.Members {
			if _, err := os.Stat(m.Monitor.File); err != nil {
				continue
			}
			if _, err := t.Engine.DSN(m.Monitor); !errors.Is(err, fs.ErrNotExist) {
				n++
			}
		}
	}
	return n
}

// Status returns the measurements of this node. It is empty while another node of the site makes them.
func (p *Prober) Status() []Status {
	p.mu.Lock()
	defer p.mu.Unlock()
	list := []Status{}
	if !p.standby {
		for _, t := range p.trackers {
			list = append(list, t.status(time.Now()))
		}
	}
	return list
}

// Run measures until ctx ends.
func (p *Prober) Run(ctx context.Context) error {
	for ctx.Err() == nil {
		select {
		case <-p.changed: // the databases are read below
		default:
		}
		round, stop := context.WithCancel(ctx)
		polls := p.startPolls(round)
		select {
		case <-ctx.Done():
		case <-p.changed:
		}
		stop()
		polls.Wait()
	}
	return nil
}

func (p *Prober) startPolls(ctx context.Context) *sync.WaitGroup {
	p.mu.Lock()
	defer p.mu.Unlock()
	var polls sync.WaitGroup
	if p.standby {
		return &polls
	}
	for _, t := range p.trackers {
		for i, m := range t.members {
			server := database.NewServer(t.Engine, t.Members[i].Monitor)
			polls.Go(func() { p.poll(ctx, t, m, server) })
			disk := database.NewServer(t.Engine, t.Members[i].Monitor)
			polls.Go(func() { p.pollDisk(ctx, m, disk) })
		}
	}
	return &polls
}

// poll measures a server until ctx ends.
func (p *Prober) poll(ctx context.Context, t *tracker, m *member, server *database.Server) {
	defer server.Close()
	tick := time.Tick(interval)
	for {
		p.measure(ctx, t, m, server)
		select {
		case <-ctx.Done():
			return
		case <-tick:
		}
	}
}

// pollDisk checks the disk of a member while that is a primary, until ctx ends. It has a session of its own, so
// that a slow disk delays no other measurement.
func (p *Prober) pollDisk(ctx context.Context, m *member, server *database.Server) {
	defer server.Close()
	for supervise.Sleep(ctx, diskInterval) {
		p.mu.Lock()
		primary := m.err == nil && m.state.Role == database.Primary
		p.mu.Unlock()
		if !primary {
			server.Close()
			continue
		}
		limited, cancel := context.WithTimeout(ctx, diskInterval)
		full, err := server.DiskFull(limited)
		cancel()
		p.mu.Lock()
		m.noteDisk(full, err, time.Now())
		p.mu.Unlock()
	}
}

func (p *Prober) measure(ctx context.Context, t *tracker, m *member, server *database.Server) {
	p.mu.Lock()
	replica, limit := m.state.Role == database.Replica, database.LoginLimit(timeout, m.err)
	p.mu.Unlock()
	if replica {
		supervise.Sleep(ctx, replicaDelay)
	}
	limited, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	start := time.Now()
	state, err := server.Read(limited)
	if ctx.Err() != nil {
		return // the prober stops or has another configuration
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	before := m.err
	failed := err != nil && !errors.Is(err, fs.ErrNotExist)
	failedBefore := before != nil && !errors.Is(before, errNotMeasured)
	if failed && !failedBefore {
		p.log.Warn("the state of a database server is unknown", "database", t.Name, "site", m.site, "error", err)
	} else if before != nil && err == nil {
		p.log.Info("the state of a database server is known", "database", t.Name, "site", m.site, "role", state.Role)
	}
	t.add(m, state, err, start, time.Now())
}
