package backup

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/kopia/kopia/repo"
	"github.com/kopia/kopia/repo/maintenance"
)

// guardedBackup makes a recovery point with a max_change of 20 %.
func (b *bench) guardedBackup(r *Repository) Point {
	b.t.Helper()
	from, err := OpenSource(b.source)
	if err != nil {
		b.t.Fatal(err)
	}
	from.MaxChange = new(0.2)
	p, err := r.Backup(b.t.Context(), from, false, &counts{})
	if err != nil {
		b.t.Fatal(err)
	}
	return p
}

func TestSuspectChanges(t *testing.T) {
	b := newBench(t)
	r := b.open()
	at := func(name string) string { return filepath.Join(b.source, name) }
	fill := func(folder string, n int, text string) error {
		for i := range n {
			b.put(fmt.Sprint(folder, "/", i), fmt.Append(nil, text, i))
		}
		return nil
	}
	small := func() { _, _ = fill("volume", 4, "volume"), fill("data", 4, "data") }
	many := func() { _ = fill("data", 60, "data") }
	image := func(changed int) error { // most of it is unused
		data := append(random(1, fewBytes), make([]byte, 5*fewBytes)...)
		copy(data, random(2, changed))
		b.put("image", data)
		return nil
	}
	logs := func(text string) error {
		for i := range 12 {
			b.put(fmt.Sprint(i, ".log"), append(random(uint64(i), i*blockSize/8), text...))
		}
		return nil
	}
	large := func(size int, names ...string) error {
		for _, name := range names {
			b.put(name, random(1, fewBytes+size))
		}
		return nil
	}
	for _, tc := range []struct {
		name    string
		before  func()
		change  func() error
		suspect bool
	}{
		{"rewritten", many, func() error { return fill("data", 13, "encrypted") }, true},
		{"rewritten within the limit", many, func() error { return fill("data", 12, "edited") }, false},
		{"encrypted with other names", many, func() error { return errors.Join(os.RemoveAll(at("data")), fill("locked", 60, "encrypted")) }, true},
		{"moved", many, func() error { return os.Rename(at("data"), at("archive")) }, false},
		{"new files", many, func() error { return fill("more", 60, "more") }, false},
		{"new times and modes", many, func() (err error) {
			for i := range 60 {
				path := at(fmt.Sprint("data/", i))
				err = errors.Join(err, os.Chmod(path, 0o600), os.Chtimes(path, time.Time{}, time.Unix(1e9, 0)))
			}
			return err
		}, false},
		{"small source rewritten", small, func() error { return fill("data", 4, "edited") }, false},
		{"volume not mounted", small, func() error { return errors.Join(os.RemoveAll(at("volume")), os.Mkdir(at("volume"), 0o755)) }, true},
		{"mount point removed", small, func() error { return os.RemoveAll(at("volume")) }, true},
		{"only an empty dump is left", func() { b.put("dump", []byte("rows")) }, func() error { return os.Truncate(at("dump"), 0) }, true},
		{"logs grow", func() { _ = logs("one") }, func() error { return logs("one, two") }, false},
		{"logs grow with another content", func() { _ = logs("one") }, func() error { return logs("two, one") }, true},
		{"large log rotated", func() { _ = large(0, "log") }, func() error { b.put("log", []byte("new")); return large(9, "log.1") }, false},
		{"one of two clones wiped", func() { _ = large(0, "a", "b") }, func() error { b.put("a", nil); return large(9, "b") }, true},
		{"image in use", func() { _ = image(0) }, func() error { return image(1 << 20) }, false},
		{"image encrypted", func() { _ = image(0) }, func() error { return image(fewBytes) }, true},
	} {
		b.source = t.TempDir()
		tc.before()
		good := b.backup(r, false)
		if err := tc.change(); err != nil {
			t.Fatal(err)
		}
		if c := b.guardedBackup(r).Suspect; (c != nil) != tc.suspect || c != nil && !c.Good.Equal(good.Time) {
			t.Errorf("%s: found the change %v, expected suspect: %v", tc.name, c, tc.suspect)
		}
	}
}

