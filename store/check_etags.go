package store

import (
	"bytes"
	"cmp"
	"context"
	"crypto/md5"
	"crypto/rand"
	"errors"
	"io"
	"slices"
	"strings"
)

// ETagsAreSums reports whether the ETags that look like MD5 sums are such sums, for the objects
// below prefix that are encrypted like o. Unlike Check it needs no permission to write.
//
// One object that matches its ETag is a proof. If there are too few objects to rule out damage,
// it tries to write a test object.
func ETagsAreSums(ctx context.Context, s Store, prefix string, o Object) (bool, error) {
	const enough = 4 // objects that do not match
	if !s.IsBucket() {
		return true, nil
	}
	others, err := smallObjects(ctx, s, prefix, o)
	if err != nil {
		return false, err
	}
	differing := 0
	for _, sample := range append(others, o) {
		body, read, err := s.Open(ctx, sample.Key, Range{})
		if errors.Is(err, ErrNotFound) || errors.Is(err, ErrCredentials) {
			continue
		}
		if err != nil {
			return false, err
		}
		sum := md5.New()
		_, err = io.Copy(sum, io.LimitReader(body, sample.Size))
		switch err = errors.Join(err, body.Close()); {
		case err != nil:
			return false, err
		case read.Encryption != o.Encryption:
		case bytes.Equal(sum.Sum(nil), read.MD5()):
			return true, nil
		default:
			differing++
		}
	}
	if differing >= enough {
		return false, nil
	}
	return writesSums(ctx, s, o.Encryption)
}

// smallObjects returns the smallest of the first objects whose ETags look like MD5 sums, without
// o. It leaves out empty objects, which servers do not encrypt.
func smallObjects(ctx context.Context, s Store, prefix string, o Object) (found []Object, _ error) {
	const mostListed, mostRead, large = 1000, 8, 4 << 20
	listed := 0
	for other, err := range s.List(ctx, prefix, "") {
		if err != nil && !errors.As(err, new(*UnlistedError)) {
			return nil, err
		}
		small := other.Size > 0 && other.Size <= max(o.Size, large)
		if other.MD5() != nil && other.Key != o.Key && small {
			found = append(found, other)
		}
		if listed++; listed == mostListed {
			break
		}
	}
	slices.SortFunc(found, func(a, b Object) int { return cmp.Compare(a.Size, b.Size) })
	return found[:min(len(found), mostRead)], nil
}

// writesSums reports whether a new object gets this encryption, and its MD5 as ETag. It is false
// if the store can't be written.
func writesSums(ctx context.Context, s Store, encryption string) (bool, error) {
	key := Folder + "check/" + rand.Text()
	sum := md5.Sum([]byte(key))
	_, err := s.Put(ctx, Write{Key: key, Body: strings.NewReader(key), Size: int64(len(key)), MD5: sum[:]})
	if errors.Is(err, ErrCredentials) || errors.Is(err, ErrReadOnly) || errors.Is(err, ErrFull) {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	o, err := s.Stat(ctx, key)
	_ = removeTestObject(ctx, s, key) // the result does not depend on the permission to delete
	return o.Encryption == encryption && bytes.Equal(o.MD5(), sum[:]), err
}
