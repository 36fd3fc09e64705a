package storetest

import (
	"bytes"
	"context"
	"crypto/md5"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/scloudstack/pharos/store"
)

// Run tests a store. open returns an empty store, named after its test.
func Run(t *testing.T, want store.Features, open func(t *testing.T) store.Store) {
	for _, c := range []struct {
		name string
		test func(t *testing.T, s store.Store)
	}{
		{"list", testList},
		{"pages", testPages},
		{"read", testRead},
		{"conditions", testConditions},
		{"checksum", testChecksum},
		{"delete", testDelete},
		{"copy", testCopy},
		{"upload", testUpload},
		{"abort", testAbort},
	} {
		t.Run(c.name, func(t *testing.T) { c.test(t, open(t)) })
	}
	t.Run("check", func(t *testing.T) {
		s := open(t)
		got, err := store.Check(t.Context(), s)
		if diff := cmp.Diff(want, got); diff != "" || err != nil {
			t.Errorf("features (-want +got):\n%s%v", diff, err)
		}
		if keys := Keys(t, s, store.Folder); len(keys) > 0 {
			t.Errorf("left behind: %q", keys)
		}
	})
}

// Put writes an object.
func Put(t testing.TB, s store.Store, key, content string) store.Object {
	t.Helper()
	o, err := put(s, key, content, "")
	if err != nil {
		t.Fatal(err)
	}
	return o
}

func put(s store.Store, key, content, condition string) (store.Object, error) {
	sum := md5.Sum([]byte(content))
	return s.Put(context.Background(), store.Write{
		Key: key, Body: strings.NewReader(content), Size: int64(len(content)), MD5: sum[:], If: condition,
		Header: map[string]string{"Content-Type": "text/plain", "X-Amz-Meta-Owner": "ann"},
	})
}

// Upload writes an object in parts of these sizes.
func Upload(t testing.TB, s store.Store, key string, data []byte, sizes ...int) store.Object {
	t.Helper()
	u, err := s.StartUpload(t.Context(), key, map[string]string{"X-Amz-Meta-Owner": "ann"})
	if err != nil {
		t.Fatal(err)
	}
	parts := make([]store.Part, len(sizes))
	offset := 0
	for i, size := range sizes {
		p := store.Part{Number: i + 1, Offset: int64(offset), Size: int64(size)}
		parts[i], err = s.PutPart(t.Context(), u, p, bytes.NewReader(data[offset:offset+size]))
		if err != nil {
			t.Fatal(err)
		}
		offset += size
	}
	o, err := s.FinishUpload(t.Context(), u, parts, "")
	if err != nil {
		t.Fatal(err)
	}
	return o
}

// Keys lists a store, or fails the test.
func Keys(t testing.TB, s store.Store, prefix string) []string {
	t.Helper()
	return keysAfter(t, s, prefix, "")
}

func keysAfter(t testing.TB, s store.Store, prefix, after string) []string {
	t.Helper()
	var keys []string
	for o, err := range s.List(context.Background(), prefix, after) {
		if err != nil {
			t.Fatal(err)
		}
		keys = append(keys, o.Key)
	}
	return keys
}

// Content reads an object.
func Content(t testing.TB, s store.Store, key string) string {
	t.Helper()
	return string(read(t, s, key, store.Range{}))
}

func read(t testing.TB, s store.Store, key string, r store.Range) []byte {
	t.Helper()
	body, _, err := s.Open(context.Background(), key, r)
	if err != nil {
		t.Fatal(err)
	}
	data, err := io.ReadAll(body)
	if err := errors.Join(err, body.Close()); err != nil {
		t.Fatal(err)
	}
	return data
}

