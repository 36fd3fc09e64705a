package replication

import (
	"context"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/scloudstack/pharos/replication/meter"
	"github.com/scloudstack/pharos/replication/objects"
	"github.com/scloudstack/pharos/store"
	"github.com/scloudstack/pharos/store/storetest"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// Limits of package objects that show in the state of a job.
const (
	clockError = 2 * time.Second // of the time of an object
	lateWrites = time.Hour       // without a write, until a former source is no longer collected
	sampled    = 20              // keys in the lists of a status
)

func trashPrefix(dataset string) string { return store.Folder + "trash/" + dataset + "/" }

// pass copies all objects without a job, and deletes none.
func pass(t *testing.T, source, target objects.Place) {
	t.Helper()
	_, err := objects.NewPass(objects.Options{
		Dataset: "photos", From: source, To: target, Features: store.Features{PlainETags: true},
		Trash: time.Hour, Confirm: func(context.Context) error { return nil },
		SpoolDir: t.TempDir(), Limiter: meter.NewLimiter(0), Progress: &meter.Progress{Started: time.Now()},
	}).Run(t.Context())
	if err != nil {
		t.Fatal(err)
	}
}

func contents(t *testing.T, at objects.Place) map[string]string {
	t.Helper()
	all := map[string]string{}
	for o, err := range at.List(t.Context(), "") {
		if err != nil {
			t.Fatal(err)
		}
		all[o.Key] = storetest.Content(t, at.Store, at.Prefix+o.Key)
	}
	return all
}
