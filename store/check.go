package store

import (
	"bytes"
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
	first, err := put("", md5.Sum(body))
	if err != nil {
		return f, err
	}
	defer func() {
		if err != nil {
			_ = removeTestObject(ctx, s, key) // the first error names the cause
		}
	}()
	_, twice := put(Absent, md5.Sum(body))
	_, stale := put("00000000000000000000000000000000", md5.Sum(body))
	f.ConditionalWrites = errors.Is(twice, ErrChanged) && errors.Is(stale, ErrChanged)
	_, damaged := put("", md5.Sum(nil))
	f.Checksums = damaged != nil
	var part Part
	if part, f.ConditionalUploads, err = checkUpload(ctx, s, key, body); err != nil {
		return f, err
	}
	f.PlainETags = first.ETag == fmt.Sprintf("%x", md5.Sum(body)) && part.ETag == first.ETag
	if f.Versioning, err = s.Versioned(ctx); err != nil && !errors.Is(err, ErrCredentials) {
		return f, err
	}
	if b, is := s.(*bucket); is && (f.Versioning || b.lock.Period > 0) {
		if f.DefaultRetention, err = b.checkLockSettings(ctx); err == nil && b.lock.Period > 0 {
			err = b.proveLock(ctx)
			f.Lock = err == nil
		}
		if err != nil {
			return f, err
		}
	}
	last, err := s.Stat(ctx, key)
	if err != nil {
		return f, err
	}
	if !last.Hashed() {
		return f, fmt.Errorf("%s: the file system does not store extended attributes (user.*), which copies need", s)
	}
	return f, s.Delete(ctx, key, last.ETag)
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

// checkUpload reports whether a multipart upload fails if it would replace an object against its condition.
// It also returns the uploaded part.
func checkUpload(ctx context.Context, s Store, key string, body []byte) (Part, bool, error) {
	u, err := s.StartUpload(ctx, key, nil)
	if err != nil {
		return Part{}, false, err
	}
	p, err := s.PutPart(ctx, u, Part{Number: 1, Size: int64(len(body)), ETag: fmt.Sprintf("%x", md5.Sum(body))}, bytes.NewReader(body))
	if err == nil {
		_, err = s.FinishUpload(ctx, u, []Part{p}, Absent)
		if notImplemented(err) { // the server rejects the condition instead of ignoring it
			_, err = s.FinishUpload(ctx, u, []Part{p}, "")
		}
	}
	if err == nil {
		return p, false, nil
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), abortTimeout)
	defer cancel()
	aborted := s.AbortUpload(ctx, u)
	if errors.Is(err, ErrChanged) {
		return p, true, aborted
	}
	return p, false, errors.Join(err, aborted)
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
