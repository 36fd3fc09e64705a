package objects

import (
	"context"
	"maps"

	"github.com/scloudstack/pharos/store"
)

// rewritten reports whether the source of a pair may have got other metadata since its copy. That changes neither its
// size nor its ETag, so listings show only its time.
func (r *Pass) rewritten(p pair) bool {
	if r.trees || !p.source.Hashed() { // files have no such metadata
		return false
	}
	// Without this limit, each run would ask again for the objects that were written twice with the same metadata.
	checked := latest(r.history.Checked, r.history.Since)
	unchecked := !checked.IsZero() && !p.source.Modified.Before(checked)
	copiedLater := p.target.Modified.After(p.source.Modified.Add(2 * clockError))
	return unchecked && !copiedLater
}

// compareMetadata compares a pair with equal contents. The error is store.ErrChanged if its listings are out of date.
func (c *copier) compareMetadata(ctx context.Context, p pair) (difference, error) {
	source, err := c.from.Store.Stat(ctx, c.from.Prefix+p.key)
	if err != nil {
		return different, err
	}
	target, err := c.to.Store.Stat(ctx, c.to.Prefix+p.key)
	switch {
	case err != nil:
		return different, err
	case source.ETag != p.source.ETag || target.ETag != p.target.ETag:
		return different, store.ErrChanged
	case !sameMetadata(source, target):
		return otherMetadata, nil
	}
	return equal, nil
}

// replaceMetadata notes the overwrite of a target that differs only in its metadata. Its error ends the run.
func (r *Pass) replaceMetadata(ctx context.Context, p pair) error {
	// Then no change at the source explains the difference. A file of another program has no metadata to lose.
	younger := p.target.Hashed() && p.target.Modified.After(p.source.Modified.Add(clockError))
	if younger && r.collector.targetHasServed() {
		_, copied, err := r.to.version(ctx, r.opts.Target, p.target)
		p.conflict = err != nil || !copied // in doubt the version is kept
	}
	if younger && !p.conflict {
		r.mu.Lock()
		r.undone = r.undone.add(p)
		r.mu.Unlock()
	}
	r.discarded.Add(1) // the former metadata is saved, and it is no sign of an attack
	return r.noteChange(p)
}

// undoneRemark returns the remark about the metadata that a complete run has replaced, or "".
func (r *Pass) undoneRemark() string {
	if r.undone == nil {
		return ""
	}
	return "replaced objects whose metadata may have been changed or dropped at the target: " + r.undone.Text()
}

// sameMetadata reports whether two objects with their headers have the same metadata.
func sameMetadata(source, target store.Object) bool {
	return maps.Equal(metadata(source.Header, source.Header), metadata(target.Header, source.Header))
}

// metadata returns the part of a header that an application has set. If the source has no content
// type, that is left out, because servers choose their own.
func metadata(header, source map[string]string) map[string]string {
	own := maps.Clone(header)
	for _, name := range []string{sourceETag, copyMark, versionHeader, store.ModeHeader} {
		delete(own, name)
	}
	if source["Content-Type"] == "" {
		delete(own, "Content-Type")
	}
	return own
}
