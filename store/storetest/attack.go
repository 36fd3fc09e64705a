package storetest

import (
	"strings"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"
)

// Attacker changes a bucket with the credentials of a node.
type Attacker struct {
	T      testing.TB
	Client *minio.Client
	Bucket string
}

// Keys returns the current keys below a prefix.
func (a Attacker) Keys(prefix string) (keys []string) {
	a.T.Helper()
	for o := range a.Client.ListObjectsIter(a.T.Context(), a.Bucket, minio.ListObjectsOptions{Prefix: prefix, Recursive: true}) {
		if o.Err != nil {
			a.T.Fatal(o.Err)
		}
		keys = append(keys, o.Key)
	}
	return keys
}

// Delete gives objects a delete marker.
func (a Attacker) Delete(keys ...string) {
	a.T.Helper()
	for _, key := range keys {
		if err := a.Client.RemoveObject(a.T.Context(), a.Bucket, key, minio.RemoveObjectOptions{}); err != nil {
			a.T.Fatal(err)
		}
	}
}

// Write replaces or adds objects.
func (a Attacker) Write(keys ...string) {
	a.T.Helper()
	const text = "pay for your data"
	for _, key := range keys {
		if _, err := a.Client.PutObject(a.T.Context(), a.Bucket, key, strings.NewReader(text), int64(len(text)), minio.PutObjectOptions{}); err != nil {
			a.T.Fatal(err)
		}
	}
}

// EndSecond returns the present second when it has ended. So later changes are after it in all stores of this host.
func EndSecond() time.Time {
	second := time.Now().Truncate(time.Second)
	time.Sleep(time.Until(second.Add(time.Second + 10*time.Millisecond)))
	return second.UTC()
}
