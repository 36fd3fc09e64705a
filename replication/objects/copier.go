package objects

import (
	"bytes"
	"cmp"
	"context"
	"crypto/md5"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/scloudstack/pharos/replication/meter"
	"github.com/scloudstack/pharos/safeguard/supervise"
	"github.com/scloudstack/pharos/store"
	"github.com/scloudstack/pharos/store/exclude"
)

// sourceETag is the metadata of a copy whose own ETag cannot be that of its source.
const sourceETag = "X-Amz-Meta-Pharos-Source-Etag"

const (
	workers      = 16                                  // objects that are copied at the same time
	farWorkers   = 128                                 // the same if each waits for a round trip to another node
	tiny         = workers * largestSmall / farWorkers // bytes of an object of which farWorkers fit into memory
	partsAtOnce  = 4                                   // of each large object
	largestSmall = 4 << 20                             // bytes of an object that is held in memory
	largestPut   = 64 << 20                            // bytes of an object that is sent with one request, if its checksum is known before
	ownPartSize  = 16 << 20                            // bytes of a part if the source has none
	mostParts    = 10_000                              // of a multipart upload
	smallestPart = 5 << 20                             // bytes of each part but the last that S3 accepts
	largestPart  = 5 << 30
)

// copier copies objects from one place to another.
type copier struct {
	from, to Place
	// trees reports that both places are a store.Tree.
	trees    bool
	exclude  exclude.Patterns
	folders  folders
	marker   *marker   // nil unless a pass writes to a tree
	settling *settling // nil unless a pass copies between trees
	// plain reports that the ETags of the target are MD5 sums.
	plain bool
	// reversed reports that the source may be a copy of the target, because the direction was changed.
	reversed bool
	// restores reports that it copies back. The objects then get no copyMark.
	restores bool
	// versions is the name of the source if copies get a versionHeader; else empty.
	versions string
	// arrival, if it is not nil, is called with the source of each copy, and its key in the place.
	arrival  func(key string, o store.Object)
	limiter  *meter.Limiter
	progress *meter.Progress
	copied   atomic.Int64 // objects, including deletions
	// partSums reports that the target has rejected a part without its MD5, as AWS does in a bucket with a default retention.
	// Each part is then read twice.
	partSums atomic.Bool

	buffers sync.Pool     // *[]byte for small objects; they grow
	large   chan struct{} // has an element for each running copy of an object that is not tiny

	mu         sync.Mutex
	unfinished map[string]store.Upload // of failed attempts, by the key in the store

	listingUploads sync.Mutex                // guards earlier
	earlier        map[string][]store.Upload // see earlierUploads; by the key in the store

	testing sync.Mutex      // held while the ETags of the source are tested
	sums    map[string]bool // results of store.ETagsAreSums, by Object.Encryption
}

func newCopier(from, to Place, plain bool, l *meter.Limiter, p *meter.Progress) *copier {
	c := &copier{from: from, to: to, plain: plain, limiter: l, progress: p, unfinished: map[string]store.Upload{}}
	c.trees = from.Store.IsTree() && to.Store.IsTree()
	if to.Store.IsTree() {
		c.to.Store = observed{to.Store, c.beforeChange}
	}
	c.sums = map[string]bool{}
	c.buffers.New = func() any { return new([]byte) }
	c.large = make(chan struct{}, workers)
	return c
}

// workers returns the number of objects that are handled at the same time.
func (c *copier) workers() int {
	if c.from.remote() || c.to.remote() {
		return farWorkers
	}
	return workers
}

// settled is the age that a file must have when it is copied, because the resolution of its times is limited.
const settled = 2 * time.Second

// same reports whether the listings prove that the target is a copy of the source.
func same(source, target store.Object) bool {
	if source.Size != target.Size || !target.Hashed() || !newPair(source, target).sameType() {
		return false
	}
	later := !source.Modified.Add(settled).After(target.Modified) && !store.InFuture(target.Modified, time.Now())
	return source.ETag == target.ETag || !source.Hashed() && later
}

