package store

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"strings"
)

// ExpiresObjects reports whether a lifecycle rule will delete the current objects of a folder. The server announces that
// with each object, so the test needs no right to read the rules. It asks for the first object of the folder.
// If there is none, it writes an empty object in Folder, and deletes it again.
func ExpiresObjects(ctx context.Context, s Store, prefix string) (bool, error) {
	if o, err := First(ctx, s, prefix); !errors.Is(err, ErrNotFound) {
		return o.Expires, err
	}
	key := Folder + "check/" + rand.Text()
	if _, err := s.Put(ctx, Write{Key: key, Body: strings.NewReader("")}); err != nil {
		return false, err
	}
	o, err := s.Stat(ctx, key)
	return o.Expires, cmp.Or(err, removeTestObject(ctx, s, key))
}

// First is Stat for the first object of a folder. The error is ErrNotFound if the folder is empty.
func First(ctx context.Context, s Store, prefix string) (Object, error) {
	for o, err := range s.List(ctx, prefix, "") {
		if err != nil {
			return Object{}, err
		}
		return s.Stat(ctx, o.Key)
	}
	return Object{}, ErrNotFound
}
