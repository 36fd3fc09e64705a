package recovery

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/kopia/kopia/fs"
	"github.com/kopia/kopia/fs/virtualfs"
	"github.com/kopia/kopia/repo"
	"github.com/kopia/kopia/snapshot"
	"github.com/kopia/kopia/snapshot/policy"
	"github.com/kopia/kopia/snapshot/upload"
)

// reading is a run through the source. kopia reads it through the methods of directory, link and file, because its own
// types skip block devices and files with certain names.
type reading struct {
	upload.NullUploadProgress
	Progress
	latest time.Time // start of the latest recovery point
	cancel func()

	mu      sync.Mutex // guards the fields below
	err     error      // the first error
	changed []string   // files that changed while they were read, see note
}

// upload stores the source, but does not save the recovery point yet.
func (r *reading) upload(ctx context.Context, w repo.RepositoryWriter, from Source, all bool, before []*snapshot.Manifest) (*snapshot.Manifest, error) {
	rules := *policy.DefaultPolicy
	if from.output == nil { // a change inside of an image does not move the blocks behind it
		rules.SplitterPolicy.Algorithm = "FIXED-128K"
	}
	rules.CompressionPolicy.CompressorName = "zstd-fastest"
	u := upload.NewUploader(w)
	u.Progress, u.DisableIgnoreRules = r, true
	u.CheckpointInterval = 15 * time.Minute // an interrupted backup continues there
	if all {
		u.ForceHashPercentage = 100
	}
	r.cancel = u.Cancel
	defer context.AfterFunc(ctx, u.Cancel)()
	m, err := u.Upload(ctx, r.root(from), policy.BuildTree(nil, &rules), source, before...)
	r.mu.Lock()
	defer r.mu.Unlock()
	if err = cmp.Or(ctx.Err(), r.err, err); err == nil && m.IncompleteReason != "" {
		err = errors.New(m.IncompleteReason)
	}
	return m, err
}

// Enabled makes kopia estimate the size of the source.
func (r *reading) Enabled() bool { return true }

// EstimationParameters implements upload.Progress.
func (r *reading) EstimationParameters() upload.EstimationParameters {
	return upload.EstimationParameters{Type: upload.EstimationTypeClassic}
}

// EstimatedDataSize implements upload.Progress.
func (r *reading) EstimatedDataSize(files, bytes int64) { r.Found(files, bytes) }

// HashedBytes implements upload.Progress.
func (r *reading) HashedBytes(n int64) { r.Done(0, n) }

// CachedFile implements upload.Progress.
func (r *reading) CachedFile(_ string, size int64) { r.Done(0, size) }

// FinishedFile implements upload.Progress.
func (r *reading) FinishedFile(string, error) { r.Done(1, 0) }

// Error implements upload.Progress. Without it, kopia would save a recovery point that lacks the files with errors.
func (r *reading) Error(path string, err error, _ bool) {
	if errors.Is(err, errDeleted) {
		r.change(path)
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.err == nil {
		r.err = fmt.Errorf("%s: %w", path, err)
		r.cancel()
	}
}

// errDeleted is the error of a file that was deleted after its folder was listed.
var errDeleted = errors.New("deleted meanwhile")

func (r *reading) change(path string) {
	const most = 10
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.changed) < most && !slices.Contains(r.changed, path) {
		r.changed = append(r.changed, path)
	}
}

// root returns the source as a folder. That of a single file or device has one file, so that it is compared with the
// latest recovery point as well.
func (r *reading) root(from Source) fs.Directory {
	if from.output != nil {
		return virtualfs.NewStaticDirectory("/", []fs.Entry{virtualfs.StreamingFileFromReader(from.path, from.output)})
	}
	if from.info.IsDir() {
		return directory{entry: entry{from.info, from.path, r}}
	}
	f := &sourceFile{entry: entry{from.info, from.path, r}, size: from.size, device: !from.info.Mode().IsRegular()}
	return directory{entry{rootInfo{from.info}, from.path, r}, f}
}

// rootInfo describes the folder with a single file.
type rootInfo struct{ os.FileInfo }

