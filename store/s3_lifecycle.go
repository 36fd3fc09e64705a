package store

import (
	"cmp"
	"context"
	"crypto/rand"
	"strings"

	"github.com/minio/minio-go/v7"
)

// ExpiresObjects reports whether a lifecycle rule will delete the current objects of a folder. The server announces that
// with each object, so the test needs no right to read the rules. It asks for the first object of the folder.
// If there is none, it writes an empty object in Folder, and deletes it again.
func ExpiresObjects(ctx context.Context, s Store, prefix string) (bool, error) {
	b, is := s.(*bucket)
	if !is {
		return false, nil
	}
	for o, err := range b.List(ctx, prefix, "") {
		if err != nil {
			return false, err
		}
		return b.expires(ctx, o.Key)
	}
	key := Folder + "check/" + rand.Text()
	if _, err := b.Put(ctx, Write{Key: key, Body: strings.NewReader("")}); err != nil {
		return false, err
	}
	expires, err := b.expires(ctx, key)
	return expires, cmp.Or(err, removeTestObject(ctx, b, key))
}

// expires reports whether an object has the header x-amz-expiration.
func (b *bucket) expires(ctx context.Context, key string) (bool, error) {
	o, err := b.core.StatObject(ctx, b.name, key, minio.StatObjectOptions{})
	return !o.Expiration.IsZero(), b.wrap("read", key, err)
}
