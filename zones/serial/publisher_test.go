package serial

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/zones"
)

// During a flood of updates, the content has changed again when its version is stored.
func TestVersionWithOutdatedTextsIsTransferred(t *testing.T) {
	const text = "$TTL 60\n@ SOA ns hostmaster 1 2 3 4 5\n@ NS ns\nns A 192.0.2.1\nt TXT placeholder\n"
	z, _, err := zones.Parse("example.", strings.NewReader(text), "zone", zones.Options{})
	if err != nil {
		t.Fatal(err)
	}
	var s source
	change := func(address string, value int) {
		r := &policy.Revision{Records: map[string]policy.Records{
			"ns.example.": {Addresses: []netip.Addr{netip.MustParseAddr(address)}, TTL: 10},
			"t.example.":  {Texts: []string{fmt.Sprint(value)}},
		}}
		if err := s.update(new(zones.Editor).Apply([]*zones.Zone{z}, r.Records)[0], r); err != nil {
			t.Fatal(err)
		}
	}
	change("192.0.2.9", 0)
	written := s.content
	s.newest = Version{Number: 7, Digest: written.Digest()}
	for value := range maxRecent {
		change("192.0.2.9", 1+value)
		fx := Effects{Serial: 6}
		s.selectOffer(&fx)
		if !fx.Transfer || fx.Serial != 7 || s.offered != written {
			t.Fatalf("after %d updates: %+v", 1+value, fx)
		}
	}

	// The disk stores the next version only after further updates.
	s.selectOffer(&Effects{Write: Version{Number: 8}})
	next := s.content
	for value := range 2 * maxRecent {
		change("192.0.2.9", -1-value)
		s.selectOffer(&Effects{})
		if s.offered != written {
			t.Fatalf("the former version is refused after %d updates", 1+value)
		}
	}
	s.newest = Version{Number: 8, Digest: next.Digest()}
	s.selectOffer(&Effects{Write: Version{Number: 9}})
	if s.offered != next {
		t.Error("the next version is refused")
	}

	// A version with other addresses than the answers must not spread.
	change("192.0.2.10", 0)
	var fx Effects
	s.selectOffer(&fx)
	if fx.Transfer {
		t.Error("the former address is transferred")
	}
}
