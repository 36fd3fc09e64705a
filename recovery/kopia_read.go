package recovery

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"iter"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/kopia/kopia/repo"
	"github.com/kopia/kopia/repo/blob"
	"github.com/kopia/kopia/repo/content"
	"github.com/kopia/kopia/repo/object"
	"github.com/kopia/kopia/snapshot"

	"github.com/scloudstack/pharos/internal/supervise"
)

// ErrDamaged is the error of data that is missing at the target or has changed there.
var ErrDamaged = errors.New("damaged at the target")

// damaged adds ErrDamaged to the error of a read, unless the store could not be reached.
func damaged(err error) error {
	if err == nil || errors.Is(err, errStore) || errors.Is(err, context.Canceled) {
		return err
	}
	return fmt.Errorf("%w: %w", ErrDamaged, err)
}

// file is a file, folder or symbolic link of a recovery point.
type file struct {
	path        string // relative to the source, which has the path "."
	mode        os.FileMode
	size        int64
	modified    time.Time
	user, group int
	link        string // target of a symbolic link
	id          object.ID
}

// receiver receives the files of a recovery point. Only start is not called concurrently.
type receiver interface {
	// start is called for a folder before its files. It reports whether the content of a file or link is wanted.
	start(f file) (wanted bool, err error)
	write(f file, offset int64, data []byte) error
	finish(f file, damaged bool) error
}

// pointReader passes a recovery point to a receiver.
type pointReader struct {
	*Repository
	out     receiver
	files   []*openFile // whose blocks wait
	waiting []block

	mu   sync.Mutex // guards lost
	lost []object.ID
}

// openFile is a file of which some blocks are not read yet.
type openFile struct {
	file
	left    atomic.Int64 // blocks
	damaged atomic.Bool
}

// readPoint passes a recovery point to a receiver, and returns the damaged objects.
func (r *Repository) readPoint(ctx context.Context, p Point, out receiver) (lost []object.ID, err error) {
	reader := &pointReader{Repository: r, out: out}
	if err = reader.walk(ctx, ".", p.manifest.RootEntry); err == nil {
		err = reader.flush(ctx)
	}
	if err != nil {
		err = fmt.Errorf("%s: %w", p.name(), err)
	}
	return reader.lost, err
}

// lose notes a damaged object of a file.
func (r *pointReader) lose(id object.ID) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.lost = append(r.lost, id)
}

func (r *pointReader) walk(ctx context.Context, path string, e *snapshot.DirEntry) error {
	f := file{
		path: path, mode: os.FileMode(e.Permissions), size: e.FileSize, modified: e.ModTime.ToTime(),
		user: int(e.UserID), group: int(e.GroupID), id: e.ObjectID,
	}
	var err error
	switch e.Type {
	case snapshot.EntryTypeDirectory:
		f.mode |= os.ModeDir
		err = r.walkFolder(ctx, f)
	case snapshot.EntryTypeSymlink:
		f.mode |= os.ModeSymlink
		var to []byte
		if to, err = r.content(ctx, f.id); err == nil {
			f.link = string(to)
			err = r.pass(ctx, f)
		}
	default:
		err = r.pass(ctx, f)
	}
	if errors.Is(err, ErrDamaged) {
		r.lose(f.id)
		return r.out.finish(f, true)
	}
	return err
}

func (r *pointReader) walkFolder(ctx context.Context, f file) error {
	if _, err := r.out.start(f); err != nil {
		return err
	}
	list, err := r.list(ctx, f.id)
	if err != nil {
		return err
	}
	for _, child := range list {
		if err := r.walk(ctx, filepath.Join(f.path, child.Name), child); err != nil {
			return err
		}
	}
	return nil
}

// pass starts a file or link, whose blocks are read later together with those of others.
func (r *pointReader) pass(ctx context.Context, f file) error {
	const most = 1 << 18 // blocks in memory
	if wanted, err := r.out.start(f); !wanted || err != nil {
		return err
	}
	blocks, err := r.blocks(ctx, f)
	if err != nil {
		return err
	}
	if len(blocks) == 0 {
		return r.out.finish(f, false)
	}
	for i := range blocks {
		blocks[i].file = len(r.files)
	}
	open := &openFile{file: f}
	open.left.Store(int64(len(blocks)))
	r.files, r.waiting = append(r.files, open), append(r.waiting, blocks...)
	if len(r.waiting) > most {
		return r.flush(ctx)
	}
	return nil
}

