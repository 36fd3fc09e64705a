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
func (b *bucket) checkKey(ctx context.Context, key string) error {
	for _, r := range key {
		control := r < ' ' && !strings.ContainsRune("\t\n\r", r)
		invalid := r == utf8.RuneError || r == '\uFFFE' || r == '\uFFFF'
		if control || invalid {
			return fmt.Errorf("%s: write %q: %w: XML listings cannot contain all its characters", b.where, key, ErrKey)
		}
	}
	rooted := "/" + strings.TrimSuffix(key, "/")
	if path.Clean(rooted) == rooted {
		return nil
	}
	exact, err := b.keepsNames(ctx)
	if err == nil && !exact {
		err = fmt.Errorf(`%w: the server allows no empty folder, "." or ".." in it`, ErrKey)
	}
	if err != nil {
		return fmt.Errorf("%s: write %q: %w", b.where, key, err)
	}
	return nil
}

// nameTest is the result of keepsNames.
type nameTest struct {
	sync.Mutex
	done, exact bool
}

// keepsNames reports whether the server stores an object such as a//b under that key. MinIO rejects it. versitygw writes
// a/b instead, and for a/../b it writes b, which may be outside of the target's folder.
func (b *bucket) keepsNames(ctx context.Context) (bool, error) {
	b.names.Lock()
	defer b.names.Unlock()
	if b.names.done {
		return b.names.exact, nil
	}
	key := Folder + "check//" + rand.Text()
	_, err := b.core.PutObject(ctx, b.name, key, strings.NewReader(""), 0, "", "", minio.PutObjectOptions{})
	if err = b.wrap("write", key, err); err != nil && !errors.Is(err, ErrKey) {
		return false, err
	}
	if err == nil {
		for o, err := range b.List(ctx, key, "") {
			if err != nil {
				return false, err
			}
			b.names.exact = o.Key == key
		}
		err = b.wrap("delete", key, b.core.RemoveObject(ctx, b.name, key, minio.RemoveObjectOptions{}))
		if err != nil {
			return false, err
		}
	}
	b.names.done = true
	return b.names.exact, nil
}
