package backup

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io/fs"
	"slices"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
)

// TestListingInBatches expects the same text however the files of a folder arrive, and that each cut of it is noticed.
func TestListingInBatches(t *testing.T) {
	var files []file
	for i, mode := range []fs.FileMode{0, fs.ModeNamedPipe, 0, fs.ModeSymlink, 0} {
		files = append(files, file{path: fmt.Sprint(i), mode: mode, modified: time.Unix(int64(9-i), 0), size: 10})
	}
	write := func(size int) []byte {
		var text bytes.Buffer
		w := newListingWriter(&text)
		for batch := range slices.Chunk(files, size) {
			w.add(batch)
		}
		if sum, err := w.finish(file{path: "."}); err != nil || sum.TotalFileCount != 3 || sum.TotalDirCount != 1 || sum.MaxModTime.ToTime().Unix() != 9 {
			t.Errorf("batches of %d: found %+v, %v", size, sum, err)
		}
		return text.Bytes()
	}
	text := write(len(files))
	if diff := cmp.Diff(string(text), string(write(1))); diff != "" {
		t.Errorf("(-whole +batches):\n%s", diff)
	}
	for end := range len(text) + 1 {
		var names []string
		var last error
		for e, err := range decodeListing(json.NewDecoder(bytes.NewReader(text[:end])), new(extra)) {
			names, last = append(names, e.Name), err
		}
		if whole := end == len(text); whole != (last == nil) || whole && !slices.Equal(names, []string{"0", "2", "3", "4", "1"}) {
			t.Errorf("found %q, %v in %s", names, last, text[:end])
		}
	}
}

// TestFolderOfSeveralBatches stores a folder twice.
func TestFolderOfSeveralBatches(t *testing.T) {
	if testing.Short() {
		t.Skip("takes seconds")
	}
	b := newBench(t)
	for i := range batchSize + 10 {
		b.put(fmt.Sprint(i), []byte{byte(i)})
	}
	r := b.open()
	b.backup(r, false)
	b.put("4100", []byte("changed"))
	b.put("new", []byte("new"))
	p := b.backup(r, false)
	files, err := r.list(t.Context(), new(p.top()))
	changed, _ := search(files, "4100")
	if err != nil || p.Files != batchSize+11 || len(files) != batchSize+11 || changed.size != 7 {
		t.Errorf("found %d files and %d entries with %+v, %v", p.Files, len(files), changed, err)
	}
}
