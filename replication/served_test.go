package replication

import (
	"fmt"
	"net/netip"
	"testing"
)

func TestServedDirectories(t *testing.T) {
	at := func(name string, s Settings) Location { return Location{Name: name, Settings: s, Prefix: "up/"} }
	ofA, ofB := at("a", Settings{Dir: "/srv", Node: "a", Site: "one"}), at("b", Settings{Dir: "/srv", Node: "b", Site: "two"})
	path := at("", ofA.Settings)
	for _, c := range []struct {
		name string
		d    Dataset
		want string // the nodes that open a port
	}{
		{"two nodes", Dataset{Source: ofA, Targets: []Location{ofB}}, "[a b]"},
		{"a site", Dataset{Source: at("a", Settings{Dir: "/srv", Site: "one"}), Targets: []Location{at("bucket", Settings{})}}, "[a c]"},
		{"shared", Dataset{Source: at("a", Settings{Dir: "/a", Site: "one", Shared: true}), Targets: []Location{at("b", Settings{Dir: "/b"})}}, "[]"},
		{"points at another node", Dataset{Source: path, Targets: []Location{ofB}, Points: &Points{}}, "[b]"},
		{"points at the same node", Dataset{Source: path, Targets: []Location{ofA}, Points: &Points{}}, "[]"},
	} {
		address := netip.MustParseAddrPort("192.0.2.1:1")
		cfg := Config{
			Nodes:   []Node{{Name: "a", Site: "one", Address: address}, {Name: "b", Site: "two", Address: address}, {Name: "c", Site: "one", Address: address}},
			Signers: signers("a", "b", "c", "dns"), Stores: map[string]Settings{}, Datasets: []Dataset{c.d},
		}
		cfg.ServeDirectories()
		var got []string
		for _, n := range []string{"a", "b", "c", "dns"} {
			if s := cfg.Served(n); s.Stores != nil {
				if got = append(got, n); len(s.Clients) != 2 {
					t.Errorf("%s: %s serves %v", c.name, n, s.Clients)
				}
			}
		}
		d := cfg.Datasets[0]
		if fmt.Sprint(got) != c.want || d.Points != nil && fmt.Sprint(cfg.Eligible(d, d.Targets...)) != "[a]" {
			t.Errorf("%s: %v serve, %v may copy", c.name, got, cfg.Eligible(d, d.Targets...))
		}
	}
}

func TestSamePathAtAnotherSiteHasItsOwnRecord(t *testing.T) {
	a, b := Location{Name: "a", Settings: Settings{Dir: "/srv", Site: "one"}}, Location{Name: "b", Settings: Settings{Dir: "/srv", Site: "two"}}
	if got := (Dataset{Source: a, Targets: []Location{b}}).record(b, nil).boundTo(); got != "b" {
		t.Errorf("the record of b is bound to %s", got)
	}
}
