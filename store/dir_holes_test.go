package store_test

import (
	"bytes"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"testing"

	"github.com/scloudstack/pharos/store"
)

func TestZerosBecomeHoles(t *testing.T) {
	const size = 4 << 20
	dir, ctx := t.TempDir(), t.Context()
	must := func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	s, err := store.OpenDir(dir, "")
	must(s, err)
	part := make([]byte, size)
	part[size/3] = 'x'
	whole := slices.Concat(part, part)
	must(s.Put(ctx, store.Write{Key: "put", Body: bytes.NewReader(whole), Size: 2 * size}))

	u, err := s.StartUpload(ctx, "parts", nil)
	must(u, err)
	must(s.PutPart(ctx, u, store.Part{Number: 1, Size: size}, bytes.NewReader(bytes.Repeat([]byte("y"), size)))) // it is sent again
	parts := make([]store.Part, 2)
	for _, i := range []int{1, 0} {
		parts[i], err = s.PutPart(ctx, u, store.Part{Number: i + 1, Offset: int64(i) * size, Size: size}, bytes.NewReader(part))
		must(parts[i], err)
	}
	must(s.FinishUpload(ctx, u, parts, ""))

	for _, key := range []string{"put", "parts"} {
		var stat syscall.Stat_t
		must(key, syscall.Stat(filepath.Join(dir, key), &stat))
		found, err := os.ReadFile(filepath.Join(dir, key))
		must(key, err)
		if equal, used := bytes.Equal(found, whole), stat.Blocks*512; !equal || used > size/4 {
			t.Errorf("%s uses %d bytes, and has its content: %v", key, used, equal)
		}
	}
}
