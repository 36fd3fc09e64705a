package replicaset

import (
	"context"
	"log/slog"
	"testing"
	"time"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/database/register"
	"github.com/scloudstack/pharos/policy"
)

// TestLostSiteLeavesTheRecordAlone has the two amendments that follow the return of a site after a failover.
func TestLostSiteLeavesTheRecordAlone(t *testing.T) {
	db := &database.Config{Name: "orders", Members: []database.Member{{Site: "city-a"}, {Site: "remote"}}, Failover: &database.Failover{}}
	for _, lost := range []policy.SiteID{"city-a", "city-b"} {
		var stored []policy.Entry
		claimed := register.Register{State: register.Claimed, Site: "remote"}
		g := Guard{Log: slog.New(slog.DiscardHandler), Cluster: Cluster{
			Entries:     func(context.Context) ([]policy.Entry, error) { return stored, nil },
			Store:       func(_ context.Context, e policy.Entry, _ bool) error { stored = []policy.Entry{e}; return nil },
			RunActivity: func([]policy.Entry, string, string) RunActivity { return RunActivity{} },
			Get:         func(string) register.Register { return claimed },
			Commit:      func(context.Context, register.Change) (register.Register, error) { return claimed, nil },
		}}
		g.State = func(context.Context) (policy.Status, error) {
			return policy.Status{
				Node: "a1", Members: []policy.MemberStatus{{Node: "a1", Site: "city-a"}, {Node: "b1", Site: "city-b"}},
				Sites: []policy.SiteStatus{{Site: lost, Lost: true}},
			}, nil
		}
		if err := g.Cluster.RecordPromotion(t.Context(), db, Primary{Site: "remote", Run: "p-1", Started: time.Now(), Unclaimed: true}, "ann"); err != nil {
			t.Fatal(err)
		}

		if err := g.completeClaim(t.Context(), db, new(QuorumWatch)); err != nil {
			t.Fatal(err)
		}
		g.removeReplaced(t.Context(), g.read(t.Context(), db).Primary, func(policy.SiteID) bool { return true })
		r, isLost := g.read(t.Context(), db), lost == "city-a"
		if r.Unclaimed != isLost || (len(r.Replaced) > 0) != isLost {
			t.Errorf("%s is lost: found %+v on a1, expected changes only if its own site is not lost", lost, r.Primary)
		}
	}
}
