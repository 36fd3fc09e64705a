package hosts

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/probe"
)

var shop = Endpoint{Service: "shop", Site: "cloud", Fall: 3, Rise: 10, Target: probe.Target{ID: "t", Host: "lb.example", Interval: time.Second}}

func addrs(text string) []netip.Addr { return words.Each(strings.Fields(text), netip.MustParseAddr) }

// found returns a lookup with IPv4 addresses.
func found(text string, ttl time.Duration) Lookup { return Lookup{{Addresses: addrs(text), TTL: ttl}} }

var servfail = Response{Err: errors.New("SERVFAIL")}

// rig runs a tracker alone, on a virtual clock.
type rig struct {
	tracker
	t       *testing.T
	now     time.Time
	dns     Lookup
	dead    string // addresses that fail their check
	stored  policy.HostAddresses
	last    policy.Observation
	lookups int
	others  []Peer
}

func newRig(t *testing.T, dns Lookup) *rig {
	r := &rig{t: t, now: time.Unix(1e9, 0), dns: dns}
	r.configure("a", []Endpoint{shop})
	return r
}

// after runs for some seconds, and compares the entry and the health of the endpoint.
func (r *rig) after(seconds int, want string, up bool) {
	r.t.Helper()
	for range seconds {
		r.second()
	}
	if !slices.Equal(r.stored.Addresses, addrs(want)) || up != (r.last.Outcome == policy.Success) {
		r.t.Fatalf("found %v and %+v, expected %s and up = %v", r.stored.Addresses, r.last, want, up)
	}
}

func (r *rig) second() {
	r.now = r.now.Add(time.Second)
	view := View{Stored: map[string]policy.HostAddresses{shop.Key(): r.stored}, Authors: map[string]policy.NodeID{shop.Key(): "a"}, Peers: r.others}
	r.follow(view, r.now)
	due, _ := r.due(r.now)
	for _, host := range due {
		r.lookups++
		r.names[host].apply(r.dns, r.now)
	}
	r.follow(view, r.now)
	checks := r.checks()
	results := r.withoutAddresses(r.now)
	for _, c := range checks["t"] {
		o := policy.Observation{Target: c.ID}
		if slices.Contains(addrs(r.dead), c.Address) {
			o.Outcome = policy.Refused
		}
		combined, _ := r.observe(o)
		results = append(results, combined...)
	}
	if len(results) != 1 {
		r.t.Fatalf("found the results %v, expected one in each interval", results)
	}
	r.last, view.Peers = results[0], append(view.Peers, Peer{Node: "a", Report: r.report()})
	if next, changed := r.changes(view, r.now)[shop.Key()]; changed {
		r.stored = next
	}
}

func TestLookupsFollowTheTTL(t *testing.T) {
	for ttl, want := range map[time.Duration]int{0: 24, 5 * time.Second: 24, 30 * time.Second: 4, time.Hour: 2} {
		r := newRig(t, found("192.0.2.1", ttl))
		r.after(120, "192.0.2.1", true)
		if r.lookups != want {
			t.Errorf("TTL %v: found %d lookups in 2 minutes, expected %d", ttl, r.lookups, want)
		}
	}
}

func TestSubsetsAddUpAndExpire(t *testing.T) {
	r := newRig(t, found("192.0.2.1 192.0.2.2", 20*time.Second))
	r.after(1, "192.0.2.1 192.0.2.2", true)
	r.dns = found("192.0.2.2 192.0.2.3", 5*time.Second) // the remainder in a cache
	r.after(59, "192.0.2.1 192.0.2.2 192.0.2.3", true)
	r.after(1, "192.0.2.2 192.0.2.3", true)
}

func TestInheritedAddressesEndWithTheFirstSuccess(t *testing.T) {
	r := newRig(t, found("192.0.2.2", time.Hour))
	r.stored, r.dead = policy.HostAddresses{Addresses: addrs("192.0.2.1"), Inherited: true}, "192.0.2.2"
	r.after(5, "192.0.2.1", false)
	r.dead = ""
	r.after(1, "192.0.2.2", true)
}

