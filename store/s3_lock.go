package store

import (
	"bytes"
	"cmp"
	"context"
	"crypto/md5"
	"crypto/rand"
	"encoding/base64"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/minio/minio-go/v7"
)

// Lock is the retention (S3 Object Lock) with which a bucket writes all objects outside of Folder. The zero value is none.
type Lock struct {
	// Period is the least time for which an object must remain locked.
	Period time.Duration `json:"period_ns"`
	// Governance lets users with a special right remove the lock. Otherwise the mode is compliance, and nobody can.
	Governance bool `json:"governance,omitzero"`
}

// Term returns the time for which an object is locked at once. It exceeds Period, so that extensions are rare.
func (l Lock) Term() time.Duration { return l.Period + l.Period/4 }

func (l Lock) mode() minio.RetentionMode {
	if l.Governance {
		return minio.Governance
	}
	return minio.Compliance
}

// ErrNoLock is the error of a bucket that has a Lock, but does not protect its objects.
var ErrNoLock = errors.New("the bucket does not lock objects")

// Retention is the lock that the store reports for a version.
type Retention struct {
	Until      time.Time // by the store's clock; zero if the version has no lock
	Governance bool
}

// Locker is a bucket as OpenS3 returns it.
type Locker interface {
	// Now returns the time by the store's clock. It is at most 2 s behind.
	Now(ctx context.Context) (time.Time, error)
	// Extend locks an object for the Term of the Lock if its lock ends before due. It returns
	// the lock that the store reports afterwards.
	Extend(ctx context.Context, key string, due time.Time) (Retention, error)
}

// clockReading is the Date of a response.
type clockReading struct{ date, received time.Time }

// Now adds the monotonic time to the last Date, so a step of this node's clock has no effect. A lock can't be undone, so
// the two clocks must also agree: a proxy may have set the Date.
func (b *bucket) Now(ctx context.Context) (time.Time, error) {
	stale := func(r *clockReading) bool { return r == nil || time.Since(r.received) > time.Minute }
	last := b.skew.last.Load()
	if stale(last) {
		_, err := b.Stat(ctx, Folder+"clock") // any response has the date
		if last = b.skew.last.Load(); stale(last) {
			return time.Time{}, fmt.Errorf("found no response with the time of the store: %v", err)
		}
	}
	now := last.date.Add(time.Since(last.received))
	if time.Until(now).Abs() > maxSkew {
		return time.Time{}, fmt.Errorf("%s: %w, which shows %s", b.where, ErrClock, now.UTC().Format(time.DateTime))
	}
	return now, nil
}

func (b *bucket) locks(key string) bool { return b.lock.Period > 0 && !strings.HasPrefix(key, Folder) }

// lockOf returns the lock for a new version of an object, or zero values if it gets none.
func (b *bucket) lockOf(ctx context.Context, key string) (minio.RetentionMode, time.Time, error) {
	if !b.locks(key) {
		return "", time.Time{}, nil
	}
	now, err := b.Now(ctx)
	return b.lock.mode(), now.Add(b.lock.Term()).Truncate(time.Second), err
}

// checkSum returns an error if a locked write has no MD5. AWS rejects it, but other servers would hide the fault.
func (b *bucket) checkSum(key string, sum []byte) error {
	if b.locks(key) && len(sum) != md5.Size {
		return fmt.Errorf("%s: write %s: a locked object needs an MD5", b.where, key)
	}
	return nil
}

func (b *bucket) Extend(ctx context.Context, key string, due time.Time) (Retention, error) {
	current, had, err := b.retention(ctx, key, "")
	if err != nil || !had.Until.Before(due) {
		return had, err
	}
	mode, until, err := b.lockOf(ctx, key)
	if err != nil {
		return had, err
	}
	err = b.retain(ctx, key, current.VersionID, mode, until)
	if err != nil && !had.Until.IsZero() && had.Governance != b.lock.Governance { // a change of the mode may need more rights
		err = b.retain(ctx, key, current.VersionID, Lock{Governance: had.Governance}.mode(), until)
	}
	if err != nil {
		return had, err
	}
	_, has, err := b.retention(ctx, key, current.VersionID)
	return has, err
}

