package replication

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/cenkalti/backoff/v5"

	"github.com/scloudstack/pharos/backup"
	"github.com/scloudstack/pharos/backup/dblog"
	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/replication/objects"
	"github.com/scloudstack/pharos/safeguard/supervise"
)

// primaryInterval is the longest time between two searches for the primary. Each piece of the log causes a search too.
const primaryInterval = 1500 * time.Millisecond

// formerInterval is the longest time between two attempts to store the log of a former primary.
const formerInterval = 5 * time.Second

// logCopy stores the log of a database while a job has the lease.
type logCopy struct {
	*job
	method databaseMethod
	to     objects.Place
}

// logStream stores the log of a server.
type logStream struct {
	primary database.Observed
	stored  chan dblog.Mark // all commits of the server before these times are in the store
	retry   chan struct{}   // ends the pause after an error
	stop    func()          // returns when the stream has ended
}

// followPrimary stores the log of the member that accepts writes, until ctx ends. While that member is not known, the stream
// of the last primary continues, because a fence may be lifted again.
//
// The log is complete to a time only if its server was still the only primary afterwards.
func (j logCopy) followPrimary(ctx context.Context) {
	members := database.NewMembers(ctx, j.method.db.Engine, j.method.db.Logins)
	defer members.Close()
	stream := logStream{stop: func() {}}
	defer func() { stream.stop() }()
	for stored := (dblog.Mark{}); ; {
		observed := members.Observe()
		primary, err := j.primary(ctx, observed)
		if ctx.Err() != nil {
			return
		}
		if err == nil && (primary.Name != stream.primary.Name || !primary.SameServer(stream.primary)) {
			stream.stop()
			if stream.primary.Name != "" {
				j.restartBaseBackup()
			}
			stream, stored = j.startStream(ctx, primary), dblog.Mark{}
		}
		if err == nil {
			j.noteHeirs(primary, observed)
		} else if errors.Is(err, errReplaced) {
			stream.stop()
			stream = logStream{stop: func() {}}
		} else if _, none := errors.AsType[*database.NoPrimaryError](err); none {
			j.noteFence(ctx, stream.primary.Name, stored, observed)
		}
		if changed := j.setPrimary(stored, err); changed && len(stream.retry) < cap(stream.retry) {
			stream.retry <- struct{}{} // a restored server must not wait for the backoff of a long outage
		}
		select {
		case <-ctx.Done():
			return
		case stored = <-stream.stored:
		case <-time.After(primaryInterval):
		}
	}
}

// setPrimary notes the result of a search for the primary, whose log was stored up to a time before the search. That time
// has no value before the end of the base backup. It reports whether a primary was lost or found.
func (j logCopy) setPrimary(stored dblog.Mark, err error) bool {
	reason := ""
	if err != nil {
		reason = fmt.Sprintf("database %s: %v", j.method.db.Name, err)
	}
	j.mu.Lock()
	s := &j.state
	changed := (s.NoPrimary == "") != (err == nil)
	s.NoPrimary = reason
	if err == nil {
		j.logMark = stored
	}
	if err == nil && s.restoresExactly(stored) {
		s.CompleteTo, s.LogPosition = stored.Time, stored.Position
	}
	j.mu.Unlock()
	if !changed {
		return false
	}
	j.poke()
	if err != nil {
		j.log.Warn("the primary of the database is not known", "error", err)
	}
	return true
}

// setInexact notes why the log may not restore the database exactly. The log is still stored meanwhile, but it is not
// complete. That period is a gap, so a new base backup follows it. A running base backup is not interrupted: if the
// cause comes and goes, none would ever finish.
func (j logCopy) setInexact(reason string) {
	j.mu.Lock()
	before := j.state.Inexact
	j.mu.Unlock()
	if reason == before {
		return
	}
	if reason != "" {
		j.log.Warn("the database can't be restored exactly", "reason", reason)
	}
	j.report(func(s *State) { s.setInexact(reason, time.Now()) })
	j.wake()
}

// restartBaseBackup interrupts a running base backup, because the log that follows does not continue it.
func (j logCopy) restartBaseBackup() {
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.active != nil {
		j.active.cancel()
	}
}

func (j logCopy) startStream(ctx context.Context, primary database.Observed) logStream {
	j.log.Info("storing the log of the primary", "server", primary.Name)
	stored, retry := make(chan dblog.Mark, 1), make(chan struct{}, 1)
	stop := start(ctx, func(ctx context.Context) {
		j.streamLog(ctx, primary.Login, retry, func(t dblog.Mark) {
			select {
			case <-stored: // a search takes long: replace the former time
			default:
			}
			stored <- t
		})
	})
	return logStream{primary, stored, retry, stop}
}

