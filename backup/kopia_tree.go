package backup

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"io"
	"iter"
	"os"
	"path"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/kopia/kopia/fs"
	"github.com/kopia/kopia/repo/object"
	"github.com/kopia/kopia/snapshot"
	"github.com/kopia/kopia/snapshot/snapshotfs"
)

// file is an entry of a recovery point: a regular file, a folder, a symbolic link, a device node or a pipe.
type file struct {
	path string // any bytes; relative to the source, which has the path "."
	attributes
	size   int64  // of a regular file
	link   string // target of a symbolic link
	device uint64 // number of a device node
	inode  inode
	id     object.ID            // content; empty for device nodes and pipes
	total  *fs.DirectorySummary // of a folder
}

func (f file) name() string { return path.Base(f.path) }

// inode identifies a file at the source, for hard links and to skip unchanged files.
type inode struct {
	Volume  uint64 `json:"volume,omitempty"` // 0 for the file system of the source itself, whose number changes with each snapshot
	Number  uint64 `json:"number"`
	Changed int64  `json:"ctime,omitempty"`  // Unix time in nanoseconds; 0 if the next backup must read the file again
	Shared  bool   `json:"shared,omitempty"` // it has several names
}

// listing is the stored form of a folder: kopia's DirManifest with more fields, which kopia ignores (ADR 39).
type listing struct {
	Stream  string               `json:"stream"`
	Entries []entry              `json:"entries"`
	Summary *fs.DirectorySummary `json:"summary"`

	Self  extra   `json:"self,omitzero"`   // of the folder: kopia has no room for that of the top folder elsewhere
	Nodes []entry `json:"nodes,omitempty"` // device nodes and pipes
}

// entry is the stored form of a file.
type entry struct {
	snapshot.DirEntry
	extra
}

// extra has the properties of a file that kopia does not store.
type extra struct {
	RawName []byte    `json:"raw_name,omitempty"` // if it is not UTF-8
	Target  []byte    `json:"target,omitempty"`   // saves a request for each symbolic link
	Node    string    `json:"node,omitempty"`     // a key of nodeTypes
	Device  uint64    `json:"device,omitempty"`
	Time    *[2]int64 `json:"time,omitempty"` // seconds and nanoseconds, if kopia's years 1678 to 2262 are too few
	Xattrs  []xattr   `json:"xattrs,omitempty"`
	Inode   inode     `json:"inode,omitzero"`
}

var (
	entryTypes = map[snapshot.EntryType]os.FileMode{snapshot.EntryTypeFile: 0, snapshot.EntryTypeDirectory: os.ModeDir, snapshot.EntryTypeSymlink: os.ModeSymlink}
	nodeTypes  = map[string]os.FileMode{"block": os.ModeDevice, "character": os.ModeDevice | os.ModeCharDevice, "pipe": os.ModeNamedPipe}
)

// typeName returns the key of a mode's type, or "".
func typeName[Name ~string](types map[Name]os.FileMode, mode os.FileMode) Name {
	for name, t := range types {
		if t == mode.Type() {
			return name
		}
	}
	return ""
}

func newEntry(f file) entry {
	e := entry{
		snapshot.DirEntry{
			Name: f.name(), Type: typeName(entryTypes, f.mode), Permissions: snapshot.Permissions(f.mode & fs.ModBits),
			FileSize: f.size + int64(len(f.link)), ModTime: fs.UTCTimestampFromTime(f.modified),
			UserID: uint32(f.user), GroupID: uint32(f.group), ObjectID: f.id, DirSummary: f.total,
		},
		extra{Target: []byte(f.link), Node: typeName(nodeTypes, f.mode), Device: f.device, Xattrs: f.extended, Inode: f.inode},
	}
	if !utf8.ValidString(e.Name) { // kopia gets a name that JSON can hold, and that no other file has
		e.RawName = []byte(e.Name)
		e.Name = fmt.Sprintf("%s~%.4x", strings.ToValidUTF8(e.Name[:min(len(e.Name), 240)], "_"), sha256.Sum256(e.RawName))
	}
	if !e.ModTime.ToTime().Equal(f.modified) {
		e.Time = &[2]int64{f.modified.Unix(), int64(f.modified.Nanosecond())}
	}
	return e
}

