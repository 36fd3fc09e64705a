package backup

import (
	"bytes"
	"compress/gzip"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/kopia/kopia/repo"
	"github.com/kopia/kopia/repo/blob"
	"github.com/kopia/kopia/repo/content"
	"github.com/kopia/kopia/repo/content/index"
	"github.com/kopia/kopia/repo/format"
	"github.com/kopia/kopia/repo/manifest"
	"github.com/kopia/kopia/repo/object"
	"github.com/kopia/kopia/snapshot"
)

// Verification reads all recovery points back from their store. It reads each block once, and changes nothing.
type Verification struct {
	options  Options
	progress Progress
	read     map[blob.ID]bool

	mu      sync.Mutex // guards damaged
	damaged map[packedBlock]bool
}

// packedBlock is a block in one pack. A repair stores it in another.
type packedBlock struct {
	pack blob.ID
	id   object.ID
}

// Findings is the result of a Verification.
type Findings struct {
	// Points are the recovery points that can be listed, with their Damage. The latest is the first.
	Points []Point
	// Objects describes the damaged objects in the store that they need, sorted.
	Objects []string

	lost []content.ID // see Record
}

// NewVerification returns the verification of a repository. It ignores o.Folder: a cache may have data that is lost.
func NewVerification(o Options, progress Progress) *Verification {
	o.Folder = ""
	return &Verification{options: o, progress: progress, read: map[blob.ID]bool{}, damaged: map[packedBlock]bool{}}
}

// Run verifies the recovery points. A second call reads only the packs that are new. Damage is no error.
func (v *Verification) Run(ctx context.Context) (found Findings, _ error) {
	r, err := Open(ctx, v.options)
	if err != nil {
		return found, err
	}
	defer r.Close()
	walk := newDamageSearch(r, func(at content.Info) bool {
		return v.damaged[packedBlock{at.PackBlobID, object.DirectObjectID(at.ContentID)}]
	})
	if r.storage.formatDamaged.Load() {
		walk.objects[v.options.Prefix+format.KopiaRepositoryBlobID] = true
	}
	found.Points, err = r.ReadablePoints(ctx, func(error) { walk.objects[listsName] = true })
	if err == nil {
		err = v.readPacks(ctx, r)
	}
	if err == nil && len(found.Points) > 0 {
		_, err = walk.point(ctx, found.Points[Latest(found.Points)])
		found.lost = slices.Collect(maps.Keys(walk.lost))
	}
	for i := 0; i < len(found.Points) && err == nil; i++ {
		found.Points[i].Damage, err = walk.point(ctx, found.Points[i])
	}
	found.Objects = slices.Sorted(maps.Keys(walk.objects))
	for b := range v.damaged { // the next backup could use a block that no recovery point needs now
		one, _, _ := b.id.ContentID()
		if at, err := r.locate(ctx, 0, part{Object: b.id}); err == nil && at.pack == b.pack && !walk.lost[one] {
			found.lost = append(found.lost, one)
		}
	}
	return found, err
}

// listsName stands for damage of which only the effect is known.
const listsName = "a part of the index or of the list of recovery points"

// readPacks reads the blocks of all packs that it has not read yet.
func (v *Verification) readPacks(ctx context.Context, r *Repository) error {
	const mostBlocks = 1 << 18 // in memory
	var size int64
	counts := map[blob.ID]int{}
	err := r.eachBlock(ctx, func(b block) {
		if !v.read[b.pack] {
			counts[b.pack]++
			size += b.to - b.from
		}
	})
	v.progress.Found(0, size)
	for err == nil && len(counts) > 0 {
		batch, blocks := map[blob.ID]bool{}, 0
		for pack, count := range counts {
			if blocks < mostBlocks {
				batch[pack], blocks = true, blocks+count
				delete(counts, pack)
			}
		}
		err = v.readBatch(ctx, r, batch)
	}
	return err
}

func (v *Verification) readBatch(ctx context.Context, r *Repository, packs map[blob.ID]bool) error {
	var blocks []block
	err := r.eachBlock(ctx, func(b block) {
		if packs[b.pack] {
			blocks = append(blocks, b)
		}
	})
	if err != nil {
		return err
	}
	err = r.read(ctx, blocks, func(b block, _ []byte, damage error) {
		v.progress.Done(0, b.to-b.from)
		if damage != nil {
			v.mu.Lock()
			defer v.mu.Unlock()
			v.damaged[packedBlock{b.pack, b.id}] = true
		}
	})
	if err == nil {
		maps.Copy(v.read, packs)
	}
	return err
}

// eachBlock passes the blocks in the index to found, except for deleted ones and for the list of recovery points.
func (r *Repository) eachBlock(ctx context.Context, found func(block)) error {
	return r.kopia.ContentReader().IterateContents(ctx, content.IterateOptions{}, func(at content.Info) error {
		if from := int64(at.PackOffset); at.ContentID.Prefix() != manifest.ContentPrefix {
			found(block{id: object.DirectObjectID(at.ContentID), pack: at.PackBlobID, from: from, to: from + int64(at.PackedLength)})
		}
		return ctx.Err()
	})
}

