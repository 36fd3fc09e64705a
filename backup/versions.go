package backup

import (
	"bytes"
	"context"
	"crypto/md5"
	"errors"
	"io"
	"iter"
	"slices"
	"sync"
	"time"

	"github.com/scloudstack/pharos/safeguard/supervise"
	"github.com/scloudstack/pharos/store"
)

// Tampering is a change of an object that Pharos has not made.
type Tampering struct {
	// First is the version or delete marker with which it began.
	First store.Version
	// Good is the last version that Pharos has written; nil if the object was added.
	Good *store.Version
}

// Inspector finds tampering in the versions of a bucket. See ADR 50.
type Inspector struct {
	Bucket store.Versioner
	Prefix string // of the repository
	Key    Key
	// AllSign reports that unsigned new objects count as tampering. Otherwise, other tools may rewrite objects.
	AllSign bool
}

const parallelRequests = 16

// Judge returns the tampering with an object, or nil.
type Judge func(context.Context, store.History) (*Tampering, error)

// Judged passes the histories of a listing to judge, concurrently, and returns the results.
func Judged(ctx context.Context, listing iter.Seq2[store.History, error], judge Judge) (all []Tampering, _ error) {
	var mu sync.Mutex // guards all
	pool, ctx := supervise.WithContext(ctx)
	pool.SetLimit(parallelRequests)
	for h, err := range listing {
		if err != nil || ctx.Err() != nil {
			return nil, errors.Join(pool.Wait(), err, context.Cause(ctx))
		}
		supervise.Progressed(ctx)
		pool.Go(func() error {
			found, err := judge(ctx, h)
			if found != nil {
				mu.Lock()
				defer mu.Unlock()
				all = append(all, *found)
			}
			return err
		})
	}
	err := pool.Wait()
	return all, err
}

// Changed returns the change of an object whose last version from Pharos is not current, or nil. The caller must decide
// whether Pharos has deleted it. Without signatures, the first content is good, or the current one if rewritten returns true.
func (i Inspector) Changed(ctx context.Context, h store.History, rewritten func() bool) (*Tampering, error) {
	contents := slices.DeleteFunc(slices.Clone(h), func(v store.Version) bool { return v.Marker })
	if len(contents) == 0 {
		return nil, nil
	}
	original := func(v store.Version) bool { return !v.Marker && v.ETag == contents[len(contents)-1].ETag }
	good := slices.IndexFunc(h, original)
	if good > 0 && slices.ContainsFunc(contents, func(v store.Version) bool { return !original(v) }) {
		signed, err := i.lastSigned(ctx, h)
		if err != nil {
			return nil, err
		}
		currentUnsigned := signed != 0 && !h[0].Marker
		signatureOptional := signed < 0 || !i.AllSign
		switch {
		case currentUnsigned && signatureOptional && rewritten():
			good = 0
		case signed >= 0:
			good = signed
		}
	}
	if good == 0 {
		return nil, nil
	}
	return &Tampering{First: h[good-1], Good: new(h[good])}, nil
}

// foreign returns the objects that have no version from Pharos. Those from before the first signature count as its own.
func (i Inspector) foreign(ctx context.Context, all []store.History) (map[string]bool, error) {
	if !i.AllSign {
		return nil, nil
	}
	listing := func(yield func(store.History, error) bool) {
		_ = slices.ContainsFunc(all, func(h store.History) bool { return !yield(h, nil) })
	}
	unsigned, err := Judged(ctx, listing, func(ctx context.Context, h store.History) (*Tampering, error) {
		if signed, err := i.lastSigned(ctx, h); err != nil || signed >= 0 {
			return nil, err
		}
		return &Tampering{First: h[len(h)-1]}, nil
	})
	if err != nil || len(unsigned) == 0 {
		return nil, err
	}
	since, err := i.signedSince(ctx)
	keys := map[string]bool{}
	for _, t := range unsigned {
		if !since.IsZero() && t.First.Written.After(since) {
			keys[t.First.Key] = true
		}
	}
	return keys, err
}

