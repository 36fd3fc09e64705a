package summary

import (
	"slices"
	"strings"
	"testing"

	"github.com/scloudstack/pharos/policy"
)

// Only a run that ends an outage, or causes it, may take the place of its command.
func TestRunsHideNoOutage(t *testing.T) {
	st := threeSites(1)
	fail(&st, "city-a", "503")
	fail(&st, "city-b", "503")
	for name, c := range map[string]struct {
		run   ActiveRun
		hides bool
	}{
		"a failover":                 {ActiveRun{Rescues: true, To: "remote"}, true},
		"a failover that is undone":  {ActiveRun{Rescues: true, Undoes: true, To: "remote"}, false},
		"a restore that only asks":   {ActiveRun{Asks: true, To: "city-a"}, false},
		"a restore behind its fence": {ActiveRun{Fenced: true, To: "city-a"}, true},
	} {
		c.run.ID, c.run.Services = "p-1", []policy.ServiceID{st.Services[0].Service}
		cards := New(st, []NodeReport{{Node: st.Node, Runs: []ActiveRun{c.run}}}).Cards
		suggested := slices.ContainsFunc(cards, func(c Card) bool { return strings.HasPrefix(c.Command, "pharos redirect") })
		if cards[0].Run != "p-1" || suggested == c.hides {
			t.Errorf("%s: found %+v", name, cards)
		}
	}
}

// The application starts slowly after a restore in place. A failover would restore older data at another site.
func TestOutageDuringARunSuggestsNoSecondRun(t *testing.T) {
	st := threeSites(1)
	fail(&st, "city-a", "503")
	fail(&st, "city-b", "503")
	shop := &st.Services[0]
	shop.Plan.Name, shop.Plan.From, shop.Plan.To = "to-remote", shop.ActiveMetro, st.Sites[2].Metro
	restore := ActiveRun{ID: "repair-1", Services: []policy.ServiceID{shop.Service}, Fenced: true, To: "city-a"}

	for want, runs := range map[string][]ActiveRun{"pharos failover to-remote": nil, "pharos plan status repair-1": {restore}} {
		outage := New(st, []NodeReport{{Node: st.Node, Runs: runs}}).Problems[0]
		if !strings.HasPrefix(outage.Command, want) {
			t.Errorf("found the command %q for %q, expected %s", outage.Command, outage.Title, want)
		}
	}
}
