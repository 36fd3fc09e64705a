package backup

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
	"github.com/scloudstack/pharos/store"
)

// TestCommitsAfterABurst writes many full pieces of log at once, and then single rows. The
// burst must not delay these rows.
func TestCommitsAfterABurst(t *testing.T) {
	limit := tier.Size(5*time.Second, 5*time.Second, 1100*time.Millisecond) // the RPO, or the interval on an idle machine
	run := func(t *testing.T, server database, burst string) {
		b := newBackup(t)
		vault := &timed{Store: b.log.Store}
		b.log.Store = vault
		b.stream(server, true)
		point := b.base()
		server.sql(burst)
		for range 3 {
			server.sql(insert)
		}
		committed := time.Now()
		b.wait()
		begun, took := vault.longestPause(committed)
		testkit.InTime(t, "a pause of the copy with commits that were not stored", begun, took, limit)
		t.Logf("the longest pause took %v", took)
		b.stop()
		server.kill()
		if got := server.restored(b, point, time.Time{}).sql("SELECT count(*) FROM stock.t"); got != "3" {
			t.Errorf("restored %s rows, want 3", got)
		}
	}
	t.Run("postgresql", func(t *testing.T) {
		tier.System(t, tier.AlsoBench)
		run(t, createPostgreSQL(t), "SELECT count(pg_logical_emit_message(true, '', repeat('x', 1 << 20))) FROM generate_series(1, 400)")
	})
	t.Run("mariadb", func(t *testing.T) {
		tier.Soak(t, time.Minute, tier.AlsoBench)
		run(t, createMariaDB(t), "CREATE TABLE stock.burst (v LONGBLOB) ENGINE = MyISAM; "+
			"INSERT INTO stock.burst SELECT REPEAT('x', 1 << 20) FROM stock.seq_1_to_100; DROP TABLE stock.burst")
	})
}

// timed is a store that delays its writes, and records their times.
type timed struct {
	store.Store
	delay time.Duration

	mu     sync.Mutex
	writes [][2]time.Time // start and end
}

func (s *timed) Put(ctx context.Context, w store.Write) (store.Object, error) {
	begun := time.Now()
	time.Sleep(s.delay)
	o, err := s.Store.Put(ctx, w)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.writes = append(s.writes, [2]time.Time{begun, time.Now()})
	return o, err
}

// longestPause returns the longest wait for the next write after a time.
func (s *timed) longestPause(after time.Time) (begun time.Time, took time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, w := range s.writes {
		if pause := w[0].Sub(after); pause > took {
			begun, took = after, pause
		}
		if w[1].After(after) {
			after = w[1]
		}
	}
	return begun, took
}

// TestSteadyCommitsToADistantStore commits during each write to the store, so the log never has an
// end. The time to which it is complete must advance nevertheless.
func TestSteadyCommitsToADistantStore(t *testing.T) {
	run := func(t *testing.T, server database) {
		b := newBackup(t)
		b.log.Store = &timed{Store: b.log.Store, delay: 500 * time.Millisecond}
		newLoad(t, server, 100)
		b.stream(server, true)
		for range 3 {
			now := time.Now()
			testkit.Within(t, 20*time.Second, testkit.True("a complete log", func() bool { return b.complete.Load().Time.After(now) }))
		}
	}
	t.Run("postgresql", func(t *testing.T) {
		tier.System(t)
		run(t, createPostgreSQL(t))
	})
	t.Run("mariadb", func(t *testing.T) {
		tier.System(t)
		run(t, createMariaDB(t))
	})
}