// difference is the relation between a source and its target.
type difference int

const (
	equal difference = iota
	// unsettled means that the target is a copy of this version, but that the file was so new that a later change may
	// have the same time. It is copied again, which changes nothing in most cases.
	unsettled
	otherMetadata // the contents are equal
	different
)

// compare asks a store for the ETag from which an object was copied only if the listings do not decide.
func (c *copier) compare(ctx context.Context, p pair) (difference, error) {
	// A file with other attributes may be another one: it keeps its ctime if its folder is renamed.
	listedSame := same(p.source, p.target)
	if listedSame && (p.source.Hashed() || !c.attributesDiffer(p)) {
		return equal, nil
	}
	// A copy is newer than its source. The time of a file can be set, so it proves nothing.
	changed := !c.reversed && p.source.Hashed() && p.source.Modified.Add(-2*clockError).After(p.target.Modified)
	if p.source.Size != p.target.Size || !p.sameType() || changed {
		return different, nil
	}
	copied, err := isCopy(ctx, c.to, p.target, p.source)
	switch {
	case err != nil:
		return different, err
	case copied && !p.source.Hashed() && !listedSame:
		return unsettled, nil
	case copied:
		return equal, nil
	}
	if c.reversed {
		copied, err = isCopy(ctx, c.from, p.source, p.target)
	}
	if copied {
		return equal, err
	}
	return different, err
}

// isCopy reports whether an object was copied from another object, which has not changed since.
func isCopy(ctx context.Context, at Place, o, of store.Object) (bool, error) {
	if !o.Hashed() {
		return false, nil // changed by another program
	}
	now, err := at.Store.Stat(ctx, at.Prefix+o.Key)
	if errors.Is(err, store.ErrNotFound) {
		return false, nil
	}
	return now.Header[sourceETag] == of.ETag, err
}

// inParts reports whether an object is copied in parts: if it is too large to be held in memory, and its checksum is
// not known or one request would take too long.
func inParts(o store.Object) bool {
	return o.Size > largestSmall && (o.MD5() == nil || o.Size > largestPut)
}

// copy copies an object, whose target must fulfil the condition of store.Write. It returns the copy also with an error
// that occurred later. growing is that of store.Range.
func (c *copier) copy(ctx context.Context, source store.Object, condition string, growing bool) (store.Object, error) {
	key, to := c.from.Prefix+source.Key, c.to.Prefix+source.Key
	if source.Size > tiny {
		c.large <- struct{}{} // the other copies end with ctx
		defer func() { <-c.large }()
	}
	if inParts(source) {
		return c.upload(ctx, key, to, condition, growing)
	}
	body, o, err := c.from.Store.Open(ctx, key, store.Range{Growing: growing})
	if err != nil {
		return store.Object{}, err
	}
	defer func() { _ = body.Close() }()
	if !c.carries(o) {
		return store.Object{}, fmt.Errorf("%s has become a link: %w", key, store.ErrNotFound)
	}
	if inParts(o) { // it has grown, or the listing did not show its encryption
		return c.upload(ctx, key, to, condition, growing)
	}
	w := store.Write{Key: to, Size: o.Size, MD5: o.MD5(), If: condition}
	if o.Size > largestSmall { // it is sent with its ETag as the checksum
		if sum, err := c.hasSum(ctx, o); err != nil {
			return store.Object{}, err
		} else if !sum {
			_ = body.Close()
			return c.upload(ctx, key, to, condition, growing)
		}
	}
	w.Body = c.limiter.Reader(ctx, body, &c.progress.DoneBytes)
	if o.Size <= largestSmall {
		buffer := new([]byte)
		if o.Size > tiny || c.workers() == workers { // else each of many workers could get a large buffer
			buffer = c.buffers.Get().(*[]byte)
			defer c.buffers.Put(buffer)
		}
		*buffer = slices.Grow((*buffer)[:0], int(o.Size))[:o.Size]
		if err := c.fill(ctx, o, &w, *buffer); err != nil {
			return store.Object{}, fmt.Errorf("read %s: %w", key, err)
		}
	}
	w.Header = c.header(to, o, w.MD5)
	written, err := c.to.Store.Put(ctx, w)
	if err != nil {
		return store.Object{}, err
	}
	if c.plain && written.ETag != hex.EncodeToString(w.MD5) {
		return written, fmt.Errorf("%s: the store reports the ETag %s, expected the MD5 %x", to, written.ETag, w.MD5)
	}
	return written, c.finish(ctx, key, o, written, condition)
}