// file returns the entry as a file at a path.
func (e entry) file(path string) file {
	f := file{
		path: path, link: string(e.Target), device: e.Device, inode: e.Inode, id: e.ObjectID, total: e.DirSummary,
		mode: os.FileMode(e.Permissions)&fs.ModBits | entryTypes[e.Type] | nodeTypes[e.Node],
	}
	f.user, f.group, f.modified = int(e.UserID), int(e.GroupID), e.ModTime.ToTime()
	if f.mode.IsRegular() {
		f.size = e.FileSize
	}
	return e.addTo(f)
}

// addTo adds the attributes that folders have too.
func (x extra) addTo(f file) file {
	f.extended = x.Xattrs
	if x.Time != nil {
		f.modified = time.Unix(x.Time[0], x.Time[1])
	}
	return f
}

// listingWriter writes a listing entry by entry, so that a large folder is never in memory as a whole.
type listingWriter struct {
	out     io.Writer
	err     error                         // the first of out
	written int                           // entries
	sum     snapshotfs.DirManifestBuilder // of these
	nodes   []entry
}

// around returns the text before the first entry of a listing, and that after its last.
func (l listing) around() (before, after []byte) {
	const entries = `"entries":[`
	l.Entries = []entry{}
	text, _ := json.Marshal(l) // it has only plain fields
	end := bytes.Index(text, []byte(entries)) + len(entries)
	return text[:end], text[end:]
}

func newListingWriter(out io.Writer) *listingWriter {
	w := &listingWriter{out: out}
	start, _ := listing{Stream: w.sum.Build(0, "").StreamType}.around()
	w.write(start)
	return w
}

func (w *listingWriter) write(text []byte) {
	if w.err == nil {
		_, w.err = w.out.Write(text)
	}
}

// add appends files, which must follow the earlier ones by name. It leaves out those without a path.
func (w *listingWriter) add(files []file) {
	if w.written > 0 { // the builder keeps its entries, so it gets the earlier ones as one folder
		earlier := w.sum.Build(0, "").Summary
		earlier.TotalDirCount--
		w.sum = snapshotfs.DirManifestBuilder{}
		w.sum.AddEntry(&snapshot.DirEntry{Type: snapshot.EntryTypeDirectory, DirSummary: earlier})
	}
	for _, f := range files {
		e := newEntry(f)
		if f.mode.IsDir() {
			e.Xattrs, e.Inode = nil, inode{}
		}
		switch {
		case f.path == "":
		case e.Node != "":
			w.nodes = append(w.nodes, e)
		default:
			w.written++
			if w.written > 1 {
				w.write([]byte(","))
			}
			text, _ := json.Marshal(&e)
			w.write(text)
			w.sum.AddEntry(&e.DirEntry)
		}
	}
}

// finish ends the listing of a folder, and returns the sum of its entries.
func (w *listingWriter) finish(folder file) (*fs.DirectorySummary, error) {
	self := newEntry(folder)
	l := listing{Self: extra{Time: self.Time, Xattrs: self.Xattrs}, Summary: w.sum.Build(self.ModTime, "").Summary, Nodes: w.nodes}
	_, end := l.around()
	w.write(end)
	return l.Summary, w.err
}

// top returns the top folder of a recovery point.
func (p Point) top() file { return entry{DirEntry: *p.manifest.RootEntry}.file(".") }

// list returns the files of a folder, sorted by name, and completes the attributes of the folder.
func (r *Repository) list(ctx context.Context, folder *file) (files []file, _ error) {
	for f, err := range r.children(ctx, folder) {
		if err != nil {
			return nil, err
		}
		files = append(files, f)
	}
	slices.SortFunc(files, func(a, b file) int { return strings.Compare(a.path, b.path) })
	return files, nil
}

