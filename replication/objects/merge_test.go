package objects

import (
	"iter"
	"slices"
	"strings"
	"testing"

	"github.com/scloudstack/pharos/store"
)

func TestMerge(t *testing.T) {
	listing := func(keys string) iter.Seq2[store.Object, error] {
		return func(yield func(store.Object, error) bool) {
			for _, key := range strings.Fields(keys) {
				if !yield(store.Object{Key: key}, nil) {
					return
				}
			}
		}
	}
	for _, c := range []struct{ source, target, want string }{
		{"", "", ""},
		{"a b", "", "+a +b"},
		{"", "a b", "-a -b"},
		{"a c d", "b c e", "+a -b =c +d -e"},
		{"a b", "a b", "=a =b"},
	} {
		var got []string
		for p, err := range merge(listing(c.source), listing(c.target)) {
			sign := "="
			if p.missing() {
				sign = "+"
			} else if p.extra() {
				sign = "-"
			}
			if err != nil {
				t.Fatal(err)
			}
			got = append(got, sign+p.key)
		}
		if !slices.Equal(got, strings.Fields(c.want)) {
			t.Errorf("%q and %q: %q, want %q", c.source, c.target, got, c.want)
		}
	}
}
