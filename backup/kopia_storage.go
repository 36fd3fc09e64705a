package backup

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"crypto/md5"
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"

	"github.com/kopia/kopia/repo/blob"
	"github.com/kopia/kopia/repo/content"
	"github.com/kopia/kopia/repo/format"

	"github.com/scloudstack/pharos/store"
)

// storage connects kopia to a store. The keys are those of kopia's own storage in S3.
type storage struct {
	blob.DefaultProviderImplementation
	store  store.Store
	prefix string
	sent   atomic.Int64 // bytes
	// formatDamaged reports that formatCopy is read instead of the original.
	formatDamaged atomic.Bool

	mu     sync.Mutex
	lists  map[blob.ID][]byte // packs with the lists of folders, if kopia has no cache for them
	listed int                // their bytes
}

const storageType = "pharos"

// storageKey is the key of a *storage in a context. kopia opens the storage of a repository by the name in its
// configuration file, with the context of the caller.
type storageKey struct{}

var registerStorage = sync.OnceFunc(func() {
	blob.AddSupportedStorage(storageType, struct{}{}, func(ctx context.Context, _ *struct{}, _ bool) (blob.Storage, error) {
		return ctx.Value(storageKey{}).(*storage), nil
	})
})

func (s *storage) ConnectionInfo() blob.ConnectionInfo {
	return blob.ConnectionInfo{Type: storageType, Config: struct{}{}}
}

func (s *storage) DisplayName() string {
	return strings.TrimSuffix(s.store.String(), "/") + "/" + s.prefix
}

// section is the part of a pack that a long request has reached. In a context it replaces many short requests.
type section struct {
	pack   blob.ID
	offset int64
	data   []byte
	rest   *bufio.Reader // after data; nil after an error
}

// advance reads the bytes [from, to) of the pack. After an error the section stays empty, so each block gets its own request.
func (s *section) advance(from, to int64) {
	skip := from - s.offset - int64(len(s.data))
	if s.rest == nil || skip < 0 {
		return
	}
	s.offset, s.data = from, slices.Grow(s.data[:0], int(to-from))[:to-from]
	_, err := s.rest.Discard(int(skip))
	if err == nil {
		_, err = io.ReadFull(s.rest, s.data)
	}
	if err != nil {
		s.data, s.rest = nil, nil
	}
}

type sectionKey struct{}

func (s *storage) GetBlob(ctx context.Context, id blob.ID, offset, length int64, out blob.OutputBuffer) error {
	err := s.read(ctx, id, offset, length, out)
	isSession := strings.HasPrefix(string(id), "s")
	unreadable := err != nil && !errors.Is(err, blob.ErrBlobNotFound)
	if isSession && unreadable && sweepOf(ctx, id).note(err) == nil {
		return blob.ErrBlobNotFound // the sweep deletes nothing now
	}
	return err
}

func (s *storage) read(ctx context.Context, id blob.ID, offset, length int64, out blob.OutputBuffer) error {
	out.Reset()
	if p, _ := ctx.Value(sectionKey{}).(*section); p != nil && p.pack == id {
		inSection := length >= 0 && offset >= p.offset && offset+length <= p.offset+int64(len(p.data))
		if inSection {
			_, err := out.Write(p.data[offset-p.offset:][:length])
			return err
		}
	}
	if offset < 0 {
		return blob.ErrInvalidRange
	}
	if id == format.KopiaRepositoryBlobID {
		return s.readFormat(ctx, out)
	}
	if id == format.KopiaBlobCfgBlobID { // it has only kopia's own locks, so its damage must not keep anything from being read
		return blob.ErrBlobNotFound
	}
	if length > 0 && strings.HasPrefix(string(id), listPrefix) && !s.evicted(id) {
		return s.readList(ctx, id, offset, length, out)
	}
	r := store.Range{Offset: offset, Length: length}
	if length < 0 {
		r = store.Range{}
	}
	body, err := s.open(ctx, id, r)
	if err != nil {
		return translate(err)
	}
	defer func() { _ = body.Close() }()
	if length == 0 {
		return nil
	}
	if _, err := io.Copy(out, body); err != nil {
		return translate(err)
	}
	return blob.EnsureLengthExactly(out.Length(), length)
}

// objectName matches the settings, the packs and the parts of the index. Manifests are in packs.
var objectName = regexp.MustCompile(`^(kopia\.(repository(\.copy)?|blobcfg|maintenance)|[pq][0-9a-f]{32}[-0-9a-z]*|x[a-z][0-9]+(_[-_0-9a-z]+)?)$`)

// sessionName matches the marks of running backups.
var sessionName = regexp.MustCompile(`^s[0-9a-f]{16}[-0-9a-z]*$`)

// IsObject reports whether a key, without the prefix of a repository, names an object that the repository needs.
func IsObject(name string) bool { return objectName.MatchString(name) }

// sizeLimit returns the most bytes that an object of kopia can have. It is in memory before it is authenticated.
func sizeLimit(id blob.ID) int64 {
	switch {
	case strings.HasPrefix(string(id), "kopia."): // settings
		return 16 << 20
	case strings.HasPrefix(string(id), "x"): // a part of the index, with up to 16 million blocks
		return 1 << 30
	}
	return 256 << 20 // a pack has about 20 MB
}

// open reads an object up to its limit. A longer object is cut, so kopia treats it as damaged.
func (s *storage) open(ctx context.Context, id blob.ID, r store.Range) (io.ReadCloser, error) {
	body, _, err := s.store.Open(ctx, s.prefix+string(id), r)
	return struct {
		io.Reader
		io.Closer
	}{io.LimitReader(body, cmp.Or(r.Length, sizeLimit(id))), body}, err
}

