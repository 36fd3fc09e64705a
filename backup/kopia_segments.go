package backup

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/kopia/kopia/repo"
	"github.com/kopia/kopia/repo/content"
	"github.com/kopia/kopia/repo/object"
)

// segmentSize is that of the parts of a disk, each of which is a list of blocks. With one list of all blocks, each backup
// would take time in proportion to the size of the disk (ADR 53).
const segmentSize = 16 << 20

// part is a block or a segment. Its start is relative to the object that has it.
type part = object.IndirectObjectEntry

var partsFormat = object.WriterOptions{Prefix: "x", Splitter: "FIXED-128K", Compressor: compressor, MetadataCompressor: compressor}

// putParts makes an object of others. kopia's ConcatenateObjects would open each of them.
func (r *reading) putParts(ctx context.Context, parts []part) (object.ID, error) {
	list, _, err := r.put(ctx, partsFormat, bytes.NewReader(encodeParts(parts)))
	if err != nil {
		return list, err
	}
	return object.ParseID("I" + list.String())
}

// A list of parts is JSON. With encoding/json, the segments of 1 TiB took three quarters of the time of a small backup.
const partsStart, partsEnd = `{"stream":"kopia:indirect","entries":[`, `]}`

func encodeParts(parts []part) []byte {
	text := append(make([]byte, 0, 80*len(parts)+64), partsStart...)
	for i, p := range parts {
		if i > 0 {
			text = append(text, ',')
		}
		text = strconv.AppendInt(append(text, `{"s":`...), p.Start, 10)
		text = strconv.AppendInt(append(text, `,"l":`...), p.Length, 10)
		text = append(p.Object.Append(append(text, `,"o":"`...)), `"}`...)
	}
	return append(text, partsEnd...)
}

func decodeParts(text []byte) (parts []part, err error) {
	if !bytes.HasPrefix(text, []byte(partsStart+`{"s":0,`)) { // kopia's own lists omit a start of 0
		var list struct{ Entries []part }
		err := json.Unmarshal(text, &list)
		return list.Entries, err
	}
	rest := string(text[len(partsStart):])
	between := func(start, end string) string {
		rest = strings.TrimPrefix(rest, start)
		value, after, _ := strings.Cut(rest, end)
		rest = after
		return value
	}
	for parts = make([]part, 0, strings.Count(rest, "{")); rest != partsEnd && err == nil; rest = strings.TrimPrefix(rest, ",") {
		start, err1 := strconv.ParseInt(between(`{"s":`, ","), 10, 64)
		length, err2 := strconv.ParseInt(between(`"l":`, ","), 10, 64)
		id, err3 := object.ParseID(between(`"o":"`, `"}`))
		parts, err = append(parts, part{Start: start, Length: length, Object: id}), cmp.Or(err1, err2, err3)
	}
	return parts, err
}

// parts returns the parts of an object. A short object is its only part.
func (r *Repository) parts(ctx context.Context, id object.ID, size int64) ([]part, error) {
	list, is := id.IndexObjectID()
	if !is {
		return []part{{Length: size, Object: id}}, nil
	}
	text, err := r.content(ctx, list)
	if err != nil {
		return nil, err
	}
	parts, err := decodeParts(text)
	return parts, damaged(err)
}

// evenParts returns the segments of a disk or the blocks of a segment. All but the last must have the length step.
func (r *Repository) evenParts(ctx context.Context, id object.ID, size, step int64) ([]part, error) {
	if size == 0 {
		return nil, nil
	}
	parts, err := r.parts(ctx, id, size)
	if err != nil {
		return nil, err
	}
	valid := int64(len(parts)) == (size+step-1)/step
	for i, p := range parts {
		valid = valid && p.Start == int64(i)*step && p.Length == min(step, size-p.Start)
	}
	if !valid {
		return nil, damaged(fmt.Errorf("found an invalid list, expected parts of %d bytes", step))
	}
	return parts, nil
}

