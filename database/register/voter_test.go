package register

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"testing/cryptotest"
	"testing/synctest"
	"time"

	"github.com/scloudstack/pharos/policy"
)

// runVoters runs a, b and c with real files, until they have had time to elect a leader.
func runVoters(t *testing.T, dirs map[policy.NodeID]string) (voters map[policy.NodeID]*Voter, stop func()) {
	voters = map[policy.NodeID]*Voter{}
	for name, dir := range dirs {
		send := func(to policy.NodeID, message []byte) { voters[to].Receive(name, message) }
		v, err := NewVoter(Config{Self: name, Voters: names("a"), Dir: dir}, send, slog.New(slog.DiscardHandler))
		if err != nil {
			t.Fatal(err)
		}
		v.SetVoters(names("abc"))
		voters[name] = v
	}
	ctx, cancel := context.WithCancel(t.Context())
	var all sync.WaitGroup
	for _, v := range voters {
		all.Go(func() { _ = v.Run(ctx) })
	}
	time.Sleep(20 * time.Second)
	return voters, func() { cancel(); all.Wait() }
}

func TestVoters(t *testing.T) {
	cryptotest.SetGlobalRandom(t, 1)
	dirs := map[policy.NodeID]string{"a": t.TempDir(), "b": t.TempDir(), "c": t.TempDir()}
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
		defer cancel()
		voters, stop := runVoters(t, dirs)
		a, b, c := voters["a"], voters["b"], voters["c"]
		if _, err := a.Commit(ctx, release(a.Get("orders").Token)); err != nil {
			t.Fatal(err)
		}

		// c can't write, so it takes no part.
		synctest.Wait() // until its last write has ended
		blocker := filepath.Join(dirs["c"], fileName+".new")
		check(os.Mkdir(blocker, 0o700))
		want, err := b.Commit(ctx, claim("city-b"))
		if err != nil || want.State != Claimed || b.Get("orders") != want {
			t.Fatalf("the claim returned %+v, %v", want, err)
		}
		if _, err := a.Commit(ctx, claim("city-a")); !errors.Is(err, ErrRefused) {
			t.Errorf("the second claim returned %v", err)
		}
		time.Sleep(time.Second)
		if _, err := c.Commit(ctx, read); err == nil || !strings.Contains(err.Error(), blocker) || c.Status().Leader != "" || c.Status().DiskError == "" {
			t.Errorf("without a disk: found %v and %+v", err, c.Status())
		}
		check(os.Remove(blocker))
		time.Sleep(10 * time.Second)
		if s := c.Status(); c.Get("orders") != want || s.Leader == "" || s.DiskError != "" {
			t.Errorf("after the repair: found %+v and %+v", c.Get("orders"), s)
		}

		stop()
		short, cancel := context.WithTimeout(ctx, 2*time.Second)
		defer cancel()
		if _, err := a.Commit(short, read); !errors.Is(err, context.DeadlineExceeded) || a.Status().Leader != "" {
			t.Errorf("after the stop: found %v and %+v", err, a.Status())
		}

		check(os.WriteFile(filepath.Join(dirs["a"], fileName), []byte("damaged"), 0o600))
		voters, stop = runVoters(t, dirs)
		defer stop()
		if got, err := voters["a"].Commit(ctx, read); got != want {
			t.Errorf("after the restart: found %+v, %v", got, err)
		}
	})
}
