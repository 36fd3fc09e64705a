package replication

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/scloudstack/pharos/backup"
	"github.com/scloudstack/pharos/backup/dblog"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/replication/objects"
	"github.com/scloudstack/pharos/safeguard/supervise"
	"github.com/scloudstack/pharos/store"
)

// Locks is the result of the last extension of the locks at a target. Its times are by the store's clock. See ADR 49.
type Locks struct {
	Settings store.Lock `json:"settings,omitzero"` // with which it was made
	// Until is the time before which no lock ends, also of objects that were written later. It is zero if that is not known.
	Until time.Time `json:"until,omitzero"`
	Due   time.Time `json:"due,omitzero"` // of the next extension
	// Governance reports that some objects have that mode.
	Governance bool   `json:"governance,omitzero"`
	Error      string `json:"error,omitzero"` // of a later attempt
}

// lockMargin returns how long an extension may take, or be late, before less than the period remains.
func lockMargin(l store.Lock) time.Duration { return min(l.Period/8, 24*time.Hour) }

// needs reports whether a key, without the target's prefix, belongs to the recovery points or the log. That includes
// blocks that no recovery point has at present, because the next one may use them again.
func (m pointMethod) needs(key string) bool {
	if piece, is := strings.CutPrefix(key, logFolder); is {
		return m.traits().hasLog && dblog.IsPiece(piece)
	}
	name, is := strings.CutPrefix(key, m.folder)
	return is && backup.IsObject(name)
}

// keepLocks extends the locks whenever that is due, until ctx ends. It does not depend on runs, which may be paused or fail.
func (m pointMethod) keepLocks(ctx context.Context, j *job, home target) {
	lock := j.target.S3.Lock
	if lock.Period == 0 {
		j.mu.Lock()
		defer j.mu.Unlock()
		j.state.Locks = Locks{} // new objects get no lock
		return
	}
	for first := true; ; first = false { // the state may have been copied with the bucket, so each owner reads the locks
		s := j.status()
		now, err := home.locker.Now(ctx)
		due := first || s.Locks.Settings != lock || !now.Before(s.Locks.Due)
		if err == nil && due {
			m.extendLocks(ctx, j, home, now)
		}
		if !supervise.Sleep(ctx, min(lockMargin(lock)/8, time.Minute)) { // the lease reports a store that fails
			return
		}
	}
}

// extendLocks extends the locks and notes the result. After an error the date stays, because it is also the time until
// which hidden versions can be rescued.
func (m pointMethod) extendLocks(ctx context.Context, j *job, home target, now time.Time) {
	s := j.status()
	locks, err := s.Locks, rejectIf(s.Lost, errors.New(lostReason))
	unchecked := j.checkVersions(ctx, everything)
	if hidden, found := errors.AsType[*objects.BlockedError](unchecked); found {
		err = hidden // the objects of an attacker must neither get a lock nor count as locked
	}
	if err == nil {
		locks, err = m.extendAll(ctx, home, s, now)
		err = cmp.Or(err, unchecked) // a hidden version would have kept its former date
	}
	if ctx.Err() != nil {
		return
	}
	if err != nil {
		j.log.Warn("can't extend the locks of recovery points", "error", err)
		locks = s.Locks
		locks.Settings, locks.Error, locks.Due = s.Lock, err.Error(), now.Add(min(lockMargin(s.Lock)/4, time.Hour))
		if latest := earliestNewLock(s.Lock, now); locks.Until.After(latest) { // the period was shortened
			locks.Until = latest
		}
	}
	j.report(func(s *State) { s.Locks = locks })
}

// earliestNewLock returns the time before which no lock ends of the objects that are written now or later.
func earliestNewLock(l store.Lock, now time.Time) time.Time {
	upload := min(lockMargin(l)/4, 10*time.Minute) // it got its date when it began
	return now.Add(l.Term() - upload).Truncate(time.Second)
}

// awaitLocks gives a running extension some time, because the next recovery point shares old blocks. It does not wait for
// hours: a recovery point with short locks is better than none, and has an alarm.
func (j *job) awaitLocks(ctx context.Context) {
	for end := time.Now().Add(time.Minute); time.Now().Before(end); {
		s := j.status()
		extending := s.LockBehind(time.Now()) && !s.Lost && s.Locks.Error == ""
		if !extending || !supervise.Sleep(ctx, 100*time.Millisecond) {
			return
		}
	}
}