func TestChangesOfEachPoint(t *testing.T) {
	b := newBench(t)
	r := b.open()
	var points []Point
	for _, files := range []map[string]string{
		{"a": "first", "b": "second", "log": "1"},
		{"log": "12", "new": "12345"},
		{"a": "encrypted"},
	} {
		for name, text := range files {
			b.put(name, []byte(text))
		}
		points = slices.Insert(points, 0, b.guardedBackup(r))
	}
	got, err := r.Changes(t.Context(), points)
	want := []*Change{
		{Good: points[1].ShownTime(), Files: 1, OfFiles: 4, Bytes: 5, OfBytes: 18}, {Good: points[2].ShownTime(), OfFiles: 3, OfBytes: 12}, nil,
	}
	if diff := cmp.Diff(want, got); err != nil || diff != "" {
		t.Error(err, diff)
	}
}

func TestHugeSourceIsComparedByASample(t *testing.T) {
	b := newBench(t)
	r := b.open()
	b.put("image", random(1, 2*fewBytes))
	good := b.backup(r, false)
	b.put("image", random(2, 2*fewBytes))
	now := b.backup(r, false)
	now.Size = 100 << 30
	c := comparison{Repository: r, OfBytes: good.Size}
	if err := c.trees(t.Context(), good, now); err != nil || c.Bytes == 0 || c.Bytes != c.OfBytes || c.Files != 1 || len(c.goneBlocks) > 128 {
		t.Errorf("found %+v with %d of 256 blocks, %v", c.Change, len(c.goneBlocks), err)
	}
}

func TestShrunkBaseBackupIsSuspect(t *testing.T) {
	r := newBench(t).open()
	for i, tc := range []struct {
		size    int
		suspect bool
	}{{1000, false}, {900, false}, {500, true}, {500, true}, {2000, false}} {
		from := Output("base.tar", io.NopCloser(bytes.NewReader(random(uint64(i), tc.size))), "", nil)
		from.MaxChange = new(0.2)
		if p, err := r.Backup(t.Context(), from, false, &counts{}); err != nil || (p.Suspect != nil) != tc.suspect {
			t.Errorf("%+v: found the change %v, %v", tc, p.Suspect, err)
		}
	}
}

