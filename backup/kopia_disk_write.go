package backup

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"
	"time"

	"github.com/kopia/kopia/repo/object"

	"github.com/scloudstack/pharos/safeguard/supervise"
)

// storeMachine stores the files of a machine, and returns their folder.
func (r *reading) storeMachine(ctx context.Context, m Machine, all bool) (top file, err error) {
	top = file{path: ".", mode: fs.ModeDir | 0o700, modified: time.Now()}
	private := attributes{mode: 0o600, modified: top.modified}
	var writers []*diskWriter
	var total int64
	for _, d := range m.Disks {
		w := &diskWriter{reading: r, Disk: d, note: DiskNote{Name: d.Name, Size: d.Reader.Size()}}
		if err := w.plan(ctx, m.Base, all); err != nil {
			return top, fmt.Errorf("disk %s: %w", d.Name, err)
		}
		writers, total = append(writers, w), total+min(w.wanted.count()*blockSize, w.note.Size)
	}
	r.progress.Found(int64(len(writers)), total)
	r.machine = &MachineNote{MachineState: m.State}
	var files []file
	for _, w := range writers {
		id, err := w.store(ctx)
		if err != nil {
			return top, fmt.Errorf("disk %s: %w", w.Name, err)
		}
		r.progress.Done(1, 0)
		r.machine.Disks = append(r.machine.Disks, w.note)
		files = append(files, file{path: w.Name + imageSuffix, attributes: private, size: w.note.Size, id: id})
	}
	for name, text := range map[string][]byte{DefinitionFile: m.Definition, VariablesFile: m.Variables} {
		if text == nil {
			continue
		}
		f := file{path: name, attributes: private}
		f.id, f.size, err = r.put(ctx, fileFormat, bytes.NewReader(text))
		if err != nil {
			return top, fmt.Errorf("%s: %w", name, err)
		}
		files = append(files, f)
	}
	slices.SortFunc(files, func(a, b file) int { return cmp.Compare(a.path, b.path) })
	return r.putFolder(ctx, top, files)
}

// diskWriter stores a disk. It reads the disk in full if note.Reason is set.
type diskWriter struct {
	*reading
	Disk
	note   DiskNote
	former []part   // the segments in the base; nil if the changes since then are unknown
	dirty  blockSet // since the base
	wanted blockSet // to be read: other blocks are holes, unless they are kept

	hole  object.ID
	empty map[int64]madeSegment // segments without data, by their length
}

type madeSegment struct {
	id   object.ID
	data int64 // see DiskNote.Data
}

// newSegment is a segment that is being written.
type newSegment struct {
	*part
	before, blocks []part
}

// plan finds the blocks to read.
func (w *diskWriter) plan(ctx context.Context, base Point, all bool) error {
	var before DiskNote
	var known bool
	if base.Machine != nil {
		before, known = base.Machine.Disk(w.Name)
	}
	switch {
	case !known && base.Machine != nil:
		return w.planFull(NewDisk)
	case !known:
		return w.planFull(cmp.Or(w.Reason, NewDisk))
	case w.Changed == nil:
		return w.planFull(cmp.Or(w.Reason, FullRun))
	case w.note.Size < before.Size:
		return w.planFull(Shrunk)
	}
	f, err := w.find(ctx, base, w.Name+imageSuffix)
	if err == nil {
		w.former, err = w.segments(ctx, f)
	}
	if errors.Is(err, ErrDamaged) {
		return w.planFull(BaseDamaged)
	} else if err != nil {
		return err
	}
	if err := w.planChanges(before); err != nil {
		return err
	}
	if all {
		return w.planFull(FullRun)
	}
	switch cut, err := w.wasCut(ctx); {
	case errors.Is(err, ErrDamaged):
		w.former = nil
		return w.planFull(BaseDamaged)
	case cut:
		w.former = nil
		return w.planFull(Shrunk)
	default:
		return err
	}
}

