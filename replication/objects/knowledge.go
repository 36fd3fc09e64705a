package objects

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/scloudstack/pharos/safeguard/supervise"
	"github.com/scloudstack/pharos/store"
)

// knowledge lists the writes of the application that a store has, or has had. It is a version vector: if the store lacks
// such a version, it was overwritten or deleted there. Less knowledge never loses an object, but can bring a deleted
// object back. See ADR 37.
type knowledge struct {
	Stores map[string]writes `json:"stores"` // by the store to which the application wrote
	// Recent are single versions that Stores does not cover yet, by their IDs.
	Recent map[string]version `json:"recent,omitempty"`
	// Listed is Options.Since of the last direction for which the store, as the new source, has added its copies to Recent.
	Listed time.Time `json:"listed,omitzero"`
}

// writes describes the writes of the application to one store.
type writes struct {
	Before time.Time `json:"before,omitzero"` // all that were visible before this time are known
	Used   time.Time `json:"used,omitzero"`   // the last time at which the application may have used the store
}

const (
	// lateWrites is the time without a write after which the clients have left a former source.
	lateWrites = time.Hour
	mostRecent = 8_000 // versions in a record, which must stay below 1 MiB
)

func newKnowledge() knowledge {
	return knowledge{Stores: map[string]writes{}, Recent: map[string]version{}}
}

// has reports whether the store with this name and this knowledge has had a version.
func (k knowledge) has(name string, v version) bool {
	if v.store == "" || v.store == name || v.visible.Before(k.Stores[v.store].Before) {
		return true
	}
	seen, found := k.Recent[v.id]
	return found && seen.written.Sub(v.written).Abs() <= clockError // the same content can be written again
}

// inUse reports whether a store may have writes of the application that are not known yet.
func (k knowledge) inUse(name string) bool {
	w := k.Stores[name]
	return !w.Used.IsZero() && w.Before.Before(w.Used.Add(lateWrites))
}

// lacksSince reports whether the store with this name may lack writes at other stores, and the time from which on it may.
func (k knowledge) lacksSince(name string) (since time.Time, found bool) {
	for other, w := range k.Stores {
		if other == name || !k.inUse(other) {
			continue
		}
		if !found || w.Before.Before(since) {
			since, found = w.Before, true
		}
	}
	return since, found
}

// advance raises the times of a store.
func (k knowledge) advance(name string, to writes) {
	w := k.Stores[name]
	k.Stores[name] = writes{latest(w.Before, to.Before), latest(w.Used, to.Used)}
}

// noteObject adds the version of an object, until Stores covers also its original.
func (k knowledge) noteObject(v version, size int64) {
	v.visible = v.written.Add(uploadTime(size))
	k.note(v)
}

// noteCopies adds the copies in the store with this name whose originals may have become visible after a time.
func (k knowledge) noteCopies(ctx context.Context, at Place, name string, since time.Time) error {
	var mu sync.Mutex // guards k
	pool, ctx := supervise.WithContext(ctx)
	pool.SetLimit(workers)
	young := 0
	for o, err := range at.entries(ctx, "") {
		if err != nil && unlisted(err) == nil {
			return cmp.Or(pool.Wait(), err)
		}
		mayBeCopy := err == nil && o.Key != "" && o.Hashed()
		if !mayBeCopy || o.Modified.Add(uploadTime(o.Size)).Before(since) {
			continue
		}
		if young++; young > mostRecent {
			break
		}
		pool.Go(func() error {
			v, copied, err := at.version(ctx, name, o)
			if copied {
				mu.Lock()
				defer mu.Unlock()
				k.noteObject(v, o.Size)
			}
			if outOfDate(err) {
				return nil
			}
			return err
		})
	}
	return pool.Wait()
}

func (k knowledge) note(v version) {
	if len(k.Recent) < mostRecent && v.store != "" && !v.written.Before(k.Recent[v.id].written) {
		k.Recent[v.id] = v
	}
}

