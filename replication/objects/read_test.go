package objects

import (
	"strings"
	"testing"
)

func TestOnlyObjectOfBucketDiffers(t *testing.T) {
	bucket := copyReader{result: ReadResult{Objects: 1}, differing: []string{"a"}}
	if reason, _ := bucket.unverified(true); !strings.Contains(reason, "all are damaged") {
		t.Errorf("found %q for a bucket whose only object differs", reason)
	}
}