// wasCut reports whether the disk has lost data by shrinking, and has grown again. Its bitmap has no trace of that. A cut
// removes all data behind it, so the last block with data that the bitmap calls unchanged shows it: it now ends with zeros.
func (w *diskWriter) wasCut(ctx context.Context) (bool, error) {
	const sector = 512
	isEmpty := w.isEmptySegment()
	for _, s := range slices.Backward(w.former) {
		if isEmpty(s) {
			continue
		}
		blocks, err := w.segmentBlocks(ctx, s)
		if err != nil {
			return false, err
		}
		hole := w.Repository.hole()
		for _, b := range slices.Backward(blocks) {
			if b.Object == hole || w.dirty.any(s.Start+b.Start, 1) {
				continue
			}
			data := make([]byte, b.Length)
			if b.Length < blockSize && b.Object == w.hash(data) {
				continue // the end of the disk is no whole hole
			}
			if n, err := w.Reader.ReadAt(data, s.Start+b.Start); n < len(data) {
				return false, cmp.Or(err, io.ErrUnexpectedEOF)
			}
			return w.hash(data) != b.Object && isZero(data[max(0, len(data)-sector):]), nil
		}
	}
	return false, nil
}

func (w *diskWriter) planFull(reason Reason) error {
	w.note.Reason, w.note.Data, w.wanted = reason, 0, newBlockSet(w.note.Size)
	return w.Reader.Data(0, w.note.Size, w.wanted.add)
}

func (w *diskWriter) planChanges(before DiskNote) error {
	const large = 1 << 20 // such an extent may have been trimmed. A request for each small extent would cost more than it saves.
	w.note.Data, w.dirty, w.wanted = before.Data, newBlockSet(w.note.Size), newBlockSet(w.note.Size)
	var unknown [][2]int64 // ranges that may have holes
	changed := func(offset, length int64) {
		w.dirty.add(offset, length)
		if length < large {
			w.wanted.add(offset, length)
		} else { // the rest of the first and the last block may have data
			unknown = append(unknown, [2]int64{offset / blockSize * blockSize, min((offset+length+blockSize-1)/blockSize*blockSize, w.note.Size)})
		}
	}
	if w.note.Size > before.Size { // the bitmap does not have the new part
		changed(before.Size, w.note.Size-before.Size)
	}
	err := w.Changed(changed)
	for i := 0; i < len(unknown) && err == nil; i++ {
		err = w.Reader.Data(unknown[i][0], unknown[i][1]-unknown[i][0], w.wanted.add)
	}
	return err
}

// store stores the disk. Damage to the base must not prevent a new recovery point.
func (w *diskWriter) store(ctx context.Context) (object.ID, error) {
	id, err := w.storeSegments(ctx)
	if errors.Is(err, ErrDamaged) {
		w.former = nil
		if err = w.planFull(BaseDamaged); err == nil {
			id, err = w.storeSegments(ctx)
		}
	}
	return id, err
}

func (w *diskWriter) storeSegments(ctx context.Context) (id object.ID, err error) {
	const together = 64 // segments whose blocks are read without a pause
	if w.note.Size == 0 {
		return w.putZeros(ctx, 0)
	}
	// The holes are written in each backup, like any block that was read: a verification may have removed them from the index.
	w.hole, err = w.putZeros(ctx, blockSize)
	if err != nil {
		return id, err
	}
	w.empty = map[int64]madeSegment{}
	segments := make([]part, (w.note.Size+segmentSize-1)/segmentSize)
	var open []newSegment
	for i := range segments {
		s := &segments[i]
		s.Start = int64(i) * segmentSize
		s.Length = min(segmentSize, w.note.Size-s.Start)
		next, err := w.begin(ctx, s)
		if next.part != nil {
			open = append(open, next)
		}
		if err == nil && (len(open) == together || i == len(segments)-1) {
			err, open = w.complete(ctx, open), nil
		}
		if err != nil {
			return id, err
		}
	}
	return w.putParts(ctx, segments)
}