// formatCopy is a copy of the object without which no other can be read.
const formatCopy = format.KopiaRepositoryBlobID + ".copy"

// readFormat reads the copy if the original is lost or damaged. Without it, the owner would make a new repository, and
// delete all existing data.
func (s *storage) readFormat(ctx context.Context, out blob.OutputBuffer) error {
	text, err := s.readAll(ctx, format.KopiaRepositoryBlobID)
	if errors.Is(err, store.ErrNotFound) || s.formatDamaged.Load() {
		if copied, copyErr := s.readAll(ctx, formatCopy); copyErr == nil {
			text, err = copied, nil
			s.formatDamaged.Store(true)
		}
	}
	if err == nil {
		_, err = out.Write(text)
	}
	return translate(err)
}

func (s *storage) readAll(ctx context.Context, id blob.ID) ([]byte, error) {
	body, err := s.open(ctx, id, store.Range{})
	if err != nil {
		return nil, err
	}
	defer func() { _ = body.Close() }()
	return io.ReadAll(body)
}

// listPrefix begins the names of packs with the lists of folders. A pack has many, which are read one after the other.
const listPrefix = string(content.PackBlobIDPrefixSpecial)

// mostListed is the limit of storage.listed. Each recovery point adds a pack, so there can be many small ones.
var mostListed = 64 << 20

// evicted reports whether a pack of lists had to make room. The folders of an old tree alternate between packs, so it is not
// read as a whole again.
func (s *storage) evicted(id blob.ID) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	pack, known := s.lists[id]
	return known && pack == nil
}

// readList reads from a pack of lists, which it reads as a whole and keeps.
func (s *storage) readList(ctx context.Context, id blob.ID, offset, length int64, out blob.OutputBuffer) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	pack := s.lists[id]
	if pack == nil {
		whole := buffer{new(bytes.Buffer)}
		if err := s.GetBlob(ctx, id, 0, -1, whole); err != nil {
			return err
		}
		if pack = whole.Bytes(); s.lists == nil {
			s.lists, s.listed = map[blob.ID][]byte{}, 0
		}
		for other, data := range s.lists {
			if s.listed+len(pack) > mostListed {
				s.lists[other], s.listed = nil, s.listed-len(data)
			}
		}
		s.lists[id], s.listed = pack, s.listed+len(pack)
	}
	if offset+length > int64(len(pack)) {
		return blob.ErrInvalidRange
	}
	_, err := out.Write(pack[offset:][:length])
	return err
}

func (s *storage) dropLists() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.lists = nil
}

// errStore is the error of a store that cannot be reached, in contrast to missing data.
var errStore = errors.New("store")

func translate(err error) error {
	switch {
	case err == nil:
		return nil
	case errors.Is(err, store.ErrNotFound):
		return fmt.Errorf("%w: %w", blob.ErrBlobNotFound, err)
	case errors.Is(err, syscall.EIO): // a bad sector is damage
		return err
	}
	return fmt.Errorf("%w %w", errStore, err)
}

func (s *storage) GetMetadata(ctx context.Context, id blob.ID) (blob.Metadata, error) {
	o, err := s.store.Stat(ctx, s.prefix+string(id))
	return blob.Metadata{BlobID: id, Length: o.Size, Timestamp: o.Modified}, translate(err)
}

func (s *storage) ListBlobs(ctx context.Context, prefix blob.ID, found func(blob.Metadata) error) error {
	for o, err := range s.store.List(ctx, s.prefix+string(prefix), "") {
		if err != nil {
			return sweepOf(ctx, prefix).note(translate(err))
		}
		name := strings.TrimPrefix(o.Key, s.prefix)
		if !IsObject(name) && !sessionName.MatchString(name) { // kopia would read or delete a foreign object
			continue
		}
		if err := found(blob.Metadata{BlobID: blob.ID(name), Length: o.Size, Timestamp: o.Modified}); err != nil {
			return err
		}
	}
	return nil
}

func (s *storage) PutBlob(ctx context.Context, id blob.ID, data blob.Bytes, o blob.PutOptions) error {
	if !o.SetModTime.IsZero() {
		return blob.ErrSetTimeUnsupported
	}
	if id == format.KopiaRepositoryBlobID {
		if err := s.PutBlob(ctx, formatCopy, data, blob.PutOptions{}); err != nil {
			return err
		}
	}
	w := store.Write{Key: s.prefix + string(id), Size: int64(data.Length()), Header: map[string]string{"Content-Type": "application/x-kopia"}}
	if o.DoNotRecreate {
		w.If = store.Absent
	}
	sum, body := md5.New(), data.Reader() // no store reads it after its request, when kopia uses the buffer again
	defer func() { _ = body.Close() }()
	if _, err := data.WriteTo(sum); err != nil {
		return err
	}
	w.MD5, w.Body = sum.Sum(nil), body
	written, err := s.store.Put(ctx, w)
	if errors.Is(err, store.ErrChanged) {
		return errors.Join(blob.ErrBlobAlreadyExists, err)
	}
	if err != nil {
		return err
	}
	s.sent.Add(w.Size)
	if o.GetModTime != nil {
		*o.GetModTime = written.Modified
	}
	return nil
}

func (s *storage) DeleteBlob(ctx context.Context, id blob.ID) error {
	sweep := sweepOf(ctx, id)
	if sweep.failure() != nil { // a listing may have missed the sessions that protect this pack
		return nil
	}
	o, err := s.store.Stat(ctx, s.prefix+string(id))
	if errors.Is(err, store.ErrNotFound) {
		return nil
	}
	if err == nil {
		err = s.store.Delete(ctx, o.Key, o.ETag)
	}
	return sweep.note(err)
}