// flush reads the blocks that wait.
func (r *pointReader) flush(ctx context.Context) error {
	err := r.read(ctx, r.waiting, func(b block, data []byte, damage error) error {
		f := r.files[b.file]
		if damage != nil {
			f.damaged.Store(true)
			r.lose(b.id)
		} else if err := r.out.write(f.file, b.offset, data); err != nil {
			return err
		}
		if f.left.Add(-1) > 0 {
			return nil
		}
		return r.out.finish(f.file, f.damaged.Load())
	})
	r.files, r.waiting = nil, nil
	return err
}

// list returns the files of a folder.
func (r *Repository) list(ctx context.Context, folder object.ID) ([]*snapshot.DirEntry, error) {
	text, err := r.content(ctx, folder)
	var list snapshot.DirManifest
	if err == nil {
		err = damaged(json.Unmarshal(text, &list))
	}
	return list.Entries, err
}

// content reads a whole object: a block, the list of a folder or the target of a symbolic link.
func (r *Repository) content(ctx context.Context, id object.ID) ([]byte, error) {
	o, err := r.kopia.OpenObject(ctx, id)
	if err != nil {
		return nil, damaged(err)
	}
	text, err := io.ReadAll(o)
	return text, damaged(err)
}

// block is a part of a file.
type block struct {
	file         int // index, for the caller
	offset, size int64
	id           object.ID
	// pack is the object in the store that has the block at [from, to).
	pack     blob.ID
	from, to int64
}

// index adds a method that kopia's object package wants, but does not use here.
type index struct{ content.Reader }

func (index) PrefetchContents(context.Context, []content.ID, string) []content.ID { return nil }

// blocks returns the blocks of a regular file.
func (r *Repository) blocks(ctx context.Context, f file) ([]block, error) {
	if f.size == 0 || !f.mode.IsRegular() {
		return nil, nil
	}
	in := index{r.kopia.ContentReader()}
	parts := []object.IndirectObjectEntry{{Length: f.size, Object: f.id}}
	if list, is := f.id.IndexObjectID(); is {
		var err error
		if parts, err = object.LoadIndexObject(ctx, in, list); err != nil {
			return nil, damaged(err)
		}
	}
	all := make([]block, len(parts))
	for i, p := range parts {
		id, _, _ := p.Object.ContentID()
		at, err := in.ContentInfo(ctx, id)
		if err != nil {
			return nil, damaged(err)
		}
		from := int64(at.PackOffset)
		all[i] = block{offset: p.Start, size: p.Length, id: p.Object, pack: at.PackBlobID, from: from, to: from + int64(at.PackedLength)}
	}
	return all, nil
}

// read calls use with the data of each block, or with ErrDamaged, concurrently and in any order. It reads a pack with one
// request, because a request for each block makes a restore many times slower.
func (r *Repository) read(ctx context.Context, all []block, use func(block, []byte, error) error) error {
	const (
		parallel = 8
		gap      = 1 << 20 // bytes between two blocks that are read too
	)
	slices.SortFunc(all, func(a, b block) int { return cmp.Or(cmp.Compare(a.pack, b.pack), cmp.Compare(a.from, b.from)) })
	pool, poolCtx := supervise.WithContext(ctx)
	pool.SetLimit(parallel)
	for len(all) > 0 && poolCtx.Err() == nil {
		n, end := 1, all[0].to
		for n < len(all) && all[n].pack == all[0].pack && all[n].from <= end+gap {
			end = max(end, all[n].to)
			n++
		}
		together := all[:n]
		all = all[n:]
		pool.Go(func() error { return r.readTogether(poolCtx, together, end, use) })
	}
	return cmp.Or(pool.Wait(), ctx.Err())
}

// readTogether reads blocks that are close to each other in a pack, up to end.
func (r *Repository) readTogether(ctx context.Context, blocks []block, end int64, use func(block, []byte, error) error) error {
	first := blocks[0]
	data := buffer{bytes.NewBuffer(make([]byte, 0, end-first.from))}
	err := damaged(r.storage.GetBlob(ctx, first.pack, first.from, end-first.from, data))
	if err != nil && !errors.Is(err, ErrDamaged) {
		return err
	}
	if err == nil { // otherwise each block is read on its own
		ctx = context.WithValue(ctx, sectionKey{}, &section{first.pack, first.from, data.Bytes()})
	}
	var content []byte
	for i, b := range blocks {
		if i == 0 || b.id != blocks[i-1].id { // equal blocks are stored once
			content, err = r.content(ctx, b.id)
		}
		if err != nil && !errors.Is(err, ErrDamaged) {
			return err
		}
		if err := use(b, content, err); err != nil {
			return err
		}
	}
	return nil
}