func (rootInfo) Name() string      { return "/" }
func (rootInfo) Mode() os.FileMode { return os.ModeDir | 0o755 }
func (rootInfo) IsDir() bool       { return true }

// entry implements fs.Entry.
type entry struct {
	os.FileInfo
	path    string
	reading *reading
}

func (e entry) Owner() fs.OwnerInfo {
	s := e.Sys().(*syscall.Stat_t)
	return fs.OwnerInfo{UserID: s.Uid, GroupID: s.Gid}
}
func (e entry) Device() fs.DeviceInfo       { return fs.DeviceInfo{} }
func (e entry) LocalFilesystemPath() string { return "" }
func (e entry) Close()                      {}

// directory implements fs.Directory.
type directory struct {
	entry
	only *sourceFile // nil: all files of the folder
}

func (d directory) Size() int64                      { return 0 }
func (d directory) SupportsMultipleIterations() bool { return true }
func (d directory) Child(ctx context.Context, name string) (fs.Entry, error) {
	return fs.IterateEntriesAndFindChild(ctx, d, name)
}

func (d directory) Iterate(context.Context) (fs.DirectoryIterator, error) {
	if d.only != nil {
		return fs.StaticIterator([]fs.Entry{d.only}, nil), nil
	}
	list, err := os.ReadDir(d.path)
	if err != nil {
		return nil, err
	}
	var all []fs.Entry
	for _, one := range list {
		info, err := one.Info()
		if errors.Is(err, os.ErrNotExist) {
			continue
		}
		if err != nil {
			return nil, err
		}
		e := entry{info, filepath.Join(d.path, one.Name()), d.reading}
		switch info.Mode().Type() { // others are sockets, pipes and devices
		case os.ModeDir:
			all = append(all, directory{entry: e})
		case os.ModeSymlink:
			all = append(all, link{e})
		case 0:
			all = append(all, &sourceFile{entry: e, size: info.Size()})
		}
	}
	return fs.StaticIterator(all, nil), nil
}

// link implements fs.Symlink.
type link struct{ entry }

func (l link) Readlink(context.Context) (string, error)  { return os.Readlink(l.path) }
func (l link) Resolve(context.Context) (fs.Entry, error) { return nil, errors.ErrUnsupported }

// sourceFile implements fs.File. It is a regular file or a block device.
type sourceFile struct {
	entry
	size   int64
	device bool
	opened atomic.Bool
}

func (f *sourceFile) Size() int64       { return f.size }
func (f *sourceFile) Mode() os.FileMode { return f.entry.Mode() &^ os.ModeType }

// ModTime returns a time that no recovery point has if the file must be read again, until it is opened. kopia compares
// only the modification time, which can be reset, and which a later write in the same moment does not change.
func (f *sourceFile) ModTime() time.Time {
	const moment = 2 * time.Second
	if f.opened.Load() {
		return f.entry.ModTime()
	}
	changed := time.Unix(f.Sys().(*syscall.Stat_t).Ctim.Unix())
	if f.device || f.entry.ModTime().After(f.reading.latest.Add(-moment)) || changed.After(f.reading.latest.Add(-moment)) {
		return time.Time{}
	}
	return f.entry.ModTime()
}

func (f *sourceFile) Open(context.Context) (fs.Reader, error) {
	f.opened.Store(true)
	opened, err := os.OpenFile(f.path, os.O_RDONLY|syscall.O_NOFOLLOW, 0)
	if errors.Is(err, os.ErrNotExist) {
		return nil, errDeleted
	}
	if err != nil {
		return nil, err
	}
	info, err := opened.Stat()
	if err != nil {
		return nil, errors.Join(err, opened.Close())
	}
	return &fileReader{opened, f, info}, nil
}

// fileReader notes if the file changes while it is open.
type fileReader struct {
	*os.File
	file  *sourceFile
	begun os.FileInfo
}

func (r *fileReader) Entry() (fs.Entry, error) { return r.file, nil }

func (r *fileReader) Close() error {
	now, err := r.Stat()
	if err == nil && !r.file.device && (now.Size() != r.begun.Size() || !now.ModTime().Equal(r.begun.ModTime())) {
		r.file.reading.change(r.file.path)
	}
	return r.File.Close()
}
