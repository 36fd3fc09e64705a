package failover

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/database/replicaset"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/safeguard/supervise"
)

const (
	// dialTimeout limits the connection to a member.
	dialTimeout = 3 * time.Second
	// quick limits most steps, so that a frozen server does not keep the lock of the other. It is longer than an election.
	quick = 3 * time.Second
	// slow limits steps that wait for a checkpoint, for the replay of log or for the end of sessions.
	slow = 2 * time.Minute
	// repeatPause is the time until a step that has returned errNotYet runs again.
	repeatPause = 10 * time.Millisecond
)

// server is a session on a member: a database.Control, or a server of the model.
type server interface {
	Address() string
	Lock(context.Context) error
	EndHolder(context.Context) error
	InspectRole(context.Context) (database.Condition, error)
	Pair(context.Context) (database.PairState, error)
	PromoteWaiting(context.Context) error
	StopWaiting(context.Context) error
	WaitFor(ctx context.Context, replica database.State) error
	PrepareReplica(ctx context.Context, primary string) (started string, err error)
	Open(context.Context) error
	Fence(context.Context) (disconnected int, err error)
	Follow(ctx context.Context, primary string) error
}

// step is a part of a procedure. It sends at most one request to a server or to the voters, so that
// the model can put all other events between two requests.
type step struct {
	name  string // completes "can't …"
	do    func(*task, context.Context) error
	limit time.Duration
}

// errNotYet is the error of a step that must be repeated.
var errNotYet = errors.New("not yet")

// task is one execution of a procedure.
type task struct {
	db        *database.Config
	registers Registers
	log       *slog.Logger
	site      policy.SiteID // of the member that is the primary at the end
	primary   server        // the session at site
	replica   server        // the session at the other member; nil in a claim
	options   options
	diverged  bool // see rejoinTarget
	findings
}

// pair changes the members of a database. Each procedure has its own sessions, and releases their
// locks when it returns. So all methods may be called concurrently.
type pair struct {
	db        database.Config
	registers Registers
	host      replicaset.Host
	log       *slog.Logger

	rejoins map[policy.SiteID]*rejoin // of all members
	spares  map[policy.SiteID]*spare  // of all members; only those of the pair have a session
}

func newPair(db database.Config, c Cluster, log *slog.Logger) *pair {
	p := &pair{db: db, registers: c.Registers, host: c.Members.Host, log: log, rejoins: map[policy.SiteID]*rejoin{}, spares: map[policy.SiteID]*spare{}}
	for _, m := range db.Members {
		p.rejoins[m.Site], p.spares[m.Site] = &rejoin{Rejoin: c.Members.Rejoin(&p.db, m.Site, log)}, &spare{}
	}
	return p
}

func (p *pair) newTask(site policy.SiteID, primary, replica server) *task {
	return &task{db: &p.db, registers: p.registers, log: p.log, site: site, primary: primary, replica: replica}
}

// run executes steps in their order, until one fails.
func (t *task) run(ctx context.Context, steps []step) error {
	for _, s := range steps {
		t.log.Debug("executing a step", "step", s.name, "primary", t.site)
		if err := t.complete(ctx, s); err != nil {
			return fmt.Errorf("can't %s: %w", s.name, err)
		}
	}
	return nil
}

func (t *task) complete(ctx context.Context, s step) error {
	ctx, cancel := context.WithTimeout(ctx, s.limit)
	defer cancel()
	for {
		if err := s.do(t, ctx); !errors.Is(err, errNotYet) {
			return err
		}
		if !supervise.Sleep(ctx, repeatPause) {
			return ctx.Err()
		}
	}
}
