package backup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"iter"
	"path"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/kopia/kopia/repo"
	"github.com/kopia/kopia/repo/object"
	"golang.org/x/sys/unix"

	"github.com/scloudstack/pharos/safeguard/safepath"
	"github.com/scloudstack/pharos/safeguard/supervise"
	"github.com/scloudstack/pharos/store"
)

// blockSize is that of the parts of a file. It is fixed, because a change inside of an image does not move the data behind it.
const blockSize = 128 << 10

// Formats of stored objects.
var (
	fileFormat    = object.WriterOptions{Splitter: "FIXED-128K", Compressor: compressor, MetadataCompressor: compressor}
	outputFormat  = object.WriterOptions{Compressor: compressor, MetadataCompressor: compressor}
	listingFormat = object.WriterOptions{Prefix: "k", Compressor: compressor, MetadataCompressor: compressor}
)

const compressor = "zstd-fastest"

// reading is a run through the source. It replaces kopia's uploader, which has no room for more attributes (ADR 39).
type reading struct {
	*Repository
	from     Source
	writer   repo.RepositoryWriter
	progress Progress
	helpers  chan struct{} // semaphore
	fail     context.CancelCauseFunc
	volume   uint64 // of the source
	images   images
	needs    needs
	machine  *MachineNote // after a machine is stored

	mu              sync.Mutex // guards the fields below
	changed         []string   // files that changed while they were read, see note
	volumes         []string   // mount points below the top folder, see note
	emptySubvolumes []string   // see note
}

// store stores the source and returns its top folder. Unless all is true, it does not read the files that have not changed
// since the latest of the earlier recovery points.
func (r *reading) store(ctx context.Context, earlier []Point, all bool) (top file, err error) {
	if r.from.machine != nil {
		return r.storeMachine(ctx, *r.from.machine, all)
	}
	var before file
	if len(earlier) > 0 && !all {
		before = earlier[Latest(earlier)].top()
	}
	// A single file gets a folder, so that all recovery points have the same shape.
	around := file{path: ".", mode: fs.ModeDir | 0o755, modified: time.Now()}
	if r.from.output != nil {
		defer func() { _ = r.from.output.Close() }()
		var estimate int64
		if len(earlier) > 0 {
			estimate = earlier[Latest(earlier)].Size
		}
		r.progress.Found(1, estimate)
		f := file{path: r.from.path, mode: 0o600, modified: around.modified}
		f.id, f.size, err = r.put(ctx, outputFormat, r.counted(r.from.output))
		if err != nil {
			return top, fmt.Errorf("%s: %w", f.path, err)
		}
		r.progress.Done(1, 0)
		return r.putFolder(ctx, around, []file{f})
	}
	h, err := openHandle(r.from.path)
	if err != nil {
		return top, err
	}
	defer h.close()
	if top, err = h.describe(); err != nil {
		return top, fmt.Errorf("%s: %w", r.from.path, cause(err))
	}
	r.needs.add(h, top)
	top.path, r.volume = ".", top.inode.Volume
	if top.mode.IsDir() {
		return r.tree(ctx, h, top, before)
	}
	r.progress.Found(1, r.from.size)
	top.path = filepath.Base(r.from.path)
	if !top.mode.IsRegular() { // the times of a block device say nothing about its content
		top.mode, top.size, top.device, top.inode = top.mode&^fs.ModeType, r.from.size, 0, inode{}
	}
	former := r.cursor(ctx, before)
	defer former.stop()
	if top, err = r.file(ctx, h, top, former.take(top.path)); err != nil {
		return top, fmt.Errorf("%s: %w", r.from.path, cause(err))
	}
	return r.putFolder(ctx, around, []file{top})
}

// tree stores a source that is a folder.
func (r *reading) tree(ctx context.Context, h handle, top, before file) (file, error) {
	ctx, r.fail = context.WithCancelCause(ctx)
	r.helpers = make(chan struct{}, min(runtime.NumCPU()+1, 7)) // each can hold a pack of 20 MB while the store is slow
	var estimating supervise.WaitGroup
	defer estimating.Wait()
	defer r.fail(nil)
	if before.total != nil {
		r.progress.Found(before.contents())
	} else {
		estimating.Go(ctx, func() { r.estimate(ctx, h) })
	}
	return r.folder(ctx, h, top, before)
}

