package backup

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"math"
	"slices"
	"sync/atomic"

	"github.com/kopia/kopia/repo/blob"
	"github.com/kopia/kopia/repo/content"
	"github.com/kopia/kopia/repo/object"
	"golang.org/x/crypto/blake2b"

	"github.com/scloudstack/pharos/safeguard/supervise"
	"github.com/scloudstack/pharos/store"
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

// receiver receives the files of a recovery point, one after the other.
type receiver interface {
	// enter is called for a folder before its files, and reports whether they are wanted.
	enter(folder file) bool
	// start is called for all other files. It returns nil if the content is not wanted.
	start(f file, content layout) sink
	// lose is called instead of the others if the list of a folder or of the blocks of a file is damaged.
	lose(f file)
}

// sink receives the blocks of a file, concurrently and in any order. Then either finish or discard is called.
type sink interface {
	write(offset int64, data []byte)
	skip(zeros int64) // the holes of a disk, which are not written
	finish(damaged bool)
	discard()
}

// pointReader passes a recovery point to a receiver.
type pointReader struct {
	*Repository
	out     receiver
	prefix  string      // path of the wanted file or folder
	files   []*openFile // whose blocks wait
	waiting []block
	bytes   int64 // of those files
	most    int64 // limit of bytes, which only a single file exceeds
}

// openFile is a file of which some blocks are not read yet.
type openFile struct {
	sink
	left    atomic.Int64 // blocks
	damaged atomic.Bool
}

// readPoint passes a file or folder of a recovery point to a receiver, after the folders that lead to it.
func (r *Repository) readPoint(ctx context.Context, p Point, prefix string, out receiver) error {
	return r.readInPortions(ctx, p, prefix, out, math.MaxInt64)
}

// readInPortions is readPoint with a limit for the size of the files that are incomplete at the same time.
func (r *Repository) readInPortions(ctx context.Context, p Point, prefix string, out receiver, most int64) (err error) {
	reader := &pointReader{Repository: r, out: out, prefix: prefix, most: most}
	if err = reader.walk(ctx, p.top()); err == nil {
		err = reader.flush(ctx)
	}
	if err != nil {
		for _, f := range reader.files {
			if f.left.Load() > 0 {
				f.discard()
			}
		}
		err = fmt.Errorf("%s: %w", p.name(), err)
	}
	return err
}

func (r *pointReader) walk(ctx context.Context, f file) (err error) {
	switch {
	case ctx.Err() != nil || !within(f.path, r.prefix) && !within(r.prefix, f.path):
		return ctx.Err()
	case f.mode.IsDir():
		err = r.walkFolder(ctx, f)
	default:
		err = r.pass(ctx, f)
	}
	if errors.Is(err, ErrDamaged) {
		r.out.lose(f)
		return nil
	}
	return err
}

func (r *pointReader) walkFolder(ctx context.Context, folder file) error {
	files, err := r.list(ctx, &folder)
	if err != nil || !r.out.enter(folder) {
		return err
	}
	for _, f := range files {
		if err := r.walk(ctx, f); err != nil {
			return err
		}
	}
	return nil
}

// pass starts a file, whose blocks are read later together with those of others.
func (r *pointReader) pass(ctx context.Context, f file) error {
	const mostBlocks, mostFiles = 1 << 18, 1 << 16 // in memory
	content, err := r.layout(ctx, f)
	if err == nil && r.bytes+f.size > r.most {
		err = r.flush(ctx)
	}
	if err != nil {
		return err
	}
	open := &openFile{sink: r.out.start(f, content)}
	if open.sink == nil {
		return nil
	}
	open.left.Store(1) // until its last portion waits
	for p, err := range content {
		for i := range p.blocks {
			p.blocks[i].file = len(r.files)
		}
		open.skip(p.gaps())
		open.left.Add(int64(len(p.blocks)))
		r.files, r.waiting = append(r.files, open), append(r.waiting, p.blocks...)
		if err == nil && p.to < f.size {
			err = r.flush(ctx)
		}
		if err != nil {
			return err
		}
	}
	r.bytes += f.size
	if open.left.Add(-1) == 0 {
		open.finish(open.damaged.Load())
	}
	if len(r.waiting) > mostBlocks || len(r.files) > mostFiles {
		return r.flush(ctx)
	}
	return nil
}

