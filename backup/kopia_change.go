package backup

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"hash/maphash"
	"io/fs"
	"math"
	"path/filepath"
	"slices"
	"time"

	"github.com/kopia/kopia/repo/object"

	"github.com/scloudstack/pharos/safeguard/supervise"
)

// Change is the content of a good recovery point that a later recovery point lacks. New files are no change, and neither
// are appended data, other names, times or owners.
type Change struct {
	Good    time.Time `json:"good"`            // selects the good recovery point
	Files   int64     `json:"files,omitempty"` // 0 for a database or a machine
	OfFiles int64     `json:"of_files,omitempty"`
	Bytes   int64     `json:"bytes"`
	OfBytes int64     `json:"of_bytes"`
	// Replaced reports that the base backup is of another server.
	Replaced bool `json:"replaced,omitempty"`
	// Inherited reports that the sizes are those of an earlier base backup. This one has another method than the good one,
	// so it was not compared.
	Inherited bool `json:"inherited,omitempty"`
	// Unmounted is a folder that has lost files, and is no mount point any more; mostly empty.
	Unmounted string `json:"unmounted,omitzero"`
}

// Fewer files and bytes than these change in the normal life of a small source, whatever their share is.
const (
	fewFiles = 10
	fewBytes = 8 << 20
)

// Latest returns the index of the recovery point that was made last, or -1. Its time may not be the latest, because a clock
// may have been wrong.
func Latest(points []Point) int {
	latest := -1
	for i, p := range points {
		if latest < 0 || p.Serial > points[latest].Serial {
			latest = i
		}
	}
	return latest
}

// good reports whether a recovery point is neither suspect nor damaged.
func (p Point) good() bool { return p.Suspect == nil && p.Damage == "" }

// comparableTo reports whether two recovery points have one method. A dump can be a thousand times smaller than the files
// of its database.
func (p Point) comparableTo(o Point) bool { return p.MethodName() == o.MethodName() }

// History has the recovery points before a new one.
type History struct {
	Last Point   // it may be suspect or damaged
	Good []Point // at least one
}

// LatestGood returns the good recovery point that was made last.
func (h History) LatestGood() Point { return h.Good[Latest(h.Good)] }

func onlyGood(points []Point) []Point {
	return slices.DeleteFunc(slices.Clone(points), func(p Point) bool { return !p.good() })
}

// follow numbers a new recovery point, and marks it as suspect if it has changed too much. It is compared with the latest
// good point, so damage stays suspect in later runs, and a repaired source does not.
func (r *Repository) follow(ctx context.Context, p *Point, earlier []Point, from Source) error {
	var last Point
	if len(earlier) > 0 {
		last = earlier[Latest(earlier)]
	}
	p.Serial = last.Serial + 1
	history := History{Last: last, Good: onlyGood(earlier)}
	if from.MaxChange == nil || len(history.Good) == 0 {
		return nil
	}
	good := history.LatestGood()
	replaced := from.Replaces != nil && from.Replaces(history)
	c := comparison{Repository: r, Good: good.Time, OfBytes: good.Size, Replaced: replaced, source: from.path}
	c.missingVolumes = missingVolumes(good, *p, from.Exclude)
	if from.output != nil { // normal use changes all blocks of a base backup, so only its size shows a loss
		c.Bytes, c.emptied = good.Size-p.Size, true
		c.Good = good.End.Add(time.Second - 1) // see DateByEnd
	} else if err := c.trees(ctx, good, *p); err != nil {
		return fmt.Errorf("compare with the %s: %w", good.name(), err)
	}
	exceeds := func(some, all, few int64) bool {
		return (some >= few || c.emptied) && float64(some) > *from.MaxChange*float64(all)
	}
	if !replaced && !p.comparableTo(good) {
		c.Bytes, c.Inherited = lastLoss(earlier, good), true // nothing shows whether an earlier loss is repaired
		measured := good.Tables > 0 && p.Tables > 0
		if measured && !exceeds(c.Bytes, c.OfBytes, fewBytes) {
			c.Bytes, c.OfBytes = good.Tables-p.Tables, good.Tables
			c.Inherited, c.emptied = false, false // the statistics of small tables differ between members
		}
	}
	tooMuch := *from.MaxChange < 1 && (exceeds(c.Files, c.OfFiles, fewFiles) || exceeds(c.Bytes, c.OfBytes, fewBytes))
	if tooMuch || replaced || c.Unmounted != "" {
		p.Suspect = new(c.Change)
	}
	return nil
}

// lastLoss returns the bytes that the server of a good base backup lacked in its last suspect one since then, or 0.
func lastLoss(points []Point, good Point) int64 {
	shrunk := slices.DeleteFunc(slices.Clone(points), func(p Point) bool {
		if p.Serial < good.Serial || p.Suspect == nil || p.Suspect.Replaced {
			return true
		}
		return !p.comparableTo(good) && !p.Suspect.Inherited // it was compared by Tables, which shows a repair too
	})
	if len(shrunk) == 0 {
		return 0
	}
	return shrunk[Latest(shrunk)].Suspect.Bytes
}