func TestChecksAddAndRemove(t *testing.T) {
	r := newRig(t, found("192.0.2.1 192.0.2.2", 0))
	r.dead = "192.0.2.2"
	r.after(5, "192.0.2.1", true)
	r.dead = ""
	r.after(1, "192.0.2.1 192.0.2.2", true)
	r.dead = "192.0.2.1"
	r.after(2, "192.0.2.1 192.0.2.2", true)
	r.after(1, "192.0.2.2", true)
	r.dead = ""
	r.after(9, "192.0.2.2", true)
	r.after(1, "192.0.2.1 192.0.2.2", true)
	r.dead = "192.0.2.1 192.0.2.2"
	r.after(60, "192.0.2.1 192.0.2.2", false)
	r.dead = "192.0.2.1"
	r.after(1, "192.0.2.2", true)
}

func TestOutageOfTheResolverExpiresNothing(t *testing.T) {
	r := newRig(t, found("192.0.2.1 192.0.2.2", 0))
	r.after(5, "192.0.2.1 192.0.2.2", true)
	r.dns = Lookup{servfail, servfail}
	r.after(300, "192.0.2.1 192.0.2.2", true)
	if len(r.alarms(r.now)) > 0 {
		t.Errorf("found %v before 5 minutes", r.alarms(r.now))
	}
	r.after(1, "192.0.2.1 192.0.2.2", true)
	if len(r.alarms(r.now)) != 1 {
		t.Error("found no alarm after 5 minutes")
	}
	r.tracker = tracker{} // a restart
	r.configure("a", []Endpoint{shop})
	r.after(60, "192.0.2.1 192.0.2.2", true)
	r.dns = found("192.0.2.2", 0)
	r.after(10, "192.0.2.1 192.0.2.2", true)
	r.after(5, "192.0.2.2", true)
}

func TestFailingAAAAIsNoOutage(t *testing.T) {
	r := newRig(t, Lookup{found("192.0.2.1", 0)[0], servfail})
	r.after(600, "192.0.2.1", true)
	if len(r.alarms(r.now)) > 0 {
		t.Errorf("found %v", r.alarms(r.now))
	}
	r.dns[1] = Response{Addresses: addrs("2001:db8::1")}
	r.after(5, "192.0.2.1 2001:db8::1", true)
	r.dns = Lookup{found("192.0.2.2", 0)[0], servfail}
	r.after(60, "192.0.2.2 2001:db8::1", true)
}

func TestMissingNameIsDownAlthoughItsAddressesAnswer(t *testing.T) {
	r := newRig(t, found("192.0.2.1", 0))
	r.after(5, "192.0.2.1", true)
	r.dns = Lookup{}
	r.after(15, "192.0.2.1", true)
	r.after(1, "192.0.2.1", false)
	r.tracker = tracker{} // a restart
	r.configure("a", []Endpoint{shop})
	r.after(1, "192.0.2.1", false)
	if !r.stored.Missing {
		t.Error("the entry does not say that the name is missing")
	}
	r.dns = found("192.0.2.7", 0)
	r.after(5, "192.0.2.7", true)
	if r.stored.Missing {
		t.Error("the entry still says that the name is missing")
	}
}

func TestNameThatExistsAgainIsNotMissing(t *testing.T) {
	r := newRig(t, found("192.0.2.1", 0))
	r.after(5, "192.0.2.1", true)
	r.dns = Lookup{}
	r.after(20, "192.0.2.1", false)
	r.dns, r.dead = found("192.0.2.7", 0), "192.0.2.7"
	r.after(5, "", false)
	if r.stored.Missing {
		t.Error("the entry hides a broken load balancer as a missing one")
	}
}

func TestLastIPv4AddressStaysBesideIPv6(t *testing.T) {
	r := newRig(t, Lookup{found("192.0.2.1", 0)[0], {Addresses: addrs("2001:db8::1")}})
	r.after(1, "192.0.2.1 2001:db8::1", true)
	r.dead = "192.0.2.1"
	r.after(30, "192.0.2.1 2001:db8::1", true)
	r.dns[0] = Response{}
	r.after(20, "2001:db8::1", true)
}

func TestNodeWithoutResponsesFollowsTheWriter(t *testing.T) {
	writer := func(i Insight) []Peer { return []Peer{{"w", "cloud", Report{"lb.example": {Insight: i}}}} }
	for _, own := range []Lookup{{{TTL: time.Hour}}, {servfail, servfail}} { // a cached NXDOMAIN, and an outage
		r := newRig(t, own)
		r.others = writer(Reaches)
		for i := range 2 * policy.MaxHostAddresses {
			address := fmt.Sprintf("198.18.0.%d", i)
			r.stored.Addresses = addrs(address)
			r.after(70, address, true)
			r.dead += " " + address
		}
		r.stored, r.others = policy.HostAddresses{Addresses: addrs("192.0.2.1"), Missing: true}, writer(NameMissing)
		r.after(1, "192.0.2.1", false)
	}
}