// flush reads the blocks that wait.
func (r *pointReader) flush(ctx context.Context) error {
	err := r.read(ctx, r.waiting, func(b block, data []byte, damage error) {
		f := r.files[b.file]
		if damage != nil {
			f.damaged.Store(true)
		} else {
			f.write(b.offset, data)
		}
		if f.left.Add(-1) == 0 {
			f.finish(f.damaged.Load())
		}
	})
	if err == nil {
		r.files, r.waiting, r.bytes = nil, nil, 0
	}
	return err
}

// content reads a whole object: a block, the list of a folder or the target of a symbolic link.
func (r *Repository) content(ctx context.Context, id object.ID) ([]byte, error) {
	if one, compressed, is := id.ContentID(); is && !compressed { // without a copy
		data, err := r.kopia.ContentReader().GetContent(ctx, one)
		return data, damaged(err)
	}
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
	damage   error // if it is not in the index; then it has no pack
}

// layout lists the blocks of a file. A disk has several portions, because all blocks of 1 TiB would need 1 GB of memory.
// Its error is never ErrDamaged: see block.damage.
type layout = iter.Seq2[portion, error]

// portion has the blocks of a file in [from, to), in their order. Gaps between them are zeros.
type portion struct {
	from, to int64
	blocks   []block
}

func (p portion) gaps() int64 {
	size := p.to - p.from
	for _, b := range p.blocks {
		size -= b.size
	}
	return size
}

func (r *Repository) layout(ctx context.Context, f file) (_ layout, err error) {
	var parts []part
	if f.size > 0 && f.mode.IsRegular() {
		parts, err = r.parts(ctx, f.id, f.size)
	}
	if slices.ContainsFunc(parts, isList) {
		return r.diskLayout(ctx, parts), err
	}
	all := make([]block, len(parts))
	for i := 0; i < len(parts) && err == nil; i++ {
		all[i], err = r.locate(ctx, 0, parts[i])
	}
	return func(yield func(portion, error) bool) { yield(portion{0, f.size, all}, nil) }, err
}

// blocks returns the blocks of a file that is no disk.
func (r *Repository) blocks(ctx context.Context, f file) (all []block, _ error) {
	content, err := r.layout(ctx, f)
	if err != nil {
		return nil, err
	}
	for p, err := range content {
		if all = p.blocks; err != nil || p.to < f.size || p.gaps() > 0 {
			return nil, cmp.Or(err, errors.New("found a disk, expected a file"))
		}
	}
	return all, nil
}

// locate finds a block in the index. Its list begins at an offset of the file.
func (r *Repository) locate(ctx context.Context, offset int64, p part) (block, error) {
	id, _, _ := p.Object.ContentID()
	at, err := r.kopia.ContentReader().ContentInfo(ctx, id)
	from := int64(at.PackOffset)
	return block{offset: offset + p.Start, size: p.Length, id: p.Object, pack: at.PackBlobID, from: from, to: from + int64(at.PackedLength)}, damaged(err)
}

