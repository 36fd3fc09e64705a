package agent

import (
	"net/netip"
	"testing"

	"github.com/scloudstack/pharos/policy"
)

func TestReply(t *testing.T) {
	at := func(address string) []policy.Member {
		return []policy.Member{{Addrs: []netip.Addr{netip.MustParseAddr(address)}}}
	}
	r := &policy.Revision{Answers: map[string]*policy.Answer{
		"orders.db.example.": {Choices: []policy.Choice{{A: at("10.1.0.20"), AAAA: at("2001:db8::20")}}},
		"failed.db.example.": {Fail: true},
	}}
	for request, want := range map[string]string{
		"orders.db.example 10.1.0.20\n":       "up\n",
		"Orders.db.example. 2001:db8::20\r\n": "up\n",
		"orders.db.example 10.2.0.20\n":       "down #not in the answer\n",
		"order.db.example 10.1.0.20\n":        "down #the name in agent-send belongs to no service\n",
		"orders.db.example\n":                 "down #expected a name and an address in agent-send\n",
		"failed.db.example 10.1.0.20\n":       "",
	} {
		if got := reply(r, request); got != want {
			t.Errorf("%q: found %q, expected %q", request, got, want)
		}
	}
	if got := reply(nil, "orders.db.example 10.1.0.20\n"); got != "" {
		t.Errorf("found %q without answers, expected no reply", got)
	}
}
