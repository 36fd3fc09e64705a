package storetest

import (
	"bytes"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"

	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/store"
)

// StartVersionedServer starts a server whose buckets can have versions and Object Lock.
func StartVersionedServer(t testing.TB) *Server {
	t.Helper()
	s := newServer(t, []string{"--versioning-dir", t.TempDir()})
	s.users = t.TempDir()
	testkit.WriteFiles(t, s.users, map[string]string{"users.json": fmt.Sprintf(`{"accessAccounts": {
		"node": {"access": "node", "secret": %[1]q, "role": "user"}, "read": {"access": "read", "secret": %[1]q, "role": "user"}}}`, SecretKey)})
	s.start(t)
	return s
}

// WithPolicies returns the settings of a bucket for the users of the two policies in deploy/s3. Only versitygw has them.
func (s *Server) WithPolicies(t testing.TB, bucket store.S3) (node, read store.S3) {
	t.Helper()
	var statements []map[string]any
	allow := func(user string) store.S3 {
		var policy struct{ Statement []map[string]any }
		text, err := os.ReadFile(testkit.Path(t, "deploy/s3/"+user+"-policy.json"))
		if err := errors.Join(err, json.Unmarshal(bytes.ReplaceAll(text, []byte("BUCKET"), []byte(bucket.Bucket)), &policy)); err != nil {
			t.Fatal(err)
		}
		for _, statement := range policy.Statement {
			statement["Principal"], statement["Sid"] = user, fmt.Sprint(user, statement["Sid"])
		}
		statements = append(statements, policy.Statement...)
		bucket.CredentialsFile = filepath.Join(t.TempDir(), user)
		if err := os.WriteFile(bucket.CredentialsFile, []byte(user+" "+SecretKey), 0o600); err != nil {
			t.Fatal(err)
		}
		return bucket
	}
	node, read = allow("node"), allow("read")
	text, err := json.Marshal(map[string]any{"Version": "2012-10-17", "Statement": statements})
	if err := errors.Join(err, s.Client(t).SetBucketPolicy(t.Context(), bucket.Bucket, string(text))); err != nil {
		t.Fatal(err)
	}
	return node, read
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
