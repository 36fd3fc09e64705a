package store

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// TestReadNames reads a folder in portions.
func TestReadNames(t *testing.T) {
	dir := t.TempDir()
	var want []string
	for i := range 107 {
		name := fmt.Sprintf("%03d", i*31%107)
		if i%3 == 0 {
			want = append(want, name+"/", name+".txt")
			if err := os.Mkdir(filepath.Join(dir, name), 0o700); err != nil {
				t.Fatal(err)
			}
			name += ".txt"
		} else {
			want = append(want, name)
		}
		if err := os.WriteFile(filepath.Join(dir, name), nil, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	slices.Sort(want)
	top := folder{check(os.Open(dir))}
	defer top.Close()
	for _, atOnce := range []int{1, 10, 71, 142, 143, 1000} {
		var got []string
		for last, more := "", true; more; last = got[len(got)-1] {
			var names []string
			var err error
			if names, more, err = readNames(top, last, atOnce); err != nil || len(names) == 0 || len(names) > 2*atOnce {
				t.Fatalf("%d names of at most %d after %q, %v", len(names), 2*atOnce, last, err)
			}
			got = append(got, names...)
		}
		if diff := cmp.Diff(want, got); diff != "" {
			t.Errorf("%d at once (-want +got):\n%s", atOnce, diff)
		}
	}
}