func (r *Repository) segments(ctx context.Context, disk file) ([]part, error) {
	return r.evenParts(ctx, disk.id, disk.size, segmentSize)
}

func (r *Repository) segmentBlocks(ctx context.Context, segment part) ([]part, error) {
	return r.evenParts(ctx, segment.Object, segment.Length, blockSize)
}

// isList reports whether a part has parts.
func isList(p part) bool {
	_, is := p.Object.IndexObjectID()
	return is
}

// hole returns the ID of a whole block of zeros.
func (r *Repository) hole() object.ID { return r.hash(make([]byte, blockSize)) }

// isEmptySegment returns a function that reports whether a whole segment has only holes. It needs no request, because the
// ID of a list is the hash of its text.
func (r *Repository) isEmptySegment() func(part) bool {
	var holes []part
	for hole, at := r.hole(), int64(0); at < segmentSize; at += blockSize {
		holes = append(holes, part{Start: at, Length: blockSize, Object: hole})
	}
	id := "I" + string(partsFormat.Prefix) + r.hash(encodeParts(holes)).String()
	return func(segment part) bool { return segment.Object.String() == id }
}

func (r *Repository) diskLayout(ctx context.Context, segments []part) layout {
	const together = 1024 // 16 GiB
	return func(yield func(portion, error) bool) {
		for some := range slices.Chunk(segments, together) {
			last := some[len(some)-1]
			blocks, err := r.diskBlocks(ctx, some)
			if !yield(portion{some[0].Start, last.Start + last.Length, blocks}, err) || err != nil {
				return
			}
		}
	}
}

// diskBlocks returns the blocks of some segments of a disk. Of its holes it returns only the first, so that a verification
// reads that object too. A damaged segment is returned as one damaged block.
func (r *Repository) diskBlocks(ctx context.Context, segments []part) (all []block, _ error) {
	hole, hasHole := r.hole(), false
	empty := map[object.ID]bool{} // segments without data
	for _, s := range segments {
		if empty[s.Object] {
			continue
		}
		parts, err := r.segmentBlocks(ctx, s)
		if errors.Is(err, ErrDamaged) {
			all = append(all, block{offset: s.Start, size: s.Length, id: s.Object, damage: err})
			continue
		} else if err != nil {
			return nil, err
		}
		before := len(all)
		for _, p := range parts {
			if p.Object == hole && hasHole {
				continue
			}
			b, err := r.locate(ctx, s.Start, p)
			b.damage = err
			if err != nil && !errors.Is(err, ErrDamaged) {
				return nil, err
			}
			all, hasHole = append(all, b), hasHole || p.Object == hole
		}
		if len(all) == before {
			empty[s.Object] = true
		}
	}
	return all, nil
}

// sharedSegments makes kopia's garbage collection visit each segment once. On its own it visits each block of each disk of
// each recovery point, also the holes. That collection only adds the results of VerifyObject to one set.
type sharedSegments struct {
	repo.DirectRepositoryWriter
	visited *sync.Map // its keys are the IDs of segments
}

// VerifyObject returns the contents of an object, except those of segments that it has returned before.
func (w sharedSegments) VerifyObject(ctx context.Context, id object.ID) ([]content.ID, error) {
	list, is := id.IndexObjectID()
	if !is {
		return w.DirectRepositoryWriter.VerifyObject(ctx, id)
	}
	parts, err := (&Repository{kopia: w.DirectRepositoryWriter}).parts(ctx, id, 0)
	if err != nil {
		return nil, err
	}
	all, err := w.DirectRepositoryWriter.VerifyObject(ctx, list)
	for i := 0; i < len(parts) && err == nil; i++ {
		if isList(parts[i]) {
			if _, visited := w.visited.LoadOrStore(parts[i].Object, nil); visited {
				continue
			}
		}
		var more []content.ID
		more, err = w.DirectRepositoryWriter.VerifyObject(ctx, parts[i].Object)
		all = append(all, more...)
	}
	return all, err
}
