package replicaset

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/database/register"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/safeguard/bounded"
)

// stored returns a cluster of one node, whose rebuild program is exec.
func stored(exec func(bounded.Program, context.Context) (string, error)) Cluster {
	var entries []policy.Entry
	return Cluster{
		Exec:        exec,
		Entries:     func(context.Context) ([]policy.Entry, error) { return entries, nil },
		Store:       func(_ context.Context, e policy.Entry, _ bool) error { entries = []policy.Entry{e}; return nil },
		RunActivity: func([]policy.Entry, string, string) RunActivity { return RunActivity{} },
		Get:         func(string) register.Register { return register.Register{} },
	}
}

// diverged is a member that SQL can't make a replica, and also its primary.
type diverged struct{ Session }

func (diverged) Address() string { return "b:1" }
func (diverged) InspectRole(context.Context) (database.Condition, error) {
	return database.Condition{}, nil
}
func (diverged) Follow(context.Context, string) error { return database.ErrRebuild }

// TestRebuildsAreLimited counts the calls of the program in 12 hours. Two nodes take turns in the first rows.
func TestRebuildsAreLimited(t *testing.T) {
	failure := errors.New("exit status 1")
	for _, tt := range []struct {
		name   string
		took   time.Duration
		result error
		nodes  int
		calls  int
	}{
		{"the new copy does not start", time.Hour, failure, 2, maxWasted},
		{"the copy does not help", time.Second, nil, 1, maxWasted},
		{"the host is unreachable", 0, failure, 1, 80}, // soon every ten minutes
	} {
		synctest.Test(t, func(t *testing.T) {
			calls := 0
			c := stored(func(bounded.Program, context.Context) (string, error) {
				calls++
				time.Sleep(tt.took)
				return "", tt.result
			})
			db := &database.Config{Name: "orders", Rebuild: []string{"rebuild", "{site}"}}
			nodes := []*Rejoin{c.Rejoin(db, "a", slog.New(slog.DiscardHandler)), c.Rejoin(db, "a", slog.New(slog.DiscardHandler))}
			for end := time.Now().Add(12 * time.Hour); time.Now().Before(end); time.Sleep(time.Second) {
				j := nodes[calls%tt.nodes]
				if !j.Due() || j.Follow(t.Context(), diverged{}, diverged{}, "b") == nil {
					continue
				}
				if err := j.Rebuild(t.Context(), Source{Site: "b", Address: "b:1"}, nil); err != nil {
					j.Postpone(err)
					continue
				}
				<-j.Ended()
				j.Rebuilding()
			}
			last := nodes[0].Err
			if limited := errors.Is(last, ErrWasted) && strings.HasSuffix(last.Error(), "then run rebuild a b:1"); calls != tt.calls || limited != (calls == maxWasted) {
				t.Errorf("%s: found %d calls and then %v, expected %d", tt.name, calls, last, tt.calls)
			}
		})
	}
}

func TestRecordOfAClaimFollowsAWrongClock(t *testing.T) {
	c, db := stored(nil), &database.Config{Name: "orders", Members: []database.Member{{Site: "a"}, {Site: "b"}}}
	err := errors.Join(
		c.RecordPromotion(t.Context(), db, Primary{Site: "a", Run: "p-1", Started: time.Now().Add(time.Hour)}, "ann"),
		c.RecordPromotion(t.Context(), db, Primary{Site: "b", Started: time.Now()}, "machine"))
	if r, _ := c.Read(t.Context(), "orders"); err != nil || r.Site != "b" || time.Until(r.Started) < 59*time.Minute || !slices.Equal(r.Replaced, []policy.SiteID{"a"}) {
		t.Errorf("found %+v and %v, expected that b replaces a", r, err)
	}
}
