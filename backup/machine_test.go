package backup

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/kopia/kopia/repo/content"
	"github.com/kopia/kopia/repo/maintenance"
	"github.com/kopia/kopia/repo/object"

	"github.com/scloudstack/pharos/store"
)

// cluster is the unit in which a thinDisk is allocated and tracked, as in qcow2.
const cluster = 64 << 10

// thinDisk is a disk with a dirty bitmap.
type thinDisk struct {
	size     int64
	clusters map[int64][]byte // by offset
	dirty    map[int64]bool
	seed     uint64
}

func newThinDisk(size int64) *thinDisk {
	return &thinDisk{size: size, clusters: map[int64][]byte{}, dirty: map[int64]bool{}}
}

func (d *thinDisk) write(offset, length int64) {
	for at := offset; at < offset+length; at += cluster {
		d.seed++
		d.clusters[at], d.dirty[at] = random(d.seed, int(min(cluster, d.size-at))), true
	}
}

func (d *thinDisk) trim(offset, length int64) {
	for at := offset; at < offset+length; at += cluster {
		delete(d.clusters, at)
		d.dirty[at] = true
	}
}

func (d *thinDisk) Size() int64 { return d.size }

func (d *thinDisk) ReadAt(p []byte, offset int64) (int, error) {
	clear(p)
	for at := int64(0); at < int64(len(p)); at += cluster {
		copy(p[at:], d.clusters[offset+at])
	}
	return len(p), nil
}

func (d *thinDisk) Data(offset, length int64, found func(offset, length int64)) error {
	for at := range d.clusters {
		if at+cluster > offset && at < offset+length {
			found(at, min(cluster, d.size-at))
		}
	}
	return nil
}

func (d *thinDisk) changed(found func(offset, length int64)) error {
	for all := slices.Sorted(maps.Keys(d.dirty)); len(all) > 0; {
		n := 1
		for n < len(all) && all[n] == all[n-1]+cluster {
			n++
		}
		found(all[0], min(int64(n)*cluster, d.size-all[0]))
		all = all[n:]
	}
	return nil
}

func (d *thinDisk) bytes() []byte {
	all := make([]byte, d.size)
	_, _ = d.ReadAt(all, 0)
	return all
}

// machineBench stores a machine with the disk vda.
type machineBench struct {
	*bench
	*Repository
	disk *thinDisk
	last Point
}

func newMachineBench(t *testing.T, size int64) *machineBench {
	b := newBench(t)
	return &machineBench{bench: b, Repository: b.open(), disk: newThinDisk(size)}
}

func (b *machineBench) store(all bool) DiskNote {
	b.t.Helper()
	from := MachineSource(Machine{
		Definition: []byte("<domain/>"), Variables: random(9, 300_000), Base: b.last,
		Disks: []Disk{{Name: "vda", Reader: b.disk, Changed: b.disk.changed}},
	})
	from.MaxChange = new(0.5)
	_, err := b.Backup(b.t.Context(), from, all, &counts{})
	points, err2 := b.Points(b.t.Context())
	check(b.t, err, err2)
	b.last = points[Latest(points)]
	clear(b.disk.dirty)
	return b.last.Machine.Disks[0]
}

// reader opens the last recovery point as a node does that starts the machine.
func (b *machineBench) reader(s store.Store) *StoredMachine {
	b.t.Helper()
	o := b.bench.options
	o.Folder, o.Store = "", s
	r, err := Open(b.t.Context(), o)
	check(b.t, err)
	b.t.Cleanup(r.Close)
	m, err := r.OpenMachine(b.t.Context(), b.last)
	check(b.t, err)
	b.t.Cleanup(m.Close)
	return m
}

// expectDisk compares the last recovery point with the disk, as both Pharos and kopia read it.
func (b *machineBench) expectDisk(step string) {
	b.t.Helper()
	ctx, want := b.t.Context(), b.disk.bytes()
	m, err := b.OpenMachine(ctx, b.last)
	check(b.t, err)
	defer m.Close()
	got := bytes.Repeat([]byte{1}, len(want))
	if err := m.Disks["vda"].Read(ctx, got, 0); err != nil || !bytes.Equal(got, want) {
		b.t.Fatalf("%s: the recovery point differs from the disk: %v", step, err)
	}
	f, err := b.find(ctx, b.last, "vda.raw")
	check(b.t, err)
	o, err := b.kopia.OpenObject(ctx, f.id)
	check(b.t, err)
	clear(got)
	if _, err := io.ReadFull(o, got); err != nil || o.Length() != b.disk.size || !bytes.Equal(got, want) {
		b.t.Fatalf("%s: kopia reads another disk: %v", step, err)
	}
	var data int64
	for block := range slices.Chunk(want, blockSize) {
		if !isZero(block) || len(block) < blockSize { // only a whole block can be a hole
			data += int64(len(block))
		}
	}
	if noted := b.last.Machine.Disks[0].Data; noted != data || b.last.Size-b.last.Holes != data+300_009 {
		b.t.Errorf("%s: found %d bytes of data in the note, expected %d", step, noted, data)
	}
}

