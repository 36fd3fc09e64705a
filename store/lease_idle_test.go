package store_test

import (
	"context"
	"encoding/json"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/scloudstack/pharos/store"
)

// TestReleasedLease cuts the last owner off. It must not resume, whether another node takes over for work or after the expiry.
func TestReleasedLease(t *testing.T) {
	for wait, hasWork := range map[time.Duration]bool{16 * time.Second: true, 11 * time.Minute: false} {
		s := openDir(t, t.TempDir())
		synctest.Test(t, func(t *testing.T) {
			var o owners
			var due atomic.Bool
			a, order := &cuttable{Store: s}, make(chan struct{})
			run := func(at store.Store, name string, work func(context.Context, *store.Lease)) {
				l := store.NewLease(store.Lease{
					Records: leaseFile(at), Owner: name, Delay: func() time.Duration { return 0 }, Seen: ignore, Due: due.Load,
					State: func() json.RawMessage { return nil },
				})
				go l.Run(t.Context(), func(ctx context.Context) { work(ctx, l) })
				time.Sleep(time.Second)
			}
			run(a, "a", func(ctx context.Context, l *store.Lease) {
				l.Rest()
				<-order
				l.Resume(ctx)
				if ctx.Err() == nil {
					o.work("a")(ctx)
				}
			})
			run(s, "b", func(ctx context.Context, _ *store.Lease) { o.work("b")(ctx) })
			time.Sleep(25 * time.Minute)
			if got := o.list(); len(got) > 0 {
				t.Errorf("%v took a lease without work", got)
			}
			a.cut.Store(true)
			due.Store(hasWork)
			close(order)
			time.Sleep(wait)
			a.cut.Store(false)
			time.Sleep(time.Minute)
			if diff := cmp.Diff([]string{"b"}, o.list()); diff != "" {
				t.Errorf("with work %t (-want +got):\n%s", hasWork, diff)
			}
		})
	}
}

func TestRenewalEndsRelease(t *testing.T) {
	if (store.LeaseRecord{Owner: "old", Renewal: "2", Released: "1"}).Idle() {
		t.Error("the lease counts as released")
	}
}