// read calls use with the data of each block, or with ErrDamaged, concurrently and in any order. It reads a pack with one
// request, because a request for each block makes a restore many times slower.
func (r *Repository) read(ctx context.Context, all []block, use func(block, []byte, error)) error {
	const (
		parallel = 8
		gap      = 1 << 20 // bytes between two blocks that are read too
	)
	slices.SortFunc(all, func(a, b block) int { return cmp.Or(cmp.Compare(a.pack, b.pack), cmp.Compare(a.from, b.from)) })
	for ; len(all) > 0 && all[0].damage != nil; all = all[1:] { // they have no pack, so they come first
		use(all[0], nil, all[0].damage)
	}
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

// readTogether reads blocks that are close to each other in a pack, up to end. It holds only one of them in memory.
func (r *Repository) readTogether(ctx context.Context, blocks []block, end int64, use func(block, []byte, error)) error {
	first := blocks[0]
	part := &section{pack: first.pack, offset: first.from}
	body, err := r.storage.open(ctx, first.pack, store.Range{Offset: first.from, Length: end - first.from})
	if err = damaged(translate(err)); err == nil {
		defer func() { _ = body.Close() }()
		part.rest = bufio.NewReaderSize(body, 32<<10)
	} else if !errors.Is(err, ErrDamaged) {
		return err
	}
	ctx = context.WithValue(ctx, sectionKey{}, part)
	var content []byte
	for i, b := range blocks {
		if i == 0 || b.id != blocks[i-1].id { // equal blocks are stored once
			part.advance(b.from, b.to)
			content, err = r.content(ctx, b.id)
		}
		if ctx.Err() != nil || err != nil && !errors.Is(err, ErrDamaged) {
			return cmp.Or(ctx.Err(), err)
		}
		use(b, content, err)
	}
	return nil
}

// hash returns the ID that a block with this data has, by the algorithm that Create chooses.
func (r *Repository) hash(data []byte) object.ID {
	h, err := blake2b.New256(r.kopia.ContentReader().ContentFormat().GetHmacSecret())
	if err != nil {
		return object.EmptyID // no block has it
	}
	h.Write(data)
	id, _ := content.IDFromHash("", h.Sum(nil)[:16])
	return object.DirectObjectID(id)
}

// holds reports whether a file begins with this content. It reads no blocks from the store.
func (r *Repository) holds(ctx context.Context, h handle, content layout) bool {
	for p, err := range content {
		if err != nil || p.to > 0 && !r.holdsPortion(ctx, h, p) {
			return false
		}
	}
	return true
}

func (r *Repository) holdsPortion(ctx context.Context, h handle, p portion) bool {
	f, err := h.reader()
	if err != nil {
		return false
	}
	defer func() { _ = f.Close() }()
	var data []byte
	end := p.from
	for _, b := range p.blocks {
		data = slices.Grow(data[:0], int(b.size))[:b.size]
		_, err := f.ReadAt(data, b.offset)
		hasBlock := err == nil && r.hash(data) == b.id
		if !hasBlock || !hasZeros(ctx, f, end, b.offset) || ctx.Err() != nil {
			return false
		}
		end = b.offset + b.size
	}
	return hasZeros(ctx, f, end, p.to)
}

// withoutHoles returns the bytes that a content needs on a disk.
func (r *Repository) withoutHoles(content layout) (size int64) {
	for p := range content { // the restore reports an error
		var hole object.ID
		if len(p.blocks) > 1 {
			hole = r.hole()
		}
		for _, b := range p.blocks {
			if b.id != hole {
				size += b.size
			}
		}
	}
	return size
}

// buffer implements blob.OutputBuffer.
type buffer struct{ *bytes.Buffer }

func (b buffer) Length() int { return b.Len() }

// CopyFile writes a file at the top of a recovery point to out, in its order. It reads ahead. For disks, see OpenMachine.
func (r *Repository) CopyFile(ctx context.Context, p Point, name string, out io.Writer) (err error) {
	defer func() {
		if err != nil {
			err = fmt.Errorf("%s: %s: %w", p.name(), name, err)
		}
	}()
	f, err := r.find(ctx, p, name)
	if err != nil {
		return err
	}
	blocks, err := r.blocks(ctx, f)
	if err != nil {
		return err
	}
	var reads []Read[[]byte]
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
type Read[T any] func(context.Context) (T, error)

// ReadAhead returns the results of the reads in their order, up to the first error. It runs several reads at the same time.
func ReadAhead[T any](ctx context.Context, reads iter.Seq[Read[T]]) iter.Seq2[T, error] {
	const ahead = 8
	type result struct {
		data T
		err  error
		done chan struct{}
	}
	return func(yield func(T, error) bool) {
		var running supervise.WaitGroup
		defer running.Wait()
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		var queue []*result
		next := func() bool {
			r := queue[0]
			<-r.done
			queue = slices.Delete(queue, 0, 1)
			return yield(r.data, r.err) && r.err == nil
		}
		for read := range reads {
			r := &result{err: errors.New("panic"), done: make(chan struct{})}
			running.Go(ctx, func() {
				defer close(r.done)
				r.data, r.err = read(ctx)
			})
			if queue = append(queue, r); len(queue) > ahead && !next() {
				return
			}
		}
		for len(queue) > 0 && next() {
		}
	}
}