// extendAll extends the locks of all needed objects, and returns the earliest date that the store reports afterwards.
func (m pointMethod) extendAll(ctx context.Context, home target, s Status, now time.Time) (Locks, error) {
	const parallel, mostFailures = 32, 1000 // a day of a log has up to 86,400 pieces
	locks, found := Locks{Settings: s.Lock, Until: earliestNewLock(s.Lock, now)}, false
	margin, due := lockMargin(s.Lock), locks.Until
	if soon := now.Add(s.Lock.Period + 2*margin); soon.Before(due) && (s.Locks.Error != "" || now.Before(s.Locks.Due)) {
		due = soon // a restart or another attempt must not write all locks again
	}
	var failed objects.Failed
	var mu sync.Mutex // guards locks and failed
	pool, poolCtx := supervise.WithContext(ctx)
	pool.SetLimit(parallel)
	for o, err := range store.WithRetries(home.Store).List(poolCtx, home.Prefix, "") {
		if err != nil && !errors.As(err, new(*store.UnlistedError)) {
			return Locks{}, errors.Join(pool.Wait(), err)
		}
		if err != nil || !m.needs(strings.TrimPrefix(o.Key, home.Prefix)) {
			continue
		}
		found = true
		pool.Go(func() error {
			has, err := home.locker.Extend(poolCtx, o.Key, due)
			if errors.Is(err, store.ErrNotFound) {
				if _, err := home.Store.Stat(poolCtx, o.Key); errors.Is(err, store.ErrNotFound) {
					return nil // it has expired since it was listed
				}
			}
			mu.Lock()
			defer mu.Unlock()
			switch {
			case err != nil:
				failed.Add(o.Key, err)
				if failed.Count == mostFailures {
					return err
				}
			case has.Until.Before(now.Add(s.Lock.Period)):
				failed.Add(o.Key, errors.New("the store has accepted a longer lock, but does not report it"))
			default:
				locks.Governance = locks.Governance || has.Governance
				if has.Until.Before(locks.Until) {
					locks.Until = has.Until
				}
			}
			return nil
		})
	}
	if _ = pool.Wait(); failed.Count > 0 {
		return Locks{}, &failed
	}
	locks.Due = locks.Until.Add(-s.Lock.Period - margin)
	if found {
		return locks, nil
	}
	if s.Stored > 0 {
		return Locks{}, errors.New(lostReason)
	}
	locks.Due = now // the locks of the first objects are read back soon
	return locks, nil
}

// LockedUntil returns the time before which nobody can destroy a recovery point or the log. It is zero if there are none,
// or if they are not known to be locked.
func (s Status) LockedUntil() time.Time {
	if s.Lock.Period == 0 || s.Stored == 0 {
		return time.Time{}
	}
	return s.Locks.Until
}

// LockBehind reports whether recovery points are locked for less than the configured period.
func (s Status) LockBehind(now time.Time) bool {
	return s.Lock.Period > 0 && s.Stored > 0 && s.Locks.Until.Before(now.Add(s.Lock.Period))
}

// lockAlarm returns the alarm about locks that are shorter or weaker than configured, or the zero value.
func (s Status) lockAlarm(now time.Time) policy.AlarmStatus {
	a := policy.AlarmStatus{Code: policy.AlarmLockBehind, Stage: 1, Error: s.Locks.Error}
	name, until := fmt.Sprintf("recovery points of %s in %s", s.Dataset, s.Target), s.Locks.Until
	switch {
	case s.LockBehind(now) && until.After(now):
		a.Title = fmt.Sprintf("%s are locked for less than %s", name, words.Exact(s.Lock.Period))
		a.Reason, a.Since = "the first lock ends at "+utcSecond(until), until.Add(-s.Lock.Period)
	case s.LockBehind(now):
		a.Title, a.Effect, a.Stage = name+" are not locked", "a stolen key could destroy them", 2
		if !until.IsZero() { // else the lock was just turned on
			a.Severity, a.Since, a.Stage = policy.Critical, until, 3
		}
	case !s.LockedUntil().IsZero() && s.Locks.Governance && !s.Lock.Governance:
		a.Title, a.Reason = name+" are locked in governance mode", "the node may not change older objects to compliance mode"
		a.Remedy = "See 'From a trial to compliance mode' in docs/locked-copies.md"
	default:
		return policy.AlarmStatus{}
	}
	return a
}
