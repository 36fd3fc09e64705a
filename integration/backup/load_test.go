package backup

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"
)

// load inserts rows at a fixed rate, each with another value, until stop. It connects again after errors.
type load struct {
	t    *testing.T
	stop func()

	mu        sync.Mutex
	confirmed []time.Time // when each row was committed, or zero if that is unknown
}

func newLoad(t *testing.T, server database, perSecond int) *load {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	l := &load{t: t}
	done := make(chan struct{})
	go func() {
		defer close(done)
		tick := time.NewTicker(time.Second / time.Duration(perSecond))
		defer tick.Stop()
		for ctx.Err() == nil {
			run, end, err := server.connect(ctx)
			if err == nil {
				l.insert(ctx, run, tick.C)
				end()
			}
			time.Sleep(20 * time.Millisecond)
		}
	}()
	l.stop = func() {
		cancel()
		<-done
	}
	t.Cleanup(l.stop)
	return l
}

// insert inserts rows until an error.
func (l *load) insert(ctx context.Context, run func(string) error, tick <-chan time.Time) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick:
		}
		l.mu.Lock()
		v := len(l.confirmed)
		l.confirmed = append(l.confirmed, time.Time{})
		l.mu.Unlock()
		if run(fmt.Sprintf("INSERT INTO stock.t (v) VALUES (%d)", v)) != nil {
			return
		}
		l.mu.Lock()
		l.confirmed[v] = time.Now()
		l.mu.Unlock()
	}
}

// lost returns the time of the first confirmed row that a restored server lacks, or zero. Later rows must be missing too,
// and none may be there twice.
func (l *load) lost(restored database) (first time.Time) {
	l.t.Helper()
	there := map[int]bool{}
	for line := range strings.Lines(restored.sql("SELECT v FROM stock.t")) {
		v, err := strconv.Atoi(strings.TrimSpace(line))
		if err != nil || there[v] {
			l.t.Fatalf("found the row %q twice", line)
		}
		there[v] = true
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	for v, at := range l.confirmed {
		switch {
		case there[v] && !first.IsZero():
			l.t.Fatalf("row %d was restored, but not an earlier one of %v", v, first)
		case !there[v] && !at.IsZero() && first.IsZero():
			first = at
		}
	}
	return first
}
