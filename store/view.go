package store

import (
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"sync"
	"time"
)

// ErrNoVersions is the error of a store that keeps no former versions.
var ErrNoVersions = errors.New("it keeps no versions: expected a bucket with versioning")

// ErrTime is the error of a time at which a store had no state.
var ErrTime = errors.New("the store has no versions of that time")

// AsOf returns a bucket as it was at a time, by its own clock. It can only be read. That time must not be before the first
// version below a prefix.
func AsOf(ctx context.Context, s Store, prefix string, t time.Time) (Store, error) {
	b, is := s.(Versioner)
	if !is {
		return nil, fmt.Errorf("%s: %w", s, ErrNoVersions)
	}
	now, err := b.Now(ctx)
	if err != nil {
		return nil, err
	}
	if t.After(now.Add(2 * time.Second)) { // the view would still change
		return nil, fmt.Errorf("%w: found %s, expected a time before %s, the present time of %s", ErrTime, utc(t), utc(now), s)
	}
	if err := checkStart(ctx, b, prefix, t); err != nil {
		return nil, err
	}
	return View(b, func(h History) int { return h.At(t) }), nil
}

func utc(t time.Time) string { return t.UTC().Format(time.DateTime) }

// checkStart returns an error if the bucket has no versions, or only later ones than a time.
func checkStart(ctx context.Context, b Versioner, prefix string, t time.Time) error {
	var first time.Time
	var reached, versions bool
	for h, err := range b.Histories(ctx, prefix, "") {
		if err != nil {
			return err
		}
		oldest := h[len(h)-1]
		if first.IsZero() || oldest.Written.Before(first) {
			first = oldest.Written
		}
		hasVersionID := oldest.Version != "" && oldest.Version != "null"
		reached = reached || !oldest.After(t)
		versions = versions || len(h) > 1 || hasVersionID
		if reached && versions { // an attacker may have suspended the versioning
			return nil
		}
	}
	if on, err := b.Versioned(ctx); err == nil && !on && !versions {
		return fmt.Errorf("%s: %w", b, ErrNoVersions)
	}
	if !reached && !first.IsZero() {
		return fmt.Errorf("%w: found %s, expected %s or later, the time of the first version in %s/%s", ErrTime, utc(t), utc(first), b, prefix)
	}
	return nil
}

// View returns a store that can only be read, with one version of each key. pick returns its index, or -1 for none.
func View(b Versioner, pick func(History) int) Store { return &view{bucket: b, pick: pick} }

// view does not embed its bucket, so a new method of Store can't write by mistake.
type view struct {
	bucket Versioner
	pick   func(History) int

	mu sync.Mutex
	// listed has the versions that listings have found, which saves a request for each object that is read. former has
	// the generation before it: a log can have millions of pieces.
	listed, former map[string]Version
}

func (v *view) String() string { return v.bucket.String() }

func (v *view) IsBucket() bool { return true }

func (v *view) IsTree() bool { return false }

func (v *view) List(ctx context.Context, prefix, after string) iter.Seq2[Object, error] {
	return func(yield func(Object, error) bool) {
		for h, err := range v.bucket.Histories(ctx, prefix, after) {
			if err != nil {
				yield(Object{}, err)
				return
			}
			if i := v.pick(h); i >= 0 && !h[i].Marker {
				v.remember(h[i])
				if !yield(h[i].Object, nil) {
					return
				}
			}
		}
	}
}

func (v *view) remember(found Version) {
	const generation = 1 << 16
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.listed == nil || len(v.listed) == generation {
		v.listed, v.former = map[string]Version{}, v.listed
	}
	v.listed[found.Key] = found
}

func (v *view) known(key string) (Version, bool) {
	v.mu.Lock()
	defer v.mu.Unlock()
	found, there := v.listed[key]
	if !there {
		found, there = v.former[key]
	}
	return found, there
}

// find returns the version of a key.
func (v *view) find(ctx context.Context, key string) (Version, error) {
	if found, there := v.known(key); there {
		return found, nil
	}
	for o, err := range v.List(ctx, key, "") {
		if err != nil {
			return Version{}, err
		}
		if found, there := v.known(key); there && o.Key == key {
			return found, nil
		}
	}
	return Version{}, fmt.Errorf("%s: read %s: %w", v, key, ErrNotFound)
}

func (v *view) Stat(ctx context.Context, key string) (Object, error) {
	found, err := v.find(ctx, key)
	if err != nil {
		return Object{}, err
	}
	return v.bucket.StatVersion(ctx, found)
}

func (v *view) Open(ctx context.Context, key string, r Range) (io.ReadCloser, Object, error) {
	found, err := v.find(ctx, key)
	if err != nil {
		return nil, Object{}, err
	}
	return v.bucket.OpenVersion(ctx, found, r)
}

// PartSize is only known of current versions.
func (v *view) PartSize(context.Context, string) (int64, error) { return 0, nil }

func (v *view) Versioned(context.Context) (bool, error) { return true, nil }

func (v *view) Sync(context.Context) error { return nil }

func (v *view) Parts(context.Context, Upload) ([]Part, error) { return nil, nil }

func (v *view) Uploads(context.Context, string) ([]Upload, error) { return nil, nil }

func (v *view) refuse(key string) error {
	return fmt.Errorf("%s: write %s: %w: these are former versions", v, key, ErrReadOnly)
}

func (v *view) Put(_ context.Context, w Write) (Object, error) { return Object{}, v.refuse(w.Key) }

func (v *view) Copy(_ context.Context, _ Object, to string) error { return v.refuse(to) }

func (v *view) Delete(_ context.Context, key, _ string) error { return v.refuse(key) }

func (v *view) AbortUpload(_ context.Context, u Upload) error { return v.refuse(u.Key) }

func (v *view) StartUpload(_ context.Context, key string, _ map[string]string) (Upload, error) {
	return Upload{}, v.refuse(key)
}

func (v *view) PutPart(_ context.Context, u Upload, p Part, _ io.Reader) (Part, error) {
	return p, v.refuse(u.Key)
}

func (v *view) FinishUpload(_ context.Context, u Upload, _ []Part, _ string) (Object, error) {
	return Object{}, v.refuse(u.Key)
}