// fill reads the body of a small object into memory, so that it can be sent with its checksum, and again.
func (c *copier) fill(ctx context.Context, o store.Object, w *store.Write, buffer []byte) error {
	if _, err := io.ReadFull(w.Body, buffer); err != nil {
		return err
	}
	// Only the end of the stream shows that the object did not change meanwhile.
	if n, err := w.Body.Read(make([]byte, 1)); n > 0 || err != io.EOF {
		return fmt.Errorf("more than %d bytes: %w", len(buffer), errors.Join(store.ErrChanged, err))
	}
	sum := md5.Sum(buffer)
	if w.MD5 != nil && !bytes.Equal(sum[:], w.MD5) {
		if damaged, err := c.hasSum(ctx, o); damaged || err != nil {
			return cmp.Or(err, fmt.Errorf("the content is damaged: its MD5 is %x, its ETag %x", sum, w.MD5))
		}
	}
	w.MD5, w.Body = sum[:], bytes.NewReader(buffer)
	return nil
}

// hasSum reports whether the ETag of an object of the source, which looks like an MD5 sum, is one.
// o has its header, and its key in the store.
func (c *copier) hasSum(ctx context.Context, o store.Object) (bool, error) {
	if o.Header[copyMark] == mark(strings.TrimPrefix(o.Key, c.from.Prefix), o.ETag) {
		return true, nil // the mark was made from the MD5
	}
	c.testing.Lock()
	defer c.testing.Unlock()
	if sums, tested := c.sums[o.Encryption]; tested {
		return sums, nil
	}
	sums, err := store.ETagsAreSums(ctx, c.from.Store, c.from.Prefix, o)
	if err == nil {
		c.sums[o.Encryption] = sums
	}
	return sums, err
}

// header returns the header of the copy with the key to. sum is its MD5, or nil if it is uploaded in parts.
func (c *copier) header(to string, o store.Object, sum []byte) map[string]string {
	header := map[string]string{}
	maps.Copy(header, o.Header)
	delete(header, sourceETag)
	delete(header, copyMark)
	delete(header, versionHeader)
	delete(header, store.EntryHeader)
	if c.trees {
		header[store.EntryHeader] = o.Entry.Header()
	}
	if key := strings.TrimPrefix(to, c.to.Prefix); c.versions != "" {
		if v := versionOf(c.versions, key, o); v.store != "" {
			header[versionHeader] = v.String()
		}
		if original := o.Header[sourceETag]; original != "" && marked(key, o) { // the copy of a copy meets the original later
			header[sourceETag] = original
		}
	}
	if !c.plain || hex.EncodeToString(sum) != o.ETag {
		header[sourceETag] = o.ETag
	}
	etag := ""
	if c.plain {
		etag = hex.EncodeToString(sum)
	}
	if !c.restores {
		header[copyMark] = mark(strings.TrimPrefix(to, c.to.Prefix), etag)
	}
	return header
}

// errOutdated is the error of a copy that looks newer than the last change of its source.
var errOutdated = errors.New("changed while it was copied")

