package links

import (
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/scloudstack/pharos/integration/tier"
	"github.com/scloudstack/pharos/probe/link"
)

// TestDeadMember drops the requests of a quarter of the source ports, like a bundle of four with a
// dead member. The long form waits for the verdict that needs no budget.
func TestDeadMember(t *testing.T) {
	tier.Soak(t, time.Minute, tier.AlsoSystem)
	l := newLine(t)
	rules := `add table inet bundle; add chain inet bundle in { type filter hook input priority 0; }; ` +
		`add rule inet bundle in ip saddr ` + l.a.String() + ` udp dport 862 udp sport & 6 == 0 drop`
	if out, err := l.lab.Site("city-b").Router().Run(t.Context(), "nft", rules); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	budget, want := link.Budget{Loss: new(0.0)}, "packet loss"
	if tier.Long() {
		budget, want = link.Budget{}, "some flows lose all packets"
	}
	l.near.Set(link.Plan{Nodes: []netip.Addr{l.b}, Links: map[string]link.Target{"dwdm": {Reflectors: []netip.Addr{l.b}, Budget: budget}}})
	s := l.eventually(func(s link.Status) bool {
		return s.State == link.Degraded && strings.Contains(s.Reason, want) && s.Last1m.Replies > 40
	})
	if w := s.Last1m; w.LossOut <= w.LossIn || w.LossOut > 0.75 || s.Userspace {
		t.Errorf("found %+v", s)
	}
	t.Logf("%s; loss %s", s.Reason, link.Percent(s.Last1m.LossOut))
}
