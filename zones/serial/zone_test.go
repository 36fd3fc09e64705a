package serial

import (
	"errors"
	"math"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/scloudstack/pharos/policy"
)

const shop = "shop.example."

var (
	noon     = time.Date(2031, 3, 1, 12, 0, 0, 0, time.UTC)
	provider = Secondary{"provider", netip.MustParseAddrPort("198.51.100.53:53")}
	x, y     = [32]byte{1}, [32]byte{2}
)

func clusterOf(self policy.NodeID) Cluster {
	nodes := []policy.NodeID{"a1", "b1", "c1"}
	return Cluster{Self: self, Nodes: nodes, Ready: []policy.NodeID{self}, Quorum: true, OwnOrder: true, VoteTTL: 3 * time.Second}
}

// zoneWith returns a zone whose secondary has answered with a serial, or has failed if that is 0.
func zoneWith(serial uint32) *Zone {
	z := NewZone(shop, 0)
	z.SetSecondaries([]Secondary{provider}, noon)
	var err error
	if serial == 0 {
		err = errors.New("it answers SERVFAIL")
	}
	z.Answered(provider, serial, err, noon)
	return z
}

func TestStep(t *testing.T) {
	for _, tc := range []struct {
		name      string
		change    func(*Cluster)
		newest    Version
		file      uint32
		secondary uint32
		serial    uint32
		transfer  bool
		write     uint64
	}{
		{name: "first version", file: 100, serial: 100, write: 101},
		{name: "first version with a high serial", file: 1<<31 + 1, serial: 1<<31 + 1, write: 1<<31 + 5},
		{name: "former primary", file: 100, secondary: 500, serial: 100, write: 501},
		{name: "same content", newest: Version{Number: 104, Digest: x}, file: 100, secondary: 104, serial: 104, transfer: true},
		{name: "other content", newest: Version{Number: 105, Digest: y}, file: 100, serial: 104, write: 109},
		{name: "higher file", newest: Version{Number: 105, Digest: y}, file: 200, serial: 104, write: 201},
		{name: "wraparound", newest: Version{Number: math.MaxUint32, Digest: y}, file: math.MaxUint32 - 9, serial: math.MaxUint32 - 1, write: 1<<32 + 1},
		{name: "forged rank", newest: Version{Number: math.MaxUint64, Digest: y}, file: math.MaxUint32, serial: math.MaxUint32 - 1},
		{name: "secondary ahead", newest: Version{Number: 105, Digest: x}, secondary: 300, serial: 105, transfer: true, write: 301},
		{
			name: "secondary ahead without quorum", change: func(c *Cluster) { c.Quorum = false },
			newest: Version{Number: 105, Digest: x}, secondary: 300, serial: 105, transfer: true,
		},
		{
			name: "other content without quorum", change: func(c *Cluster) { c.Quorum = false },
			newest: Version{Number: 105, Digest: y}, secondary: 105, serial: 104,
		},
		{
			name: "secondary ahead after an order", change: func(c *Cluster) { c.Quorum = false },
			newest: Version{Number: 105, Digest: x, Bids: 1}, secondary: 300, serial: 105, transfer: true, write: 301,
		},
		{name: "quorum ends the bids", newest: Version{Number: 105, Digest: x, Bids: 1}, secondary: 105, serial: 105, transfer: true, write: 109},
		{
			name: "first node lacks quorum", newest: Version{Number: 104, Digest: y}, serial: 103, write: 105,
			change: func(c *Cluster) {
				c.Ready, c.Reports = c.Nodes, map[policy.NodeID]Report{"a1": {NoQuorum: true, Zones: map[string]uint32{shop: 104}}}
			},
		},
		{
			name: "another writer", change: func(c *Cluster) { c.Ready = c.Nodes },
			newest: Version{Number: 104, Digest: y}, serial: 103,
		},
		{
			name: "first node can't store", newest: Version{Number: 104, Digest: y}, serial: 103, write: 105,
			change: func(c *Cluster) {
				c.Ready, c.Reports = c.Nodes, map[policy.NodeID]Report{"a1": {CannotStore: true, Zones: map[string]uint32{shop: 104}}}
			},
		},
		{
			name: "first node lacks the zone", newest: Version{Number: 104, Digest: y}, serial: 103, write: 105,
			change: func(c *Cluster) { c.Ready, c.Reports = c.Nodes, map[policy.NodeID]Report{"a1": {}} },
		},
		{
			name: "lost disk", change: func(c *Cluster) { c.Rejoined = noon.Add(10 * time.Second) },
			newest: Version{Number: 104, Digest: y, Written: noon}, serial: 103, write: 105 + 4*(minLost+10),
		},
	} {
		c := clusterOf("b1")
		if tc.change != nil {
			tc.change(&c)
		}
		fx := zoneWith(tc.secondary).Step(c, tc.newest, Content{Digest: x, FileSerial: tc.file}, noon)
		if fx.Serial != tc.serial || fx.Transfer != tc.transfer || fx.Write.Number != tc.write {
			t.Errorf("%s: found serial %d, transfer %t, write %d; expected %d, %t, %d", tc.name, fx.Serial, fx.Transfer, fx.Write.Number, tc.serial, tc.transfer, tc.write)
		}
	}
}

