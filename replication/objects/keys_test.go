package objects

import (
	"context"
	"encoding/hex"
	"errors"
	"io"
	"iter"
	"maps"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/scloudstack/pharos/integration/tier"
	"github.com/scloudstack/pharos/store"
	"github.com/scloudstack/pharos/store/storetest"
)

// exact is a directory that has all keys unchanged, like Amazon S3. The names of its files are hexadecimal.
type exact struct{ store.Store }

const digits = 250 // of a file name

// name returns the name of the file with a key. Names sort like keys.
func (e exact) name(key string) (name string) {
	rest := hex.EncodeToString([]byte(key))
	for ; len(rest) > digits; rest = rest[digits:] {
		name += rest[:digits] + "~/"
	}
	return name + rest
}

func (e exact) key(name string) string {
	key, _ := hex.DecodeString(strings.ReplaceAll(name, "~/", "")) // only names that this type wrote
	return string(key)
}

func (e exact) List(ctx context.Context, prefix, after string) iter.Seq2[store.Object, error] {
	return func(yield func(store.Object, error) bool) {
		for o, err := range e.Store.List(ctx, e.name(prefix), e.name(after)) {
			o.Key = e.key(o.Key)
			if !yield(o, err) {
				return
			}
		}
	}
}

func (e exact) Stat(ctx context.Context, key string) (store.Object, error) {
	o, err := e.Store.Stat(ctx, e.name(key))
	o.Key = key
	return o, err
}

func (e exact) Open(ctx context.Context, key string, r store.Range) (io.ReadCloser, store.Object, error) {
	body, o, err := e.Store.Open(ctx, e.name(key), r)
	o.Key = key
	return body, o, err
}

func (e exact) Put(ctx context.Context, w store.Write) (store.Object, error) {
	w.Key = e.name(w.Key)
	o, err := e.Store.Put(ctx, w)
	o.Key = e.key(o.Key)
	return o, err
}

// TestDifficultKeys copies keys that some stores reject, or store under another name, and copies them back. Each must
// return unchanged, or be named by the error.
func TestDifficultKeys(t *testing.T) {
	tier.System(t)
	server := storetest.StartServer(t)
	source := Place{exact{storetest.OpenDir(t, t.TempDir())}, "data/"}
	for _, key := range []string{
		"caf\u00e9", "cafe\u0301", "a/b", "a//b", "x//y", "/a", "a/", "a b+c%20&d?e#f", "\x01", "\x7f\n", "\xff", "\\", "...", "a/./b", "a/../b",
		"report.versions/1", "app/.uploads/a", "app/.sgwtmp/a",
		strings.Repeat("d/", 509) + "x", // 1,024 bytes with the folder
		strings.Repeat("n", 255), strings.Repeat("n", 256), strings.Repeat("\u20ac", 300), "\U0001f600",
	} {
		storetest.Put(t, source.Store, source.Prefix+key, "content of "+key)
	}
	for name, s := range map[string]store.Store{"dir": storetest.OpenTree(t, t.TempDir()), "s3": server.Bucket(t, "target")} {
		t.Run(name, func(t *testing.T) {
			target, back := Place{s, "copy/"}, Place{exact{storetest.OpenDir(t, t.TempDir())}, "back/"}
			failed := &Failed{}
			if err := pass(t, source, target, nil); err != nil && !errors.As(err, &failed) {
				t.Fatal(err)
			}
			if err := pass(t, target, back, nil); err != nil {
				t.Fatal(err)
			}
			want := contents(t, source)
			maps.DeleteFunc(want, func(key, _ string) bool { return failed.First[key] != "" })
			if diff := cmp.Diff(want, contents(t, back)); diff != "" {
				t.Errorf("(-source without rejected keys +copied back):\n%s", diff)
			}
		})
	}
}
