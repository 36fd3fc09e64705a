package backup

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/kopia/kopia/repo/object"

	"github.com/scloudstack/pharos/safeguard/supervise"
)

// ErrNoMachine is the error of a recovery point of another kind.
var ErrNoMachine = errors.New("found files, expected a machine")

// A disk is fetched in spans of some blocks. Most spans need one request, which takes little longer than that for one block.
const (
	spanSize    = 8 * blockSize
	cachedSpans = 64
	mostAhead   = 16 // spans
	cachedLists = 512
	// fetchLimit ends a request to a store that does not answer, so that the next read makes a new request.
	fetchLimit = 2 * time.Minute
)

// StoredMachine is the recovery point of a machine, opened for reads at any offset. Its disks share a cache of 64 MiB.
type StoredMachine struct {
	Definition []byte
	Variables  []byte                 // of UEFI; nil if there are none
	Disks      map[string]*StoredDisk // by name

	repository *Repository
	hole       object.ID
	ahead      int64 // limit for each disk, in spans
	spans      cache[spanKey, *span]
	lists      cache[object.ID, []part]

	ctx      context.Context // of the fetches, which outlast the read that has started them
	cancel   context.CancelFunc
	fetching supervise.WaitGroup
}

// StoredDisk is a disk of a StoredMachine. Its methods may be called concurrently. Their error is ErrDamaged if the data is
// lost at the target. After each error, the next call asks the store again.
type StoredDisk struct {
	machine  *StoredMachine
	name     string
	size     int64
	segments []part
}

type spanKey struct {
	disk  *StoredDisk
	index int64
}

// span has the blocks of a spanKey. A hole has no data.
type span struct {
	data   [spanSize / blockSize][]byte
	damage [spanSize / blockSize]error
	run    atomic.Int64 // spans that were read in a row, up to this one; 0 until it is read
}

// Definition returns the definition of the machine in a recovery point, and its UEFI variables or nil.
func (r *Repository) Definition(ctx context.Context, p Point) (definition, variables []byte, err error) {
	if p.Machine == nil {
		return nil, nil, fmt.Errorf("%s: %w", p.name(), ErrNoMachine)
	}
	f, err := r.find(ctx, p, DefinitionFile)
	if err == nil {
		definition, err = r.content(ctx, f.id)
	}
	if err != nil {
		return nil, nil, fmt.Errorf("%s: %s: %w", p.name(), DefinitionFile, err)
	}
	files, err := r.list(ctx, new(p.top()))
	if f, found := search(files, VariablesFile); found {
		variables, err = r.content(ctx, f.id)
	}
	if err != nil {
		return nil, nil, fmt.Errorf("%s: %w", p.name(), err)
	}
	return definition, variables, nil
}

// OpenMachine opens the recovery point of a machine. The caller must close it before the repository.
func (r *Repository) OpenMachine(ctx context.Context, p Point) (_ *StoredMachine, err error) {
	m := &StoredMachine{Disks: map[string]*StoredDisk{}, repository: r, hole: r.hole()}
	m.Definition, m.Variables, err = r.Definition(ctx, p)
	if err != nil {
		return nil, err
	}
	files, err := r.list(ctx, new(p.top()))
	if err != nil {
		return nil, fmt.Errorf("%s: %w", p.name(), err)
	}
	for _, d := range p.Machine.Disks {
		f, _ := search(files, d.Name+imageSuffix)
		m.Disks[d.Name] = &StoredDisk{machine: m, name: d.Name, size: f.size}
		m.Disks[d.Name].segments, err = r.segments(ctx, f)
		if err != nil {
			return nil, fmt.Errorf("%s: disk %s: %w", p.name(), d.Name, err)
		}
	}
	m.spans.limit, m.lists.limit = cachedSpans, cachedLists
	m.ahead = min(mostAhead, int64(cachedSpans/2/max(1, len(m.Disks)))) // a guest may read all disks at the same time
	m.ctx, m.cancel = context.WithCancel(context.WithoutCancel(ctx))
	return m, nil
}

// Close ends the requests to the store. No read may begin after it.
func (m *StoredMachine) Close() {
	m.cancel()
	m.fetching.Wait()
}

// fetch calls get in the background, and then done. The owner's maintenance moves data to other packs and deletes the former
// packs, so damage counts only if it remains with the current index.
func (m *StoredMachine) fetch(get func(context.Context) error, done func(error)) {
	m.fetching.Go(m.ctx, func() {
		ctx, cancel := context.WithTimeout(m.ctx, fetchLimit)
		defer cancel()
		err := errors.New("panic")
		defer func() { done(err) }()
		if err = get(ctx); errors.Is(err, ErrDamaged) {
			m.repository.storage.dropLists() // a repair may have replaced them
			if err = m.repository.kopia.Refresh(ctx); err == nil {
				err = get(ctx)
			}
		}
		if err != nil && ctx.Err() != nil {
			err = fmt.Errorf("%s does not answer: %w", m.repository.storage.DisplayName(), ctx.Err())
		}
	})
}