// streamLog stores the log of a server until ctx ends. It starts again after errors.
func (j logCopy) streamLog(ctx context.Context, login database.Login, retry <-chan struct{}, complete func(dblog.Mark)) {
	pauses := backoff.ExponentialBackOff{InitialInterval: time.Second, Multiplier: 2, MaxInterval: 30 * time.Second}
	for ctx.Err() == nil {
		err := j.streamOnce(ctx, login, complete, func() {
			pauses.Reset()
			j.report(func(s *State) {
				s.startLog()
				if s.LogSource.Member != login.String() {
					s.LogSource = LogSource{Member: login.String(), Since: time.Now()}
				}
			})
			j.wake()
		})
		if ctx.Err() != nil {
			return
		}
		j.log.Warn("the log of the database is not stored", "error", err)
		j.report(func(s *State) {
			s.LogError, s.LogBlocked = err.Error(), errors.Is(err, dblog.ErrSynchronous) || errors.Is(err, dblog.ErrFormer)
			if errors.Is(err, dblog.ErrGap) {
				s.loseLog()
			}
		})
		j.wake() // a base backup may be due
		pause := pauses.NextBackOff()
		if errors.Is(err, dblog.ErrFormer) { // its record or an order may arrive at any time
			pause = min(pause, formerInterval)
		}
		select {
		case <-ctx.Done():
		case <-retry:
		case <-time.After(pause):
		}
	}
}

func (j logCopy) streamOnce(ctx context.Context, login database.Login, complete func(dblog.Mark), started func()) error {
	base, err := j.method.options(j.to)
	if err != nil {
		return err
	}
	if v := j.status().Versions; v.Hidden != nil { // the stream would find a gap
		return v.Hidden
	} else if j.target.locked() && v.Listed.IsZero() {
		if err := j.checkVersions(ctx, indexFirst); err != nil {
			return err
		}
	}
	if key := base.Key.Fingerprint(); key != j.fittingKey { // with another key, all pieces would seem damaged
		if err := backup.CheckKey(ctx, base); err != nil {
			return err
		}
		j.fittingKey = key
	}
	log := logAt(base)
	log.Store = base.Key.Signing(j.to.Store, j.logNote) // without retries: the stream repeats failed writes itself
	state, member := j.status(), login.String()
	server, err := j.method.server(j.job, login, dblog.Options{
		Log: log, Complete: complete, Inexact: j.setInexact, AfterGap: state.Base.IsZero(),
		Last: state.storedEnd(), KeepBranch: !j.mayReturn(ctx, member), Branched: func() { j.branch(member) },
		Settings: state.LogSettings, KeepSettings: func(text string) { j.report(func(s *State) { s.LogSettings = text }) },
	})
	if err != nil {
		return err
	}
	return j.explainFormer(member, server.Stream(ctx, started))
}

// keepMerged merges the small pieces of the log from time to time, until ctx ends.
func (j logCopy) keepMerged(ctx context.Context) {
	for supervise.Sleep(ctx, dblog.MergeInterval) {
		base, err := j.method.options(j.to)
		if err == nil && j.status().Versions.Hidden == nil { // a repair needs the bucket as the attack has left it
			err = logAt(base).Merge(ctx, time.Now().Add(-dblog.MergeInterval/2))
		}
		if err != nil && ctx.Err() == nil {
			j.log.Warn("can't merge the pieces of the log", "error", err)
		}
	}
}

const slotInterval = 10 * time.Second

// checkSlots limits the log that database servers retain until it is stored. All nodes with the credentials do that,
// because the owner of a dataset loses its lease while the store is unreachable.
func (r *Replicator) checkSlots(ctx context.Context) {
	failures := supervise.Failures{}
	for supervise.Sleep(ctx, slotInterval) {
		r.mu.Lock()
		datasets, before := r.cfg.Datasets, r.slots
		r.mu.Unlock()
		now := map[string]dblog.Slot{}
		for _, d := range datasets {
			m, isDatabase := d.method().(databaseMethod)
			if !isDatabase {
				continue
			}
			for _, t := range d.Targets {
				var slot *dblog.Slot
				server, err := dblog.New(m.db.Engine, dblog.Options{Dataset: d.Name, Target: t.Name, Limit: m.db.SlotLimit})
				if err == nil {
					slot, err = server.LimitLog(ctx, m.db.Logins, before[d.Name+"/"+t.Name])
				}
				if failures.Due(d.Name+"/"+t.Name, err != nil, time.Now()) {
					r.log.Warn("can't check a replication slot on all members, so slot_limit may not be enforced", "dataset", d.Name, "target", t.Name, "error", err)
				}
				if slot != nil {
					now[d.Name+"/"+t.Name] = *slot
				}
			}
		}
		r.mu.Lock()
		r.slots = now
		r.mu.Unlock()
	}
}