// Check returns ErrDamaged if a recovery point needs a pack that is missing or too short. It reads no data of files.
func (r *Repository) Check(ctx context.Context, p Point) error {
	sizes := map[blob.ID]int64{}
	for _, prefix := range content.PackBlobIDPrefixes {
		err := r.storage.ListBlobs(ctx, prefix, func(m blob.Metadata) error {
			sizes[m.BlobID] = m.Length
			return nil
		})
		if err != nil {
			return err
		}
	}
	const mostFiles = 50_000 // the lists of more take long to read
	doubtful := r.damage != nil || p.Files <= mostFiles
	if err := r.eachBlock(ctx, func(b block) { doubtful = doubtful || b.to > sizes[b.pack] }); err != nil {
		return err
	}
	if !doubtful {
		_, err := r.list(ctx, new(p.top()))
		return err
	}
	walk := newDamageSearch(r, func(at content.Info) bool { return int64(at.PackOffset+at.PackedLength) > sizes[at.PackBlobID] })
	damage, err := walk.point(ctx, p)
	if err == nil && damage != "" {
		return fmt.Errorf("%s is %w: %s", p.name(), ErrDamaged, damage)
	}
	return err
}

// damageSearch finds the files that need damaged blocks. It visits the folders and lists that recovery points share once.
type damageSearch struct {
	*Repository
	isDamaged func(content.Info) bool
	folders   map[object.ID]lostFiles
	lists     map[object.ID]bool // whether all their blocks are intact
	lost      map[content.ID]bool
	objects   map[string]bool // see Findings
}

func newDamageSearch(r *Repository, isDamaged func(content.Info) bool) *damageSearch {
	return &damageSearch{r, isDamaged, map[object.ID]lostFiles{}, map[object.ID]bool{}, map[content.ID]bool{}, map[string]bool{}}
}

// lostFiles are the damaged entries in a folder and below it.
type lostFiles struct {
	count int
	first []string // relative to the folder
}

func (l *lostFiles) add(name string, below lostFiles) {
	const mostNamed = 3
	l.count += below.count
	for _, rest := range below.first[:min(len(below.first), mostNamed-len(l.first))] {
		l.first = append(l.first, path.Join(name, rest))
	}
}

// lostItself is the result for a file, and for a folder whose list is damaged.
var lostItself = lostFiles{1, []string{"."}}

// point returns Point.Damage.
func (s *damageSearch) point(ctx context.Context, p Point) (string, error) {
	lost, err := s.entry(ctx, p.top())
	switch {
	case err != nil || lost.count == 0:
		return "", err
	case lost.first[0] == ".":
		return "it has lost all files", nil
	case lost.count > len(lost.first):
		return fmt.Sprintf("it has lost %s and %d more", strings.Join(lost.first, ", "), lost.count-len(lost.first)), nil
	}
	return "it has lost " + strings.Join(lost.first, ", "), nil
}

func (s *damageSearch) entry(ctx context.Context, f file) (lostFiles, error) {
	if f.mode.IsDir() {
		return s.folder(ctx, f)
	}
	if f.size == 0 { // its folder has all of it
		return lostFiles{}, nil
	}
	if intact, err := s.object(ctx, f.id); intact || err != nil {
		return lostFiles{}, err
	}
	return lostItself, nil
}

func (s *damageSearch) folder(ctx context.Context, folder file) (lostFiles, error) {
	lost, visited := s.folders[folder.id]
	if visited {
		return lost, ctx.Err()
	}
	files, err := s.list(ctx, &folder)
	if errors.Is(err, ErrDamaged) {
		s.lose(ctx, folder.id)
		lost, err = lostItself, nil
	}
	for i := 0; i < len(files) && err == nil; i++ {
		var below lostFiles
		below, err = s.entry(ctx, files[i])
		lost.add(files[i].name(), below)
	}
	s.folders[folder.id] = lost
	return lost, err
}

// object reports whether all blocks of an object are intact.
func (s *damageSearch) object(ctx context.Context, id object.ID) (bool, error) {
	if !isList(part{Object: id}) {
		return s.block(ctx, id)
	}
	intact, visited := s.lists[id]
	if visited {
		return intact, nil
	}
	parts, err := s.parts(ctx, id, 0)
	if intact = err == nil; errors.Is(err, ErrDamaged) {
		s.lose(ctx, id)
		err = nil
	}
	for i := 0; i < len(parts) && err == nil; i++ {
		var one bool
		one, err = s.object(ctx, parts[i].Object)
		intact = intact && one
	}
	s.lists[id] = intact
	return intact, err
}