func TestMachineFollowsItsDisk(t *testing.T) {
	const mib, odd = 1 << 20, 512
	b := newMachineBench(t, 40*mib+odd)
	d := b.disk
	for _, step := range []struct {
		name   string
		change func()
		all    bool
		want   DiskNote // without Size and Data
	}{
		{"first", func() { d.write(0, 4*mib); d.write(17*mib, cluster) }, false, DiskNote{Read: 4*mib + blockSize, Reason: NewDisk}},
		{"unchanged", func() {}, false, DiskNote{}},
		{"half a block and the end", func() { d.write(cluster, cluster); d.write(40*mib, odd) }, false, DiskNote{Read: blockSize + odd}},
		{"trimmed between two halves", func() { d.trim(cluster, 2*mib) }, false, DiskNote{Read: 2 * blockSize}},
		{"trimmed segment", func() { d.trim(16*mib, 16*mib) }, false, DiskNote{}},
		{"grown", func() { d.size = 70*mib + odd; d.write(60*mib, cluster) }, false, DiskNote{Read: 2 * blockSize}},
		{"right bitmap", func() { d.write(3*mib, cluster) }, true, DiskNote{Read: 2*mib + 3*blockSize, Reason: FullRun}},
		{"wrong bitmap", func() {
			d.write(3*mib, cluster)
			d.write(20*mib, cluster)
			d.trim(60*mib, cluster)
			clear(d.dirty)
		}, true, DiskNote{Read: 2*mib + 3*blockSize, Missed: 3 * blockSize, Reason: FullRun}},
		{"shrunk", func() { d.trim(20*mib, 50*mib); d.size = 20 * mib }, false, DiskNote{Read: 2*mib + blockSize, Reason: Shrunk}},
	} {
		step.change()
		got := b.store(step.all)
		step.want.Name, step.want.Size, step.want.Data = "vda", d.size, got.Data
		if diff := cmp.Diff(step.want, got); diff != "" {
			t.Errorf("%s (-want +got):\n%s", step.name, diff)
		}
		if b.last.Sent > got.Read+400_000 {
			t.Errorf("%s: found %d bytes sent after %d were read", step.name, b.last.Sent, got.Read)
		}
		b.expectDisk(step.name)
	}
}

// QEMU drops the part of a bitmap that a disk loses, and adds a clean part when the disk grows.
func TestDiskThatShrankAndGrewIsReadInFull(t *testing.T) {
	const mib, size = 1 << 20, 40<<20 + 512
	b := newMachineBench(t, size)
	for name, c := range map[string]struct{ cut, written int64 }{
		"at a segment": {16 * mib, 0}, "inside the last block": {21*mib - cluster, 0}, "with a new end": {16 * mib, 21*mib - cluster},
	} {
		b.disk.write(0, mib)
		b.disk.write(20*mib, mib)
		b.store(false)
		b.disk.trim(c.cut, size-c.cut)
		clear(b.disk.dirty)
		b.disk.write(c.written, cluster)
		if got := b.store(false); got.Reason != Shrunk {
			t.Errorf("%s: found %+v, expected a disk that has shrunk", name, got)
		}
		b.expectDisk(name)
	}
}