// Changes returns the change of each recovery point since the next in the list, which begins with the latest. That of the
// last recovery point is nil, and so is that of a base backup with another method than the next.
func (r *Repository) Changes(ctx context.Context, points []Point) ([]*Change, error) {
	all := make([]*Change, len(points))
	pool, ctx := supervise.WithContext(ctx)
	pool.SetLimit(4) // each waits for the store
	for i := range max(0, len(points)-1) {
		before := points[i+1]
		if !before.comparableTo(points[i]) {
			continue
		}
		pool.Go(func() error {
			c := comparison{Repository: r, Good: before.ShownTime(), OfBytes: before.Size}
			if err := c.trees(ctx, before, points[i]); err != nil {
				return fmt.Errorf("compare with the %s: %w", before.name(), err)
			}
			if before.Position != "" { // a base backup
				c.Files, c.OfFiles = 0, 0
			}
			all[i] = new(c.Change)
			return nil
		})
	}
	return all, pool.Wait()
}

// comparison finds the Change between two recovery points.
type comparison struct {
	*Repository
	Change
	source  string            // empty if the later recovery point is not the present state of the source
	gone    map[version]int64 // files that have left their paths, minus those that have appeared at others
	emptied bool              // a folder has lost all files, like the mount point of a missing volume

	missingVolumes []string // the mount points that only the good recovery point has

	goneBlocks map[version]goneBlock // the same for the blocks of large files
	oneIn      int64                 // only a random sample of the blocks is in goneBlocks, to limit the memory
	seed       maphash.Seed
}

type goneBlock struct {
	count int64
	share float64 // of the file that had it
}

// version identifies the content of a file or block.
type version struct {
	id   object.ID
	size int64
}

func (c *comparison) trees(ctx context.Context, good, now Point) error {
	const mostBlocks = 1 << 18
	if good.Machine != nil && now.Machine != nil {
		return c.machines(ctx, good, now)
	}
	c.OfFiles, c.gone, c.goneBlocks = good.Files, map[version]int64{}, map[version]goneBlock{}
	c.oneIn, c.seed = 1+max(good.Size, now.Size)/blockSize/mostBlocks, maphash.MakeSeed()
	c.emptied = now.Size == 0 // a dump that failed leaves an empty file
	if now.Single && c.source != "" {
		c.source = filepath.Dir(c.source)
	}
	err := c.entries(ctx, good.top(), now.top())
	for v, n := range c.gone {
		if n > 0 {
			c.Files, c.Bytes = c.Files+n, c.Bytes+n*v.size
		}
	}
	var files float64
	for v, b := range c.goneBlocks {
		if n := b.count * c.oneIn; n > 0 {
			files, c.Bytes = files+float64(n)*b.share, c.Bytes+n*v.size
		}
	}
	c.Files, c.Bytes = min(c.Files+int64(math.Round(files)), c.OfFiles), min(c.Bytes, c.OfBytes)
	return err
}

// entries compares the two entries of a path. A missing entry is the zero value. It skips data that is damaged at the
// target, which must not prevent a new recovery point.
func (c *comparison) entries(ctx context.Context, before, now file) (err error) {
	if before.id == now.id && before.mode.Type() == now.mode.Type() {
		return nil
	}
	if err = c.files(ctx, before, now); err == nil {
		err = c.folders(ctx, before, now)
	}
	if errors.Is(err, ErrDamaged) && ctx.Err() == nil {
		return nil
	}
	return err
}

// files compares the contents at a path. A large file is compared by blocks, because the image of a running machine changes
// in each run. Its blocks may have moved to another large file, like those of a rotated log.
func (c *comparison) files(ctx context.Context, before, now file) (err error) {
	had, has := before.path != "" && before.mode.IsRegular(), now.path != "" && now.mode.IsRegular()
	inBoth := had && has
	if had && !has {
		c.noteVanished(before.path)
	}
	switch {
	case inBoth && before.size >= fewBytes:
		err = c.countBlocks(ctx, before, 1)
	case inBoth && before.size < now.size && c.beginsWith(ctx, before, now):
		return nil // appending loses no data
	case had:
		c.gone[version{before.id, before.size}]++
	}
	if !has || err != nil {
		return err
	}
	c.gone[version{now.id, now.size}]--
	if max(before.size, now.size) < fewBytes {
		return nil
	}
	return c.countBlocks(ctx, now, -1)
}

// beginsWith reports whether a file still begins with its former content, like a log. It prefers the source, because the
// store needs requests for each file.
func (c *comparison) beginsWith(ctx context.Context, before, now file) bool {
	if c.source == "" {
		return c.storedBeginsWith(ctx, before, now)
	}
	h, err := openRegular(c.source, before.path)
	if err != nil {
		return false
	}
	defer h.close()
	content, err := c.layout(ctx, before)
	return err == nil && c.holds(ctx, h, content)
}