// Size returns the size in bytes.
func (d *StoredDisk) Size() int64 { return d.size }

// Holes returns the offsets and lengths of the ranges that have only zeros, in whole segments of 16 MiB.
func (d *StoredDisk) Holes() (holes [][2]int64) {
	isEmpty := d.machine.repository.isEmptySegment()
	for _, s := range d.segments {
		if !isEmpty(s) {
			continue
		}
		if n := len(holes); n > 0 && holes[n-1][0]+holes[n-1][1] == s.Start {
			holes[n-1][1] += s.Length
		} else {
			holes = append(holes, [2]int64{s.Start, s.Length})
		}
	}
	return holes
}

// Read fills p. It returns early when ctx ends.
func (d *StoredDisk) Read(ctx context.Context, p []byte, offset int64) error {
	end := offset + int64(len(p))
	if offset < 0 || end > d.size {
		return fmt.Errorf("disk %s: found a read from %d to %d, expected one below %d", d.name, offset, end, d.size)
	}
	for i := offset/spanSize + 1; i*spanSize < end && i <= offset/spanSize+d.machine.ahead; i++ {
		d.span(i)
	}
	for at := offset; at < end; {
		s, err := d.await(ctx, at/spanSize)
		i, n := at%spanSize/blockSize, min(blockSize-at%blockSize, end-at)
		if s != nil { // the other blocks of a damaged span are good
			err = s.damage[i]
		}
		if err != nil {
			return fmt.Errorf("disk %s at byte %d: %w", d.name, at, err)
		}
		if to := p[at-offset:][:n]; s.data[i] == nil {
			clear(to)
		} else {
			copy(to, s.data[i][at%blockSize:])
		}
		at += n
	}
	return nil
}

// await returns a span, also with ErrDamaged if only some blocks are lost. The longer a row of reads is, the further it reads ahead.
func (d *StoredDisk) await(ctx context.Context, index int64) (*span, error) {
	wanted := d.span(index)
	var run int64
	if before, there := d.machine.spans.peek(spanKey{d, index - 1}); there {
		run = before.run.Load()
	}
	for i := index + 1; i <= index+min(2*run, d.machine.ahead) && i*spanSize < d.size; i++ {
		d.span(i)
	}
	s, err := wanted.wait(ctx)
	if s == nil || err != nil && !errors.Is(err, ErrDamaged) {
		return nil, err
	}
	s.run.Store(run + 1)
	return s, err
}

// span starts to fetch a span, unless the cache has it.
func (d *StoredDisk) span(index int64) *promise[*span] {
	return d.machine.spans.get(spanKey{d, index}, func(done func(*span, error)) {
		var s *span
		d.machine.fetch(func(ctx context.Context) (err error) {
			s, err = d.fetchSpan(ctx, index*spanSize)
			return err
		}, func(err error) { done(s, err) })
	})
}

func (d *StoredDisk) fetchSpan(ctx context.Context, start int64) (*span, error) {
	r, s := d.machine.repository, &span{}
	parts, err := d.blocksAt(ctx, start)
	if err != nil {
		return nil, err
	}
	var blocks []block
	for _, p := range parts[:min(len(parts), len(s.data))] {
		if p.Object == d.machine.hole {
			continue
		}
		b, err := r.locate(ctx, -start%segmentSize, p)
		b.damage = err
		if err != nil && !errors.Is(err, ErrDamaged) {
			return nil, err
		}
		blocks = append(blocks, b)
	}
	err = r.read(ctx, blocks, func(b block, data []byte, damage error) {
		if damage == nil && int64(len(data)) != b.size {
			damage = damaged(fmt.Errorf("found a block of %d bytes, expected %d", len(data), b.size))
		}
		s.data[b.offset/blockSize], s.damage[b.offset/blockSize] = data, damage
	})
	if err != nil {
		return nil, err
	}
	return s, errors.Join(s.damage[:]...)
}

// blocksAt returns the blocks from an offset to the end of its segment.
func (d *StoredDisk) blocksAt(ctx context.Context, offset int64) ([]part, error) {
	m, segment := d.machine, d.segments[offset/segmentSize]
	blocks, err := m.lists.get(segment.Object, func(done func([]part, error)) {
		var blocks []part
		m.fetch(func(ctx context.Context) (err error) {
			blocks, err = m.repository.segmentBlocks(ctx, segment)
			return err
		}, func(err error) { done(blocks, err) })
	}).wait(ctx)
	if err != nil {
		return nil, err
	}
	return blocks[offset%segmentSize/blockSize:], nil
}
