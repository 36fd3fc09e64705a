package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/scloudstack/pharos/safeguard/safepath"
	"github.com/scloudstack/pharos/safeguard/supervise"
	"github.com/scloudstack/pharos/store"
)

// RestoreOptions select the files and the destination of a restore.
type RestoreOptions struct {
	// To is a folder. For a recovery point of a single file it can also be a file or a block device.
	To string
	// Prefix is the path of the only file or folder to restore, relative to the source. It keeps that path below To.
	Prefix string
	// Overwrite replaces files and links that have another content or type, and empty folders.
	// It also gives existing files and folders the owner and the rights of the recovery point.
	Overwrite bool
	// Without names extended attributes that are not restored.
	Without []string
	// FinalPath is the path that the files will have, for advice; empty if that is To.
	FinalPath string
}

// Restored is the result of a restore. Its paths are relative to the destination, and sorted.
type Restored struct {
	Files     int64     `json:"files"`             // written
	Present   int64     `json:"present"`           // already there, with the right content
	Conflicts []string  `json:"conflicts"`         // entries of the same name that differ or can't be read, which were kept
	Damaged   []string  `json:"damaged,omitempty"` // files and folders of which parts are lost
	Failed    []Failure `json:"failed,omitempty"`  // files and folders that could not be written
	Inexact   []Failure `json:"inexact,omitempty"` // restored, but without their owner or another attribute
	// Unmapped has OwnerMap.Warnings, if this process can set owners.
	Unmapped []string `json:"unmapped_owners,omitzero"`
}

// Failure is an entry that was not restored as it was.
type Failure struct {
	Path  string `json:"path"`
	Error string `json:"error"`
}

// Errors of a restore that has written nothing.
var (
	ErrDevice  = errors.New("a block device") // without the permission to overwrite it
	ErrNoEntry = errors.New("no such file or folder")
	ErrUnfit   = errors.New("nothing was written") // a check of the destination has failed
)

// restore writes a recovery point to a folder. It never follows a link below that folder.
type restore struct {
	RestoreOptions
	repository *Repository
	progress   Progress
	ctx        context.Context // for the methods of receiver: the comparison of an image can take minutes
	owners     OwnerMap
	root       *folders
	made       bool   // the root did not exist
	single     bool   // the recovery point has a file without its folder
	machine    bool   // it has the files of a machine, which have no owner and no folder at the source
	rename     string // the new name of that file, or empty
	alone      bool   // no other restore writes to the root

	folders []file              // whose attributes are set at the end
	volumes map[uint64]*os.File // a folder of each file system, by device number
	links   hardLinks
	held    atomic.Int64 // files that are being written and stay open

	mu     sync.Mutex // guards result
	result Restored
}

// Restore writes a recovery point, and returns when it is on disk. An entry that can't be restored is no error: the result
// lists it. Files with the right content are skipped, so an interrupted restore can be started again.
func (r *Repository) Restore(ctx context.Context, p Point, o RestoreOptions, progress Progress) (Restored, error) {
	wanted := p.top()
	if o.Prefix != "" {
		var err error
		if wanted, err = r.find(ctx, p, o.Prefix); err == os.ErrNotExist {
			return Restored{}, fmt.Errorf("%s: %s: %w", p.name(), o.Prefix, ErrNoEntry)
		} else if err != nil {
			return Restored{}, fmt.Errorf("%s: %w", p.name(), err)
		}
	}
	o.Prefix = wanted.path
	if now, err := safepath.Stat(o.To); err == nil && p.Single && now.Mode()&fs.ModeDevice != 0 {
		return r.restoreDevice(ctx, p, o, progress)
	}
	out := &restore{RestoreOptions: o, repository: r, progress: progress, ctx: ctx, single: p.Single, machine: p.Machine != nil, volumes: map[uint64]*os.File{}}
	out.owners = MapOwners(p.Names, p.Owners, cmp.Or(o.FinalPath, o.To))
	if store.CanGiveAway() { // otherwise the files are its own, and inexact
		out.result.Unmapped = out.owners.Warnings
	}
	if err := out.open(p.top()); err != nil {
		return Restored{}, fmt.Errorf("%w: %w", ErrUnfit, err)
	}
	defer out.close()
	spare, err := out.checkSpace(ctx, p)
	if err != nil {
		return Restored{}, err
	}
	progress.Found(wanted.contents())
	defer out.flushMeanwhile(ctx)()
	err = r.readInPortions(ctx, p, o.Prefix, out, spare)
	if err == nil {
		err = out.finish()
	}
	return out.sorted(), err
}

// open opens the folder to write the top folder to.
func (r *restore) open(top file) error {
	folder, err := r.openFolder()
	if err != nil {
		return err
	}
	root, err := newHandle(folder)
	if err != nil {
		return err
	}
	if r.wouldTakeShared(root, top) {
		defer root.close()
		return fmt.Errorf("all users share %s, and it would get the owner and mode of the source: name a new folder in it", root.Name())
	}
	r.root = newFolders(root)
	if f := r.noteVolume(root); f != nil {
		r.alone = unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB) == nil
		_ = unix.Flock(int(f.Fd()), unix.LOCK_SH|unix.LOCK_NB)
	}
	return nil
}

