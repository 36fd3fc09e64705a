package store

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"path"
	"strings"
	"sync"
	"unicode/utf8"

	"github.com/minio/minio-go/v7"
)

// checkKey returns an error if the server can't have the key. Many servers replace characters that XML does not allow in
// their listings, so the next run would not find the object.
func (b *bucket) checkKey(ctx context.Context, key string, size int64) error {
	for _, r := range key {
		control := r < ' ' && !strings.ContainsRune("\t\n\r", r)
		invalid := r == utf8.RuneError || r == '\uFFFE' || r == '\uFFFF'
		if control || invalid {
			return fmt.Errorf("%s: write %q: %w: XML listings cannot contain all its characters", b.where, key, ErrKey)
		}
	}
	rooted := "/" + strings.TrimSuffix(key, "/")
	for _, odd := range []struct {
		applies        bool
		sample, reason string
	}{
		{path.Clean(rooted) != rooted, "//x", `empty folder, "." or ".." in it`},
		{strings.Contains(key, `\`), `\x`, "backslash in it"},
		{strings.HasSuffix(key, "/") && size > 0, "/", `content if it ends with "/"`},
		// Servers keep their own data in such folders, and leave them out of listings.
		{strings.Contains(key, ".versions/"), ".versions/x", `folder that ends with ".versions"`},
		{strings.Contains(rooted, "/.uploads/"), "/.uploads/x", `folder ".uploads"`},
		{strings.Contains(rooted, "/.sgwtmp/"), "/.sgwtmp/x", `folder ".sgwtmp"`},
	} {
		if !odd.applies {
			continue
		}
		exact, err := b.keepsName(ctx, odd.sample)
		if err == nil && !exact {
			err = fmt.Errorf("%w: the server allows no %s", ErrKey, odd.reason)
		}
		if err != nil {
			return fmt.Errorf("%s: write %q: %w", b.where, key, err)
		}
	}
	return nil
}

// nameTest has the results of keepsName.
type nameTest struct {
	sync.Mutex
	exact map[string]bool
}

// keepsName reports whether the server stores an object under a key with this end. MinIO rejects a//b. versitygw and
// SeaweedFS write a/b instead, and for a/../b they write b, which may be outside of the target's folder.
func (b *bucket) keepsName(ctx context.Context, end string) (exact bool, _ error) {
	b.names.Lock()
	defer b.names.Unlock()
	if exact, known := b.names.exact[end]; known {
		return exact, nil
	}
	start := Folder + "check/" + rand.Text()
	key := start + end
	_, err := b.putTestObject(ctx, key, minio.PutObjectOptions{})
	if err != nil && !errors.Is(err, ErrKey) {
		return false, err
	}
	if err == nil {
		for o, err := range b.List(ctx, start, "") { // not the key: SeaweedFS repeats the prefix as it was sent
			if err != nil {
				return false, err
			}
			exact = exact || o.Key == key && o.Size == 1
		}
		err = b.wrap("delete", key, b.core.RemoveObject(ctx, b.name, key, minio.RemoveObjectOptions{}))
		if err != nil {
			return false, err
		}
	}
	if b.names.exact == nil {
		b.names.exact = map[string]bool{}
	}
	b.names.exact[end] = exact
	return exact, nil
}
