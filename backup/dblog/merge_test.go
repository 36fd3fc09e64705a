package dblog

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"io"
	"os"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/scloudstack/pharos/backup"
	"github.com/scloudstack/pharos/integration/tier"
	"github.com/scloudstack/pharos/store"
	"github.com/scloudstack/pharos/store/storetest"
)

// extend appends pieces of some sizes to a stream, whose content it returns.
func extend(t *testing.T, l Log, stream string, content []byte, sizes ...int) []byte {
	t.Helper()
	for _, size := range sizes {
		data := make([]byte, size)
		_, _ = rand.Read(data)
		if err := l.Add(t.Context(), Piece{stream, uint64(len(content)), uint64(len(content) + size)}, data); err != nil {
			t.Fatal(err)
		}
		content = append(content, data...)
	}
	return content
}

func times(count, size int) []int { return slices.Repeat([]int{size}, count) }

// expectLog fails the test unless a stream has a content, and its end is found.
func expectLog(t *testing.T, l Log, stream string, want []byte) {
	t.Helper()
	var found []byte
	for c, err := range l.data(t.Context(), stream, 0) {
		if err != nil {
			t.Fatal(err)
		}
		found = append(found, c.data...)
	}
	if end, err := l.last(t.Context(), stream, uint64(len(want))); !bytes.Equal(found, want) || end != uint64(len(want)) {
		t.Fatalf("found %d bytes and the end %d (%v), expected %d equal bytes", len(found), end, err, len(want))
	}
}

func sizes(t *testing.T, l Log) (all []int) {
	for p, err := range l.list(t.Context(), l.Prefix, "") {
		all = append(all, int(must(p, err).size()))
	}
	return all
}

// mergeAll merges a log, and deletes the parts.
func mergeAll(t *testing.T, l Log) {
	t.Helper()
	if err := errors.Join(l.Merge(t.Context(), time.Time{}), l.Merge(t.Context(), time.Now().Add(time.Minute))); err != nil {
		t.Fatal(err)
	}
}

func TestMerge(t *testing.T) {
	const mib = 1 << 20
	for name, c := range map[string]struct{ pieces, want []int }{
		"all but the last":            {times(20, 10), []int{190, 10}},
		"too few":                     {times(8, 10), times(8, 10)},
		"up to the largest size":      {times(12, mib), []int{8 * mib, mib, mib, mib, mib}},
		"around a large piece":        {slices.Concat(times(9, 10), []int{2 * mib}, times(10, 10)), []int{90, 2 * mib, 90, 10}},
		"after a larger merged piece": {slices.Concat([]int{1000}, times(10, 10)), []int{1000, 90, 10}},
		"with a smaller merged piece": {slices.Concat([]int{50}, times(10, 10)), []int{140, 10}},
	} {
		t.Run(name, func(t *testing.T) {
			l, _, _ := newLog(t)
			content := extend(t, l, "s", nil, c.pieces...)
			if err := l.Merge(t.Context(), time.Time{}); err != nil || len(sizes(t, l)) < len(c.pieces) {
				t.Fatalf("found %v and the pieces %d, expected that new ones keep their parts", err, sizes(t, l))
			}
			expectLog(t, l, "s", content)
			mergeAll(t, l)
			if diff := cmp.Diff(c.want, sizes(t, l)); diff != "" {
				t.Errorf("sizes (-want +got):\n%s", diff)
			}
			expectLog(t, l, "s", content)
		})
	}
}

func TestMergeKeepsGapsAndStreams(t *testing.T) {
	l, _, _ := newLog(t)
	extend(t, l, "a", append(extend(t, l, "a", nil, times(10, 10)...), 0), times(10, 10)...)
	other := extend(t, l, "b", nil, times(10, 10)...)
	mergeAll(t, l)
	if diff := cmp.Diff([]int{90, 10, 90, 10, 90, 10}, sizes(t, l)); diff != "" {
		t.Errorf("sizes (-want +got):\n%s", diff)
	}
	expectLog(t, l, "b", other)
}

func TestDamagedMergeDeletesNothing(t *testing.T) {
	l, _, _ := newLog(t)
	dir := t.TempDir()
	l.Store = must(store.OpenDir(dir))
	content := extend(t, l, "s", nil, times(20, 10)...)
	if err := errors.Join(l.Merge(t.Context(), time.Time{}), os.WriteFile(dir+"/log/"+Piece{"s", 0, 190}.key(), []byte("forged"), 0o600)); err != nil {
		t.Fatal(err)
	}
	if err := l.Merge(t.Context(), time.Now().Add(time.Minute)); !errors.Is(err, backup.ErrDamaged) || len(sizes(t, l)) != 21 {
		t.Errorf("found %v and the pieces %d, expected damage and all parts", err, sizes(t, l))
	}
	expectLog(t, l, "s", content)
}

func TestIntactPiecesReplaceDamagedAndForeignOnes(t *testing.T) {
	for name, key := range map[string]string{
		"a merged piece":           Piece{"s", 0, 190}.key(),
		"a part of a merged piece": Piece{"s", 0, 10}.key(),
		"a planted piece":          Piece{"s", 5, 150}.key(),
		"the file of an editor":    "s/.notes.swp",
		"a copy of a piece":        Piece{"s", 190, 200}.key() + ".bak",
		"a name without zeros":     "s/BE-FF",
		"a file beside streams":    "README",
	} {
		t.Run(name, func(t *testing.T) {
			l, _, _ := newLog(t)
			content := extend(t, l, "s", nil, times(20, 10)...)
			must(0, errors.Join(l.Merge(t.Context(), time.Time{}), os.WriteFile(l.Store.String()+"/log/"+key, []byte("other"), 0o600)))
			expectLog(t, l, "s", content)
			must(0, l.Trim(t.Context(), Needed{From: position("s", 195)}))
		})
	}
}