// openFolder opens the destination, or the folder above it for a single file. It creates missing folders.
func (r *restore) openFolder() (*os.File, error) {
	to, err := filepath.Abs(r.To)
	if err != nil {
		return nil, err
	}
	now, err := safepath.Stat(to)
	if refused := safepath.Refusal(err); refused != nil {
		return nil, refused
	}
	r.made = err != nil
	if !r.single {
		return MakeDestination(to)
	}
	isFolder := err == nil && now.IsDir() || strings.HasSuffix(r.To, "/")
	if !isFolder {
		to, r.rename = filepath.Split(to)
	}
	return safepath.MkdirAll(to, 0o755) // the file itself is private
}

// wouldTakeShared reports whether the restore would give a folder such as /tmp the attributes of the top folder.
func (r *restore) wouldTakeShared(root handle, top file) bool {
	const shared = fs.ModeDir | fs.ModeSticky | 0o777
	if top.mode == shared || !r.hasFolder() || r.Prefix != "." {
		return false
	}
	if now, err := root.Stat(); err != nil || now.Mode() != shared {
		return false
	}
	others, _ := root.names() // a new tmpfs has this mode too
	return len(others) > 0
}

// hasFolder reports whether the source is a folder, whose attributes the destination gets.
func (r *restore) hasFolder() bool { return !r.single && !r.machine }

func (r *restore) close() {
	r.root.close()
	for _, f := range r.volumes {
		_ = f.Close()
	}
}

// MakeDestination opens a folder for a restore like safepath.OpenFolder. If it is missing, it is created as a private
// folder. Missing folders above it are not private, because its later owner must be able to enter them.
func MakeDestination(path string) (*os.File, error) {
	parent, err := safepath.MkdirAll(filepath.Dir(filepath.Clean(path)), 0o755)
	if err != nil {
		return nil, fmt.Errorf("create the destination: %w", err)
	}
	defer func() { _ = parent.Close() }()
	folder, err := safepath.MkdirAll(path, 0o700)
	if err != nil {
		return nil, fmt.Errorf("create the destination: %w", err)
	}
	return folder, nil
}

// noteVolume remembers the file system of a folder, and returns an open folder of it, or nil.
func (r *restore) noteVolume(folder handle) *os.File {
	volume := volumeOf(folder)
	if r.volumes[volume] == nil {
		if f, err := folder.reader(); err == nil {
			r.volumes[volume] = f
		}
	}
	return r.volumes[volume]
}

// volumeOf returns the device number of the file system that has a file.
func volumeOf(h handle) uint64 {
	var s unix.Stat_t
	_ = unix.Fstat(h.fd(), &s) // it fails only if the file system is lost, and then so does the next call
	return s.Dev
}

// flushMeanwhile keeps the disk busy, so that finish has little to wait for. finish also gets the errors of the disk.
func (r *restore) flushMeanwhile(ctx context.Context) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var running supervise.WaitGroup
	running.Go(ctx, func() {
		_ = r.root.with(".", func(root handle) error {
			f, err := root.reader() // each open file gets an error once
			if err != nil {
				return err
			}
			for supervise.Sleep(ctx, time.Second) {
				_ = unix.Syncfs(int(f.Fd()))
			}
			return f.Close()
		})
	})
	return func() { cancel(); running.Wait() }
}

// record changes the result.
func (r *restore) record(change func(*Restored)) {
	r.mu.Lock()
	defer r.mu.Unlock()
	change(&r.result)
}

// errConflict is the error of an entry whose place is taken, without the permission to overwrite.
var errConflict = errors.New("another file is there")

// fail lists an entry that is not restored.
func (r *restore) fail(path string, err error) {
	r.record(func(s *Restored) {
		switch {
		case err == errConflict:
			s.Conflicts = append(s.Conflicts, path)
		case errors.Is(err, ErrDamaged):
			s.Damaged = append(s.Damaged, path)
		default:
			s.Failed = append(s.Failed, Failure{path, cause(err).Error()})
		}
	})
}

// setAttributes sets the attributes of f, or lists it as inexact.
func (r *restore) setAttributes(h handle, f file) {
	if r.machine {
		f.user, f.group = -1, -1 // no change
	}
	if err := h.set(f.without(r.Without)); err != nil {
		r.record(func(s *Restored) { s.Inexact = append(s.Inexact, Failure{f.path, err.Error()}) })
	}
}

func (r *restore) sorted() Restored {
	byPath := func(a, b Failure) int { return cmp.Compare(a.Path, b.Path) }
	slices.Sort(r.result.Conflicts)
	slices.Sort(r.result.Damaged)
	slices.SortFunc(r.result.Failed, byPath)
	slices.SortFunc(r.result.Inexact, byPath)
	return r.result
}

// lose implements receiver.
func (r *restore) lose(f file) {
	r.progress.Done(f.contents())
	r.fail(cmp.Or(r.rename, f.path), ErrDamaged)
}