func (k *knowledge) merge(other knowledge) {
	for name, w := range other.Stores {
		k.advance(name, w)
	}
	covered := func(_ string, v version) bool { return v.visible.Add(clockError).Before(k.Stores[v.store].Before) }
	maps.DeleteFunc(k.Recent, covered)
	for id, v := range other.Recent {
		if !covered(id, v) {
			k.note(v)
		}
	}
	k.Listed = latest(k.Listed, other.Listed)
}

// withoutFuture forgets the times that a wrong clock has dated ahead. They would cover writes that no run has seen.
func (k knowledge) withoutFuture() knowledge {
	limit := time.Now().Add(time.Minute)
	for name, w := range k.Stores {
		if w.Before.After(limit) || w.Used.After(limit) {
			k.Stores[name] = writes{Used: time.Now()}
		}
	}
	return k
}

// Ledger is the signed object with the knowledge of one store about a dataset that follows a service.
type Ledger struct {
	Dataset string
	Name    string // of the store
	Store   store.Store
	// Sign returns the name of this node, and its signature of a message.
	Sign func(message []byte) (node string, signature []byte)
	// Verify reports whether a node has signed a message, and may write to ledgers.
	Verify func(node string, message, signature []byte) bool
}

func (l Ledger) file() store.LeaseFile {
	return store.LeaseFile{Store: l.Store, Key: store.Folder + "knowledge/" + l.Dataset}
}

// message returns the bytes that are signed.
func (l Ledger) message(text []byte) []byte {
	return slices.Concat([]byte("pharos knowledge\x00"+l.Dataset+"\x00"+l.Name+"\x00"), text)
}

// readKnowledge returns the knowledge of the store. It is empty if it is missing, damaged, or if its
// signature is not valid.
func (l Ledger) readKnowledge(ctx context.Context) (knowledge, store.Object, error) {
	k := newKnowledge()
	signed, o, err := l.file().Read(ctx)
	if err != nil && !errors.Is(err, store.ErrUntrusted) {
		return k, o, err
	}
	var stored knowledge
	if l.Verify(signed.Signer, l.message(signed.State), signed.Signature) && json.Unmarshal(signed.State, &stored) == nil {
		k.merge(stored.withoutFuture())
	}
	return k, o, nil
}

// addKnowledge adds to the knowledge of the store. Several jobs can do so at the same time.
func (l Ledger) addKnowledge(ctx context.Context, more knowledge) error {
	for {
		k, former, err := l.readKnowledge(ctx)
		if err != nil {
			return err
		}
		k.merge(more)
		text, err := json.Marshal(k)
		if err != nil {
			return err
		}
		signed := store.LeaseRecord{State: text}
		signed.Signer, signed.Signature = l.Sign(l.message(text))
		if _, err = l.file().Write(ctx, signed, former); !errors.Is(err, store.ErrChanged) {
			return err
		}
	}
}

// NoteNewSource adds the youngest copies in a folder of a store that became the source at a time. They are not covered
// by the time of a complete run, and must not come back if the application deletes them. configured is the name of the
// configured source. sources has the stores that have been the source, with the last time at which each became it.
func (l Ledger) NoteNewSource(ctx context.Context, prefix, configured string, sources map[string]time.Time, at time.Time) error {
	known, _, err := l.readKnowledge(ctx)
	if err != nil || !at.After(known.Listed) {
		return err
	}
	more := newKnowledge()
	more.advance(configured, writes{Used: time.Unix(0, 0)}) // also if it was never copied completely
	more.advance(l.Name, writes{Used: at})
	if err := l.addKnowledge(ctx, more); err != nil {
		return err
	}
	known.merge(more)
	since, _ := known.lacksSince(l.Name)
	if err := more.noteCopies(ctx, Place{l.Store, prefix}, l.Name, since); err != nil {
		return err
	}
	// A source that no run has reached has left no trace here. It has sent no copies, so the listing has ignored it.
	for name, used := range sources {
		if now := time.Now(); used.After(now) { // withoutFuture would forget what is known of that store
			used = now
		}
		more.advance(name, writes{Used: used})
	}
	more.Listed = at
	return l.addKnowledge(ctx, more)
}
