package store

import (
	"bytes"
	"cmp"
	"context"
	"crypto/md5"
	"crypto/rand"
	"errors"
	"fmt"
	"strings"
	"time"
)

// Check tests a store with a small object in Folder, which it deletes again. The error tells why the store cannot be
// written.
func Check(ctx context.Context, s Store) (f Features, err error) {
	key := Folder + "check/" + rand.Text()
	body := []byte("written by Pharos to test this store\n")
	put := func(condition string, sum [md5.Size]byte) (Object, error) {
		return s.Put(ctx, Write{Key: key, Body: bytes.NewReader(body), Size: int64(len(body)), MD5: sum[:], If: condition})
	}
	first, err := put(Absent, md5.Sum(body))
	accepted := err == nil
	if refused(err) {
		first, err = put("", md5.Sum(body))
	}
	if err != nil {
		return f, err
	}
	defer func() {
		if err != nil {
			_ = removeTestObject(ctx, s, key) // the first error names the cause
		}
	}()
	if accepted {
		write := func(condition string) (Object, error) { return put(condition, md5.Sum(body)) }
		f.ConditionalWrites, err = obeys(write, first.ETag, Absent, "00000000000000000000000000000000")
		if err != nil {
			return f, err
		}
	}
	_, damaged := put("", md5.Sum(nil))
	f.Checksums = damaged != nil
	var part Part
	upload := func(condition string) (o Object, err error) {
		part, o, err = uploadOnce(ctx, s, key, body, condition)
		return o, err
	}
	last, err := s.Stat(ctx, key) // an encrypted object gets another ETag with each write
	if err == nil {
		f.ConditionalUploads, err = obeys(upload, last.ETag, Absent)
	}
	if err != nil {
		return f, err
	}
	f.PlainETags = first.ETag == fmt.Sprintf("%x", md5.Sum(body)) && part.ETag == first.ETag
	f.Versioning, err = s.Versioned(ctx)
	if err != nil && !errors.Is(err, ErrCredentials) {
		return f, err
	}
	if b, is := s.(*bucket); is && (f.Versioning || b.lock.Period > 0) {
		f.DefaultRetention, err = b.checkLockSettings(ctx)
		if err == nil && b.lock.Period > 0 {
			err = b.proveLock(ctx)
			f.Lock = err == nil
		}
		if err != nil {
			return f, err
		}
	}
	if last, err = s.Stat(ctx, key); err != nil {
		return f, err
	}
	if !last.Hashed() {
		return f, fmt.Errorf("%s: the file system does not store extended attributes (user.*), which copies need", s)
	}
	return f, s.Delete(ctx, key, last.ETag)
}

// Same reports whether two stores are one bucket or directory. The test writes an empty object to the first, and deletes it
// again. A second store that can't be read counts as another one.
func Same(ctx context.Context, written, read Store) (bool, error) {
	key := Folder + "check/" + rand.Text()
	if _, err := written.Put(ctx, Write{Key: key, Body: strings.NewReader("")}); err != nil {
		return false, err
	}
	_, missing := read.Stat(ctx, key)
	return missing == nil, removeTestObject(ctx, written, key)
}

// removeTestObject deletes the object of Check, also if the test was canceled.
func removeTestObject(ctx context.Context, s Store, key string) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), abortTimeout)
	defer cancel()
	o, err := s.Stat(ctx, key)
	if err != nil {
		return err
	}
	return s.Delete(ctx, key, o.ETag)
}

// refused reports whether a write has failed because of its condition, which the server may not support.
func refused(err error) bool { return errors.Is(err, ErrChanged) || errors.Is(err, ErrRejected) }

// obeys reports whether the writes of an object fail under each of some wrong conditions, and succeed under the right one.
func obeys(write func(condition string) (Object, error), right string, wrong ...string) (bool, error) {
	for _, condition := range wrong {
		if _, err := write(condition); err == nil || errors.Is(err, ErrRejected) {
			return false, nil
		} else if !refused(err) {
			return false, err
		}
	}
	_, err := write(right)
	if refused(err) {
		return false, nil
	}
	return err == nil, err
}

// uploadOnce writes an object as a multipart upload with one part, which it returns too.
func uploadOnce(ctx context.Context, s Store, key string, body []byte, condition string) (p Part, o Object, _ error) {
	u, err := s.StartUpload(ctx, key, nil)
	if err != nil {
		return p, o, err
	}
	p, err = s.PutPart(ctx, u, Part{Number: 1, Size: int64(len(body)), ETag: fmt.Sprintf("%x", md5.Sum(body))}, bytes.NewReader(body))
	if err == nil {
		o, err = s.FinishUpload(ctx, u, []Part{p}, condition)
	}
	if err == nil {
		return p, o, nil
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), abortTimeout)
	defer cancel()
	return p, o, cmp.Or(s.AbortUpload(ctx, u), err)
}

// abortTimeout limits the removal of a test upload or object, which must not stay in the store if
// the test is canceled.
const abortTimeout = 5 * time.Second

// String lists the abilities: "conditional writes, checksums, but not versioning". It is empty if the store was not
// tested.
func (f Features) String() string {
	if f == (Features{}) {
		return ""
	}
	var has, lacks []string
	for _, feature := range []struct {
		name string
		has  bool
	}{
		{"conditional writes", f.ConditionalWrites},
		{"conditional multipart uploads", f.ConditionalUploads},
		{"checksums", f.Checksums},
		{"MD5 as ETag", f.PlainETags},
		{"versioning", f.Versioning},
	} {
		if feature.has {
			has = append(has, feature.name)
		} else {
			lacks = append(lacks, feature.name)
		}
	}
	if f.Lock {
		has = append(has, "Object Lock")
	}
	if len(lacks) == 0 {
		return strings.Join(has, ", ")
	}
	return strings.Join(has, ", ") + ", but not " + strings.Join(lacks, " or ")
}