func testList(t *testing.T, s store.Store) {
	want := []string{"a-b", "a.txt", "a/b", "a/b.c", "a/c/d", "a0", "b/ü", "b/\xf0\x9f\x98\x80"}
	for i := range want {
		Put(t, s, want[len(want)-1-i], "x")
	}
	Put(t, s, store.Folder+"own", "x")
	for _, c := range []struct {
		prefix, after string
		want          []string
	}{
		{"", "", want},
		{"", "a.txt", want[2:]},
		{"", "a/b", want[3:]},
		{"", "a/b/zz", want[4:]},
		{"a/", "", want[2:5]},
		{"a", "", want[:6]},
		{"a/b", "", want[2:4]},
		{"a/", "a/b.c", want[4:5]},
		{"b/", "a0", want[6:]},
		{"nothing/", "", nil},
		{store.Folder, "", []string{store.Folder + "own"}},
	} {
		got := keysAfter(t, s, c.prefix, c.after)
		if s.IsBucket() && IsSeaweedFS() { // it sorts by the names of the folders
			c.want = slices.DeleteFunc(slices.Clone(want), func(key string) bool {
				return !strings.HasPrefix(key, c.prefix) || byFolders(key, c.after) <= 0
			})
			slices.SortFunc(c.want, byFolders)
			if c.prefix == store.Folder {
				c.want = []string{store.Folder + "own"}
			}
		}
		if diff := cmp.Diff(c.want, got, cmpopts.EquateEmpty()); diff != "" {
			t.Errorf("prefix %q after %q (-want +got):\n%s", c.prefix, c.after, diff)
		}
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	var last error
	for _, err := range s.List(ctx, "", "") {
		last = err
	}
	if !errors.Is(last, context.Canceled) {
		t.Errorf("a canceled listing ended with %v", last)
	}
}

func byFolders(a, b string) int { return slices.Compare(strings.Split(a, "/"), strings.Split(b, "/")) }

func testPages(t *testing.T, s store.Store) {
	if testing.Short() {
		t.Skip("takes seconds")
	}
	var want []string
	for i := range 1100 { // S3 returns 1000 at a time
		want = append(want, fmt.Sprintf("%d/%d/k%04d", i/300, i%300/70, i))
		Put(t, s, want[i], "")
	}
	if diff := cmp.Diff(want, Keys(t, s, "")); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
}

func testRead(t *testing.T, s store.Store) {
	written := Put(t, s, "folder/x", "0123456789")
	got, err := s.Stat(t.Context(), "folder/x")
	if err != nil {
		t.Fatal(err)
	}
	if age := time.Since(got.Modified); age < -2*time.Second || age > time.Minute {
		t.Errorf("modified %v ago", age)
	}
	want := store.Object{
		Key: "folder/x", Size: 10, ETag: "781e5e245d69b566979b86e28d23f2c7", Modified: got.Modified, Entry: got.Entry,
		Header: map[string]string{"Content-Type": "text/plain", "X-Amz-Meta-Owner": "ann"},
	}
	delete(got.Header, store.ModeHeader) // only files have it
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
	for r, want := range map[store.Range]string{
		{}:                     "0123456789",
		{Offset: 4}:            "456789",
		{Offset: 2, Length: 3}: "234",
		{ETag: written.ETag}:   "0123456789",
	} {
		if got := read(t, s, "folder/x", r); string(got) != want {
			t.Errorf("%+v: %q", r, got)
		}
	}
	Put(t, s, "folder/x", "changed")
	if _, _, err := s.Open(t.Context(), "folder/x", store.Range{ETag: written.ETag}); !errors.Is(err, store.ErrChanged) {
		t.Errorf("old version: %v", err)
	}
	for _, key := range []string{"absent", "folder/absent", "absent/x"} {
		if _, _, err := s.Open(t.Context(), key, store.Range{}); !errors.Is(err, store.ErrNotFound) {
			t.Errorf("%s: %v", key, err)
		}
		if _, err := s.Stat(t.Context(), key); !errors.Is(err, store.ErrNotFound) {
			t.Errorf("%s: %v", key, err)
		}
	}
}

func testConditions(t *testing.T, s store.Store) {
	first, err := put(s, "x", "one", store.Absent)
	if err != nil {
		t.Fatal(err)
	}
	second, err := put(s, "x", "two", first.ETag)
	if err != nil {
		t.Fatal(err)
	}
	for name, err := range map[string]error{
		"absent":        func() error { _, err := put(s, "x", "no", store.Absent); return err }(),
		"former ETag":   func() error { _, err := put(s, "x", "no", first.ETag); return err }(),
		"deleted":       func() error { _, err := put(s, "gone", "no", first.ETag); return err }(),
		"former delete": s.Delete(context.Background(), "x", first.ETag),
	} {
		if !errors.Is(err, store.ErrChanged) {
			t.Errorf("%s: %v", name, err)
		}
	}
	if got, err := s.Stat(t.Context(), "x"); err != nil || got.ETag != second.ETag {
		t.Errorf("%+v, %v", got, err)
	}
}

func testChecksum(t *testing.T, s store.Store) {
	sum := md5.Sum([]byte("expected"))
	_, err := s.Put(t.Context(), store.Write{Key: "x", Body: strings.NewReader("received"), Size: 8, MD5: sum[:]})
	if err == nil {
		t.Error("a damaged object was accepted")
	}
	if keys := Keys(t, s, ""); len(keys) > 0 {
		t.Errorf("found %q", keys)
	}
}

func testDelete(t *testing.T, s store.Store) {
	o := Put(t, s, "a/b/x", "x")
	for range 2 { // the second time it is absent
		if err := s.Delete(t.Context(), "a/b/x", o.ETag); err != nil {
			t.Fatal(err)
		}
	}
	if s.IsBucket() && IsSeaweedFS() { // it removes empty folders minutes later
		if keys := Keys(t, s, "a/b/x"); len(keys) > 0 {
			t.Errorf("found %q", keys)
		}
		return
	}
	Put(t, s, "a", "a folder before") // an empty folder would be in the way
}

func testCopy(t *testing.T, s store.Store) {
	one := Put(t, s, "x", "one")
	to := store.Folder + "trash/a/x"
	for range 2 { // the second time it replaces the first copy
		if err := s.Copy(t.Context(), one, to); err != nil {
			t.Fatal(err)
		}
	}
	Put(t, s, "x", "two")
	if err := s.Copy(t.Context(), one, to); !errors.Is(err, store.ErrChanged) {
		t.Errorf("copy of a former version: %v", err)
	}
	if got := Content(t, s, to); got != "one" {
		t.Errorf("the copy is %q", got)
	}
	if o, err := s.Stat(t.Context(), to); err != nil || o.Header["X-Amz-Meta-Owner"] != "ann" {
		t.Errorf("%+v, %v", o, err)
	}
	if err := s.Copy(t.Context(), store.Object{Key: "absent", ETag: one.ETag}, to); !errors.Is(err, store.ErrNotFound) {
		t.Errorf("copy of an absent object: %v", err)
	}
}

const partSize = 5 << 20 // the smallest that S3 allows

func testUpload(t *testing.T, s store.Store) {
	body := append(bytes.Repeat([]byte("0123456789abcdef"), partSize/16), "the end"...)
	u, err := s.StartUpload(t.Context(), "big", map[string]string{"Content-Type": "text/plain", "X-Amz-Meta-Owner": "ann"})
	if err != nil {
		t.Fatal(err)
	}
	for _, p := range []store.Part{{Number: 2, Offset: partSize, Size: 7}, {Number: 1, Size: partSize}} {
		if _, err := s.PutPart(t.Context(), u, p, bytes.NewReader(body[p.Offset:p.Offset+p.Size])); err != nil {
			t.Fatal(err)
		}
	}
	all, err := s.Uploads(t.Context(), "big")
	if err != nil || len(all) != 1 || all[0].Key != "big" || all[0].ID != u.ID {
		t.Fatalf("uploads %+v, %v", all, err)
	}
	parts, err := s.Parts(t.Context(), all[0])
	if err != nil || len(parts) != 2 || parts[0].Size != partSize || parts[1].ETag != fmt.Sprintf("%x", md5.Sum([]byte("the end"))) {
		t.Fatalf("parts %+v, %v", parts, err)
	}
	if keys := Keys(t, s, ""); len(keys) > 0 {
		t.Errorf("an unfinished upload is listed: %q", keys)
	}
	o, err := s.FinishUpload(t.Context(), u, parts, store.Absent)
	if err != nil {
		t.Fatal(err)
	}
	got, err := s.Stat(t.Context(), "big")
	if err != nil || got.ETag != o.ETag || !strings.HasSuffix(o.ETag, "-2") || got.Size != int64(len(body)) || got.Header["X-Amz-Meta-Owner"] != "ann" {
		t.Errorf("%+v, %v", got, err)
	}
	if !bytes.Equal(read(t, s, "big", store.Range{}), body) {
		t.Error("the content differs")
	}
	if size, err := s.PartSize(t.Context(), "big"); err != nil || size != partSize {
		t.Errorf("part size %d, %v", size, err)
	}
	testReplaceUploaded(t, s, got)
	if all, err := s.Uploads(t.Context(), ""); err != nil || len(all) > 0 {
		t.Errorf("left behind: %+v, %v", all, err)
	}
}

// testReplaceUploaded uses the ETag of a multipart upload as a condition.
func testReplaceUploaded(t *testing.T, s store.Store, o store.Object) {
	if err := s.Copy(t.Context(), o, "copy"); err != nil {
		t.Error(err)
	}
	u, err := s.StartUpload(t.Context(), o.Key, nil)
	if err != nil {
		t.Fatal(err)
	}
	p, err := s.PutPart(t.Context(), u, store.Part{Number: 1, Size: 1}, strings.NewReader("x"))
	if err != nil {
		t.Fatal(err)
	}
	if o, err = s.FinishUpload(t.Context(), u, []store.Part{p}, o.ETag); err != nil {
		t.Fatal(err)
	}
	if listed := firstListed(t, s, o.Key); listed.ETag != o.ETag {
		t.Errorf("the upload has the ETag %s, its listing %s", o.ETag, listed.ETag)
	}
	if got := read(t, s, o.Key, store.Range{ETag: o.ETag}); string(got) != "x" {
		t.Errorf("found %q", got)
	}
	if err := s.Copy(t.Context(), o, "copy"); err != nil {
		t.Error(err)
	}
	if _, err := put(s, o.Key, "y", o.ETag); err != nil {
		t.Error(err)
	}
}

func firstListed(t *testing.T, s store.Store, prefix string) store.Object {
	for o, err := range s.List(t.Context(), prefix, "") {
		if err != nil {
			t.Fatal(err)
		}
		return o
	}
	return store.Object{}
}

func testAbort(t *testing.T, s store.Store) {
	u, err := s.StartUpload(t.Context(), "x", nil)
	if err != nil {
		t.Fatal(err)
	}
	for range 2 { // the second time it is gone
		if err := s.AbortUpload(t.Context(), u); err != nil {
			t.Fatal(err)
		}
	}
	if all, err := s.Uploads(t.Context(), ""); err != nil || len(all) > 0 {
		t.Errorf("left behind: %+v, %v", all, err)
	}
}
