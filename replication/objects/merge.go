package objects

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"strings"

	"github.com/scloudstack/pharos/safeguard/supervise"
	"github.com/scloudstack/pharos/store"
)

// Place is a folder in a store, or the whole store.
type Place struct {
	Store  store.Store
	Prefix string // empty, or ends with "/"
}

func (p Place) String() string { return strings.TrimSuffix(p.Store.String(), "/") + "/" + p.Prefix }

// inUse returns the place as one to which an application may write: see store.Tree.
func (p Place) inUse() Place { return Place{store.InUse(p.Store), p.Prefix} }

// List returns the files and links of the place in the order of its store. Their keys are relative to it.
func (p Place) List(ctx context.Context, below string) iter.Seq2[store.Object, error] {
	return func(yield func(store.Object, error) bool) {
		for o, err := range p.entries(ctx, below) {
			if hasVanished(err) || isFolder(o) || o.Entry.IsSpecial() {
				continue
			}
			if !yield(o, err) {
				return
			}
		}
	}
}

// entries is List with all that a store.Tree lists. The folder of the place has the empty key. In a bucket, empty objects
// whose keys end with "/" are skipped: S3 tools create them to display empty folders.
func (p Place) entries(ctx context.Context, below string) iter.Seq2[store.Object, error] {
	return func(yield func(store.Object, error) bool) {
		for o, err := range p.Store.List(ctx, p.Prefix+below, "") {
			if err == nil {
				o.Key = strings.TrimPrefix(o.Key, p.Prefix)
				if isFolderMarker(o) {
					continue
				}
			}
			u := unlisted(err)
			if u != nil {
				err = &store.UnlistedError{Key: strings.TrimPrefix(u.Key, p.Prefix), Err: u.Err}
			}
			if !yield(o, err) || err != nil && u == nil {
				return
			}
		}
	}
}

// isFolderMarker reports whether an object of a bucket only stands for a folder. Its key is relative to its place.
func isFolderMarker(o store.Object) bool {
	namedLikeFolder := o.Key == "" || strings.HasSuffix(o.Key, "/")
	return o.Size == 0 && !isFolder(o) && namedLikeFolder
}

// hasVanished reports whether an error of a listing stands for an entry that was deleted or renamed meanwhile.
func hasVanished(err error) bool { return unlisted(err) != nil && errors.Is(err, store.ErrNotFound) }

// sorted is entries in the byte order of the keys. A large listing of a bucket waits in files in spoolDir.
func (p Place) sorted(ctx context.Context, below, spoolDir string) iter.Seq2[store.Object, error] {
	if p.Store.IsBucket() {
		return sortListing(p.entries(ctx, below), spoolDir, sortedAtOnce)
	}
	return func(yield func(store.Object, error) bool) {
		last := ""
		for o, err := range p.entries(ctx, below) {
			if err == nil && last != "" && last >= o.Key { // the merge would treat other objects as deleted
				yield(o, fmt.Errorf("%s: lists %q after %q, expected the byte order of the keys", p, o.Key, last))
				return
			}
			if last = max(last, o.Key); !yield(o, err) {
				return
			}
		}
	}
}

// Check returns an error if the place can't be listed.
func (p Place) Check(ctx context.Context) error {
	for _, err := range p.List(ctx, "") {
		if unlisted(err) == nil {
			return err
		}
	}
	return nil
}

// unlisted returns an error that concerns single objects of a listing, or nil if err ends the listing.
func unlisted(err error) *store.UnlistedError {
	u, _ := errors.AsType[*store.UnlistedError](err)
	return u
}

// pair is a key with its objects on both sides. A side without the key has an empty Key.
type pair struct {
	key            string
	source, target store.Object
	compared       bool // the contents, because the listings show no difference. Only a full run finds such a fault
	conflict       bool // both sides have changed, and the target is kept as a conflict
	displaced      bool // only the target has the key, and the source has an entry of another type with its name
}

func newPair(source, target store.Object) pair {
	return pair{key: cmp.Or(source.Key, target.Key), source: source, target: target}
}

func (p pair) reversed() pair { return newPair(p.target, p.source) }

// outOfDate reports whether an error means that an object has changed since it was listed.
func outOfDate(err error) bool {
	return errors.Is(err, store.ErrChanged) || errors.Is(err, store.ErrNotFound)
}

func (p pair) missing() bool { return p.target.Key == "" }
func (p pair) extra() bool   { return p.source.Key == "" }

// merge joins two sorted listings. Like them, it continues after an UnlistedError and ends after any other.
func merge(source, target iter.Seq2[store.Object, error]) iter.Seq2[pair, error] {
	return func(yield func(pair, error) bool) {
		nextSource, stopSource := iter.Pull2(source)
		defer stopSource()
		nextTarget, stopTarget := iter.Pull2(target)
		defer stopTarget()
		t, errT, moreT := store.Object{}, error(nil), false
		var first supervise.WaitGroup
		defer first.Wait()                                                       // after a panic of the source: stopTarget must not run beside nextTarget
		first.Go(context.Background(), func() { t, errT, moreT = nextTarget() }) // both listings begin at the same time
		s, errS, moreS := nextSource()
		first.Wait()
		for moreS || moreT {
			if err := cmp.Or(errS, errT); err != nil {
				if !yield(pair{}, err) || unlisted(err) == nil {
					return
				}
				if errS != nil {
					s, errS, moreS = nextSource()
				} else {
					t, errT, moreT = nextTarget()
				}
				continue
			}
			var p pair
			if moreS && (!moreT || s.Key <= t.Key) {
				p.key, p.source = s.Key, s
			}
			if moreT && (!moreS || t.Key <= s.Key) {
				p.key, p.target = t.Key, t
			}
			if !yield(p, nil) {
				return
			}
			if !p.extra() {
				s, errS, moreS = nextSource()
			}
			if !p.missing() {
				t, errT, moreT = nextTarget()
			}
		}
	}
}

// remote reports whether another node serves the place.
func (p Place) remote() bool {
	if wrapper, is := p.Store.(interface{ Unwrap() store.Store }); is {
		return Place{Store: wrapper.Unwrap()}.remote()
	}
	return store.Remote(p.Store)
}