// Added returns the additions of others among some objects.
func (i Inspector) Added(ctx context.Context, all []store.History) (added []Tampering, _ error) {
	all = slices.DeleteFunc(slices.Clone(all), func(h store.History) bool { return h[0].Marker })
	foreign, err := i.foreign(ctx, all)
	for _, h := range all {
		if foreign[h.Key()] {
			added = append(added, *Addition(h))
			delete(foreign, h.Key())
		}
	}
	return added, err
}

// OfOwn returns tampering without the changes of objects that others have added. A repair deletes those.
func (i Inspector) OfOwn(ctx context.Context, all []Tampering) ([]Tampering, error) {
	var good []store.History
	for _, t := range all {
		if t.Good != nil {
			good = append(good, store.History{*t.Good})
		}
	}
	foreign, err := i.foreign(ctx, good)
	return slices.DeleteFunc(all, func(t Tampering) bool { return t.Good != nil && foreign[t.First.Key] }), err
}

// Earliest returns the time of the first tampering, or zero if there is none.
func Earliest(all []Tampering) (first time.Time) {
	for _, t := range all {
		if first.IsZero() || t.First.Written.Before(first) {
			first = t.First.Written
		}
	}
	return first
}

// Addition returns the tampering that has added a current object.
func Addition(h store.History) *Tampering {
	if marker := slices.IndexFunc(h, func(v store.Version) bool { return v.Marker }); marker > 0 {
		h = h[:marker] // an earlier addition was repaired
	}
	return &Tampering{First: h[len(h)-1]}
}

// Revive makes a version current again. It gets a signature if it has none, because the copy is a new object.
func (i Inspector) Revive(ctx context.Context, v store.Version) error {
	o, err := i.Bucket.StatVersion(ctx, v)
	if err != nil {
		return err
	}
	if _, _, valid := i.Key.Signed(o); valid || o.MD5() == nil {
		return i.Bucket.Revive(ctx, v, nil)
	}
	o.Header[signatureHeader] = i.Key.signature(o.Key, o.MD5(), nil)
	return i.Bucket.Revive(ctx, v, o.Header)
}

// Signed reports whether Pharos has written any version of an object.
func (i Inspector) Signed(ctx context.Context, h store.History) (bool, error) {
	n, err := i.lastSigned(ctx, h)
	return n >= 0 && err == nil, err
}

// lastSigned returns the index of the last version that has a valid signature and its content, or -1.
func (i Inspector) lastSigned(ctx context.Context, h store.History) (int, error) {
	var refused error
	read := false
	for n, v := range h {
		if v.Marker {
			continue
		}
		is, err := i.signed(ctx, v)
		// Versions expire, so a missing version is no failure.
		unavailable := errors.Is(err, store.ErrNotFound) || errors.Is(err, store.ErrUnreadable)
		switch {
		case errors.Is(err, store.ErrCredentials): // it may be encrypted with the key of an attacker
			refused = err
		case is, err != nil && !unavailable:
			return n, err
		default:
			read = true
		}
	}
	if read {
		return -1, nil
	}
	return -1, refused
}

func (i Inspector) signed(ctx context.Context, v store.Version) (bool, error) {
	o, err := i.Bucket.StatVersion(ctx, v)
	sum, _, valid := i.Key.Signed(o)
	if err != nil || !valid || bytes.Equal(sum, o.MD5()) {
		return err == nil && valid, err
	}
	body, _, err := i.Bucket.OpenVersion(ctx, v, store.Range{}) // with encryption by the server, the ETag is no MD5
	if err != nil {
		return false, err
	}
	defer func() { _ = body.Close() }()
	hash := md5.New()
	_, err = io.Copy(hash, io.LimitReader(body, sizeLimit(indexPrefix)))
	return bytes.Equal(sum, hash.Sum(nil)), err
}
