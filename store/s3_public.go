package store

import (
	"cmp"
	"context"
	"crypto/rand"
	"net/http"
	"strings"
	"time"
)

// PublishesFolder reports whether a bucket lets clients without credentials read the objects in Folder.
// The test writes an empty object there, and deletes it again.
func PublishesFolder(ctx context.Context, s Store) (bool, error) {
	b, is := s.(*bucket)
	if !is {
		return false, nil
	}
	key := Folder + "check/" + rand.Text()
	if _, err := s.Put(ctx, Write{Key: key, Body: strings.NewReader("")}); err != nil {
		return false, err
	}
	public, err := b.isPublic(ctx, key)
	return public, cmp.Or(err, removeTestObject(ctx, s, key))
}

// isPublic reports whether an object can be read without credentials.
func (b *bucket) isPublic(ctx context.Context, key string) (bool, error) {
	address, err := b.core.PresignedGetObject(ctx, b.name, key, time.Minute, nil)
	if err != nil {
		return false, err
	}
	address.RawQuery = "" // it has the signature
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, address.String(), nil)
	if err != nil {
		return false, err
	}
	response, err := b.client.RoundTrip(request)
	if err != nil {
		return false, err
	}
	return response.StatusCode == http.StatusOK, response.Body.Close()
}
