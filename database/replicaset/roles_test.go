package replicaset

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/database/lag"
	"github.com/scloudstack/pharos/policy"
)

// measuredAs returns the state of the members at the sites a, b and remote.
func measuredAs(states string) lag.Status {
	s := lag.Status{Database: "orders", RPO: 5 * time.Second}
	for i, state := range strings.Fields(states) {
		m := map[string]lag.Member{
			"open":     {Role: database.Primary},
			"fenced":   {Role: database.Primary, ReadOnly: true},
			"replica":  {Role: database.Replica, Mode: lag.Async, Applied: new(time.Second)},
			"sync":     {Role: database.Replica, Mode: lag.Sync, Applied: new(time.Second)},
			"late":     {Role: database.Replica, Applied: new(time.Minute)},
			"orphaned": {Role: database.Replica, Reason: "primary unreachable", Stopped: "no connection"},
			"dead":     {Role: database.Unknown, Reason: lag.Reason(database.Unreachable), Error: "timeout"},
		}[state]
		m.Site = []string{"a", "b", "remote"}[i]
		s.Members = append(s.Members, m)
	}
	return s
}

// rolesRig is a node with a running Publisher.
type rolesRig struct {
	*Publisher
	mu       sync.Mutex
	states   string
	noQuorum bool
	failover *database.Failover
	recorded policy.SiteID
	replaced []policy.SiteID
	entries  []policy.Entry
	written  []string
}

func newRolesRig(t *testing.T) *rolesRig {
	r, start := &rolesRig{}, time.Now()
	r.Publisher = &Publisher{
		Config: func() (all []database.Config, _ []policy.NodeID) {
			r.set(func() { all = []database.Config{{Name: "orders", Failover: r.failover}} })
			return all, nil
		},
		Log: slog.New(slog.DiscardHandler),
		Entries: func(context.Context) (list []policy.Entry, _ error) {
			r.set(func() { list = r.entries })
			return list, nil
		},
		Store: func(_ context.Context, e policy.Entry) error {
			var v policy.Roles
			err := e.Value.Decode(&v)
			r.set(func() {
				if len(r.entries) > 0 && !e.Supersedes(r.entries[0]) {
					t.Errorf("rank %d follows rank %d", e.Rank, r.entries[0].Rank)
				}
				r.entries = []policy.Entry{e}
				r.written = append(r.written, fmt.Sprintf("%ds %s replicas=%v down=%v", time.Since(start)/time.Second, v.Primary, v.Replicas, slices.Sorted(maps.Keys(v.Down))))
			})
			return err
		},
		State: func(context.Context) (s policy.Status, _ error) {
			s.Sites = []policy.SiteStatus{{Site: "a", Metro: "city"}, {Site: "b", Metro: "city"}, {Site: "remote", Metro: "far"}}
			r.set(func() { s.HasQuorum = !r.noQuorum })
			return s, nil
		},
		Lag: func() (list []lag.Status) {
			r.set(func() { list = []lag.Status{measuredAs(r.states)} })
			return list
		},
		Record: func(context.Context, string) (record Record, _ error) {
			r.set(func() { record.Site, record.Replaced = r.recorded, r.replaced })
			return record, nil
		},
	}
	go func() { _ = r.Run(t.Context()) }()
	synctest.Wait()
	return r
}

func (r *rolesRig) set(change func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	change()
}

// measure lets some seconds pass, in which the members have these states.
func (r *rolesRig) measure(seconds time.Duration, states string) {
	r.set(func() { r.states = states })
	synctest.Sleep(seconds * time.Second)
}

