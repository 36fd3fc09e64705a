package drill

import (
	"cmp"
	"context"
	"errors"
	"net/netip"
	"slices"
	"time"

	"github.com/scloudstack/pharos/backup/dblog"
	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/drill/sandbox"
	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/replication/meter"
	"github.com/scloudstack/pharos/safeguard/supervise"
)

// The functions that run in the sandbox.
const (
	callInspect = "inspect"
	callReplay  = "replay"
	callServe   = "serve"
	callQuery   = "query"
	callHealth  = "health"
)

// Inside does the work of a process of a sandbox, and then exits. In all other processes it returns
// at once. A program that executes drills must call it first.
func Inside() {
	sandbox.Main(map[string]sandbox.Handler{
		callInspect: sandbox.Handle(inspect),
		callReplay:  sandbox.Handle(replay), callServe: sandbox.Handle(serve), callQuery: sandbox.Handle(query), callHealth: sandbox.Handle(checkHealth),
	})
}

// server is a restored database.
type server struct {
	Engine, Dir string
	Address     netip.AddrPort
	Name, Query string
	Timeout     time.Duration
	Version     string // of the base backup
	Dump        bool   // the base backup is SQL
}

func (s server) engine() database.Engine {
	all := database.Engines()
	return all[slices.IndexFunc(all, func(e database.Engine) bool { return e.Name == s.Engine })]
}

// inspect reports whether the sandbox has the programs that the base backup needs.
func inspect(_ context.Context, s server) (installed bool, _ error) {
	obstacles := dblog.Inspect(s.engine(), s.Dir).Obstacles(s.Version, s.Dump)
	return !slices.ContainsFunc(obstacles, words.Obstacle.Vital), nil
}

func replay(ctx context.Context, s server) (warnings []string, err error) {
	var p meter.Progress
	err = whileProgressing(ctx, &p, s.Timeout, func(ctx context.Context) (err error) {
		warnings, err = dblog.Replay(ctx, s.engine(), s.Dir, dblog.ReplayOptions{Progress: func(bytes int) { p.Done(0, int64(bytes)) }})
		return err
	})
	return warnings, err
}

// serve returns when the server accepts connections. It runs until the sandbox ends.
func serve(ctx context.Context, s server) (any, error) {
	result := make(chan error, 2)
	ctx = context.WithoutCancel(ctx)
	supervise.Go(ctx, func() error {
		return dblog.Serve(ctx, s.engine(), s.Dir, s.Address.String(), func() { result <- nil })
	}, func(err error) { result <- cmp.Or(err, errors.New("the server has ended")) })
	return nil, <-result
}

func query(ctx context.Context, s server) ([]string, error) {
	column, err := dblog.Query(ctx, s.engine(), s.Dir, s.Name, s.Query)
	slices.Sort(column)
	column = slices.Compact(column)
	return column[:min(len(column), 3)], err // enough to find a value that is not true
}
