package objects

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"iter"
	"strings"

	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/store"
)

// Between two trees, a copy has the folders, links, modes and times of its source (ADR 68). A bucket has only files.

func isFolder(o store.Object) bool { return o.Entry.Mode.IsDir() }

func (p pair) isFolder() bool { return isFolder(p.source) || isFolder(p.target) }

// sameType reports whether both sides are files, or links, or folders.
func (p pair) sameType() bool { return p.source.Entry.Mode.Type() == p.target.Entry.Mode.Type() }

// carries reports whether a copy has entries of this type.
func (c *copier) carries(o store.Object) bool {
	return o.Entry.Mode.IsRegular() || c.trees && !o.Entry.IsSpecial()
}

// attributesDiffer reports whether the target of a pair lacks the mode or the time of its source.
func (c *copier) attributesDiffer(p pair) bool {
	source, target := p.source.Entry, p.target.Entry
	return c.trees && (source.Mode != target.Mode || !target.HasTimeOf(source))
}

// alike reports whether the listings prove that the target of a pair needs nothing.
func (c *copier) alike(p pair) bool { return same(p.source, p.target) && !c.attributesDiffer(p) }

// twins finds a file and a folder with the same name in sorted pairs. It has the files on one side
// whose folder can still follow: "a.txt" comes between "a" and "a/".
type twins []pair

// displaced returns the pair of an entry at the target whose name the source uses for another type.
func (t *twins) displaced(p pair) (former pair, found bool) {
	for len(*t) > 0 && (*t)[len(*t)-1].key+"/" <= p.key {
		file := (*t)[len(*t)-1]
		*t = (*t)[:len(*t)-1]
		switch {
		case file.key+"/" != p.key:
		case file.extra() && p.missing():
			former, found = file, true
		case file.missing() && p.extra():
			former, found = p, true
		}
	}
	if !p.isFolder() && (p.extra() || p.missing()) {
		*t = append(*t, p)
	}
	former.displaced = found
	return former, found
}

// survey has the facts about a listing of one side, beside its objects.
type survey struct {
	top     store.Object // the folder of the place; zero for a bucket, or if it is missing
	files   int          // and links
	special *Kept        // sockets, pipes and devices
	omitted *Kept        // links and empty folders, if the other side is a bucket
	volumes []string     // the keys of the first mount points below top

	newest   int64   // the last Entry.Changed
	recent   bool    // an entry may have changed during the listing
	vanished bool    // one was deleted or renamed during the listing
	census   *census // gets the objects; nil if they are not needed again
}

// listing returns the objects of a side that a copy carries, in the byte order of their keys. It notes all else in a survey.
func (c *copier) listing(ctx context.Context, at Place, below, spoolDir string, s *survey) iter.Seq2[store.Object, error] {
	return func(yield func(store.Object, error) bool) {
		for o, err := range at.sorted(ctx, below, spoolDir) {
			if hasVanished(err) {
				s.vanished = true
				continue
			}
			if err == nil && !c.admit(at, o, s) {
				continue
			}
			if !yield(o, err) {
				return
			}
		}
	}
}

// admit notes an entry in a survey, and reports whether a copy carries it.
func (c *copier) admit(at Place, o store.Object, s *survey) bool {
	if !at.Store.IsTree() && c.exclude.Covers(o.Key) { // a tree does not even read them
		return false
	}
	if o.Entry.IsSpecial() {
		s.special = s.special.with(o.Key)
		return false
	}
	s.noteVolume(o)
	s.newest = max(s.newest, o.Entry.Changed)
	s.recent = s.recent || o.Entry.Recent
	switch {
	case o.Key == "":
		s.top = o
		return false
	case c.carries(o):
	case o.Entry.IsLink() || o.Entry.Empty:
		s.omitted = s.omitted.with(o.Key)
		return false
	default: // the keys of its files imply the folder
		return false
	}
	if !isFolder(o) {
		s.files++
	}
	s.census.add(o)
	return true
}

// with returns the list with one more key. k may be nil.
func (k *Kept) with(key string) *Kept {
	if k == nil {
		k = &Kept{}
	}
	k.Count++
	if len(k.First) < sampled {
		k.First = append(k.First, key)
	}
	return k
}

// omission returns the remark about the entries that a bucket can't hold, or "".
func (s *survey) omission() string {
	if s.omitted == nil {
		return ""
	}
	const remedy = "recovery points keep them: back up the folder with from.path"
	count := words.Plural(s.omitted.Count, "link or empty folder", "links and empty folders")
	return fmt.Sprintf("a bucket can't hold %d %s (%s); %s", s.omitted.Count, count, s.omitted.Text(), remedy)
}

// updating returns the function that gives a target the attributes of its source, whose content it has.
func (r *Pass) updating(p pair) func(ctx context.Context) error {
	return func(ctx context.Context) error {
		now, err := r.from.Store.Stat(ctx, r.from.Prefix+p.key)
		if err != nil || now.ETag != p.source.ETag {
			return err // a new content is left to the next listing
		}
		to := r.to.Prefix + p.key
		header := r.header(to, now, p.target.MD5())
		_, err = r.to.Store.Put(ctx, store.Write{Key: to, Body: bytes.NewReader(nil), Header: header, If: p.target.ETag, KeepsContent: true})
		switch {
		case errors.Is(err, store.ErrRejected):
			return r.refreshing(p)(ctx)
		case errors.Is(err, store.ErrChanged):
			return nil
		}
		return err
	}
}

// observed is a tree that calls a function before each change that its application could see.
type observed struct {
	store.Store
	before func(ctx context.Context, key string, altersFolder bool) error
}

// Unwrap returns the store itself.
func (s observed) Unwrap() store.Store { return s.Store }

func (s observed) change(ctx context.Context, key, condition string, altersFolder bool) error {
	if condition == store.Aside || strings.HasPrefix(key, store.Folder) {
		return nil
	}
	return s.before(ctx, key, altersFolder)
}

func (s observed) Put(ctx context.Context, w store.Write) (store.Object, error) {
	// The pass itself notes the folders that it creates.
	altersFolder := !w.KeepsContent && w.Key != "" && !strings.HasSuffix(w.Key, "/")
	if err := s.change(ctx, w.Key, w.If, altersFolder); err != nil {
		return store.Object{}, err
	}
	return s.Store.Put(ctx, w)
}

func (s observed) FinishUpload(ctx context.Context, u store.Upload, parts []store.Part, condition string) (store.Object, error) {
	if err := s.change(ctx, u.Key, condition, true); err != nil {
		return store.Object{}, err
	}
	return s.Store.FinishUpload(ctx, u, parts, condition)
}

func (s observed) Delete(ctx context.Context, key, etag string) error {
	if err := s.change(ctx, key, etag, true); err != nil {
		return err
	}
	return s.Store.Delete(ctx, key, etag)
}

// beforeChange prepares a change of an entry at the target.
func (c *copier) beforeChange(ctx context.Context, key string, altersFolder bool) error {
	if altersFolder && c.trees {
		c.folders.note(parentOf(strings.TrimPrefix(key, c.to.Prefix)), altered)
	}
	return c.marker.begin(ctx)
}