// finish counts a copy. It returns errOutdated if the next run would not notice that a file changed after it was read.
func (c *copier) finish(ctx context.Context, key string, read, written store.Object, condition string) error {
	c.settling.noteChange(read.Entry.Changed)
	if !read.Hashed() {
		now, err := c.from.Store.Stat(ctx, key)
		if err != nil {
			return err
		}
		if now.ETag != read.ETag && now.Size == read.Size && !now.Modified.After(written.Modified) {
			return fmt.Errorf("%s %w", key, errOutdated)
		}
	}
	if condition == store.Aside { // it counts when it is published
		return nil
	}
	c.copied.Add(1)
	if c.arrival != nil {
		c.arrival(strings.TrimPrefix(key, c.from.Prefix), read)
	}
	return nil
}

// upload copies a large object in parts. Parts of an interrupted upload are kept if their content is still the same.
func (c *copier) upload(ctx context.Context, key, to, condition string, growing bool) (written store.Object, err error) {
	source, err := c.from.Store.Stat(ctx, key)
	if err != nil {
		return written, err
	}
	size, err := c.partSize(ctx, key, source)
	if err != nil {
		return written, err
	}
	count := max(1, (source.Size+size-1)/size)
	u, have, err := c.resume(ctx, to, count > 1)
	if err == nil && u.ID == "" {
		u, err = c.to.Store.StartUpload(ctx, to, c.header(to, source, nil))
	}
	if err != nil {
		return written, err
	}
	// If the ETag of the source consists of the MD5 sums of as many parts, it proves the content of all of them.
	proof := c.plain && strings.HasSuffix(source.ETag, fmt.Sprintf("-%d", count))
	parts, err := c.sendParts(ctx, source, growing, u, size, have, !proof)
	if err == nil && proof && combinedETag(parts) != source.ETag { // a part is damaged, or they differ in size
		parts, err = c.sendParts(ctx, source, growing, u, size, parts, true)
	}
	if err == nil {
		written, err = c.to.Store.FinishUpload(ctx, u, parts, condition)
	}
	switch {
	case err == nil:
		return written, c.finish(ctx, key, source, written, condition)
	case outOfDate(err), errors.Is(err, store.ErrKey), errors.Is(err, store.ErrRejected): // the upload has the header of a former version, or can't be finished
		return store.Object{}, errors.Join(err, c.to.Store.AbortUpload(ctx, u))
	default:
		c.postpone(u)
		return store.Object{}, err
	}
}

// postpone keeps an upload for another attempt in this run, or for the next run.
func (c *copier) postpone(u store.Upload) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.unfinished[u.Key] = u
}

// sendParts copies an object in parts of equal size, several at the same time.
func (c *copier) sendParts(ctx context.Context, source store.Object, growing bool, u store.Upload, size int64, have []store.Part, verify bool) ([]store.Part, error) {
	byNumber := map[int]store.Part{}
	for _, p := range have {
		byNumber[p.Number] = p
	}
	parts := make([]store.Part, max(1, (source.Size+size-1)/size))
	group, ctx := supervise.WithContext(ctx)
	group.SetLimit(partsAtOnce)
	for i := range parts {
		offset := int64(i) * size
		p := store.Part{Number: i + 1, Offset: offset, Size: min(size, source.Size-offset)}
		group.Go(func() (err error) {
			parts[i], err = c.part(ctx, source, growing, u, p, byNumber[p.Number], verify)
			return err
		})
	}
	return parts, group.Wait()
}

// combinedETag returns the ETag of an object that was uploaded in these parts.
func combinedETag(parts []store.Part) string {
	all := md5.New()
	for _, p := range parts {
		sum, _ := hex.DecodeString(p.ETag) // the ETag of the source decides
		all.Write(sum)
	}
	return fmt.Sprintf("%x-%d", all.Sum(nil), len(parts))
}

// partSize returns the part size of the source, so that the copy has the same ETag, or a default size if it has none.
func (c *copier) partSize(ctx context.Context, key string, source store.Object) (int64, error) {
	own := max(ownPartSize, (source.Size+mostParts-1)/mostParts)
	if !source.Hashed() || source.MD5() != nil {
		return own, nil
	}
	size, err := c.from.Store.PartSize(ctx, key)
	if err != nil || size <= 0 {
		return own, err
	}
	withinLimits := size >= min(smallestPart, source.Size) && size <= min(largestPart, source.Size)
	parts := (source.Size + size - 1) / size
	if !withinLimits || parts > mostParts {
		return own, nil
	}
	return size, nil
}

