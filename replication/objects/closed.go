package objects

import (
	"context"
	"time"

	"github.com/scloudstack/pharos/store"
)

// An entry is closed if its group or others lose a right, and gain none. At a former source, that
// counts as a write: undoing it would expose data. Other changes of only a mode are undone there.

// stricter reports whether an entry denies its group or others a right that another entry gives them.
func stricter(e, other store.Entry) bool {
	const notOwner = 0o077
	return other.Mode&^e.Mode&notOwner != 0
}

// closedAtTarget reports whether an entry was closed at a former source, while its mode at the source has stayed.
func (r *Pass) closedAtTarget(p pair) bool {
	source, target := p.source.Entry, p.target.Entry
	collects := r.trees && r.collector.targetInUse()
	onlyStricter := stricter(target, source) && !stricter(source, target)
	if !collects || !p.sameType() || !onlyStricter {
		return false
	}
	if source.Copied == 0 { // it is an original, so only its copy has the mode that both once had
		return target.Copied == source.Mode.Perm()
	}
	changedAtSource := source.Copied != source.Mode.Perm()
	outdatedCopy := target.Copied != 0 && target.Copied == target.Mode.Perm()
	if changedAtSource || outdatedCopy {
		return false
	}
	// An original with an older ctime is outdated too: a third site has opened the entry since.
	changed := latest(p.target.Modified, time.Unix(0, target.Changed))
	return changed.After(p.source.Modified)
}

// takeBackMode notes the overwrite of a source whose target has the same content, but was closed.
func (r *Pass) takeBackMode(ctx context.Context, p pair) error {
	r.progress.DoneObjects.Add(1)
	return r.takeBack(ctx, p)
}
