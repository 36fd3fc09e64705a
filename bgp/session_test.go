package bgp

import (
	"log/slog"
	"net/netip"
	"testing"
	"time"
)

func TestFlapping(t *testing.T) {
	at := func(second int) time.Time { return time.Unix(int64(second), 0) }
	for _, tt := range []struct {
		name    string
		changes []int // seconds at which the session starts and ends, in turn
		now     int
		want    time.Time
	}{
		{name: "one outage", changes: []int{0, 100, 125}, now: 135},
		{name: "two reloads", changes: []int{0, 10, 15, 40, 45}, now: 46},
		{name: "a short series", changes: []int{0, 1, 2, 3, 4, 5, 6}, now: 35},
		{name: "stable between the ends", changes: []int{0, 40, 41, 80, 81, 120, 121}, now: 122},
		{name: "flapping and down", changes: []int{0, 1, 15, 16, 30, 31}, now: 32, want: at(1)},
		{name: "flapping and up", changes: []int{0, 1, 15, 16, 30, 31, 32}, now: 61, want: at(1)},
		{name: "stable again", changes: []int{0, 1, 15, 16, 30, 31, 32}, now: 62},
		{name: "one end after that", changes: []int{0, 1, 15, 16, 30, 31, 32, 62}, now: 63},
	} {
		peer := netip.MustParseAddr("10.1.0.1")
		s := sessions{log: slog.New(slog.DiscardHandler), wake: func() {}, all: map[netip.Addr]*session{}}
		s.add(peer)
		for i, second := range tt.changes {
			s.changed(peer, i%2 == 0, "", at(second))
		}
		history := s.get(peer)
		if got := history.flappingSince(at(tt.now)); !got.Equal(tt.want) {
			t.Errorf("%s: found %v, expected %v", tt.name, got, tt.want)
		}
	}
}