func TestThinDiskIsRestored(t *testing.T) {
	const size, far = 1 << 40, 700 << 30
	b := newMachineBench(t, size)
	b.disk.write(0, 1<<20)
	b.store(false)
	b.disk.write(far, cluster)
	b.store(false)
	if b.last.Sent > 200_000 {
		t.Errorf("found %d bytes sent for one block", b.last.Sent)
	}
	check(t, verify(t, b.Repository, b.last))
	to, restored := t.TempDir(), &counts{}
	check(t, os.Chmod(to, 0o751))
	restore := func(want Restored, overwrite bool) {
		t.Helper()
		got, err := b.Restore(t.Context(), b.last, RestoreOptions{To: to, Overwrite: overwrite}, restored)
		if diff := cmp.Diff(want, got); diff != "" || err != nil {
			t.Fatalf("%v (-want +got):\n%s", err, diff)
		}
	}
	restore(Restored{Files: 3}, false)
	if restored.bytes.Load() != b.last.Size {
		t.Errorf("found a progress of %d bytes, expected %d", restored.bytes.Load(), b.last.Size)
	}
	expectMode(t, to, 0o751)
	image, err := os.OpenFile(filepath.Join(to, "vda.raw"), os.O_RDWR, 0)
	check(t, err)
	defer func() { _ = image.Close() }()
	got := make([]byte, cluster)
	_, err = image.ReadAt(got, far)
	info, err2 := image.Stat()
	check(t, err, err2)
	if used := info.Sys().(*syscall.Stat_t).Blocks * 512; !bytes.Equal(got, b.disk.clusters[far]) || info.Size() != size || used > 4<<20 {
		t.Errorf("found an image of %d bytes that uses %d, or other data", info.Size(), used)
	}
	restore(Restored{Present: 3}, false)
	_, err = image.WriteAt([]byte("in a hole"), far+1<<30)
	check(t, err)
	restore(Restored{Present: 2, Conflicts: []string{"vda.raw"}}, false)
	restore(Restored{Files: 1, Present: 2}, true)
}

// TestMaintenanceKeepsDisks expires the recovery point that has written most segments, and frees its space at once.
func TestMaintenanceKeepsDisks(t *testing.T) {
	defer func(former maintenance.SafetyParameters) { safety = former }(safety)
	safety = maintenance.SafetyNone
	b := newMachineBench(t, 64<<20)
	b.disk.write(0, 1<<20)
	b.disk.write(20<<20, 1<<20)
	b.store(false)
	replaced := b.hash(b.disk.bytes()[:blockSize])
	for range 2 {
		b.disk.write(0, cluster)
		b.store(false)
	}
	check(t, b.Expire(t.Context(), Retention{Last: 2}))
	gone, _, _ := replaced.ContentID()
	if info, err := b.kopia.ContentReader().ContentInfo(t.Context(), gone); !info.Deleted && !errors.Is(err, content.ErrContentNotFound) {
		t.Errorf("found the replaced block, expected that it is collected: %v", err)
	}
	points, err := b.Points(t.Context())
	check(t, err)
	for _, p := range points {
		check(t, verify(t, b.Repository, p))
	}
	b.expectDisk("after the maintenance")

	// The next maintenance moves the blocks of a running machine to another pack.
	d, packs := b.reader(b.bench.options.Store).Disks["vda"], b.packs()
	b.disk.write(40<<20, cluster)
	want := b.disk.bytes()[:32<<20]
	b.store(false)
	check(t, maintain(b.Repository, safety))
	if slices.ContainsFunc(b.packs(), func(name string) bool { return slices.Contains(packs, name) }) {
		t.Fatal("found the former packs, expected that they are rewritten")
	}
	got := make([]byte, len(want))
	if err := d.Read(t.Context(), got, 0); err != nil || !bytes.Equal(got, want) {
		t.Errorf("found another disk after the maintenance: %v", err)
	}
}

func TestOverwrittenDiskIsSuspect(t *testing.T) {
	b := newMachineBench(t, 1<<30)
	b.disk.write(0, 12<<20)
	b.store(false)
	b.disk.write(0, 1<<20)
	b.disk.write(100<<20, 2<<20) // new data is no change
	b.store(false)
	if b.last.Suspect != nil {
		t.Errorf("found the change %+v, expected a good recovery point", b.last.Suspect)
	}
	good := b.last
	from := MachineSource(Machine{Definition: []byte("<domain/>"), Base: good, Disks: []Disk{{Name: "sda", Reader: b.disk}}})
	from.MaxChange = new(0.5)
	renamed, err := b.Backup(t.Context(), from, false, &counts{})
	if err != nil || renamed.Suspect != nil {
		t.Errorf("found the change %+v, %v, expected that another name is none", renamed.Suspect, err)
	}
	b.disk.write(0, 9<<20)
	b.store(false)
	want := &Change{Good: renamed.Time, Bytes: 9 << 20, OfBytes: 14<<20 + 9}
	if diff := cmp.Diff(want, b.last.Suspect); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
}

// flakyStore counts the reads of blocks, and fails all reads while it is down.
type flakyStore struct {
	store.Store
	down  atomic.Bool
	reads atomic.Int64
}

func (s *flakyStore) Open(ctx context.Context, key string, r store.Range) (io.ReadCloser, store.Object, error) {
	if s.down.Load() {
		return nil, store.Object{}, store.ErrUnavailable
	}
	if strings.HasPrefix(key, "vms/p") {
		s.reads.Add(1)
	}
	return s.Store.Open(ctx, key, r)
}