func (c *comparison) storedBeginsWith(ctx context.Context, before, now file) bool {
	had, err := c.blocks(ctx, before)
	has, err2 := c.blocks(ctx, now)
	if err != nil || err2 != nil || len(has) < len(had) {
		return false
	}
	for i, b := range had {
		if b.id == has[i].id {
			continue
		}
		if b.size >= has[i].size { // only the last block can grow
			return false
		}
		start, err := c.content(ctx, b.id)
		whole, err2 := c.content(ctx, has[i].id)
		return err == nil && err2 == nil && bytes.HasPrefix(whole, start)
	}
	return true
}

// folders compares the entries in two folders. An argument that is no folder has none.
func (c *comparison) folders(ctx context.Context, before, now file) error {
	if before.mode.IsDir() {
		had, _ := before.contents()
		has, _ := now.contents()
		nothingLeft := has == 0 || !now.mode.IsDir()
		c.emptied = c.emptied || had > 0 && nothingLeft
	}
	had, has := c.cursor(ctx, before), c.cursor(ctx, now)
	defer had.stop()
	defer has.stop()
	for had.path != "" || has.path != "" {
		if had.err != nil || has.err != nil {
			break
		}
		next := has.path
		if had.before(next) {
			next = had.path
		}
		if err := c.entries(ctx, had.take(next), has.take(next)); err != nil {
			return err
		}
	}
	return cmp.Or(had.err, has.err)
}

// countBlocks adds the blocks of a former file (1) or subtracts those of a current file (-1). Equal blocks count once, so
// the unused part of an image hides no damage.
func (c *comparison) countBlocks(ctx context.Context, f file, sign int64) error {
	parts, err := c.parts(ctx, f.id, f.size)
	if err != nil {
		return err
	}
	var used int64
	sample := map[version]bool{}
	for _, p := range parts {
		if v := (version{p.Object, p.Length}); !sample[v] && maphash.Comparable(c.seed, v)%uint64(c.oneIn) == 0 {
			sample[v], used = true, used+v.size*c.oneIn
		}
	}
	for v := range sample {
		b := c.goneBlocks[v]
		b.count += sign
		if sign > 0 {
			b.share = float64(v.size) / float64(used)
		}
		c.goneBlocks[v] = b
		if b.count == 0 {
			delete(c.goneBlocks, v)
		}
	}
	if sign > 0 {
		c.OfBytes += used - f.size
	}
	return nil
}

// machines counts the data of the disks that was overwritten, trimmed or removed. It reads only the lists of segments that
// differ. Disks are paired by name; a disk that has only got another name is no change.
func (c *comparison) machines(ctx context.Context, good, now Point) error {
	c.OfBytes = good.Size - good.Holes
	for _, d := range good.Machine.Disks {
		lost, err := c.lostData(ctx, good, now, d.Name, d.Name)
		for _, other := range now.Machine.Disks {
			mostlyLost := err == nil && lost > d.Data/2
			mayBeRenamed := other.Name != d.Name && other.Size == d.Size
			if mostlyLost && mayBeRenamed {
				var less int64
				less, err = c.lostData(ctx, good, now, d.Name, other.Name)
				lost = min(lost, less)
			}
		}
		if err != nil && (!errors.Is(err, ErrDamaged) || ctx.Err() != nil) { // damage must not prevent a new recovery point
			return err
		}
		c.Bytes += lost
	}
	return nil
}

// lostData returns the size of the blocks with data of a disk in good that a disk in now does not have at the same offset.
func (c *comparison) lostData(ctx context.Context, good, now Point, name, nameNow string) (lost int64, _ error) {
	before, err := c.find(ctx, good, name+imageSuffix)
	after, err2 := c.find(ctx, now, nameNow+imageSuffix)
	if err2 == fs.ErrNotExist {
		d, _ := good.Machine.Disk(name)
		return d.Data, nil
	}
	if err := cmp.Or(err, err2); err != nil || before.id == after.id {
		return 0, err
	}
	hole := c.hole()
	err = differing(ctx, before, after, c.segments, func(had, has part) error {
		return differing(ctx, had, has, c.segmentBlocks, func(had, _ part) error {
			if had.Object != hole {
				lost += had.Length
			}
			return nil
		})
	})
	return lost, err
}

// differing passes each part of before to found that after does not have at the same offset, with the part of after or zero.
func differing[T any](ctx context.Context, before, after T, parts func(context.Context, T) ([]part, error), found func(had, has part) error) error {
	had, err := parts(ctx, before)
	has, err2 := parts(ctx, after)
	err = cmp.Or(err, err2)
	has = append(has, make([]part, max(0, len(had)-len(has)))...)
	for i := 0; i < len(had) && err == nil; i++ {
		if had[i] != has[i] {
			err = found(had[i], has[i])
		}
	}
	return err
}
