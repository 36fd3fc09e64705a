package replication

import (
	"errors"
	"fmt"
	"testing"

	"github.com/scloudstack/pharos/replication/objects"
)

func TestBriefStatus(t *testing.T) {
	failed := &objects.Failed{}
	for i := range 1000 {
		failed.Add(fmt.Sprint(i), errors.New("rejected"))
	}
	if brief := (Status{Failed: failed}).Brief(); brief.Failed.Count != failed.Count || len(brief.Failed.First) != 3 || len(failed.First) != sampled {
		t.Errorf("the report to other nodes has %+v", brief.Failed)
	}
}
