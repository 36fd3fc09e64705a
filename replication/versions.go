package replication

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"time"

	"github.com/scloudstack/pharos/backup"
	"github.com/scloudstack/pharos/backup/dblog"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/replication/objects"
	"github.com/scloudstack/pharos/safeguard/supervise"
	"github.com/scloudstack/pharos/store"
)

// VersionState is the result of the last listing of the versions in a bucket. Any node may make it: an attacker can leave
// the lease without an owner.
type VersionState struct {
	Listed time.Time `json:"listed,omitzero"` // its start
	Hidden *Hidden   `json:"hidden,omitzero"` // nil if nothing was found
}

// newest returns the later of two results.
func (v VersionState) newest(o VersionState) VersionState {
	if now := time.Now(); !store.InFuture(o.Listed, now) && (o.Listed.After(v.Listed) || store.InFuture(v.Listed, now)) {
		return o
	}
	return v
}

// Hidden describes the needed objects that others have deleted or replaced, and whose versions remain.
type Hidden struct {
	Dataset string    `json:"dataset"`
	Store   string    `json:"store"`
	Objects int       `json:"objects"`
	Added   int       `json:"added,omitzero"` // objects that make the others unreadable
	Since   time.Time `json:"since"`          // of the first change, by the store's clock
	Locked  bool      `json:"locked,omitzero"`
	// Second reports that the store is not the first target, so commands must name it.
	Second bool `json:"second,omitzero"`
}

// AsOf returns the last whole second before the first change.
func (h *Hidden) AsOf() time.Time { return h.Since.Truncate(time.Second).Add(-time.Second) }

// Command returns the line with a command, such as "backup list", for the versions before the first change.
func (h *Hidden) Command(action string) string {
	line := fmt.Sprintf("pharos %s %s --as-of %q", action, h.Dataset, utcSecond(h.AsOf()))
	if h.Second {
		line += " --from " + h.Store
	}
	return line
}

// Error returns the finding without a next step.
func (h *Hidden) Error() string {
	noun, n, change := "object", h.Objects, "deleted or replaced"
	if n == 0 {
		n, change = h.Added, "added"
	} else if h.Locked {
		noun = "locked object"
	}
	return fmt.Sprintf("%s of %s in %s %s %s since %s, not by Pharos", words.Count(n, noun), h.Dataset, h.Store,
		words.Plural(n, "was", "were"), change, utcSecond(h.Since))
}

func (h *Hidden) reason() string {
	text := fmt.Sprintf("%v: replace the credentials, then run '%s'", h, h.Command("replication repair"))
	if !h.Locked {
		text += `; if that was intended, name another folder in "to"`
	}
	return text
}

// showHidden sets the condition that follows from hidden versions. It is the cause of any other problem.
func (s *Status) showHidden() {
	if h := s.Versions.Hidden; h != nil {
		s.Condition, s.Reason, s.CompleteTo = Blocked, h.reason(), time.Time{}
	}
}

// hiddenAlarm returns the alarm about hidden versions.
func (s Status) hiddenAlarm() policy.AlarmStatus {
	h, intact := s.Versions.Hidden, "intact"
	if until := s.LockedUntil(); !until.IsZero() {
		intact = "locked until " + utcSecond(until)
	}
	return policy.AlarmStatus{
		Code: policy.AlarmPointsHidden, Severity: policy.Critical, Stage: 5, Since: h.Since,
		Title:   fmt.Sprintf("recovery points of %s in %s were tampered with", s.Dataset, s.Target),
		Reason:  h.Error(),
		Remedy:  "The former versions are " + intact + ". Replace the credentials. Backups continue after '" + h.Command("replication repair") + "'",
		Command: h.Command("backup list"),
	}
}

// unlisted reports whether the hourly listing of a locked store has failed several times.
func (s Status) unlisted(now time.Time) bool {
	return s.Lock.Period > 0 && !s.Versions.Listed.IsZero() && now.Sub(s.Versions.Listed) > 3*listingInterval
}

// inspection searches the versions of a dataset in a bucket for tampering.
type inspection struct {
	backup.Inspector
	method   pointMethod
	target   Location
	options  backup.Options
	attacked time.Time // all later pieces of a log are searched for additions; zero: only doubtful pieces
}

// inspection returns store.ErrNoVersions for a directory.
func (d Dataset) inspection(target Location) (i inspection, err error) {
	i.method, err = d.method().points()
	if err != nil {
		return i, err
	}
	if target.Dir != "" {
		return i, fmt.Errorf("store %s: %w", target.Name, store.ErrNoVersions)
	}
	at, err := target.Open()
	if err != nil {
		return i, err
	}
	i.options, err = i.method.options(at)
	i.target, i.Inspector = target, backup.Inspector{Bucket: at.Store.(store.Versioner), Prefix: i.options.Prefix, Key: i.options.Key, AllSign: target.locked()}
	return i, err
}

// locked reports whether the store has a lock.
func (l Location) locked() bool { return l.S3.Lock.Period > 0 }

// find returns the tampering with the index and the settings, and that with the data.
func (i inspection) find(ctx context.Context) (index, data []backup.Tampering, _ error) {
	for needed, log := (dblog.Needed{}), []backup.Tampering(nil); ; {
		found, err := i.Repository(ctx, i.options)
		if err != nil || !i.method.traits().hasLog || len(found.Points) == 0 {
			return found.Index, found.Packs, err
		}
		if reflect.DeepEqual(needed, neededLog(found.Points)) { // so no run has deleted expired pieces during their listing
			return found.Index, append(found.Packs, log...), nil
		}
		needed = neededLog(found.Points)
		if log, err = logAt(i.options).Tampered(ctx, i.Inspector, needed, i.attacked); err != nil || len(log) == 0 {
			return found.Index, found.Packs, err
		}
	}
}