// buffer implements blob.OutputBuffer.
type buffer struct{ *bytes.Buffer }

func (b buffer) Length() int { return b.Len() }

// forget removes damaged objects from the index, so that the next backup of all files stores them again.
func (r *Repository) forget(ctx context.Context, ids []object.ID) error {
	return r.write(ctx, func(ctx context.Context, w repo.DirectRepositoryWriter) error {
		for _, id := range ids {
			for list, is := id.IndexObjectID(); is; list, is = id.IndexObjectID() {
				id = list
			}
			content, _, _ := id.ContentID()
			if err := w.ContentManager().DeleteContent(ctx, content); err != nil {
				return fmt.Errorf("remove damaged blocks from the index: %w", err)
			}
		}
		return nil
	})
}

// Verify reads all data of a recovery point from the target. If some is damaged, it returns ErrDamaged with the names of
// the files, and the next backup of all files stores the damaged blocks again.
func (r *Repository) Verify(ctx context.Context, p Point, progress Progress) error {
	progress.Found(p.Files, p.Size)
	o := r.options
	o.Folder = "" // the cache may have data that is lost at the target
	fresh, err := Open(ctx, o)
	if err != nil {
		return err
	}
	defer fresh.Close()
	v := &verification{progress: progress}
	lost, err := fresh.readPoint(ctx, p, v)
	if err != nil {
		return err
	}
	if len(lost) > 0 {
		return cmp.Or(r.forget(ctx, lost), fmt.Errorf("%w: %s", ErrDamaged, strings.Join(v.damaged, ", ")))
	}
	return r.write(ctx, func(ctx context.Context, w repo.DirectRepositoryWriter) error {
		p.Verified = true
		p.describe()
		return snapshot.UpdateSnapshot(ctx, w, p.manifest)
	})
}

// verification counts the files of a recovery point, and notes the damaged files.
type verification struct {
	progress Progress
	mu       sync.Mutex
	damaged  []string
}

func (v *verification) start(f file) (bool, error) { return true, nil }

func (v *verification) write(_ file, _ int64, data []byte) error {
	v.progress.Done(0, int64(len(data)))
	return nil
}

func (v *verification) finish(f file, damaged bool) error {
	v.progress.Done(1, 0)
	if damaged {
		v.mu.Lock()
		defer v.mu.Unlock()
		v.damaged = append(v.damaged, f.path)
	}
	return nil
}

// CopyFile writes a file at the top of a recovery point to out, in its order. It reads ahead.
func (r *Repository) CopyFile(ctx context.Context, p Point, name string, out io.Writer) (err error) {
	defer func() {
		if err != nil {
			err = fmt.Errorf("%s: %s: %w", p.name(), name, err)
		}
	}()
	list, err := r.list(ctx, p.manifest.RootEntry.ObjectID)
	if err != nil {
		return err
	}
	i := slices.IndexFunc(list, func(e *snapshot.DirEntry) bool { return e.Name == name })
	if i < 0 {
		return os.ErrNotExist
	}
	blocks, err := r.blocks(ctx, file{id: list[i].ObjectID, size: list[i].FileSize})
	if err != nil {
		return err
	}
	var reads []Read
	for _, b := range blocks {
		reads = append(reads, func(ctx context.Context) ([]byte, error) { return r.content(ctx, b.id) })
	}
	for data, err := range ReadAhead(ctx, slices.Values(reads)) {
		if err == nil {
			_, err = out.Write(data)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// Read reads a part of some data from a store.
type Read func(context.Context) ([]byte, error)

// ReadAhead returns the results of the reads in their order, up to the first error. It runs several reads at the same time.
func ReadAhead(ctx context.Context, reads iter.Seq[Read]) iter.Seq2[[]byte, error] {
	const ahead = 8
	return func(yield func([]byte, error) bool) {
		var running supervise.WaitGroup
		defer running.Wait()
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		var queue []func() ([]byte, error) // each waits for the result of a read
		next := func() bool {
			data, err := queue[0]()
			queue = slices.Delete(queue, 0, 1)
			return yield(data, err) && err == nil
		}
		for read := range reads {
			result := sync.OnceValues(func() ([]byte, error) { return read(ctx) })
			running.Go(ctx, func() { _, _ = result() })
			if queue = append(queue, result); len(queue) > ahead && !next() {
				return
			}
		}
		for len(queue) > 0 && next() {
		}
	}
}
