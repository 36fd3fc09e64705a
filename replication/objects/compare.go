package objects

import (
	"bytes"
	"context"
	"crypto/md5"
	"errors"
	"fmt"
	"io"
	"net/url"
	"sync/atomic"
	"time"

	"github.com/scloudstack/pharos/replication/meter"
	"github.com/scloudstack/pharos/safeguard/supervise"
	"github.com/scloudstack/pharos/store"
	"github.com/scloudstack/pharos/store/exclude"
)

// compareContents reads both objects completely. The limit applies to the target, because most owners are in the site
// of the source. A good copy that is open to more users than its source is unsettled, so that it is copied again.
func (c *copier) compareContents(ctx context.Context, p pair) (difference, error) {
	if !p.sameType() {
		return different, nil
	}
	var source, target content
	group, groupCtx := supervise.WithContext(ctx)
	group.Go(func() (err error) {
		source, err = c.contentSum(groupCtx, c.from, p.source, meter.NewLimiter(0), &c.progress.DoneBytes)
		return err
	})
	group.Go(func() (err error) {
		if target, err = c.contentSum(groupCtx, c.to, p.target, c.limiter, &atomic.Int64{}); err != nil {
			err = fmt.Errorf("%w: %w", errUnreadable, err)
		}
		return err
	})
	if err := group.Wait(); err != nil {
		return different, err
	}
	if bytes.Equal(source.sum, target.sum) {
		if !sameMetadata(source.Object, target.Object) {
			return otherMetadata, nil
		}
		if store.MoreOpen(target.Object, source.Object, p.key) {
			return unsettled, nil
		}
		return equal, nil
	}
	good, err := c.isGoodCopy(ctx, p, target.sum)
	if good {
		err = fmt.Errorf("%w: the MD5 is %x, expected %x", errDamagedSource, source.sum, target.sum)
	}
	return different, err
}

// contentsDiffer reads both objects of a pair, which have the same size, up to their first difference.
func (c *copier) contentsDiffer(ctx context.Context, p pair) (bool, error) {
	if !p.sameType() {
		return true, nil
	}
	source, _, err := c.from.Store.Open(ctx, c.from.Prefix+p.key, store.Range{ETag: p.source.ETag})
	if err != nil {
		return false, err
	}
	defer func() { _ = source.Close() }()
	target, _, err := c.to.Store.Open(ctx, c.to.Prefix+p.key, store.Range{ETag: p.target.ETag})
	if err != nil {
		return false, err
	}
	defer func() { _ = target.Close() }()
	const block = 64 << 10
	var ours, theirs bytes.Buffer
	for {
		n, errSource := ours.ReadFrom(io.LimitReader(source, block))
		_, errTarget := theirs.ReadFrom(io.LimitReader(c.limiter.Reader(ctx, target, &atomic.Int64{}), block))
		if err := errors.Join(errSource, errTarget); err != nil {
			return false, err
		}
		if differ := !bytes.Equal(ours.Next(block), theirs.Next(block)); differ || n < block {
			return differ, nil
		}
	}
}

// isGoodCopy reports whether the target, whose content has this MD5, is an undamaged copy of the
// current version of the source.
func (c *copier) isGoodCopy(ctx context.Context, p pair, sum []byte) (bool, error) {
	if bytes.Equal(sum, p.source.MD5()) { // a difference proves nothing: the ETag may only look like an MD5
		return true, nil
	}
	if !p.source.Hashed() && !same(p.source, p.target) {
		return false, nil // an unsettled file can change without a new ETag
	}
	if p.source.ETag != p.target.ETag {
		if copied, err := isCopy(ctx, c.to, p.target, p.source); err != nil || !copied {
			return false, err
		}
	}
	if want := p.target.MD5(); want != nil {
		return bytes.Equal(sum, want), nil
	}
	return c.matchesParts(ctx, p)
}

// matchesParts reads a target again, and reports whether it matches the ETag of its multipart upload.
func (c *copier) matchesParts(ctx context.Context, p pair) (bool, error) {
	size, err := c.partSize(ctx, c.from.Prefix+p.key, p.source)
	if err != nil {
		return false, err
	}
	body, _, err := c.to.Store.Open(ctx, c.to.Prefix+p.key, store.Range{ETag: p.target.ETag})
	if err != nil {
		return false, err
	}
	defer func() { _ = body.Close() }()
	var parts []store.Part
	for left := p.target.Size; left > 0; left -= size {
		sum := md5.New()
		if _, err := io.CopyN(sum, c.limiter.Reader(ctx, body, &atomic.Int64{}), min(size, left)); err != nil {
			return false, err
		}
		parts = append(parts, store.Part{ETag: fmt.Sprintf("%x", sum.Sum(nil))})
	}
	return combinedETag(parts) == p.target.ETag, nil
}

