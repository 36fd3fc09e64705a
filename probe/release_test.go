package probe

import (
	"fmt"
	"net/netip"
	"testing"

	"github.com/scloudstack/pharos/integration/testkit"
)

// Votes and stored health name a target by its hash. With another hash, the same check would be
// another target on the nodes of the next release.
func TestHashesOfReleases(t *testing.T) {
	var got []byte
	for _, c := range []Check{{HTTP: &HTTP{URL: "https://{address}/"}}, {TCP: &TCP{Port: 443}}, {ICMP: &ICMP{}}, {DNS: &DNS{}}, {Exec: &Exec{}}} {
		got = fmt.Appendln(got, Target{Address: netip.MustParseAddr("192.0.2.1"), Check: c}.Hash(3, 10))
	}
	if want := testkit.Frozen(t, "hashes-1.txt", func() []byte { return got }); string(got) != string(want) {
		t.Errorf("found\n%sexpected\n%sA new setting needs the tag omitzero.", got, want)
	}
}