func TestDiskTellsOutageFromDamage(t *testing.T) {
	ctx, b := t.Context(), newMachineBench(t, 32<<20)
	b.disk.write(0, 8<<20)
	b.store(false)
	packs := b.packs()
	b.disk.write(blockSize, blockSize)
	b.store(false)
	second := slices.DeleteFunc(b.packs(), func(name string) bool { return slices.Contains(packs, name) })
	check(t, os.Remove(second[0]))

	s := &flakyStore{Store: b.bench.options.Store}
	d, want, got := b.reader(s).Disks["vda"], b.disk.bytes(), make([]byte, 4096)
	read := func(offset int64) error {
		err := d.Read(ctx, got, offset)
		if err == nil && !bytes.Equal(got, want[offset:][:len(got)]) {
			t.Errorf("found other data at %d", offset)
		}
		return err
	}
	s.down.Store(true)
	if err := read(spanSize); err == nil || errors.Is(err, ErrDamaged) {
		t.Errorf("found %v, expected an outage", err)
	}
	s.down.Store(false)
	s.reads.Store(0)
	for at := int64(spanSize); at < 8<<20; at += 4096 {
		check(t, read(at))
	}
	if n := s.reads.Load(); n > 28 { // 7, unless a writer was delayed: then its block is far from the others
		t.Errorf("found %d requests for 56 blocks", n)
	}
	check(t, read(0), read(2*blockSize))
	if err := read(blockSize - 100); !errors.Is(err, ErrDamaged) || !strings.HasPrefix(err.Error(), "disk vda at byte 131072") {
		t.Errorf("found %v, expected the damaged block", err)
	}
	if err := verify(t, b.Repository, b.last); !errors.Is(err, ErrDamaged) || !strings.HasSuffix(err.Error(), " vda.raw") {
		t.Errorf("found %v, expected the damaged disk", err)
	}
	b.store(true)
	check(t, verify(t, b.Repository, b.last), read(blockSize-100)) // also the machine that waits
}

// TestLostSegment loses the lists of an incremental recovery point that only it has written.
func TestLostSegment(t *testing.T) {
	ctx, b := t.Context(), newMachineBench(t, 48<<20)
	b.disk.write(0, cluster)
	b.disk.write(20<<20, cluster)
	b.store(false)
	f, err := b.find(ctx, b.last, "vda.raw")
	check(t, err)
	segments, err := b.segments(ctx, f)
	check(t, err)
	list, err := b.kopia.ContentReader().ContentInfo(ctx, b.ownContents(ctx, segments[1].Object)[0])
	check(t, err)
	pack, err := os.OpenFile(filepath.Join(b.target, "vms", string(list.PackBlobID)), os.O_WRONLY, 0)
	check(t, err)
	_, err = pack.WriteAt([]byte("damage"), int64(list.PackOffset)+20)
	check(t, err, pack.Close(), DropCache(b.bench.options))
	b.Repository = b.open()

	to := t.TempDir()
	result, err := b.Restore(ctx, b.last, RestoreOptions{To: to}, &counts{})
	rest, err2 := os.ReadFile(filepath.Join(to, "vda.raw"+Partial))
	check(t, err, err2)
	if !slices.Equal(result.Damaged, []string{"vda.raw"}) || !bytes.HasPrefix(rest, b.disk.clusters[0]) {
		t.Errorf("found %+v, expected the other segments", result)
	}
	if err := verify(t, b.Repository, b.last); !errors.Is(err, ErrDamaged) {
		t.Errorf("found %v, expected damage", err)
	}
	b.disk.write(21<<20, cluster)
	if note := b.store(false); note.Reason != BaseDamaged {
		t.Errorf("found %+v, expected a full read", note)
	}
	check(t, verify(t, b.Repository, b.last))
	b.expectDisk("after the damage")
}

func FuzzListOfParts(f *testing.F) {
	id, err := object.ParseID("Ix00112233445566778899aabbccddeeff")
	check(f, err)
	want := []part{{Length: segmentSize, Object: id}, {Start: segmentSize, Length: 512, Object: id}}
	ofKopia, err := json.Marshal(map[string]any{"entries": want})
	check(f, err)
	for _, text := range [][]byte{encodeParts(want), ofKopia} {
		if got, err := decodeParts(text); err != nil || !slices.Equal(got, want) {
			f.Errorf("found %v, %v in %s", got, err, text)
		}
		f.Add(text)
		f.Add(text[:len(text)-20])
	}
	f.Fuzz(func(_ *testing.T, text []byte) { _, _ = decodeParts(text) })
}
