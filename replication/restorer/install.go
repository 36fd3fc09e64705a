package restorer

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strconv"
	"time"

	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/replication"
	"github.com/scloudstack/pharos/safeguard/supervise"
)

// programTimeout limits the time without progress of stop and start. A database may need minutes for its last checkpoint.
const programTimeout = 10 * time.Minute

// install replaces the data at the path by the prepared data. It returns nil if the task ends before the first rename.
func (p *place) install(ctx context.Context, at replication.RestorePlace) error {
	if err := p.enter(Installing); err != nil {
		return err
	}
	defer p.reach(notStopped)
	if current, err := p.stopTogether(ctx, at); !current || err != nil {
		return err
	}
	if err := p.swap(); err != nil {
		return err
	}
	return p.finish(ctx, at, true)
}

// resume completes an interrupted installation, if the former data has left the path. Otherwise it does nothing: the
// run may have ended long ago, and the data at the path may be in use again.
func (p *place) resume(ctx context.Context, at replication.RestorePlace, start bool) error {
	j := p.journal
	occupied, err := exists(j.Path)
	waiting, waitingErr := exists(j.prepared())
	if err = errors.Join(err, waitingErr); err != nil {
		return err
	}
	switch {
	case waiting && !occupied && j.swapBegun():
		if err := p.stop(ctx, at); err != nil {
			return err
		}
		if err := p.swap(); err != nil {
			return err
		}
	case !waiting && occupied && j.Vacated:
	default:
		return nil
	}
	return p.finish(ctx, at, start)
}

// stop stops the user of the path. Each attempt does that, because the host may have started it again.
func (p *place) stop(ctx context.Context, at replication.RestorePlace) error {
	if now := p.r.inspect(replication.Dataset{}, p.journal.Path); now.Mounts != "" { // since the step check
		return errors.New(now.MountObstacle().String())
	}
	if err := p.execute(ctx, "stop", at.Stop); err != nil {
		return err
	}
	return p.checkStopped()
}

// swap puts the prepared data at the path.
func (p *place) swap() error {
	if err := p.checkStopped(); err != nil { // no caller may rename the folder of a running server
		return err
	}
	if err := p.vacate(); err != nil {
		return err
	}
	if err := p.carryRecords(); err != nil {
		return err
	}
	j := p.journal
	j.Vacated, j.Swapped = true, time.Now().UTC()
	if err := p.save(j); err != nil {
		return err
	}
	return p.r.rename(j.prepared(), j.Path)
}

// carryRecords moves the records and the trash of a store from the former data to the prepared data. No copy can create
// them anew while the path is missing.
func (p *place) carryRecords() error {
	j := p.journal
	if j.Former == "" {
		return nil
	}
	records := filepath.Join(j.Former, replication.RecordFolder)
	if there, _ := exists(records); !there { // it is no store, or not even a folder
		return nil
	}
	if err := p.r.rename(records, filepath.Join(j.prepared(), replication.RecordFolder)); err != nil {
		return err
	}
	return p.r.sync(j.prepared())
}

// vacate moves the data at the path to a name that is not in use.
func (p *place) vacate() error {
	j := p.journal
	occupied, err := exists(j.Path)
	if err != nil {
		return err
	}
	if occupied {
		name, err := unusedName(j.Path + formerInfix + j.Run + j.Secret)
		if err != nil {
			return err
		}
		// After a crash between the renames, a service may have created the path again. The first name has the real data.
		if moved, _ := exists(j.Former); !moved {
			j.Former = name
		}
		j.Vacated = false
		if err := p.save(j); err != nil {
			return err
		}
		if err := p.r.rename(j.Path, name); err != nil {
			return err
		}
	}
	return p.r.sync(filepath.Dir(j.Path))
}

func unusedName(wanted string) (string, error) {
	for name, n := wanted, 2; ; name, n = wanted+"."+strconv.Itoa(n), n+1 {
		if taken, err := exists(name); !taken || err != nil {
			return name, err
		}
	}
}

// finish starts the user of the path. The rename must be on disk first, or a loss of power would undo it after the
// first writes.
func (p *place) finish(ctx context.Context, at replication.RestorePlace, start bool) error {
	signal(p.measure)
	if err := p.r.sync(filepath.Dir(p.journal.Path)); err != nil {
		return err
	}
	if start {
		j := p.journal
		j.Placed = true
		if err := p.save(j); err != nil {
			return err
		}
		if err := p.awaitSwaps(ctx); err != nil {
			return err
		}
		if err := p.execute(ctx, "start", at.Start); err != nil {
			return err
		}
		if err := p.checkServer(); err != nil {
			return err
		}
	}
	return p.enter(Installed)
}

// serverFiles exist in a data directory only while PostgreSQL or MariaDB uses it.
var serverFiles = []string{"postmaster.pid", "ibtmp1", "ddl_recovery.log"}

func hasServer(dir string) (bool, error) {
	for _, name := range serverFiles {
		if found, err := exists(filepath.Join(dir, name)); found || err != nil {
			return found, err
		}
	}
	return false, nil
}

// checkServer returns an error if no server uses the restored data of a database. With a wrong path, start has started
// the server with its former data, which the run would take for the restored data.
func (p *place) checkServer() error {
	p.r.mu.Lock()
	points := p.want.dataset.Points
	p.r.mu.Unlock()
	if points == nil || points.Database == nil {
		return nil
	}
	if used, err := hasServer(p.journal.Path); used || err != nil {
		return err
	}
	return fmt.Errorf("start has succeeded, but no server runs in %s: make it the data directory of that server", p.journal.Path)
}

// execute runs the program with this key, if there is any.
func (p *place) execute(ctx context.Context, key string, argv []string) error {
	if argv == nil {
		return nil
	}
	ctx, cancel := supervise.WithStallLimit(ctx, programTimeout)
	defer cancel()
	output, err := p.r.run(ctx, argv)
	if err != nil {
		return fmt.Errorf("%s (%s): %w%s", key, argv[0], err, words.Prefix(": ", output))
	}
	return nil
}