// begin returns a segment with its kept blocks and its holes. If the segment needs no work, it sets its object instead.
func (w *diskWriter) begin(ctx context.Context, s *part) (next newSegment, err error) {
	var former part
	if i := int(s.Start / segmentSize); i < len(w.former) {
		former = w.former[i]
	}
	full := w.note.Reason != ""
	if !full && !w.dirty.any(s.Start, s.Length) {
		s.Object = former.Object
		return next, nil
	}
	if !w.wanted.any(s.Start, s.Length) {
		empty, err := w.emptySegment(ctx, s.Length)
		if err != nil || former.Length == 0 || former.Object == empty.id {
			s.Object = empty.id
			if full || former.Length == 0 {
				w.note.Data += empty.data
			}
			return next, err
		}
	}
	next.part = s
	next.before, err = w.segmentBlocks(ctx, former)
	if err == nil {
		next.blocks, err = w.holes(ctx, s.Length)
	}
	for i := 0; i < len(next.before) && !full && err == nil; i++ {
		if b := next.before[i]; !w.dirty.any(s.Start+b.Start, 1) {
			next.blocks[i] = b
		}
	}
	return next, err
}

// complete reads the wanted blocks of some segments, and stores their lists. The blocks reach the packs nearly in their order,
// so that a reader gets many with one request.
func (w *diskWriter) complete(ctx context.Context, segments []newSegment) error {
	pool, poolCtx := supervise.WithContext(ctx)
	pool.SetLimit(4) // each can hold a pack of 20 MB while the store is slow
	for _, s := range segments {
		for i, b := range s.blocks {
			if at := s.Start + b.Start; w.wanted.any(at, 1) && poolCtx.Err() == nil {
				w.note.Read += b.Length
				pool.Go(func() error { return w.copyBlock(poolCtx, at, &s.blocks[i]) })
			}
		}
	}
	err := cmp.Or(pool.Wait(), ctx.Err())
	for i := 0; i < len(segments) && err == nil; i++ {
		w.count(segments[i])
		segments[i].Object, err = w.putParts(ctx, segments[i].blocks)
	}
	return err
}

func (w *diskWriter) copyBlock(ctx context.Context, offset int64, b *part) (err error) {
	buffer := buffers.Get().(*[blockSize]byte)
	defer buffers.Put(buffer)
	data := buffer[:b.Length]
	if n, err := w.Reader.ReadAt(data, offset); n < len(data) {
		return cmp.Or(err, io.ErrUnexpectedEOF)
	}
	w.progress.Done(0, b.Length)
	if !isZero(data) { // else it is a hole already
		b.Object, _, err = w.put(ctx, fileFormat, bytes.NewReader(data))
	}
	return err
}

// count adds a complete segment to the note.
func (w *diskWriter) count(s newSegment) {
	w.note.Data += w.data(s.blocks)
	if w.note.Reason == "" {
		w.note.Data -= w.data(s.before)
	}
	for i, b := range s.before {
		if b != s.blocks[i] && !w.dirty.any(s.Start+b.Start, 1) {
			w.note.Missed += b.Length
		}
	}
}

// data returns the size of the blocks that are no holes.
func (w *diskWriter) data(blocks []part) (size int64) {
	for _, b := range blocks {
		if b.Object != w.hole {
			size += b.Length
		}
	}
	return size
}

func (w *diskWriter) emptySegment(ctx context.Context, length int64) (madeSegment, error) {
	if s, made := w.empty[length]; made {
		return s, nil
	}
	blocks, err := w.holes(ctx, length)
	s := madeSegment{data: w.data(blocks)}
	if err == nil {
		s.id, err = w.putParts(ctx, blocks)
	}
	w.empty[length] = s // an error ends the backup
	return s, err
}

// holes returns the blocks of a segment of zeros.
func (w *diskWriter) holes(ctx context.Context, length int64) (blocks []part, err error) {
	for at := int64(0); at < length; at += blockSize {
		b := part{Start: at, Length: min(blockSize, length-at), Object: w.hole}
		if b.Length < blockSize {
			b.Object, err = w.putZeros(ctx, b.Length)
		}
		blocks = append(blocks, b)
	}
	return blocks, err
}

func (w *diskWriter) putZeros(ctx context.Context, length int64) (object.ID, error) {
	id, _, err := w.put(ctx, fileFormat, bytes.NewReader(make([]byte, length)))
	return id, err
}