// enter implements receiver. It makes a private folder.
func (r *restore) enter(f file) bool {
	f.attributes = r.owners.apply(f.attributes)
	var err error
	made := r.made
	if f.path != "." {
		made, err = r.makeFolder(f.path)
	}
	if err == nil {
		err = r.root.with(f.path, func(h handle) error {
			return r.prepare(h, f, made)
		})
	}
	if err != nil {
		r.progress.Done(f.contents())
		r.fail(f.path, err)
	}
	return err == nil
}

// makeFolder reports whether the folder is new.
func (r *restore) makeFolder(at string) (made bool, err error) {
	err = r.root.in(at, func(parent handle, name string) error {
		err := unix.Mkdirat(parent.fd(), name, unix.S_ISVTX|0o700) // see unfinished
		if made = err == nil; err != unix.EEXIST {
			return err
		}
		var s unix.Stat_t
		if err := unix.Fstatat(parent.fd(), name, &s, unix.AT_SYMLINK_NOFOLLOW); err != nil || s.Mode&unix.S_IFMT == unix.S_IFDIR {
			return err
		}
		if !r.Overwrite {
			return errConflict
		}
		if err := unix.Unlinkat(parent.fd(), name, 0); err != nil {
			return err
		}
		made = true
		return unix.Mkdirat(parent.fd(), name, unix.S_ISVTX|0o700)
	})
	return made, err
}

// prepare readies a folder for its files. If that fails, so do the files or finish, which report it.
// It returns errOpenFolder if the files must not be written there.
func (r *restore) prepare(h handle, f file, made bool) error {
	wanted := r.hasFolder() && within(f.path, r.Prefix)
	now, err := h.describe()
	existed := !made && err == nil
	adopted := wanted && (made || unfinished(now.mode) || f.path == "." && isEmpty(h))
	kept := wanted && !adopted && !r.Overwrite && !now.sameAccess(f.without(r.Without))
	// The modes of the files may rely on the rights that their folders had.
	opened := now.mode&^f.mode&othersRead != 0
	leadsThere := r.hasFolder() && !wanted && existed && f.path != "." && !r.Overwrite // the operator has chosen the top folder
	narrowed := now.mode&(f.mode|^fs.ModePerm) | 0o700
	switch {
	case opened && (kept || leadsThere):
		return errOpenFolder
	case kept:
		r.fail(f.path, errConflict)
		r.makeWritable(h, f.path, now)
	case adopted:
		_ = os.Chmod(h.path(), narrowed&^othersWrite|fs.ModeSticky)
	case wanted:
		_ = os.Chmod(h.path(), narrowed)
	case r.hasFolder() && existed: // it only leads to the wanted files
		r.makeWritable(h, f.path, now)
	case r.hasFolder() && made:
		// If the restore is interrupted, the next one takes it for a folder of the operator, and leaves it as it is.
		open := f.attributes
		open.mode |= 0o700
		_ = h.set(open)
	}
	if wanted && !kept || made && r.hasFolder() {
		r.folders = append(r.folders, f)
	}
	r.noteVolume(h)
	if r.alone && (!made || r.single) {
		removeTemporaries(h)
	}
	return nil
}

// The rights of the group and of all other users in a folder.
const (
	othersRead  fs.FileMode = 0o055
	othersWrite fs.FileMode = 0o022
)

var errOpenFolder = errors.New("more users can read this folder than at the time of the backup: name a new folder, or add --overwrite")

// unfinished reports whether a folder has the mark of an interrupted restore. That is the sticky bit,
// which has no other use in a folder to which only its owner can write.
func unfinished(mode fs.FileMode) bool { return mode&fs.ModeSticky != 0 && mode&othersWrite == 0 }

// isEmpty reports whether a folder has no entries but those of a new file system.
func isEmpty(h handle) bool {
	names, err := h.names()
	return err == nil && (len(names) == 0 || slices.Equal(names, []string{"lost+found"}))
}

// makeWritable lets this user write to a read-only folder of its own, until the end of the restore.
func (r *restore) makeWritable(h handle, path string, now file) {
	readOnly := unix.Access(h.path(), unix.W_OK|unix.X_OK) == unix.EACCES
	if readOnly && now.user == os.Geteuid() && os.Chmod(h.path(), now.mode|0o700) == nil {
		now.path = path
		r.folders = append(r.folders, now)
	}
}

// within reports whether a path is a folder or is below it.
func within(path, folder string) bool {
	return folder == "." || path == folder || strings.HasPrefix(path, folder+"/")
}

// finish makes the hard links, gives the folders their attributes, the innermost first, and waits for the disks.
func (r *restore) finish() error {
	r.makeLinks()
	for _, f := range slices.Backward(r.folders) {
		err := r.root.with(f.path, func(h handle) error {
			r.setAttributes(h, f)
			return nil
		})
		if err != nil {
			r.fail(f.path, err)
		}
	}
	for _, f := range r.volumes {
		if err := unix.Syncfs(int(f.Fd())); err != nil {
			return fmt.Errorf("write %s to disk: %w", r.To, err)
		}
	}
	return nil
}