func TestPublisher(t *testing.T) {
	promote := func(t *testing.T, r *rolesRig) {
		if err := r.Publish(t.Context(), "orders", "b"); err != nil {
			t.Fatal(err)
		}
	}
	for name, tt := range map[string]struct {
		story func(*testing.T, *rolesRig) // from second 20
		want  []string
	}{
		"nothing changes": {story: func(_ *testing.T, r *rolesRig) { r.measure(600, "open replica replica") }},
		"a dead primary is down, and its readers stay": {
			func(_ *testing.T, r *rolesRig) { r.measure(60, "dead orphaned orphaned") },
			[]string{"23s a replicas=[b] down=[a]"},
		},
		"old measurements do not undo a promotion": {
			func(t *testing.T, r *rolesRig) {
				promote(t, r)
				r.measure(2, "open replica replica")
				r.measure(60, "dead open replica")
			},
			[]string{"20s b replicas=[] down=[]", "25s b replicas=[] down=[a]"},
		},
		"a former primary returns while its successor is dead": {
			func(t *testing.T, r *rolesRig) { promote(t, r); r.measure(60, "open dead orphaned") },
			[]string{"20s b replicas=[] down=[]", "23s b replicas=[] down=[b]"},
		},
		"a member that a run has replaced accepts writes": {
			func(_ *testing.T, r *rolesRig) {
				r.set(func() { r.replaced = []policy.SiteID{"remote"} })
				r.measure(60, "fenced orphaned open")
			},
			[]string{"23s a replicas=[b] down=[a]"},
		},
		"promotions by hand, there and back": {
			func(_ *testing.T, r *rolesRig) {
				r.measure(20, "replica open replica")
				r.measure(5, "open dead replica")
			},
			[]string{"23s b replicas=[] down=[]", "27s b replicas=[] down=[]", "34s b replicas=[a] down=[]", "43s a replicas=[] down=[]"},
		},
		"a wrong entry is corrected": {
			func(t *testing.T, r *rolesRig) { promote(t, r); r.measure(5, "open replica replica") },
			[]string{"20s b replicas=[] down=[]", "23s a replicas=[] down=[]"},
		},
		"two primaries": {
			func(_ *testing.T, r *rolesRig) { r.measure(60, "open open orphaned") },
			[]string{"23s a replicas=[] down=[]"},
		},
		"the primary restarts during a drill": {
			func(_ *testing.T, r *rolesRig) {
				r.measure(10, "open replica open")
				r.measure(10, "dead orphaned open")
				r.measure(10, "open replica open")
			},
			[]string{"23s a replicas=[b] down=[]", "33s a replicas=[b] down=[a]", "43s a replicas=[b] down=[]"},
		},
		"the member of a drill is rebuilt, and promoted later": {
			func(_ *testing.T, r *rolesRig) {
				r.measure(10, "open replica open")
				r.measure(10, "open replica replica")
				r.measure(5, "dead orphaned open")
			},
			[]string{"23s a replicas=[b] down=[]", "33s a replicas=[b] down=[]", "43s remote replicas=[] down=[]"},
		},
		"only a run takes the primary out of a pair": {
			func(_ *testing.T, r *rolesRig) {
				r.set(func() { r.failover = &database.Failover{Pair: [2]policy.SiteID{"a", "b"}} })
				r.measure(60, "dead orphaned open")
				r.set(func() { r.recorded = "remote" })
				r.measure(5, "dead orphaned open")
			},
			[]string{"23s a replicas=[b] down=[a]", "83s remote replicas=[] down=[a]"},
		},
		"a flapping replica leaves once": {
			func(_ *testing.T, r *rolesRig) {
				for range 10 {
					r.measure(5, "open late replica")
					r.measure(5, "open replica replica")
				}
			},
			[]string{"23s a replicas=[] down=[]"},
		},
		"without quorum, only a promotion counts": {
			func(t *testing.T, r *rolesRig) {
				r.set(func() { r.noQuorum = true })
				r.measure(60, "dead open dead")
				promote(t, r)
			},
			[]string{"80s b replicas=[] down=[]"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newRolesRig(t)
				r.measure(20, "open replica replica")
				tt.story(t, r)
				want := append([]string{"0s a replicas=[] down=[]", "11s a replicas=[b] down=[]"}, tt.want...)
				if diff := cmp.Diff(want, r.written); diff != "" {
					t.Errorf("entries (-want +got):\n%s", diff)
				}
			})
		})
	}
}

func TestLaterPromotionWins(t *testing.T) {
	start := time.Date(2026, 3, 1, 12, 0, 0, 0, time.UTC)
	shared := published{}.withPrimary("a", start)
	city := shared.withPrimary("b", start.Add(time.Minute)).withPrimary("a", start.Add(2*time.Minute))
	city.rank += 1000
	if remote := shared.withPrimary("remote", start.Add(3*time.Minute)); remote.rank <= city.rank {
		t.Error("two earlier promotions at a returning site win")
	}
	if slow := city.withPrimary("b", start.Add(-time.Hour)); slow.rank <= city.rank {
		t.Error("the promotion by a node whose clock is behind loses")
	}
}