// resume returns an interrupted upload and its parts, or a zero Upload. With earlier, it also finds those of
// earlier runs.
func (c *copier) resume(ctx context.Context, to string, earlier bool) (store.Upload, []store.Part, error) {
	c.mu.Lock()
	u := c.unfinished[to]
	delete(c.unfinished, to)
	c.mu.Unlock()
	if u.ID == "" && earlier {
		all, err := c.earlierUploads(ctx, to)
		if err != nil {
			return u, nil, err
		}
		for _, other := range all {
			if other.Key == to {
				u = other
			}
		}
	}
	if u.ID == "" {
		return u, nil, nil
	}
	have, err := c.to.Store.Parts(ctx, u)
	if errors.Is(err, store.ErrNotFound) {
		return store.Upload{}, nil, nil
	}
	if err != nil {
		c.postpone(u)
	}
	return u, have, err
}

// earlierUploads returns the uploads that earlier runs may have left for a key. A tree must read all
// of its uploads for that, also the files that are aside, so it is asked once.
func (c *copier) earlierUploads(ctx context.Context, key string) ([]store.Upload, error) {
	if !c.to.Store.IsTree() {
		return c.to.Store.Uploads(ctx, key)
	}
	c.listingUploads.Lock()
	defer c.listingUploads.Unlock()
	if c.earlier == nil {
		all, err := c.to.Store.Uploads(ctx, c.to.Prefix)
		if err != nil {
			return nil, err
		}
		c.earlier = map[string][]store.Upload{}
		for _, u := range all {
			c.earlier[u.Key] = append(c.earlier[u.Key], u)
		}
	}
	defer delete(c.earlier, key)
	return c.earlier[key], nil
}

// part copies a part unless the target has a part of the same size. With verify, the checksums are compared too.
func (c *copier) part(ctx context.Context, source store.Object, growing bool, u store.Upload, p, have store.Part, verify bool) (store.Part, error) {
	read := func(use func(io.Reader) error) (string, error) {
		body, _, err := c.from.Store.Open(ctx, source.Key, store.Range{Offset: p.Offset, Length: p.Size, ETag: source.ETag, Growing: growing})
		if err != nil {
			return "", err
		}
		defer func() { _ = body.Close() }()
		if !verify {
			return "", use(body)
		}
		sum := md5.New()
		err = use(io.TeeReader(body, sum))
		return hex.EncodeToString(sum.Sum(nil)), err
	}
	discard := func(r io.Reader) error {
		_, err := io.Copy(io.Discard, r)
		return err
	}
	reusable, needsSum := have.Size == p.Size && have.ETag != "", c.partSums.Load()
	sum, err := have.ETag, error(nil)
	verify = verify || needsSum
	if needsSum || reusable && verify {
		if sum, err = read(discard); err != nil {
			return p, err
		}
	}
	if reusable && sum == have.ETag {
		p.ETag = sum
		c.progress.DoneBytes.Add(p.Size)
		return p, nil
	}
	if needsSum {
		p.ETag = sum
	}
	var sent store.Part
	sum, err = read(func(r io.Reader) (err error) {
		sent, err = c.to.Store.PutPart(ctx, u, p, c.limiter.Reader(ctx, r, &c.progress.DoneBytes))
		return err
	})
	if errors.Is(err, store.ErrRejected) && !needsSum {
		c.partSums.Store(true)
		return c.part(ctx, source, growing, u, p, have, verify)
	}
	verifiable := err == nil && verify && c.plain
	if verifiable && sent.ETag != sum {
		err = fmt.Errorf("%s: part %d has the ETag %s, expected the MD5 %s", u.Key, p.Number, sent.ETag, sum)
	}
	return sent, err
}
