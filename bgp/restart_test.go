package bgp

import (
	"log/slog"
	"net/netip"
	"slices"
	"testing"
	"time"
)

func twoPeers(hold time.Duration) []Peer {
	return []Peer{
		{Address: netip.MustParseAddr("127.0.0.2"), ASN: 65000, Hold: hold},
		{Address: netip.MustParseAddr("127.0.0.3"), ASN: 65000, Hold: hold},
	}
}

// No router answers, so the test writes the history of the sessions.
func TestSessionsRestartInTurn(t *testing.T) {
	const changed = 6 * time.Second
	for _, tc := range []struct {
		name      string
		added, up time.Duration // ages of the first peer and of its session; 0: it is down
		restarts  bool          // the second
	}{
		{"still down", time.Second, 0, false},
		{"the end of the former session is not reported yet", time.Second, time.Hour, false},
		{"up again", 4 * time.Second, settle, true},
		{"stays down", defaultRestartLimit, 0, true},
	} {
		log := slog.New(slog.DiscardHandler)
		s, err := startServer(Config{ASN: 65010, Address: netip.MustParseAddr("127.0.0.1")}, New(Config{}, log, nil).sessions, log)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(s.stop)
		s.stopWatch() // its events would overwrite that history
		configure := func(hold time.Duration) (first, second *peer) {
			peers := twoPeers(hold)
			if err := s.configure(peers); err != nil {
				t.Fatal(err)
			}
			return s.peers[peers[0].Address], s.peers[peers[1].Address]
		}
		age := func(p *peer, added, up time.Duration) {
			p.added = time.Now().Add(-added)
			s.sessions.mu.Lock()
			defer s.sessions.mu.Unlock()
			s.sessions.all[p.Address] = &session{up: up > 0, since: time.Now().Add(-up)}
		}
		first, second := configure(0)
		age(first, 2*time.Hour, time.Hour)
		age(second, 2*time.Hour, time.Hour)
		if first, second = configure(changed); first.Hold != changed || second.Hold == changed || !s.postponed {
			t.Fatalf("expected that only the first session restarts: %+v, %+v", first, second)
		}
		age(first, tc.added, tc.up)
		if _, second = configure(changed); (second.Hold == changed) != tc.restarts || s.postponed == tc.restarts {
			t.Errorf("%s: found %+v, postponed: %v", tc.name, second, s.postponed)
		}
	}
}

func TestInterrupts(t *testing.T) {
	same, changed := twoPeers(0), twoPeers(6*time.Second)
	bfd := slices.Clone(same)
	bfd[0].BFD = time.Second
	for _, tc := range []struct {
		name string
		up   int
		next Config
		want bool
	}{
		{"two sessions change", 2, Config{Peers: changed}, false},
		{"the only working session changes", 1, Config{Peers: changed}, true},
		{"no session works", 0, Config{Peers: changed}, false},
		{"BFD changes", 1, Config{Peers: bfd}, false},
		{"a peer is removed", 2, Config{Peers: same[:1]}, false},
		{"a peer is removed and the other changes", 2, Config{Peers: changed[:1]}, true},
		{"the ASN changes", 2, Config{ASN: 65011, Peers: same}, true},
	} {
		s := New(Config{Peers: same}, slog.New(slog.DiscardHandler), nil)
		for _, p := range same[:tc.up] {
			s.sessions.all[p.Address] = &session{up: true}
		}
		if got := s.Interrupts(tc.next); got != tc.want {
			t.Errorf("%s: found %v", tc.name, got)
		}
	}
}