func TestFirstVersionWaitsForSecondaries(t *testing.T) {
	z := NewZone(shop, 0)
	z.SetSecondaries([]Secondary{provider}, noon)
	if fx := z.Step(clusterOf("a1"), Version{}, Content{Digest: x, FileSerial: 1}, noon); len(fx.Ask) != 1 || fx.Write.Number != 0 {
		t.Errorf("found %+v, expected a query and no version", fx)
	}
}

func TestRejectedSerialIsNotReused(t *testing.T) {
	z, c := zoneWith(0), clusterOf("a1")
	first := z.Step(c, Version{}, Content{Digest: x, FileSerial: 1}, noon).Write
	if fx := z.Step(c, Version{}, Content{Digest: y, FileSerial: 1}, noon.Add(minInterval)); fx.Write.Number != 0 {
		t.Errorf("found a second write during the first: %+v", fx)
	}
	z.Stored()
	if second := z.Step(c, Version{}, Content{Digest: y, FileSerial: 1}, noon.Add(minInterval)).Write; second.Number <= first.Number {
		t.Errorf("found %d after %d", second.Number, first.Number)
	}
}

func TestSecondaryThatRaisesTheSerial(t *testing.T) {
	z, newest, writes := zoneWith(0), Version{}, 0
	for now := noon; now.Before(noon.Add(10 * time.Minute)); now = now.Add(time.Second) {
		z.Answered(provider, newest.Serial()+1, nil, now)
		if v := z.Step(clusterOf("a1"), newest, Content{Digest: x, FileSerial: 1}, now).Write; v.Number != 0 {
			newest, writes = v, writes+1
			z.Stored()
		}
	}
	if writes < 10 || writes > 20 {
		t.Errorf("found %d versions in 10 minutes, expected about one per minute", writes)
	}
}

func TestFloodOfTextsIsPacedButAddressesAreNot(t *testing.T) {
	z, c := zoneWith(104), clusterOf("b1")
	newest, versions := Version{Number: 104, Digest: x, Answers: 1}, 0
	for i := range 100 {
		now := noon.Add(time.Duration(i) * 10 * time.Millisecond)
		fx := z.Step(c, newest, Content{Digest: [32]byte{9, byte(i)}, Answers: 1}, now)
		if fx.Write.Number == 0 && fx.Wake.Sub(now) > minInterval {
			t.Fatalf("after %d updates, the next step is at %v", i, fx.Wake)
		}
		if fx.Write.Number != 0 {
			newest = fx.Write
			versions++
			z.Stored()
		}
	}
	if versions != 4 {
		t.Errorf("found %d versions in a second, expected 4", versions)
	}
	if z.Step(c, newest, Content{Digest: y, Answers: 2}, noon.Add(991*time.Millisecond)).Write.Number == 0 {
		t.Error("a change of addresses waits")
	}
}

func TestOnlyAnOrderThatChangesAnswersAllowsVersions(t *testing.T) {
	type step struct{ orders, answers uint64 } // without answers, the node waits for peers
	for name, tc := range map[string]struct {
		steps  []step // after a start; the newest version has the answers 1
		writes bool
	}{
		"order":                        {[]step{{0, 1}, {2, 2}}, true},
		"order before the first step":  {[]step{{2, 2}}, true},
		"order while the node waits":   {[]step{{0, 0}, {2, 0}, {2, 2}}, true},
		"start with other services":    {[]step{{0, 2}}, false},
		"reload":                       {[]step{{0, 1}, {0, 2}}, false},
		"order for another zone":       {[]step{{0, 1}, {2, 1}}, false},
		"reload, then such an order":   {[]step{{0, 2}, {2, 2}}, false},
		"such an order, then a reload": {[]step{{0, 1}, {2, 1}, {2, 2}}, false},
	} {
		z, c := zoneWith(104), clusterOf("c1")
		var fx Effects
		for _, b := range tc.steps {
			c.Quorum, c.Orders = false, b.orders
			fx = z.Step(c, Version{Number: 104, Digest: x, Answers: 1}, Content{Digest: [32]byte{byte(2 * b.answers)}, Answers: b.answers}, noon)
		}
		if writes := fx.Write.Number != 0; writes != tc.writes {
			t.Errorf("%s: found %+v", name, fx.Write)
		}
	}
}

