package objects

import "cmp"

// An entry is closed if chmod has taken a right from its group or from others. At a former source, no run undoes that in
// silence: it would expose data. Nor does it reach the source, whose application may need the right.

// notOwner has the rights of the group and of others.
const notOwner = 0o077

// closedAtTarget reports whether the target of a pair is at a former source, and has lost a right that its source still gives.
func (r *Pass) closedAtTarget(p pair) bool {
	mayHaveServed := r.collector.targetHasServed() || r.collector == nil && r.reversed
	if !r.trees || !mayHaveServed || r.opts.Discard || !p.sameType() {
		return false
	}
	source, target := p.source.Entry, p.target.Entry
	former := cmp.Or(target.Copied, source.Copied) // only its copy has the former mode of an original
	lost := former &^ target.Mode
	return lost&source.Mode&notOwner != 0
}

// handleClosed keeps a closed file. If its source has changed too, it is treated like a file that both sides have written.
func (r *Pass) handleClosed(p pair, d difference) error {
	r.progress.DoneObjects.Add(1)
	switch {
	case p.onlyClosed(d):
		r.keepClosed(p)
		return nil
	case r.collector == nil:
		return r.keep(p)
	}
	p.conflict = true
	return r.noteChange(p)
}

// onlyClosed reports whether a closed target seems to have the content of its source. It reads neither, because
// each run asks again.
func (p pair) onlyClosed(d difference) bool {
	if p.target.Hashed() {
		return d != different
	}
	// An original gets another ETag with its mode.
	return p.source.Size == p.target.Size && p.target.Entry.HasTimeOf(p.source.Entry)
}

// keepClosed leaves the target of a pair as it is, and notes it for the operator. No content is missing, so the run is not blocked.
func (r *Pass) keepClosed(p pair) {
	if p.isFolder() {
		r.folders.keepClosed(p.key)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.closed = r.closed.add(p)
}
