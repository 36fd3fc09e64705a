package replication

import (
	"crypto/ed25519"
	"fmt"
	"net/netip"
	"testing"

	"github.com/scloudstack/pharos/store"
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
		{"points at the same node", Dataset{Source: path, Targets: []Location{ofA}, Points: &Points{}}, "[a]"}, // to be read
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

// The vault is a directory of the node b. The host of the test has the same path, with nothing in it.
func TestVaultIsOnePlace(t *testing.T) {
	vault := Location{Name: "vault", Dir: t.TempDir(), Node: "b", Site: "two", Prefix: "db/"}
	address := func(host byte) netip.AddrPort {
		return netip.AddrPortFrom(netip.AddrFrom4([4]byte{192, 0, 2, host}), 1)
	}
	cfg := Config{
		Node: "a", Site: "one", Active: true, Signers: signers("a", "b"), Stores: map[string]Settings{},
		Nodes:    []Node{{Name: "a", Site: "one", Address: address(1)}, {Name: "b", Site: "two", Address: address(2)}},
		Datasets: []Dataset{{Targets: []Location{vault}, Points: &Points{Database: &Database{}, Places: []RestorePlace{{Node: "a", Site: "one"}}}}},
	}
	key := func() (ed25519.PrivateKey, error) { return ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize)), nil }
	if _, err := cfg.WithKey(key).Datasets[0].Targets[0].Open(); err == nil {
		t.Error("a opens its own directory for a vault that nobody serves")
	}
	cfg.ServeDirectories()
	if e := cfg.Served("b").Stores["vault"]; len(e.Folders) > 0 || len(e.ReadOnly) != 1 {
		t.Errorf("b serves %+v, expected a folder that can only be read", e)
	}
	for name, c := range map[string]struct {
		cfg    Config
		remote bool
	}{
		"another host":           {cfg.WithKey(key).OnHost(address(1).Addr(), true), true},
		"the host of the vault":  {cfg.WithKey(key).OnHost(address(2).Addr(), true), false},
		"a host that is no node": {cfg.WithKey(key).OnHost(address(1).Addr(), false), false},
	} {
		if at, err := c.cfg.Datasets[0].Targets[0].Open(); err != nil || store.Remote(at.Store) != c.remote {
			t.Errorf("%s: found %v, %v", name, at.Store, err)
		}
	}
}

func TestSamePathAtAnotherSiteHasItsOwnRecord(t *testing.T) {
	a, b := Location{Name: "a", Dir: "/srv", Site: "one"}, Location{Name: "b", Dir: "/srv", Site: "two"}
	if got := (Dataset{Source: a, Targets: []Location{b}}).record(b, nil).boundTo(); got != "b" {
		t.Errorf("the record of b is bound to %s", got)
	}
}
