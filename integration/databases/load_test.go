package databases

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/scloudstack/pharos/integration/testkit"
)

// load writes rows to the primary, and remembers those that were acknowledged.
type load struct {
	stop func()
	mu   sync.Mutex
	due  time.Time // of the next row
	rows []row
	last time.Time     // of the last acknowledged row
	gap  time.Duration // longest time between two of them
}

type row struct {
	name string
	at   time.Time // of its acknowledgement
}

// rowsPerSecond is the rate at which all clients of a load write together.
const rowsPerSecond = 200

// startLoad starts clients. connect returns one that writes the next rows, until an error. errors is the number of errors
// so far.
func startLoad(t *testing.T, prefix string, clients int, connect func(errors int) client) *load {
	ctx, cancel := context.WithCancel(t.Context())
	l := &load{}
	var group sync.WaitGroup
	for i := range clients {
		group.Go(func() { l.write(ctx, fmt.Sprintf("%s-%d", prefix, i), connect) })
	}
	l.stop = sync.OnceFunc(func() {
		cancel()
		group.Wait()
	})
	t.Cleanup(l.stop)
	return l
}

// write writes rows until ctx ends. Every tenth row has a new connection.
func (l *load) write(ctx context.Context, prefix string, connect func(errors int) client) {
	for rows, errors := 0, 0; ctx.Err() == nil; {
		c := connect(errors)
		var err error
		for i := 0; i < 10 && err == nil; i++ {
			time.Sleep(l.untilDue())
			err = l.insert(ctx, c, fmt.Sprintf("%s-%d", prefix, rows))
			rows++
		}
		c.close()
		if err == nil {
			continue
		}
		errors++
		select {
		case <-ctx.Done():
		case <-time.After(100 * time.Millisecond):
		}
	}
}

// untilDue returns the time until the next row. Rows that were due during an outage are left out.
func (l *load) untilDue() time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.due = l.due.Add(time.Second / rowsPerSecond)
	if earliest := time.Now().Add(-200 * time.Millisecond); l.due.Before(earliest) {
		l.due = earliest
	}
	return time.Until(l.due)
}

// insertTimeout limits one attempt of a client, with its connection.
const insertTimeout = 2 * time.Second

func (l *load) insert(ctx context.Context, c client, row string) error {
	ctx, cancel := context.WithTimeout(ctx, insertTimeout)
	defer cancel()
	err := c.insert(ctx, row)
	if err == nil {
		l.acknowledged(row)
	}
	return err
}

// acknowledged records a row.
func (l *load) acknowledged(name string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	now := time.Now()
	if !l.last.IsZero() {
		l.gap = max(l.gap, now.Sub(l.last))
	}
	l.last = now
	l.rows = append(l.rows, row{name, now})
}

// firstAfter returns the time of the first row that was acknowledged after a moment, or zero.
func (l *load) firstAfter(from time.Time) time.Time {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, r := range l.rows {
		if r.at.After(from) {
			return r.at
		}
	}
	return time.Time{}
}

// longestGap returns the longest time without an acknowledged row since the last call.
func (l *load) longestGap() time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	gap := l.gap
	l.gap = 0
	return gap
}

// rate returns the rows per second, without the longest time without a write in each run.
func (l *load) rate(gaps []time.Duration) float64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	duration := l.last.Sub(l.rows[0].at)
	for _, gap := range gaps {
		duration -= gap
	}
	return float64(len(l.rows)) / duration.Seconds()
}

// more waits until clients have written further rows.
func (l *load) more(t *testing.T) {
	t.Helper()
	count := func() int {
		l.mu.Lock()
		defer l.mu.Unlock()
		return len(l.rows)
	}
	before := count()
	testkit.Eventually(t, func() error {
		if n := count(); n < before+20 {
			return fmt.Errorf("%d rows were written, expected 20", n-before)
		}
		return nil
	})
}

// lost returns the acknowledged rows that are not among those of a server, and the time from the first one to the last
// acknowledged row.
func (l *load) lost(found []string) (names []string, duration time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	there := map[string]bool{}
	for _, name := range found {
		there[name] = true
	}
	for _, r := range l.rows {
		if !there[r.name] {
			names, duration = append(names, r.name), max(duration, l.last.Sub(r.at))
		}
	}
	return names, duration
}

// missing returns an error if acknowledged rows are not among those of a server.
func (l *load) missing(found []string) error {
	if lost, _ := l.lost(found); len(lost) > 0 {
		return fmt.Errorf("%d of %d acknowledged rows are missing: %s", len(lost), len(l.rows), lost[:min(5, len(lost))])
	}
	return nil
}
