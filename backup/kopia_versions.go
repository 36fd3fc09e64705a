package backup

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/kopia/kopia/repo/content"

	"github.com/scloudstack/pharos/store"
)

// The beginnings of the names of kopia's settings, and of the parts of its index.
const settingsPrefix, indexPrefix = "kopia.", "x"

// schedule is the only object that kopia overwrites.
const schedule = settingsPrefix + "maintenance"

// Inspected is the result of the inspection of a repository.
type Inspected struct {
	// Packs is the tampering with blocks that the index names, and Index that with the index and the settings.
	Packs, Index []Tampering
	// Points are the recovery points after a repair; nil if they can't be read.
	Points []Point
}

// Index returns the changes of the settings and the index of the repository. It needs few requests.
func (i Inspector) Index(ctx context.Context) ([]Tampering, error) {
	settings, err := i.changed(ctx, settingsPrefix)
	if err != nil {
		return nil, err
	}
	index, err := i.changed(ctx, indexPrefix)
	if err != nil || len(index) == 0 {
		return settings, err
	}
	parts, err := i.indexParts(ctx)
	if err != nil {
		return nil, err
	}
	for _, h := range parts {
		replaced := func(t Tampering) bool {
			return supersedes(i.name(h.Key()), h[len(h)-1].Written, i.name(t.First.Key), t.First.Written)
		}
		if !slices.ContainsFunc(index, replaced) {
			continue
		}
		forged, err := i.foreign(ctx, []store.History{h})
		if err != nil {
			return nil, err
		}
		if len(forged) == 0 {
			index = slices.DeleteFunc(index, replaced)
		}
	}
	index, err = i.OfOwn(ctx, index)
	return append(settings, index...), err
}

func (i Inspector) name(key string) string { return strings.TrimPrefix(key, i.Prefix) }

// changed returns the changes of the objects of the repository whose names begin with a text.
func (i Inspector) changed(ctx context.Context, begin string) ([]Tampering, error) {
	return Judged(ctx, i.Bucket.Histories(ctx, i.Prefix+begin, ""), func(ctx context.Context, h store.History) (*Tampering, error) {
		if !IsObject(i.name(h.Key())) {
			return nil, nil
		}
		return i.Changed(ctx, h, func() bool { return i.name(h.Key()) == schedule })
	})
}

// indexParts returns all keys that kopia lists as parts of the index, the earliest first.
func (i Inspector) indexParts(ctx context.Context) (all []store.History, _ error) {
	for h, err := range i.Bucket.Histories(ctx, i.Prefix+indexPrefix, "") {
		if err != nil {
			return nil, err
		}
		if IsObject(i.name(h.Key())) {
			all = append(all, h)
		}
	}
	slices.SortFunc(all, func(a, b store.History) int { return a[len(a)-1].Written.Compare(b[len(b)-1].Written) })
	return all, nil
}

// supersedes reports whether a part of the index allowed kopia to delete another part at a time.
func supersedes(name string, written time.Time, other string, deleted time.Time) bool {
	parse := func(name string) (kind rune, number int64) {
		if IsObject(name) {
			_, _ = fmt.Sscanf(name, indexPrefix+"%c%d", &kind, &number) // it has that form
		}
		return kind, number
	}
	kind, number := parse(name)
	switch otherKind, otherNumber := parse(other); otherKind {
	case 'n': // a later compaction of its epoch lacks the deleted part
		return kind == 's' && number == otherNumber && !written.After(deleted)
	case 'e', 'w': // only the last mark counts
		return kind == otherKind && number > otherNumber
	}
	return false
}

// Repository returns all tampering with the repository. It ignores o.Store and o.Folder.
func (i Inspector) Repository(ctx context.Context, o Options) (found Inspected, err error) {
	found.Index, err = i.Index(ctx)
	if err != nil {
		return found, err
	}
	parts, err := i.indexParts(ctx)
	if err != nil {
		return found, err
	}
	added, err := i.Added(ctx, parts)
	found.Index = append(found.Index, added...)
	if err != nil {
		return found, err
	}
	for _, begin := range content.PackBlobIDPrefixes { // before the index is read: a run may free packs meanwhile
		packs, err := i.changed(ctx, string(begin))
		if err != nil {
			return found, err
		}
		found.Packs = append(found.Packs, packs...)
	}
	named, err := i.readRepaired(ctx, o, &found)
	found.Packs = slices.DeleteFunc(found.Packs, func(t Tampering) bool { return !named[i.name(t.First.Key)] })
	// A store that fails may hide an earlier change.
	if errors.Is(err, errStore) || ctx.Err() != nil {
		return found, err
	}
	// Other errors must not look as if nothing was changed.
	nothingFound := len(found.Index)+len(found.Packs) == 0
	if nothingFound && !errors.Is(err, ErrNone) {
		return found, err
	}
	return found, nil
}

// readRepaired reads the repository as a repair would leave it. It sets found.Points, and returns the packs in use.
func (i Inspector) readRepaired(ctx context.Context, o Options, found *Inspected) (map[string]bool, error) {
	good := map[string]*store.Version{}
	for _, t := range slices.Concat(found.Index, found.Packs) {
		good[t.First.Key] = t.Good
	}
	o.Folder, o.Store = "", store.View(i.Bucket, func(h store.History) int {
		v, tampered := good[h.Key()]
		return slices.IndexFunc(h, func(one store.Version) bool { return !tampered || v != nil && one.Version == v.Version })
	})
	r, err := open(ctx, o, false)
	if err != nil {
		return nil, err
	}
	defer r.Close()
	named := map[string]bool{}
	if len(found.Packs) > 0 {
		err = r.kopia.ContentReader().IterateContents(ctx, content.IterateOptions{}, func(c content.Info) error {
			named[string(c.PackBlobID)] = true
			return nil
		})
	}
	if err == nil {
		found.Points, err = r.Points(ctx)
	}
	return named, err
}

// signedSince returns the time of the first part of the index that has a signature, or zero.
func (i Inspector) signedSince(ctx context.Context) (time.Time, error) {
	parts, err := i.indexParts(ctx)
	for _, h := range parts {
		if n, err := i.lastSigned(ctx, h); err != nil || n >= 0 {
			return h[len(h)-1].Written, err
		}
	}
	return time.Time{}, err
}