// TestRestoreDuringMerge deletes the pieces that a restore has listed.
func TestRestoreDuringMerge(t *testing.T) {
	l, _, _ := newLog(t)
	content := extend(t, l, "s", nil, times(20, 10)...)
	mergeAll(t, l)
	if data, err := l.Read(t.Context(), Piece{"s", 50, 60}); err != nil || !bytes.Equal(data, content[50:60]) {
		t.Errorf("found %x, %v, expected %x", data, err, content[50:60])
	}
}

func TestTrim(t *testing.T) {
	l, _, _ := newLog(t)
	extend(t, l, "A-00000001", nil, times(5, 1)...)
	extend(t, l, historyStream("A"), nil, 7)
	extend(t, l, "B-00000001", nil, 2, 3, 4)
	needed := Needed{From: position("B-00000001", 3), Earlier: [][2]string{{position("A-00000001", 1), position("A-00000001", 3)}}}
	if err := l.Trim(t.Context(), needed); err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff([]int{1, 1, 7, 3, 4}, sizes(t, l)); diff != "" {
		t.Errorf("sizes (-want +got):\n%s", diff)
	}
}

// TestMergeIsNoAttack deletes pieces in a bucket with versions: by a merge, and behind a forged merged piece.
func TestMergeIsNoAttack(t *testing.T) {
	tier.System(t)
	server := storetest.StartVersionedServer(t)
	settings := server.LockedSettings(t, "vault")
	settings.Lock.Period = time.Hour
	bucket := must(store.OpenS3(settings))
	l, _, _ := newLog(t)
	l.Store = l.Key.Signing(bucket, nil)
	attacker := storetest.Attacker{T: t, Client: server.Client(t), Bucket: settings.Bucket}
	expect := func(want ...Piece) {
		t.Helper()
		var keys, wanted []string
		for _, found := range must(l.Tampered(t.Context(), backup.Inspector{Bucket: bucket.(store.Versioner), Key: l.Key}, Needed{}, time.Time{})) {
			keys = append(keys, found.First.Key)
		}
		for _, p := range want {
			wanted = append(wanted, l.Prefix+p.key())
		}
		slices.Sort(keys)
		if !slices.Equal(keys, wanted) {
			t.Errorf("found tampering with %q, expected %q", keys, wanted)
		}
	}
	content := extend(t, l, "s", nil, times(20, 10)...)
	unmerged := storetest.EndSecond()
	mergeAll(t, l)
	content = extend(t, l, "s", content, 10, 10)
	expect()
	merged := storetest.EndSecond()
	attacker.Write(l.Prefix + Piece{"s", 200, 300}.key())
	attacker.Delete(l.Prefix+Piece{"s", 0, 190}.key(), l.Prefix+Piece{"s", 200, 210}.key())
	expect(Piece{"s", 0, 190}, Piece{"s", 200, 210})
	for asOf, want := range map[time.Time][]byte{unmerged: content[:200], merged: content} {
		l.Store = must(store.AsOf(t.Context(), bucket, "", asOf))
		expectLog(t, l, "s", want)
	}
}

// gated is a store whose first write begins only after others have sent most of their data.
type gated struct {
	store.Store
	others sync.WaitGroup
	mu     sync.Mutex
	order  []string
}

func (s *gated) Put(ctx context.Context, w store.Write) (store.Object, error) {
	start := make([]byte, w.Size/2)
	if _, err := io.ReadFull(w.Body, start); err != nil {
		return store.Object{}, err
	}
	s.others.Done()
	s.others.Wait()
	w.Body = io.MultiReader(bytes.NewReader(start), w.Body)
	o, err := s.Store.Put(ctx, w)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.order = append(s.order, w.Key)
	return o, err
}

func TestUploadsAreParallelAndInOrder(t *testing.T) {
	l, _, _ := newLog(t)
	s := &gated{Store: l.Store}
	s.others.Add(inFlight + 1)
	l.Store = s
	var u uploads
	defer u.stop()
	var all []byte
	for i := range inFlight + 1 {
		data := bytes.Repeat([]byte(rand.Text()), 1+(inFlight-i)<<16) // the first takes longest
		u.add(t.Context(), l, Piece{"s", uint64(len(all)), uint64(len(all) + len(data))}, content{data: data})
		all = append(all, data...)
	}
	if last, err := u.wait(t.Context(), 0, t.Context().Err); err != nil || last.To != uint64(len(all)) || !slices.IsSorted(s.order) {
		t.Errorf("found %v, %v and the order %q", last, err, s.order)
	}
	expectLog(t, l, "s", all)
}

// TestObjectsOfAYear writes a piece a second for four hours, and counts the objects that the last three have left.
func TestObjectsOfAYear(t *testing.T) {
	tier.Bench(t)
	const rounds, roundsAYear = 8, int(365 * 24 * time.Hour / MergeInterval)
	for _, size := range []int{300, 8500} { // a small row, and one with the image of its page
		l, _, _ := newLog(t)
		var content []byte
		var objects []int
		for range rounds {
			content = extend(t, l, "s", content, times(int(MergeInterval/interval), size)...)
			mergeAll(t, l)
			objects = append(objects, len(sizes(t, l)))
		}
		expectLog(t, l, "s", content)
		year := (objects[rounds-1] - objects[1]) * roundsAYear / (rounds - 2)
		t.Logf("RESULT %d bytes a second: %d objects after each merge, so at most %d in a year", size, objects, year)
		if year >= 100_000 {
			t.Error("expected under 100,000")
		}
	}
}