var (
	errDamagedSource = errors.New("the source is damaged, its copy is good")
	errUnreadable    = errors.New("the copy can't be read")
)

// unreachable reports whether a server did not answer. The error says nothing about the object.
func unreachable(err error) bool {
	return errors.As(err, new(*url.Error)) || errors.Is(err, store.ErrUnavailable)
}

// content is an object that was read completely.
type content struct {
	store.Object
	sum []byte // MD5
}

func (c *copier) contentSum(ctx context.Context, at Place, o store.Object, l *meter.Limiter, done *atomic.Int64) (content, error) {
	body, o, err := at.Store.Open(ctx, at.Prefix+o.Key, store.Range{ETag: o.ETag})
	if err != nil {
		return content{}, err
	}
	sum := md5.New()
	_, err = io.Copy(sum, l.Reader(ctx, body, done))
	return content{o, sum.Sum(nil)}, errors.Join(err, body.Close())
}

// Difference is an object that differs between a source and its copy.
type Difference struct {
	// Kind is "+" if the object is missing at the target, "-" at the source, "*" if it differs, "!" if it is unreadable.
	Kind   string `json:"kind"`
	Key    string `json:"key"`
	Target string `json:"target"` // name of the store
	Error  string `json:"error,omitempty"`
}

// Compare calls found for each difference, in the order of the keys, and returns the number of objects at the source.
// With contents it reads all objects of both sides. It changes no object, and compares no modes and times.
func Compare(ctx context.Context, source, target Place, excluded exclude.Patterns, contents bool, found func(Difference)) (int, error) {
	source = source.inUse()
	c := newCopier(source, target, true, meter.NewLimiter(0), &meter.Progress{Started: time.Now()})
	c.reversed = true // perhaps
	c.exclude = excluded
	objects := 0
	batch := make([]pair, 0, 64*workers)
	flush := func() error {
		err := c.compareBatch(ctx, batch, contents, found)
		batch = batch[:0]
		return err
	}
	for p, err := range merge(c.listing(ctx, source, "", "", &survey{}), c.listing(ctx, target, "", "", &survey{})) {
		if u := unlisted(err); u != nil {
			if err = flush(); err == nil {
				found(Difference{Kind: "!", Key: u.Key, Error: u.Error()})
				continue
			}
		}
		if err != nil {
			return objects, err
		}
		if !p.extra() && !p.isFolder() {
			objects++
		}
		onBothSides := !p.extra() && !p.missing()
		hasEntries := !p.source.Entry.Empty && !p.target.Entry.Empty // they are listed in place of the folder
		if p.isFolder() && (onBothSides || hasEntries) {
			continue
		}
		if !contents && onBothSides && c.alike(p) {
			continue
		}
		if batch = append(batch, p); len(batch) == cap(batch) {
			if err := flush(); err != nil {
				return objects, err
			}
		}
	}
	return objects, flush()
}

// compareBatch compares some objects at the same time, and reports them in their order.
func (c *copier) compareBatch(ctx context.Context, batch []pair, contents bool, found func(Difference)) error {
	results := make([]Difference, len(batch))
	pool, _ := supervise.WithContext(ctx)
	pool.SetLimit(workers)
	for i, p := range batch {
		pool.Go(func() error {
			results[i] = c.difference(ctx, p, contents)
			return nil
		})
	}
	_ = pool.Wait() // errors are results
	for _, d := range results {
		if d.Kind != "" {
			found(d)
		}
	}
	return ctx.Err()
}

func (c *copier) difference(ctx context.Context, p pair, contents bool) Difference {
	switch {
	case p.missing():
		return Difference{Kind: "+", Key: p.key}
	case p.extra():
		if _, err := c.confirmDeleted(ctx, p.key); errors.Is(err, errNotListed) {
			return Difference{Kind: "!", Key: p.key, Error: err.Error()}
		}
		return Difference{Kind: "-", Key: p.key}
	}
	d, err := c.compare(ctx, p)
	if err == nil && contents && p.source.Size == p.target.Size { // times and ETags can differ for equal contents
		d, err = c.compareContents(ctx, p)
	}
	switch {
	case err != nil:
		return Difference{Kind: "!", Key: p.key, Error: err.Error()}
	case d == different:
		return Difference{Kind: "*", Key: p.key}
	}
	return Difference{}
}