// retention reads a version with its lock; the current version if that is empty.
func (b *bucket) retention(ctx context.Context, key, version string) (minio.ObjectInfo, Retention, error) {
	o, err := b.core.StatObject(ctx, b.name, key, minio.StatObjectOptions{VersionID: version})
	until, _ := time.Parse(time.RFC3339, o.Metadata.Get("X-Amz-Object-Lock-Retain-Until-Date")) // missing without a lock
	governance := o.Metadata.Get("X-Amz-Object-Lock-Mode") == string(minio.Governance)
	return o, Retention{until, governance}, b.wrap("read the lock of", key, err)
}

func (b *bucket) retain(ctx context.Context, key, version string, mode minio.RetentionMode, until time.Time) error {
	opt := minio.PutObjectRetentionOptions{Mode: &mode, RetainUntilDate: &until, VersionID: version}
	return b.wrap("extend the lock of", key, b.core.PutObjectRetention(ctx, b.name, key, opt))
}

// checkLockSettings reports whether the bucket has a default retention. Only a bucket with a Lock must have Object Lock,
// and allow reading its settings.
func (b *bucket) checkLockSettings(ctx context.Context) (defaultRetention bool, _ error) {
	enabled, _, validity, _, err := b.core.GetObjectLockConfig(ctx, b.name)
	switch absent := minio.ToErrorResponse(err).Code == "ObjectLockConfigurationNotFoundError" || notImplemented(err); {
	case b.lock.Period == 0:
	case absent || err == nil && enabled != "Enabled":
		return false, fmt.Errorf("%w: turn on its versioning, then run 'aws s3api put-object-lock-configuration --bucket %s "+
			"--object-lock-configuration ObjectLockEnabled=Enabled', or create a new bucket with Object Lock", ErrNoLock, b.name)
	case err != nil:
		return false, b.wrap("read the Object Lock settings of", "", err)
	}
	return validity != nil && *validity > 0, nil
}

// proveLock locks a test object for a minute, and returns ErrNoLock if its version can be deleted. A policy may forbid
// that whether the lock works or not, so it also tries to shorten the lock. The lifecycle rule removes the version.
func (b *bucket) proveLock(ctx context.Context) error {
	now, err := b.Now(ctx)
	if err != nil {
		return err
	}
	key, mode, until := Folder+"check/"+rand.Text(), b.lock.mode(), now.Add(time.Minute).Truncate(time.Second)
	written, err := b.putTestObject(ctx, key, minio.PutObjectOptions{Mode: mode, RetainUntilDate: until.Add(-time.Second)})
	if err != nil {
		return err
	}
	defer func() { _ = removeTestObject(ctx, b, key) }()
	if err := b.retain(ctx, key, written.VersionID, mode, until); err != nil {
		return err
	}
	shortened := b.retain(ctx, key, written.VersionID, mode, until.Add(-2*time.Second))
	deleted := b.wrap("delete", key, b.core.RemoveObject(ctx, b.name, key, minio.RemoveObjectOptions{VersionID: written.VersionID}))
	_, has, err := b.retention(ctx, key, written.VersionID)
	switch {
	case errors.Is(err, ErrNotFound) || deleted == nil && err != nil:
		return fmt.Errorf("%w: a locked version could be deleted: use a server that enforces Object Lock", ErrNoLock)
	case err != nil:
		return err
	case has.Until.IsZero():
		return fmt.Errorf("%w: it reports no lock for a locked version: allow s3:GetObjectRetention", ErrNoLock)
	case shortened == nil && has.Until.Before(until):
		return fmt.Errorf("%w: a lock could be shortened: use a server that enforces Object Lock", ErrNoLock)
	}
	return cmp.Or(unlessRefused(shortened), unlessRefused(deleted))
}

// unlessRefused returns nil for the refusal of a request. A timeout or a fault of the server proves nothing.
func unlessRefused(err error) error {
	r, _ := errors.AsType[minio.ErrorResponse](err)
	if errors.Is(err, ErrCredentials) || slices.Contains([]int{http.StatusBadRequest, http.StatusMethodNotAllowed, http.StatusConflict}, r.StatusCode) {
		return nil
	}
	return err
}

// putTestObject writes one byte. It sends the MD5, which AWS requires if the object gets a retention.
func (b *bucket) putTestObject(ctx context.Context, key string, opt minio.PutObjectOptions) (minio.UploadInfo, error) {
	body := []byte("x")
	sum := md5.Sum(body)
	u, err := b.core.PutObject(ctx, b.name, key, bytes.NewReader(body), 1, base64.StdEncoding.EncodeToString(sum[:]), "", opt)
	return u, b.wrap("write", key, err)
}
