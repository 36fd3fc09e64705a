package replication

import (
	"context"
	"encoding/json"
	"errors"
	"time"

	"github.com/scloudstack/pharos/store"
)

// generation counts the runs that have changed a copy. Both stores have it, the source first. So a store
// with a lower number than the other store has gone back in time. The number is on the disk with
// the files, because a snapshot of a host also reverts the memory of its node.
type generation struct {
	Number uint64 `json:"number"`
	Source string `json:"source"` // the store that the run has copied
}

// generationFile is the object with the generation of a copy in one of its two stores.
type generationFile struct {
	generation
	name   string // of the store
	file   store.LeaseFile
	stored store.Object
	denied bool // this node may not read it
}

// generationFile returns the object, not yet read, for the copy between the store of a record and another store.
func (r record) generationFile(other string) generationFile {
	key := store.Generations + r.dataset.Name + "/" + r.name + "/" + other
	return generationFile{name: r.name, file: store.LeaseFile{Store: r.file.Store, Key: key}}
}

// read returns the object with its current content. A missing or damaged object has the number 0.
func (f generationFile) read(ctx context.Context) (generationFile, error) {
	l, o, err := f.file.Read(ctx)
	f.generation, f.stored = generation{}, o
	f.denied = errors.Is(err, store.ErrCredentials) // permission for the folder of a source is enough
	if err != nil && !f.denied && !errors.Is(err, store.ErrUntrusted) {
		return f, err
	}
	_ = json.Unmarshal(l.State, &f.generation)
	return f, nil
}

// write replaces the object. It fails if that has changed since it was read, as with another disk.
func (f generationFile) write(ctx context.Context, g generation) error {
	text, _ := json.Marshal(g) // it has only plain fields
	f.stored.Version = ""      // a denied deletion of that version would pause those of the lease
	_, err := f.file.Write(ctx, store.LeaseRecord{State: text}, f.stored)
	return err
}

// generations are those of the two stores of a run, from before its listings.
type generations struct{ source, target generationFile }

func readGenerations(ctx context.Context, source, target record) (generations, error) {
	ours, sourceErr := source.generationFile(target.name).read(ctx)
	theirs, targetErr := target.generationFile(source.name).read(ctx)
	return generations{ours, theirs}, errors.Join(sourceErr, targetErr)
}

// sourceIsOlder reports whether the target has changes from a later state of the source. The higher number of a former
// source does not count: it may only have been interrupted between the two writes.
func (g generations) sourceIsOlder() bool {
	sameDirection := g.target.Source == g.source.name
	return sameDirection && !g.source.denied && g.source.Number < g.target.Number
}

func (g generations) targetIsOlder() bool { return g.target.Number < g.source.Number }

// checkSource implements objects.Options.SourceIsOlder. It reads the source again, because a disk can be mounted during a run.
func (g generations) checkSource(ctx context.Context) (bool, error) {
	if g.sourceIsOlder() {
		return true, nil
	}
	var err error
	g.source, err = g.source.read(ctx)
	return g.sourceIsOlder(), err
}

// generationTimeout limits the writes after a run, which may have failed because a store is down.
const generationTimeout = 10 * time.Second

// advance gives both stores the next number after a run, if they need it. changed reports that the run has changed
// the target, and resolved that it was complete, or that an operator has accepted its changes.
func (g generations) advance(ctx context.Context, changed, resolved bool) error {
	differ := g.sourceIsOlder() || g.targetIsOlder()
	if differ && !resolved {
		return nil // the next run must find the difference again
	}
	sameDirection := g.target.Source == g.source.name
	if !differ && !changed && sameDirection {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, generationTimeout)
	defer cancel()
	next := generation{max(g.source.Number, g.target.Number) + 1, g.source.name}
	err := g.source.write(ctx, next)
	if errors.Is(err, store.ErrChanged) {
		return err
	}
	if err != nil { // a source may be read-only or full, and must not look older for that
		next.Number = g.source.Number
	}
	if next == g.target.generation {
		return nil
	}
	return g.target.write(ctx, next)
}

// LacksGeneration reports whether a source has no number for its copy in a target; both are names of stores.
// After a complete run, it means that the node may not write there, and would not notice an older source.
func (d Dataset) LacksGeneration(ctx context.Context, source, target string) (bool, error) {
	d, err := d.From(source)
	if err != nil {
		return false, err
	}
	at, err := d.Open(d.Source)
	if err != nil {
		return false, err
	}
	f, err := d.record(d.Source, at.Store).generationFile(target).read(ctx)
	return f.Number == 0, err
}
