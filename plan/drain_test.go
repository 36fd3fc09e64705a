package plan

import (
	"cmp"
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/database/lag"
	"github.com/scloudstack/pharos/policy"
)

var cityPair = &database.Failover{Pair: [2]policy.SiteID{"city-a", "city-b"}}

func noEntries(context.Context) ([]policy.Entry, error) { return nil, nil }

func TestDrainNamesThePrimariesThatCannotLeave(t *testing.T) {
	for _, tt := range []struct {
		site, primary, drained policy.SiteID
		failover               *database.Failover
		want                   string // "" if no switchover is necessary
	}{
		{"city-b", "city-a", "", cityPair, ""},
		{"witness", "", "", cityPair, ""},
		{"city-a", "", "", cityPair, "its primary is not known yet"},
		{"city-a", "city-a", "", nil, "move it with a plan first"},
		{"remote", "remote", "", cityPair, "move it with a plan first"},
		{"city-a", "city-a", "city-b", cityPair, "city-b is drained"},
		{"city-a", "city-a", "", cityPair, "run the command on edge-a"},
	} {
		r := New(Config{Node: "dns-a", Nodes: []Node{{"edge-a", "city-a"}}}, Cluster{Entries: noEntries, State: func(context.Context) (policy.Status, error) {
			return policy.Status{Sites: []policy.SiteStatus{{Site: tt.drained, Drained: true}}}, nil
		}}, nil)
		db := Database{Name: "orders", Failover: tt.failover, Members: []Member{{Site: "city-a"}, {Site: "city-b"}, {Site: "remote"}}}
		got, err := Drain{Runner: r, Site: tt.site, Databases: []Placement{{db, tt.primary}}}.Switches(t.Context())
		if err != nil || (len(got) == 0) != (tt.want == "") || len(got) > 0 && !strings.Contains(got[0].Obstacle, tt.want) {
			t.Errorf("drain of %s with the primary at %q: found %#v, %v; expected %q", tt.site, tt.primary, got, err, tt.want)
		}
	}
}

func TestDrainWaitsUntilTheReplicaCanBeStopped(t *testing.T) {
	for claimAfter, want := range map[time.Duration]time.Duration{3 * time.Second: 3 * time.Second, time.Hour: drainClaimWait} {
		synctest.Test(t, func(t *testing.T) {
			start := time.Now()
			r := New(Config{}, Cluster{Entries: noEntries, Lag: func() []lag.Status {
				primary, replica := lag.Member{Site: "city-b", Role: database.Primary}, lag.Member{Site: "city-a", Role: database.Replica, Mode: lag.Async}
				switch elapsed := time.Since(start); {
				case elapsed < time.Second: // measured before the release
					primary.Age = elapsed + time.Second
				case elapsed < 2*time.Second: // the replica confirms, but rejects the probe
					primary.Required, replica.Error = 1, "login rejected"
				}
				return []lag.Status{{Database: "orders", Members: []lag.Member{replica, primary}}}
			}}, nil)
			d := Drain{Runner: r, Site: "city-a", Databases: []Placement{{Database{Name: "orders", Failover: cityPair}, "city-a"}}}
			d.Claimed = func(string) policy.SiteID {
				if elapsed := time.Since(start); elapsed >= 2*time.Second && elapsed < claimAfter {
					return ""
				}
				return "city-b"
			}
			left := d.AwaitClaims(t.Context(), []policy.Switch{{Database: "orders", From: "city-a", To: "city-b"}})
			if took := time.Since(start); took != want || strings.Contains(left, "do not stop that server") != (claimAfter > drainClaimWait) {
				t.Errorf("claim after %v: returned %q after %v, expected %v", claimAfter, left, took, want)
			}
		})
	}
}

// The second drain finds a stopped replica, and changes nothing.
func TestDrainSwitchesThePrimary(t *testing.T) {
	pairNight(t, database.PostgreSQL, nil, func(ctx context.Context, w *world) (texts []string) {
		for _, site := range cityPair.Pair {
			d := Drain{Runner: w.console(), Site: site, Databases: []Placement{{*database.Find(w.console().config().Pairs, "orders"), site}}, Reason: "r"}
			list, err := d.Switches(ctx)
			if err != nil || len(list) != 1 {
				t.Errorf("drain of %s: %v, %v", site, list, err)
				return texts
			}
			done := d.Switch(ctx, list)[0]
			if texts = append(texts, done.String()+": "+cmp.Or(done.Obstacle, "switched")); site == "city-a" {
				w.judgePair("city-b")
				w.stopServer(site, time.Hour)
			}
		}
		return texts
	}, "from city-a to city-b: switched", "from city-b to city-a: orders at city-a")
}

func (w *world) drain(site, primary policy.SiteID) Drain {
	return Drain{Runner: w.console(), Site: site, Databases: []Placement{{*database.Find(w.console().config().Pairs, "orders"), primary}}, Author: "ann", Reason: "r"}
}

var leaveCityA = []policy.Switch{{Database: "orders", From: "city-a", To: "city-b"}}

// TestDrainGivesUp cancels a drain during its switchover. The other site can't be drained meanwhile.
func TestDrainGivesUp(t *testing.T) {
	for call, expected := range map[string][]string{
		"fence":   {"It is aborted", "rolled back: aborted by ann: the drain has given up"},
		"promote": {"It could not be aborted, and continues", "done: "},
	} {
		pairNight(t, database.MariaDB, []fault{{call: call, number: 1, effect: "slow", length: 5 * time.Second}}, func(ctx context.Context, w *world) []string {
			limited, cancel := context.WithTimeout(ctx, 3*time.Second)
			defer cancel()
			texts := []string{w.drain("city-a", "city-a").Switch(limited, leaveCityA)[0].Obstacle}
			other, _ := w.drain("city-b", "city-a").Switches(ctx)
			for _, s := range other {
				texts = append(texts, s.Obstacle)
			}
			runs, _ := w.console().Runs(ctx)
			return append(texts, recordTexts(w.await(ctx, runs[0].ID, ended))...)
		}, expected[0], "is moving it there", expected[1])
	}
}

// TestDrainBeforeTheRejoin drains a site whose former primary is down. Its switchover must end when that
// server is a replica, although the drain prevents the release.
func TestDrainBeforeTheRejoin(t *testing.T) {
	faults := []fault{{call: "open", number: 1, effect: "restart", site: "city-a", length: 50 * time.Second}}
	pairNight(t, database.MariaDB, faults, func(ctx context.Context, w *world) []string {
		d := w.drain("city-a", "city-a")
		d.Claimed = func(string) policy.SiteID { return "city-b" }
		done := d.Switch(ctx, leaveCityA)
		w.locked(func() { w.sites["city-a"].drained = true })
		partial := d.AwaitClaims(ctx, done)
		runs, _ := w.console().Runs(ctx)
		texts := recordTexts(w.await(ctx, runs[0].ID, ended))
		if left := d.AwaitClaims(ctx, done); left != "" {
			t.Errorf("after the run: %s", left)
		}
		return append([]string{partial}, texts...)
	}, "orders at city-a may not be a replica yet", "protect ok: orders copied from city-b: orders at city-a follows, and is drained")
}
