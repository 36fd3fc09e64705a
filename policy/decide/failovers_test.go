package decide

import (
	"strings"
	"testing"
)

func TestFailovers(t *testing.T) {
	const (
		sites     = "site city-a city;site city-b city;site remote far standby;"
		endpoints = ";endpoint city-a 203.0.113.10 check=a;endpoint city-b 203.0.113.20 check=b;endpoint remote 198.51.100.10 check=r;"
		failure   = "probe 3x1s a=refused b=ok r=ok;"
		recovery  = "probe 20x1s a=ok b=ok r=ok;"
		outage    = "probe 3x1s a=refused b=refused r=ok;"
	)
	for _, tt := range []struct {
		name, service, events string
		want                  uint64
	}{
		{"start", "failover", "", 0},
		{"lowered TTL", "failover", "probe a=refused b=ok r=ok", 0},
		{"failure", "failover", failure, 1},
		{"failure of one of two", "active-active", failure, 1},
		{"automatic return", "failover hold=1s", failure + recovery, 1},
		{"ramp", "failover return=ramp over=1m", failure + recovery + "+2m", 1},
		{"ordered return", "failover return=manual", failure + recovery + "return shop city-a", 2},
		{"outage with SERVFAIL", "failover all_down=servfail", failure + outage + "probe 20x1s a=refused b=ok r=ok", 1},
		{"outage with all endpoints", "failover all_down=all", failure + outage + "probe 20x1s a=refused b=ok r=ok", 1},
		{"failover after an outage", "failover all_down=servfail", failure + outage + "probe 20x1s a=ok b=refused r=ok", 2},
		{"drain", "failover", "drain site/city-a", 1},
		{"drain of a spare", "failover", "drain site/city-b", 0},
		{"dry run", "failover", "dry drain site/city-a", 0},
		{"other metro", "failover", "failover service/shop to=far", 1},
		{"reload", "failover", failure + sites + "service shop failover;endpoint city-a 203.0.113.99 check=b;reload", 1},
		{"promotion", "active-active follows=orders", "entry roles orders rank=1 primary=city-a replicas=city-b;entry roles orders rank=2 primary=city-b", 1},
	} {
		t.Run(tt.name, func(t *testing.T) {
			s := newStory(t)
			text := s.run(strings.ReplaceAll(sites+"service shop "+tt.service+endpoints+"start;probe a=ok b=ok r=ok;"+tt.events, ";", "\n"))
			if got := s.state.Failovers()["shop"]; got != tt.want {
				t.Errorf("found %d failovers, expected %d:\n%s", got, tt.want, text)
			}
		})
	}
}