// A switchover changes the method if it moves the primary to the host of the store, or away from it.
func TestBaseBackupIsNotComparedAcrossAChangeOfMethod(t *testing.T) {
	r := newBench(t).open()
	for i, tc := range []struct {
		method                       string
		size                         int
		limit                        float64 // 0 for 20 %
		replaced, suspect, inherited bool
	}{
		{method: "mariadb-backup", size: 90000},
		{method: "a dump, because the server is on another host", size: 1000, replaced: true, suspect: true},
		{method: "a dump, because the server is on another host", size: 1000}, // the former server has returned
		{method: "a dump, because mariadb-backup is missing", size: 500, suspect: true},
		{method: "mariadb-backup", size: 90000, suspect: true, inherited: true},
		{method: "mariadb-backup", size: 90000, replaced: true, suspect: true},
		{method: "mariadb-backup", size: 90000, suspect: true, inherited: true},
		{method: "a dump, because the server is on another host", size: 1000},
		{method: "mariadb-backup", size: 40000}, // the last good backup of this method can be months old
		{method: "mariadb-backup", size: 20000, suspect: true},
		{method: "a dump, because the server is on another host", size: 1000, limit: 0.4, suspect: true, inherited: true},
		{method: "a dump, because the server is on another host", size: 1000, limit: 0.6},
		{method: "a dump, because the server is on another host", size: 1000},
	} {
		from := Output("base.tar", io.NopCloser(bytes.NewReader(random(uint64(i), tc.size))), "", nil)
		from.Method, from.MaxChange = tc.method, new(tc.limit)
		if tc.limit == 0 {
			from.MaxChange = new(0.2)
		}
		from.Replaces = func(History) bool { return tc.replaced }
		p, err := r.Backup(t.Context(), from, false, &counts{})
		if c := p.Suspect; err != nil || (c != nil) != tc.suspect || c != nil && c.Inherited != tc.inherited {
			t.Errorf("%d: %+v: found the change %+v, %v", i, tc, c, err)
		}
	}
	points, err := r.Points(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if changes, err := r.Changes(t.Context(), points); err != nil || changes[1] == nil || changes[2] != nil {
		t.Errorf("found %v and %v, expected a change only between backups of one method", changes, err)
	}
}

func TestLossBeforeAChangeOfMethodIsSuspect(t *testing.T) {
	r := newBench(t).open()
	for i, tc := range []struct {
		method  string
		tables  int64
		suspect bool
	}{
		{"mariadb-backup", 1 << 30, false},
		{"a dump", 1 << 29, true},
		{"a dump", 1, true},
		{"a dump", 1 << 30, false}, // repaired
		{"mariadb-backup", 0, false},
		{"a dump", 4 << 20, false},
		{"mariadb-backup", 1 << 20, false}, // too small for its statistics
	} {
		from := Output("base.tar", io.NopCloser(bytes.NewReader(random(uint64(i), 1000))), "", nil)
		from.Method, from.Tables, from.MaxChange = tc.method, tc.tables, new(0.2)
		if p, err := r.Backup(t.Context(), from, false, &counts{}); err != nil || (p.Suspect != nil) != tc.suspect {
			t.Errorf("%d: %+v: found the change %+v, %v", i, tc, p.Suspect, err)
		}
	}
}

func TestRetentionOfSuspectAndMisdatedPoints(t *testing.T) {
	const good, suspect = false, true
	type made struct {
		minute  int
		suspect bool
	}
	for _, tc := range []struct {
		name string
		keep Retention
		made []made   // in their order
		want []uint64 // the expired points, counted from 1
	}{
		{"last", Retention{Last: 3, Hourly: 1}, []made{{0, good}, {1, good}, {2, good}, {3, good}}, []uint64{1}},
		{"damage for hours", Retention{Hourly: 2}, []made{{0, good}, {60, good}, {61, suspect}, {120, suspect}, {180, suspect}, {240, suspect}}, []uint64{3, 4}},
		{"repaired", Retention{Hourly: 2}, []made{{0, good}, {60, suspect}, {120, suspect}, {180, good}}, []uint64{2}},
		{"a clock was ahead", Retention{Hourly: 1}, []made{{600, good}, {0, good}}, []uint64{1}},
	} {
		var points []Point
		for i, m := range tc.made {
			p := Point{Time: time.Unix(int64(60*m.minute), 0), Serial: uint64(i + 1)}
			if m.suspect {
				p.Suspect = &Change{}
			}
			points = append(points, p)
		}
		slices.SortFunc(points, func(a, b Point) int { return b.Time.Compare(a.Time) })
		var got []uint64
		for _, p := range tc.keep.expired(points, nil, time.Time{}) {
			got = append(got, p.Serial)
		}
		slices.Sort(got)
		if diff := cmp.Diff(tc.want, got); diff != "" {
			t.Errorf("%s (-want +got):\n%s", tc.name, diff)
		}
		if n := points[Latest(points)].Serial; int(n) != len(points) {
			t.Errorf("%s: point %d is the latest", tc.name, n)
		}
	}
}

func TestMaintenanceFromTheFuturePostponesNothing(t *testing.T) {
	b := newBench(t)
	b.put("a", []byte("a"))
	r := b.open()
	b.backup(r, false)
	ahead := time.Now().AddDate(1, 0, 0)
	err := r.write(t.Context(), func(ctx context.Context, w repo.DirectRepositoryWriter) error {
		return maintenance.SetSchedule(ctx, w, &maintenance.Schedule{NextFullMaintenanceTime: ahead, NextQuickMaintenanceTime: ahead})
	})
	if err := errors.Join(err, r.Expire(t.Context(), Retention{})); err != nil {
		t.Fatal(err)
	}
	if s, err := maintenance.GetSchedule(t.Context(), r.kopia); err != nil || len(s.Runs) == 0 {
		t.Errorf("no maintenance has run: %+v, %v", s, err)
	}
}
