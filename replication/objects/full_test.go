package objects

import (
	"fmt"
	"testing"
	"time"

	"github.com/scloudstack/pharos/replication/meter"
)

// TestFullRunOfManyObjects has more objects than one part of a full run compares.
func TestFullRunOfManyObjects(t *testing.T) {
	const mostCompared = 100
	at := Place{many{nil, mostCompared + 10}, ""}
	r := NewPass(Options{From: at, To: at, Full: true, CompareTime: time.Minute, CompareCount: mostCompared, Progress: &meter.Progress{Started: time.Now()}})
	found := 0
	for _, err := range r.scan(t.Context()) {
		if err != nil {
			t.Fatal(err)
		}
		found++
	}
	if next := fmt.Sprintf("%07d", mostCompared); found != mostCompared || r.next != next || r.sources != mostCompared+10 {
		t.Errorf("found %d of %d objects and the next key %q, expected %d and %q", found, r.sources, r.next, mostCompared, next)
	}
}
