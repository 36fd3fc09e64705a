package recovery

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/kopia/kopia/repo/object"
)

// Change is the content of a good recovery point that a later recovery point lacks. New files are no change, and neither
// are other names, times or owners.
type Change struct {
	Good    time.Time `json:"good"`            // selects the good recovery point
	Files   int64     `json:"files,omitempty"` // 0 for a database
	OfFiles int64     `json:"of_files,omitempty"`
	Bytes   int64     `json:"bytes"`
	OfBytes int64     `json:"of_bytes"`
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

func withoutSuspect(points []Point) []Point {
	return slices.DeleteFunc(slices.Clone(points), func(p Point) bool { return p.Suspect != nil })
}

// follow numbers a new recovery point, and marks it as suspect if it has changed too much. It is compared with the latest
// good point, so damage stays suspect in later runs, and a repaired source does not.
func (r *Repository) follow(ctx context.Context, p *Point, earlier []Point, from Source) error {
	if p.Serial = 1; len(earlier) > 0 {
		p.Serial += earlier[Latest(earlier)].Serial
	}
	earlier = withoutSuspect(earlier)
	if from.MaxChange == nil || len(earlier) == 0 {
		return nil
	}
	good := earlier[Latest(earlier)]
	c := comparison{Repository: r, Change: Change{Good: good.Time, OfBytes: good.Size}, gone: map[version]int64{}}
	if from.output != nil { // normal use changes all blocks of a base backup, so only its size shows a loss
		c.Bytes, c.emptied = good.Size-p.Size, true
		c.Good = good.End.Add(time.Second - 1) // see DateByEnd
	} else if err := c.trees(ctx, good, *p); err != nil {
		return fmt.Errorf("compare with the %s: %w", good.name(), err)
	}
	exceeds := func(some, all, few int64) bool {
		return (some >= few || c.emptied) && float64(some) > *from.MaxChange*float64(all)
	}
	if *from.MaxChange < 1 && (exceeds(c.Files, c.OfFiles, fewFiles) || exceeds(c.Bytes, c.OfBytes, fewBytes)) {
		p.Suspect = new(c.Change)
	}
	return nil
}

// comparison finds the Change between two recovery points.
type comparison struct {
	*Repository
	Change
	gone    map[version]int64 // files that have left their paths, minus those that have appeared at others
	emptied bool              // a folder has lost all files, like the mount point of a missing volume
}

// version identifies the content of a file.
type version struct {
	id   object.ID
	size int64
}

func (c *comparison) trees(ctx context.Context, good, now Point) error {
	c.OfFiles = good.Files
	err := c.entries(ctx, good.top(), now.top())
	for v, n := range c.gone {
		if n > 0 {
			c.Files, c.Bytes = c.Files+n, c.Bytes+n*v.size
		}
	}
	return err
}

// entries compares the two entries of a path. A missing entry is the zero value. It skips data that is damaged at the
// target, which must not prevent a new recovery point.
func (c *comparison) entries(ctx context.Context, before, now file) (err error) {
	regular := func(f file) bool { return f.path != "" && f.mode.IsRegular() }
	switch {
	case before.id == now.id && before.mode.Type() == now.mode.Type():
	case regular(before) && regular(now) && before.size >= fewBytes:
		err = c.largeFile(ctx, before, now)
	default:
		if regular(before) {
			c.gone[version{before.id, before.size}]++
		}
		if regular(now) {
			c.gone[version{now.id, now.size}]--
		}
		err = c.folders(ctx, before, now)
	}
	if errors.Is(err, ErrDamaged) && ctx.Err() == nil {
		return nil
	}
	return err
}

// folders compares the entries in two folders. An argument that is no folder has none.
func (c *comparison) folders(ctx context.Context, before, now file) error {
	if before.mode.IsDir() && now.mode.IsDir() {
		had, _ := before.contents()
		has, _ := now.contents()
		c.emptied = c.emptied || had > 0 && has == 0
	}
	pairs := map[string][2]file{}
	for side, folder := range []file{before, now} {
		if !folder.mode.IsDir() {
			continue
		}
		list, err := c.list(ctx, &folder)
		if err != nil {
			return err
		}
		for _, f := range list {
			pair := pairs[f.path]
			pair[side] = f
			pairs[f.path] = pair
		}
	}
	for _, pair := range pairs {
		if err := c.entries(ctx, pair[0], pair[1]); err != nil {
			return err
		}
	}
	return nil
}

// largeFile compares by blocks, because the image of a running machine changes in each run. Equal blocks count once, so
// the unused part of an image hides no damage.
func (c *comparison) largeFile(ctx context.Context, before, now file) error {
	former, err := c.blockSizes(ctx, before)
	if err != nil {
		return err
	}
	current, err := c.blockSizes(ctx, now)
	if err != nil {
		return err
	}
	var used, lost int64
	for id, size := range former {
		if used += size; current[id] == 0 {
			lost += size
		}
	}
	c.Bytes, c.OfBytes = c.Bytes+lost, c.OfBytes-before.size+used
	if lost > used/2 {
		c.Files++
	}
	return nil
}

func (c *comparison) blockSizes(ctx context.Context, f file) (map[object.ID]int64, error) {
	list, is := f.id.IndexObjectID()
	if !is {
		return map[object.ID]int64{f.id: f.size}, nil
	}
	parts, err := object.LoadIndexObject(ctx, index{c.kopia.ContentReader()}, list)
	sizes := map[object.ID]int64{}
	for _, p := range parts {
		sizes[p.Object] = p.Length
	}
	return sizes, damaged(err)
}
