package objects

import (
	"bytes"
	"context"
	"crypto/md5"
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"slices"
	"strings"
	"sync"

	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/replication/meter"
	"github.com/scloudstack/pharos/safeguard/supervise"
	"github.com/scloudstack/pharos/store"
)

// ReadResult is the result of reading a copy of objects.
type ReadResult struct {
	Objects    int64
	Unverified int64  // they may be damaged
	Reason     string // why they can't be verified
	Unwritten  int64  // they were read, but are not in the directory
}

// copyReader reads a copy. Its mutex protects the fields below it.
type copyReader struct {
	from     Place
	to       *os.Root // nil if the objects are only read
	progress *meter.Progress

	mu        sync.Mutex
	result    ReadResult
	matching  int
	differing []string
}

// Read reads all objects of a copy, and compares them with their checksums. If they
// have at most room bytes, it also writes them to dir. It changes no store. Damage and an empty copy are errors.
func Read(ctx context.Context, from Place, dir string, room int64, p *meter.Progress) (_ ReadResult, err error) {
	r := &copyReader{from: from, progress: p}
	for o, err := range r.from.List(ctx, "") {
		if err != nil {
			return r.result, err
		}
		p.Find(o, true)
	}
	if p.Bytes.Load() <= room {
		if err := os.Mkdir(dir, 0o700); err != nil {
			return r.result, err
		}
		r.to, err = os.OpenRoot(dir)
		if err != nil {
			return r.result, err
		}
		defer r.to.Close()
	}
	if err := r.readAll(ctx); err != nil {
		return r.result, err
	}
	r.result.Unverified = r.result.Objects - int64(r.matching)
	r.result.Reason, err = r.unverified(r.from.Store.IsBucket())
	return r.result, err
}

// unverified returns the reason why objects were not verified, or an error if the copy is useless.
func (r *copyReader) unverified(bucket bool) (reason string, err error) {
	switch {
	case r.result.Objects == 0:
		return "", fmt.Errorf("%s has no objects", r.from)
	case len(r.differing) > 0 && (r.matching > 0 || !bucket):
		slices.Sort(r.differing)
		return "", fmt.Errorf("objects in %s do not match their checksums: %s", r.from, words.Some(r.differing))
	case len(r.differing) > 0: // to be sure, store.ETagsAreSums would write an object
		return "none matches its ETag: all are damaged, or the ETags of this server are no checksums", nil
	case bucket:
		return "no checksum", nil
	case r.matching == 0:
		return "", fmt.Errorf("another program has written or changed all files in %s", r.from)
	}
	return "another program has written or changed them", nil // an application does, while its site is the source
}

func (r *copyReader) readAll(ctx context.Context) error {
	pool, ctx := supervise.WithContext(ctx)
	pool.SetLimit(workers)
	for o, err := range r.from.entries(ctx, "") {
		if hasVanished(err) || o.Entry.IsSpecial() {
			continue
		}
		if isFolder(o) {
			r.createFolder(o.Key)
			continue
		}
		pool.Go(func() error {
			if err != nil {
				return err
			}
			if err := r.read(ctx, o.Key); err != nil && !errors.Is(err, store.ErrNotFound) { // a run may have deleted it
				return fmt.Errorf("read %s: %w", o.Key, err)
			}
			return nil
		})
		if err != nil {
			break
		}
	}
	return pool.Wait()
}

func (r *copyReader) read(ctx context.Context, key string) error {
	body, o, err := r.from.Store.Open(ctx, r.from.Prefix+key, store.Range{})
	if err != nil {
		return err
	}
	defer body.Close()
	var content io.Reader = meter.NewLimiter(0).Reader(ctx, body, &r.progress.DoneBytes)
	var target strings.Builder
	written := false
	if o.Entry.IsLink() {
		content = io.TeeReader(content, &target)
	} else if file := r.create(key); file != nil {
		defer file.Close()
		content, written = io.TeeReader(content, file), true
	}
	known, matches, err := r.compare(ctx, key, o, content)
	if err != nil {
		return err
	}
	if o.Entry.IsLink() {
		written = r.createFolder(path.Dir(key)) && r.to.Symlink(target.String(), key) == nil
	}
	r.progress.DoneObjects.Add(1)
	r.mu.Lock()
	defer r.mu.Unlock()
	r.result.Objects++
	if !written {
		r.result.Unwritten++
	}
	if known && matches {
		r.matching++
	} else if known {
		r.differing = append(r.differing, key)
	}
	return nil
}

// createFolder reports whether the directory has a folder now.
func (r *copyReader) createFolder(key string) bool {
	return r.to != nil && r.to.MkdirAll(path.Clean(key), 0o700) == nil
}

// create returns the file for an object, or nil. A bucket can have keys that no directory can.
func (r *copyReader) create(key string) *os.File {
	if !r.createFolder(path.Dir(key)) {
		return nil
	}
	file, _ := r.to.OpenFile(key, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	return file
}

// compare reads content to its end, and reports whether the object has a checksum, and whether it matches.
func (r *copyReader) compare(ctx context.Context, key string, o store.Object, content io.Reader) (known, matches bool, err error) {
	size := int64(0) // of the parts
	if o.Hashed() && o.MD5() == nil && !strings.HasPrefix(o.Encryption, "aws:kms") {
		size, _ = r.from.Store.PartSize(ctx, r.from.Prefix+key) // 0 if it is not known
	}
	sum := md5.New()
	if size <= 0 {
		_, err = io.Copy(sum, content)
		return o.MD5() != nil, bytes.Equal(sum.Sum(nil), o.MD5()), err
	}
	var parts []store.Part
	for left := o.Size; left > 0 && err == nil; left -= size {
		sum.Reset()
		_, err = io.CopyN(sum, content, min(size, left))
		parts = append(parts, store.Part{ETag: fmt.Sprintf("%x", sum.Sum(nil))})
	}
	// An upload of another program can have parts of several sizes.
	return strings.HasSuffix(o.ETag, fmt.Sprint("-", len(parts))), combinedETag(parts) == o.ETag, err
}
