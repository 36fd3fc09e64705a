package store_test

import (
	"testing"

	"github.com/minio/minio-go/v7"

	"github.com/scloudstack/pharos/integration/tier"
	"github.com/scloudstack/pharos/store"
	"github.com/scloudstack/pharos/store/storetest"
)

// TestVersioningWithExceptionsS3 excludes a folder from the versioning. Only MinIO can: other servers ignore that.
func TestVersioningWithExceptionsS3(t *testing.T) {
	tier.System(t)
	server := storetest.StartVersionedServer(t)
	settings := server.Settings(t, "copy")
	versioning := minio.BucketVersioningConfiguration{Status: minio.Enabled, ExcludedPrefixes: []minio.ExcludedPrefix{{Prefix: "tmp/"}}}
	if err := server.Client(t).SetBucketVersioning(t.Context(), settings.Bucket, versioning); err != nil {
		t.Fatal(err)
	}
	bucket, err := store.OpenS3(settings)
	if err != nil {
		t.Fatal(err)
	}
	storetest.Put(t, bucket, "tmp/report", "text")
	o, err := bucket.Stat(t.Context(), "tmp/report")
	if err != nil {
		t.Fatal(err)
	}
	hasVersion := o.Version != "" && o.Version != "null"
	if versioned, err := bucket.Versioned(t.Context()); versioned != hasVersion || err != nil {
		t.Errorf("found %t and %v, but the object has the version %q", versioned, err, o.Version)
	}
}
