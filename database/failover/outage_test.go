package failover

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/database/lag"
	"github.com/scloudstack/pharos/policy"
)

// alarms returns the alarms of a voter as text.
func (w *simulation) alarms(node policy.SiteID) (text string) {
	all := Overviews([]database.Config{w.db}, []Status{w.status(node)}, nil, []lag.Status{{Database: w.db.Name}}, time.Now())
	for _, a := range Alarms(all, time.Now()) {
		text += fmt.Sprintf("%s: %s. %s. %s\n", a.Code, a.Headline(), a.Remedy, a.Command)
	}
	return text
}

func TestAlarmsOfFaultsThatNoClaimEnds(t *testing.T) {
	const down = "database-primary-down: database orders: the primary at "
	withoutDSN := func(w *simulation) { w.kill(remote); w.nodes[remote].noDSN = true; w.start(w.nodes[remote]) }
	loseCityA := func(w *simulation) { w.kill(cityA); w.stop(cityA) }
	for _, tc := range []struct {
		name  string
		fault func(*simulation)
		node  policy.SiteID
		want  []string // parts of the only alarm
	}{
		{"promotion fails", func(w *simulation) {
			w.stop(cityA)
			w.servers[cityB].PromotionError = errors.New("disk full")
		}, cityB, []string{down + "city-b is waiting for its promotion", "can't promote the member: disk full", "--to city-b"}},
		{"promotion is pending", func(w *simulation) {
			w.stop(cityA)
			w.servers[cityB].PromotionError = errNotYet
		}, remote, []string{down + "city-b is waiting for its promotion", "still a replica", "--to city-b"}},
		{"fenced without a majority", func(w *simulation) {
			w.kill(cityB)
			w.kill(remote)
			w.stop(cityB)
		}, cityA, []string{down + "city-a accepts no writes", "too few nodes", "if no other member accepts writes", "--to city-a"}},
		{"second primary does not wait", func(w *simulation) {
			w.promoteLate(cityB, false)
			w.servers[cityB].Fenced = true
		}, cityB, []string{down + "city-a accepts no writes", "city-b ran alone", "--to city-b"}},
		{"old copy does not wait", func(w *simulation) {
			w.truncate(cityA)
			w.idle, w.servers[cityA].Required = true, 0
		}, cityB, []string{down + "city-a lacks transactions of its replica", "--to city-b"}},
		{"site and majority lost", func(w *simulation) {
			loseCityA(w)
			w.kill(remote)
		}, cityB, []string{down + "city-a is unreachable from here", "possible loss at city-b: all changes since", "only be cut off", "--to city-b"}},
		{"site lost, and a voter has no DSN", func(w *simulation) {
			loseCityA(w)
			withoutDSN(w)
		}, cityB, []string{down + "city-a is unreachable from here", "remote can't use its admin account for city-a", "--to city-b"}},
		{"voter has no DSN", withoutDSN, cityB, []string{"database-failover-impossible", "remote can't use its admin account for city-a"}},
		{"voter down", func(w *simulation) { w.kill(remote) }, cityA, []string{"database-failover-impossible", "remote is unreachable from city-a"}},
		{"failover without the remote voter", func(w *simulation) {
			w.kill(remote)
			w.stop(cityA)
		}, cityB, []string{"database-runs-alone", "city-b runs alone"}},
		{"run has fenced the primary", func(w *simulation) {
			w.facts.held, w.servers[cityA].Fenced = true, true
		}, cityB, []string{"database-failover-impossible", "a run is changing"}},
	} {
		simulate(t, tc.name, nil, func(w *simulation) {
			time.Sleep(time.Second)
			w.after(12*time.Second, func() { tc.fault(w) })
			for range 20 { // the alarm must not flap between attempts
				got := w.alarms(tc.node)
				for _, part := range tc.want {
					if !strings.Contains(got, part) || strings.Count(got, "\n") != 1 {
						w.t.Fatalf("found the alarms %q, expected one with %q", got, part)
					}
				}
				time.Sleep(170 * time.Millisecond)
			}
			w.t.Log(w.alarms(tc.node))
		})
	}
}

func TestOrdinaryFailoverRaisesNoCriticalAlarm(t *testing.T) {
	simulate(t, "site lost", nil, func(w *simulation) {
		w.change(func() { w.kill(cityA); w.stop(cityA) })
		for range 100 {
			time.Sleep(roundInterval)
			if got := w.alarms(cityB) + w.alarms(remote); strings.Contains(got, string(policy.AlarmPrimaryDown)) {
				w.t.Fatalf("found the alarms %q", got)
			}
		}
	})
}