// describe returns nil if there is no tampering.
func (i inspection) describe(all []backup.Tampering) *Hidden {
	if len(all) == 0 {
		return nil
	}
	h := &Hidden{
		Dataset: i.method.Name, Store: i.target.Name, Since: backup.Earliest(all).UTC(), Locked: i.target.locked(),
		Second: i.target.Name != i.method.Targets[0].Name,
	}
	for _, t := range all {
		if t.Good == nil {
			h.Added++
		} else {
			h.Objects++
		}
	}
	return h
}

// depth says how much of a bucket is searched for hidden versions.
type depth bool

const (
	// indexFirst lists the data only if the index was tampered with. That takes few requests, and finds hidden recovery points.
	indexFirst depth = false
	everything depth = true
)

// hidden searches a target for hidden versions. The error is store.ErrNoVersions if a store without a lock does not allow that.
func (d Dataset) hidden(ctx context.Context, target Location, search depth) (_ *Hidden, err error) {
	var index, data []backup.Tampering
	i, err := d.inspection(target)
	if err == nil && search == indexFirst {
		index, err = i.Index(ctx)
	}
	if err == nil && (search == everything || len(index) > 0) {
		index, data, err = i.find(ctx)
	}
	if err != nil && i.Bucket != nil && !target.locked() {
		if on, failed := i.Bucket.KeepsVersions(ctx); errors.Is(err, store.ErrCredentials) || failed == nil && !on {
			err = fmt.Errorf("%w: %w", store.ErrNoVersions, err)
		}
	}
	if err != nil {
		return nil, err
	}
	return i.describe(slices.Concat(index, data)), nil
}

// findHidden is hidden for a restore, which must not fail because of the search. from is the name of the store.
func (d Dataset) findHidden(ctx context.Context, from string, search depth) *Hidden {
	target, err := d.Target(from)
	if err != nil || !d.asOf.IsZero() {
		return nil
	}
	if search == indexFirst && !target.locked() {
		return nil
	}
	found, _ := d.hidden(ctx, target, search)
	return found
}

// explain returns the hidden versions in a store instead of an error that they may have caused.
func (d Dataset) explain(ctx context.Context, from string, err error) error {
	causes := []error{backup.ErrNone, backup.ErrDamaged, backup.ErrKey, dblog.ErrMissing, store.ErrNotFound}
	if slices.ContainsFunc(causes, func(cause error) bool { return errors.Is(err, cause) }) {
		if found := d.findHidden(ctx, from, everything); found != nil {
			return found
		}
	}
	return err
}

// checkVersions searches the target for hidden versions and notes the result. It returns a BlockedError if there are any.
func (j *job) checkVersions(ctx context.Context, search depth) error {
	if j.target.Dir != "" {
		return nil
	}
	select {
	case j.listing <- struct{}{}:
		defer func() { <-j.listing }()
	case <-ctx.Done(): // the other listing may wait for a store that stalls
		return ctx.Err()
	}
	before, start := j.status().Versions.Hidden, time.Now().UTC()
	if before != nil {
		search = everything
	}
	found, err := j.dataset.hidden(ctx, j.target, search)
	if err != nil {
		return rejectIf(before != nil || !errors.Is(err, store.ErrNoVersions), err)
	}
	if search == everything || found != nil {
		j.report(func(s *State) {
			s.Versions = (VersionState{start, found})
			if before != nil && found == nil {
				s.Locks.Due = time.Time{} // the finding has stopped the extension
			}
		})
	}
	if found == nil {
		return nil
	}
	if before == nil {
		j.log.Error("recovery points were tampered with", "reason", found.Error())
	}
	return &objects.BlockedError{Reason: found.reason()}
}

// causeOf returns the hidden versions if there are any, else err, else the error of the search.
func (j *job) causeOf(ctx context.Context, err error) error {
	found := j.checkVersions(ctx, everything)
	if err == nil || errors.As(found, new(*objects.BlockedError)) {
		return found
	}
	return err
}

const (
	listingInterval = time.Hour
	listingRetry    = 5 * time.Minute // after an error or a finding; also the priority of the owner
	listingTick     = 5 * time.Second
)

// watchVersions lists the versions once an hour until ctx ends, and when a symptom of an attack appears.
func (j *job) watchVersions(ctx context.Context) {
	var tried time.Time
	for suspicious := false; supervise.Sleep(ctx, listingTick); {
		s, before := j.status(), suspicious
		suspicious = s.Untrusted || !s.LostLog().IsZero()
		pause := listingInterval
		if s.Versions.Hidden != nil {
			pause = listingRetry
		}
		if s.Owner != j.cfg.Node {
			pause += listingRetry
		}
		due := time.Since(s.Versions.Listed).Abs() >= pause && time.Since(tried) >= listingRetry
		if !due && (before || !suspicious) {
			continue
		}
		tried = time.Now()
		if err := j.checkVersions(ctx, everything); err != nil && !errors.As(err, new(*objects.BlockedError)) && ctx.Err() == nil {
			j.log.Warn("can't list the versions of the recovery points", "error", err)
		}
	}
}