// estimate reports the size of the source.
func (r *reading) estimate(ctx context.Context, h handle) {
	files, bytes, _ := safepath.Measure(ctx, h.File, r.from.Exclude.Match) // the backup reports the errors
	if ctx.Err() == nil {
		r.progress.Found(files, bytes)
	}
}

// batchSize is the number of files of a folder whose entries are in memory at the same time.
const batchSize = 4096

// folder stores a folder with all its files. The first error ends the context.
func (r *reading) folder(ctx context.Context, h handle, folder, before file) (file, error) {
	names, err := h.names()
	if err != nil {
		return folder, r.failed(folder.path, err)
	}
	if folder.path == "." { // the source may be a store too, whose records change every few seconds
		names = slices.DeleteFunc(names, func(name string) bool { return name+"/" == store.Folder })
	}
	slices.Sort(names)
	former := r.cursor(ctx, before) // after an error, all files are read
	defer former.stop()
	return r.putBatches(ctx, folder, func(yield func([]file) bool) {
		for batch := range slices.Chunk(names, batchSize) {
			if files := r.batch(ctx, h, folder.path, batch, former); ctx.Err() != nil || !yield(files) {
				return
			}
		}
	})
}

// batch stores some entries of a folder, several at the same time.
func (r *reading) batch(ctx context.Context, h handle, folder string, names []string, former *cursor) []file {
	files := make([]file, len(names))
	var running supervise.WaitGroup
	defer running.Wait()
	for i := 0; i < len(names) && ctx.Err() == nil; i++ {
		at := path.Join(folder, names[i])
		before := former.take(at)
		read := func() {
			var err error
			files[i], err = r.entry(ctx, h, at, before)
			if err != nil {
				r.fail(err)
			}
		}
		select {
		case r.helpers <- struct{}{}:
			running.Go(ctx, func() {
				defer func() { <-r.helpers }()
				read()
			})
		default:
			read()
		}
	}
	return files
}

func (r *reading) failed(path string, err error) error {
	return fmt.Errorf("%s: %w", filepath.Join(r.from.path, path), cause(err))
}

// entry stores an entry of a folder. The result has no path if the entry is left out: sockets, the temporary files of a
// restore, excluded entries, and those that have vanished since the folder was listed.
func (r *reading) entry(ctx context.Context, folder handle, at string, before file) (file, error) {
	if r.excludes(folder, at) {
		return file{}, nil
	}
	h, err := folder.folder(path.Base(at)) // only this way lets the automounter mount it
	if err == unix.ENOTDIR {
		h, err = folder.open(path.Base(at), unix.O_PATH)
	}
	if err == unix.ENOENT {
		return file{}, nil
	}
	if err != nil {
		return file{}, r.failed(at, err)
	}
	defer h.close()
	f, err := h.describe()
	f.path = at
	if f.mode.Type() == fs.ModeSocket || isTemporary(f.name()) {
		return file{}, nil
	}
	if err == nil {
		r.needs.add(h, f)
	}
	switch {
	case err != nil:
		err = r.failed(at, err)
	case f.mode.IsDir():
		r.noteVolume(h, at)
		r.noteEmptySubvolume(h, f)
		f, err = r.folder(ctx, h, f, before)
	default:
		if f, err = r.file(ctx, h, f, before); err != nil {
			err = r.failed(at, err)
		}
	}
	if err != nil && (h.deleted() || !folder.has(path.Base(at))) {
		return file{}, nil
	}
	return f, err
}

// excludes reports whether an entry of a folder is left out. It does not open it, which could mount it.
func (r *reading) excludes(folder handle, at string) bool {
	if len(r.from.Exclude) == 0 {
		return false
	}
	var s unix.Stat_t
	if unix.Fstatat(folder.fd(), path.Base(at), &s, unix.AT_SYMLINK_NOFOLLOW) == nil && s.Mode&unix.S_IFMT == unix.S_IFDIR {
		at += "/"
	}
	return r.from.Exclude.Match(at)
}