func (s *damageSearch) block(ctx context.Context, id object.ID) (bool, error) {
	one, _, _ := id.ContentID()
	at, err := s.kopia.ContentReader().ContentInfo(ctx, one)
	if err == nil && at.Deleted { // eachBlock has left it out
		_, err = s.content(ctx, id)
	}
	if err != nil && !errors.Is(damaged(err), ErrDamaged) {
		return false, err
	}
	if err != nil || s.isDamaged(at) {
		s.lose(ctx, id)
		return false, nil
	}
	return true, nil
}

// lose notes a damaged object, and the packs that should have it.
func (s *damageSearch) lose(ctx context.Context, id object.ID) {
	for _, one := range s.ownContents(ctx, id) {
		s.lost[one] = true
		if at, err := s.kopia.ContentReader().ContentInfo(ctx, one); err != nil {
			s.objects[listsName] = true
		} else if at.Deleted || s.isDamaged(at) {
			s.objects[s.options.Prefix+string(at.PackBlobID)] = true
		}
	}
}

// ownContents returns the content of a block, or the contents of the list of a longer object. A long list has parts too.
func (r *Repository) ownContents(ctx context.Context, id object.ID) []content.ID {
	list, is := id.IndexObjectID()
	if !is {
		one, _, _ := id.ContentID()
		return []content.ID{one}
	}
	all := r.ownContents(ctx, list)
	parts, _ := r.parts(ctx, list, 0) // they may be lost too
	for _, p := range parts {
		all = append(all, r.ownContents(ctx, p.Object)...)
	}
	return all
}

// Record sets Point.Verified of all recovery points by the findings. It also removes the damaged blocks from the index, so
// that the next backup of all files stores them again. Those that only earlier points need stay: kopia would try to copy
// them, and free no space until these points expire.
func (r *Repository) Record(ctx context.Context, found Findings) error {
	points, err := r.Points(ctx)
	if err != nil {
		return err
	}
	// kopia orders the changes of a recovery point by the system's clock. If the point expired at the time of its mark, or
	// before it, it could return without its data.
	defer time.Sleep(time.Millisecond)
	if _, trusted := r.options.Clock.Now(); !trusted && len(points) > 0 {
		points = []Point{points[Latest(points)]}
	}
	return r.write(ctx, func(ctx context.Context, w repo.DirectRepositoryWriter) error {
		for _, id := range found.lost {
			if err := w.ContentManager().DeleteContent(ctx, id); err != nil && !errors.Is(err, content.ErrContentNotFound) {
				return fmt.Errorf("remove damaged blocks from the index: %w", err)
			}
		}
		for _, p := range points {
			intact := slices.ContainsFunc(found.Points, func(read Point) bool { return read.Time.Equal(p.Time) && read.Damage == "" })
			if p.Verified == intact {
				continue
			}
			p.Verified = intact
			p.describe()
			if err := snapshot.UpdateSnapshot(ctx, w, p.manifest); err != nil {
				return err
			}
		}
		return nil
	})
}

// manifestEntry is an element of the list of recovery points. The last one with an ID counts.
type manifestEntry struct {
	ID       manifest.ID       `json:"id"`
	Labels   map[string]string `json:"labels"`
	Modified time.Time         `json:"modified"`
	Deleted  bool              `json:"deleted"`
	Data     json.RawMessage   `json:"data"`
}

// intactManifests reads the intact parts of the list of recovery points. kopia can skip the others only in all
// repositories of a process, and their owners would then delete the data of the skipped points.
func (r *Repository) intactManifests(ctx context.Context) (all []*snapshot.Manifest, _ error) {
	latest := map[manifest.ID]manifestEntry{}
	lists := content.IterateOptions{Range: index.PrefixRange(manifest.ContentPrefix)}
	err := r.kopia.ContentReader().IterateContents(ctx, lists, func(at content.Info) error {
		entries, err := r.manifestEntries(ctx, at.ContentID)
		for _, e := range entries {
			if known, there := latest[e.ID]; !there || e.Modified.After(known.Modified) {
				latest[e.ID] = e
			}
		}
		if errors.Is(err, ErrDamaged) {
			return nil
		}
		return err
	})
	for _, e := range latest {
		m := &snapshot.Manifest{}
		liveSnapshot := !e.Deleted && e.Labels[manifest.TypeLabelKey] == snapshot.ManifestType
		if liveSnapshot && json.Unmarshal(e.Data, m) == nil && m.Source == source {
			m.ID = e.ID
			all = append(all, m)
		}
	}
	return all, err
}

func (r *Repository) manifestEntries(ctx context.Context, id content.ID) ([]manifestEntry, error) {
	packed, err := r.content(ctx, object.DirectObjectID(id))
	if err != nil {
		return nil, err
	}
	var list struct{ Entries []manifestEntry }
	text, err := gzip.NewReader(bytes.NewReader(packed))
	if err == nil {
		err = json.NewDecoder(text).Decode(&list)
	}
	return list.Entries, damaged(err)
}