func TestAddressesAreBounded(t *testing.T) {
	r := newRig(t, Lookup{})
	for i := range 100 {
		r.dns = Lookup{{TTL: time.Hour}}
		for j := range policy.MaxHostAddresses {
			r.dns[0].Addresses = append(r.dns[0].Addresses, netip.MustParseAddr(fmt.Sprintf("198.18.%d.%d", i, j)))
		}
		r.now = r.now.Add(time.Minute)
		r.after(1, strings.Trim(fmt.Sprint(r.dns[0].Addresses), "[]"), true)
	}
}

func TestWriter(t *testing.T) {
	peer := func(node policy.NodeID, site policy.SiteID, i Insight) Peer {
		return Peer{node, site, Report{"lb.example": {Insight: i}}}
	}
	for want, peers := range map[policy.NodeID][]Peer{
		"at-site":  {peer("a", "city", Reaches), peer("at-site", "cloud", Reaches)},
		"first":    {peer("second", "city", Reaches), peer("first", "city", Reaches), {Node: "checks-nothing", Site: "cloud"}},
		"resolves": {peer("a", "cloud", ResolverFails), peer("b", "cloud", NameMissing), peer("resolves", "city", Resolves)},
		"":         {{Node: "checks-nothing"}},
	} {
		if got := (View{Peers: peers}).Writer(shop).Node; got != want {
			t.Errorf("found %q, expected %q", got, want)
		}
	}
}

// A reload can add a steered name without changing the ID of a check.
func TestChecksGetNewNames(t *testing.T) {
	var tr tracker
	e := Endpoint{Target: probe.Target{ID: "x", Host: "lb.example"}}
	tr.configure("a", []Endpoint{e})
	tr.names["lb.example"].apply(Lookup{{Addresses: []netip.Addr{probe.StandIn}}}, time.Now())
	tr.checks()
	e.Target.Names.Own = []string{"www.shop.example."}
	tr.configure("a", []Endpoint{e})
	if found := tr.checks()["x"]; len(found) != 1 || len(found[0].Names.Own) != 1 {
		t.Errorf("found %+v, expected one check with the new name", found)
	}
}

// Clients may not reach a private address, although it passes the check of the writer.
func TestPrivateAddressesBesidePublicOnesRaiseAnAlarm(t *testing.T) {
	for name, c := range map[string]struct {
		own, other string // the addresses that this node and another node resolve
		want       string // in the reason; "" for no alarm
	}{
		"both in one response":      {own: "172.31.0.9 192.0.2.1", want: "172.31.0.9 and to the public address 192.0.2.1"},
		"private for the writer":    {own: "172.31.0.9", other: "192.0.2.1", want: "172.31.0.9 and to the public address 192.0.2.1"},
		"private for its successor": {own: "192.0.2.1", other: "10.0.0.9", want: "10.0.0.9 and to the public address 192.0.2.1"},
		"shared addresses":          {own: "100.64.0.9", other: "192.0.2.1", want: "100.64.0.9 and to the public address 192.0.2.1"},
		"unique local addresses":    {own: "fd00::9", other: "2001:db8::1", want: "fd00::9 and to the public address 2001:db8::1"},
		"public subsets":            {own: "192.0.2.1", other: "192.0.2.2"},
		"an internal load balancer": {own: "10.0.0.8", other: "10.0.0.9 2001:db8::1"},
	} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t, found(c.own, 0))
			r.others = []Peer{{"b", "city", Report{"lb.example": {Insight: Reaches, Addresses: addrs(c.other)}}}}
			r.after(5, c.own, true)
			alarms := r.alarms(r.now)
			reasons := strings.Join(words.Each(alarms, func(a policy.AlarmStatus) string { return a.Reason }), "; ")
			if (len(alarms) > 0) != (c.want != "") || !strings.Contains(reasons, c.want) {
				t.Errorf("found the alarms %q, expected %q", reasons, c.want)
			}
			r.dns, r.others = found("192.0.2.7", 0), nil
			r.after(30, "192.0.2.7", true)
			if left := r.alarms(r.now); len(left) > 0 {
				t.Errorf("found %v after the repair", left)
			}
		})
	}
}
