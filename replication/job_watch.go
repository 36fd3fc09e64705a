package replication

import (
	"context"
	"time"

	"github.com/scloudstack/pharos/safeguard/supervise"
	"github.com/scloudstack/pharos/store"
)

// A plan orders its last copies while writes are blocked, usually on another node than the owner of the lease.
// These orders must not wait for the next renewal.
const (
	watchInterval = 25 * time.Millisecond // between two reads of the orders
	watchTime     = 2 * time.Minute       // after the end of the last ordered run; hooks may run before the next order
)

// watchOrders makes the owner read new orders at once while a plan has announced them, until ctx ends.
func (j *job) watchOrders(ctx context.Context, lease *store.Lease) {
	var until time.Time
	for {
		j.mu.Lock()
		known, pending := j.orders, j.orders.Run > j.state.Ended
		j.mu.Unlock()
		if pending {
			until = time.Now().Add(watchTime)
		}
		if known.Next <= known.Run || time.Now().After(until) {
			select {
			case <-ctx.Done():
				return
			case <-j.announced:
				until = time.Now().Add(watchTime)
				continue
			}
		}
		if !supervise.Sleep(ctx, watchInterval) {
			return
		}
		if pending {
			continue // the end of the run renews the lease
		}
		if r, _, err := lease.Records.Read(ctx); err == nil { // the renewals report errors
			if found, err := parseOrders(r.Orders); err == nil && found.Run > known.Run {
				lease.Poke()
			}
		}
	}
}
