package storetest

import (
	"crypto/rand"
	"strings"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"

	"github.com/scloudstack/pharos/store"
)

// StartVersionedServer starts a server whose buckets can have versions and Object Lock.
func StartVersionedServer(t testing.TB) *Server {
	t.Helper()
	return StartServer(t, "--versioning-dir", t.TempDir())
}

// Client returns a client with all rights, for requests that Pharos does not make.
func (s *Server) Client(t testing.TB) *minio.Client {
	t.Helper()
	c, err := minio.New(s.address, &minio.Options{Creds: credentials.NewStaticV4(AccessKey, SecretKey, ""), Region: "us-east-1"})
	if err != nil {
		t.Fatal(err)
	}
	return c
}

// LockedSettings creates a bucket with Object Lock whose name begins with a word, and returns its settings without a Lock.
func (s *Server) LockedSettings(t testing.TB, word string) store.S3 {
	t.Helper()
	name := word + "-" + strings.ToLower(rand.Text())
	if err := s.Client(t).MakeBucket(t.Context(), name, minio.MakeBucketOptions{ObjectLocking: true}); err != nil {
		t.Fatal(err)
	}
	return store.S3{Endpoint: s.URL, Bucket: name, CredentialsFile: s.CredentialsFile}
}

// DeleteVersions tries to delete each version below a prefix, and counts the results. It leaves the delete markers.
func DeleteVersions(t testing.TB, c *minio.Client, bucket, prefix string) (deleted, refused int) {
	t.Helper()
	var all []minio.ObjectInfo
	for o := range c.ListObjectsIter(t.Context(), bucket, minio.ListObjectsOptions{Prefix: prefix, Recursive: true, WithVersions: true}) {
		if o.Err != nil {
			t.Fatal(o.Err)
		}
		if !o.IsDeleteMarker {
			all = append(all, o)
		}
	}
	for _, o := range all {
		if c.RemoveObject(t.Context(), bucket, o.Key, minio.RemoveObjectOptions{VersionID: o.VersionID}) == nil {
			deleted++
		} else {
			refused++
		}
	}
	return deleted, refused
}

// Retention returns the lock of an object, or zero values. minio-go can't decode versitygw's answer to GetObjectRetention.
func Retention(t testing.TB, c *minio.Client, bucket, key string) (minio.RetentionMode, time.Time) {
	t.Helper()
	o, err := c.StatObject(t.Context(), bucket, key, minio.StatObjectOptions{})
	if err != nil {
		t.Fatal(err)
	}
	until, _ := time.Parse(time.RFC3339, o.Metadata.Get("X-Amz-Object-Lock-Retain-Until-Date"))
	return minio.RetentionMode(o.Metadata.Get("X-Amz-Object-Lock-Mode")), until
}