// children is list without holding all files. They have their stored order: by name, and then device nodes and pipes.
// kopia's own program puts folders first. A file that is no folder has none.
func (r *Repository) children(ctx context.Context, folder *file) iter.Seq2[file, error] {
	return func(yield func(file, error) bool) {
		if !folder.mode.IsDir() {
			return
		}
		o, err := r.kopia.OpenObject(ctx, folder.id)
		if err != nil {
			yield(file{}, damaged(err))
			return
		}
		defer func() { _ = o.Close() }()
		var self extra
		for e, err := range decodeListing(json.NewDecoder(o), &self) {
			var f file
			if err = damaged(err); err == nil {
				f, err = r.child(ctx, folder.path, e)
			}
			if !yield(f, err) || err != nil {
				return
			}
		}
		*folder = self.addTo(*folder)
	}
}

// decodeListing returns the entries and nodes of a listing, and sets self.
func decodeListing(d *json.Decoder, self *extra) iter.Seq2[entry, error] {
	return func(yield func(entry, error) bool) {
		_, err := d.Token()
		for err == nil && d.More() {
			var key, start json.Token
			switch key, err = d.Token(); key {
			case "self":
				err = d.Decode(self)
			case "entries", "nodes":
				start, err = d.Token()
				for err == nil && start != nil && d.More() {
					var e entry
					if err = d.Decode(&e); err == nil && !yield(e, nil) {
						return
					}
				}
				if err == nil && start != nil {
					_, err = d.Token()
				}
			default:
				err = cmp.Or(err, d.Decode(new(json.RawMessage)))
			}
		}
		if err == nil { // More hides an error, such as an early end
			_, err = d.Token()
		}
		if err != nil {
			yield(entry{}, err)
		}
	}
}

// child returns an entry of the folder at a path as a file.
func (r *Repository) child(ctx context.Context, folder string, e entry) (file, error) {
	name := cmp.Or(string(e.RawName), e.Name)
	// A path in place of a name could make a restore write outside of the folder.
	isPath := name == "." || name == ".." || strings.Contains(name, "/")
	if name == "" || isPath {
		return file{}, damaged(fmt.Errorf("found %q, expected the name of a file", name))
	}
	f := e.file(path.Join(folder, name))
	if f.mode.Type() != os.ModeSymlink || f.link != "" {
		return f, nil
	}
	target, err := r.content(ctx, f.id) // kopia's own program made it
	f.link = string(target)
	return f, err
}

// cursor walks through the files of a folder in step with another sorted list. One goroutine at a time may use it.
type cursor struct {
	file // the next one; without a path at the end
	err  error
	next func() (file, error, bool)
	stop func() // must be called
}

func (r *Repository) cursor(ctx context.Context, folder file) *cursor {
	c := &cursor{}
	c.next, c.stop = iter.Pull2(r.children(ctx, &folder))
	c.advance()
	return c
}

func (c *cursor) advance() {
	f, err, _ := c.next()
	c.file, c.err = f, cmp.Or(c.err, err)
	if err != nil {
		c.file = file{}
	}
}

// before reports whether the next file sorts before a path. The empty path follows all others.
func (c *cursor) before(path string) bool { return c.path != "" && (path == "" || c.path < path) }

// take skips the files before a path, and returns the file at that path, or the zero value.
func (c *cursor) take(path string) (f file) {
	for c.before(path) {
		c.advance()
	}
	if c.path == path {
		f = c.file
		c.advance()
	}
	return f
}

// search returns the file at a path from the result of list.
func search(files []file, path string) (f file, found bool) {
	i, found := slices.BinarySearchFunc(files, path, func(f file, path string) int { return strings.Compare(f.path, path) })
	if found {
		f = files[i]
	}
	return f, found
}

// find returns the file at a path below the source. The error is os.ErrNotExist if there is none.
func (r *Repository) find(ctx context.Context, p Point, name string) (file, error) {
	if name = path.Clean("./" + path.Clean("/"+name)); name == "." {
		return p.top(), nil
	}
	folder, err := r.find(ctx, p, path.Dir(name))
	var files []file
	if err == nil && folder.mode.IsDir() {
		files, err = r.list(ctx, &folder)
	}
	f, found := search(files, name)
	if err == nil && !found {
		err = os.ErrNotExist
	}
	return f, err
}

// contents returns the number and the size of the regular files that f is or has.
func (f file) contents() (files, bytes int64) {
	switch {
	case f.total != nil:
		return f.total.TotalFileCount, f.total.TotalFileSize
	case f.mode.IsRegular():
		return 1, f.size
	}
	return 0, 0
}