func TestOrderBeforeTheLossOfQuorum(t *testing.T) {
	for name, tc := range map[string]struct {
		writer   policy.NodeID // while c1 has quorum
		shared   bool          // the other sites vote with the answers of the order
		lossFrom time.Duration
		bids     uint8 // of the last version
	}{
		"the node has written a version":   {"c1", false, 3 * time.Second, maxBids},
		"the writer is on the other side":  {"a1", false, 3 * time.Second, maxBids},
		"the writer dies with the order":   {"a1", true, 3 * time.Second, maxBids},
		"the others have the order":        {"c1", true, 3 * time.Second, 0},
		"the others always answer unalike": {"c1", false, time.Minute, 0},
	} {
		z, c := zoneWith(104), clusterOf("c1")
		newest := Version{Number: 104, Digest: x, Answers: 1}
		z.Step(c, newest, Content{Digest: x, Answers: 1}, noon)
		c.Orders, c.Shared, c.Ready = 2, tc.shared, []policy.NodeID{tc.writer}
		for passed := time.Duration(0); passed < 2*time.Minute; passed += time.Second {
			if passed >= tc.lossFrom {
				c.Quorum, c.Shared, c.Ready = false, false, []policy.NodeID{"c1"}
			}
			if v := z.Step(c, newest, Content{Digest: y, Answers: 2}, noon.Add(passed)).Write; v.Number != 0 {
				newest = v
				z.Stored()
			}
		}
		if newest.Digest != y || newest.Bids != tc.bids || newest.Number > 110 {
			t.Errorf("%s: found %+v, expected the answers of the order with %d bids, in at most two versions", name, newest, tc.bids)
		}
	}
}

// Both sides stay alive, and each version reaches the secondary at once.
func TestOutbiddingEnds(t *testing.T) {
	type side struct {
		*Zone
		cluster Cluster
		own     Content
		newest  Version
	}
	first := Version{Number: 104, Digest: x, Answers: 1}
	majority := &side{zoneWith(104), clusterOf("a1"), Content{Digest: x, Answers: 1}, first}
	ordered := &side{zoneWith(104), clusterOf("c1"), Content{Digest: y, Answers: 2}, first}
	ordered.Step(ordered.cluster, first, majority.own, noon)
	ordered.cluster.Quorum, ordered.cluster.Orders, ordered.cluster.Unreachable = false, 2, []policy.SiteID{"a", "b"}
	served, last, now := first, noon, noon
	for ; now.Before(noon.Add(time.Hour)); now = now.Add(100 * time.Millisecond) {
		for _, s := range []*side{majority, ordered} {
			s.cluster.Split = true
			fx := s.Step(s.cluster, s.newest, s.own, now)
			if fx.Write.Number != 0 {
				s.newest, served, last = VersionOf(fx.Write.Entry(shop)), fx.Write, now
				s.Stored()
			}
			if len(fx.Ask) > 0 {
				s.Answered(provider, served.Serial(), nil, now)
			}
		}
	}
	if took := last.Sub(noon); took < 150*time.Second || took > 6*time.Minute || served.Digest != x {
		t.Errorf("found the last version %+v after %v, expected that of the majority after about three minutes", served, took)
	}
	alarms := Alarms([]Status{ordered.status(ordered.cluster)}, "c1", now)
	if len(alarms) != 1 || alarms[0].Severity != policy.Critical || !strings.HasPrefix(alarms[0].Command, "pharos site lost a b ") {
		t.Errorf("found %+v, expected a critical alarm with the command", alarms)
	}
}

func TestAlarm(t *testing.T) {
	for lag, want := range map[string]int{"stuck": 1, "one version": 0} {
		z, c, now := zoneWith(100), clusterOf("a1"), noon
		for number := uint64(104); number < 104+4*7; number += 4 {
			now = now.Add(time.Minute)
			z.Step(c, Version{Number: number, Digest: x}, Content{Digest: x, FileSerial: 1}, now)
			if lag == "one version" {
				z.Answered(provider, uint32(number-4), nil, now)
			}
		}
		status := []Status{z.status(c)}
		if own, other := Alarms(status, "a1", now), Alarms(status, "b1", now); len(own) != want || len(other) != 0 {
			t.Errorf("%s: found %+v on the writer and %+v elsewhere, expected %d and none", lag, own, other, want)
		}
	}
}

func TestAlarmAboutFormerAddresses(t *testing.T) {
	for answers, want := range map[uint64]int{7: 0, 8: 1} {
		z, c := zoneWith(100), clusterOf("a1")
		z.Step(c, Version{Number: 100, Digest: x, Answers: 7}, Content{Digest: x, FileSerial: 1, Answers: 7}, noon)
		z.Step(c, Version{Number: 104, Digest: y, Answers: answers}, Content{Digest: y, FileSerial: 1, Answers: answers}, noon)
		found := Alarms([]Status{z.status(c)}, "a1", noon.Add(outdatedAfter))
		if len(found) != want || want > 0 && found[0].Severity != policy.Critical {
			t.Errorf("with the addresses %d after 7: found %+v, expected %d critical alarms", answers, found, want)
		}
	}
}