// file stores the content of anything but a folder.
func (r *reading) file(ctx context.Context, h handle, f, before file) (_ file, err error) {
	const moment = 2 * time.Second // a later write in the same moment does not change the times
	if f.inode.Volume == r.volume {
		f.inode.Volume = 0
	}
	if time.Since(time.Unix(0, f.inode.Changed)) < moment {
		f.inode.Changed = 0
	}
	switch {
	case f.mode.Type() == fs.ModeSymlink:
		f.id, _, err = r.put(ctx, fileFormat, strings.NewReader(f.link))
	case !f.mode.IsRegular():
	case f.unchangedSince(before):
		f.id = before.id
		r.progress.Done(1, f.size)
	default:
		return r.read(ctx, h, f)
	}
	return f, err
}

// unchangedSince reports whether a regular file has the content that it had. The time of modification does not prove that:
// programs reset it, and another file with the same time can take its place.
func (f file) unchangedSince(before file) bool {
	sameChangeTime := f.inode.Changed != 0 && f.inode.Changed == before.inode.Changed
	sameInode := f.inode.Number == before.inode.Number
	sameStatus := f.size == before.size && f.mode == before.mode && f.modified.Equal(before.modified)
	return sameChangeTime && sameInode && sameStatus
}

// read stores the content of a regular file or block device, and notes if it changes meanwhile.
func (r *reading) read(ctx context.Context, h handle, f file) (file, error) {
	in, err := h.reader()
	if err != nil {
		return f, err
	}
	defer func() { _ = in.Close() }()
	r.images.inspect(f.path, in)
	format, size := fileFormat, f.size
	if size > 8*blockSize {
		format.AsyncWrites = min(runtime.NumCPU(), 4)
	}
	f.id, f.size, err = r.put(ctx, format, r.counted(in))
	if err != nil {
		return f, err
	}
	r.progress.Done(1, 0)
	now, err := in.Stat()
	if err != nil {
		return f, err
	}
	changed := now.Size() != size || !now.ModTime().Equal(f.modified)
	if now.Mode().IsRegular() && changed {
		r.change(f.path)
	}
	return f, nil
}

func (r *reading) change(path string) {
	const most = 10
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.changed) < most {
		r.changed = append(r.changed, path)
	}
}

// counted returns a reader that reports its progress.
func (r *reading) counted(in io.Reader) io.Reader { return io.TeeReader(in, counter{r.progress}) }

type counter struct{ Progress }

func (c counter) Write(data []byte) (int, error) {
	c.Done(0, int64(len(data)))
	return len(data), nil
}

var buffers = sync.Pool{New: func() any { return new([blockSize]byte) }}

// put stores an object.
func (r *reading) put(ctx context.Context, format object.WriterOptions, in io.Reader) (id object.ID, size int64, err error) {
	out, buffer := r.writer.NewObjectWriter(ctx, format), buffers.Get().(*[blockSize]byte)
	defer func() { _ = out.Close() }()
	defer buffers.Put(buffer)
	for err == nil {
		var n int
		n, err = in.Read(buffer[:])
		if _, failed := out.Write(buffer[:n]); failed != nil || ctx.Err() != nil {
			return id, size, errors.Join(failed, ctx.Err())
		}
		size += int64(n)
	}
	if err == io.EOF {
		id, err = out.Result()
	}
	return id, size, err
}

// putFolder stores the list of a folder.
func (r *reading) putFolder(ctx context.Context, folder file, files []file) (file, error) {
	return r.putBatches(ctx, folder, slices.Values([][]file{files}))
}

// putBatches is putFolder for files that arrive in parts. These end early if ctx has ended.
func (r *reading) putBatches(ctx context.Context, folder file, batches iter.Seq[[]file]) (_ file, err error) {
	out := r.writer.NewObjectWriter(ctx, listingFormat)
	defer func() { _ = out.Close() }()
	w := newListingWriter(out)
	for files := range batches {
		w.add(files)
		if w.err != nil {
			break
		}
	}
	if ctx.Err() != nil {
		return folder, context.Cause(ctx)
	}
	folder.total, err = w.finish(folder)
	if err == nil {
		folder.id, err = out.Result()
	}
	return folder, err
}
