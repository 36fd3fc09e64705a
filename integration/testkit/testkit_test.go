package testkit

import (
	"errors"
	"fmt"
	"net"
	"net/http"
	"os/exec"
	"testing"
	"testing/synctest"
	"time"
)

func TestPoll(t *testing.T) {
	failure := errors.New("failure")
	poll := Poll{For: 10 * time.Second, Every: time.Second}
	for _, tt := range []struct {
		name        string
		repeat      func(check func() error) error
		first, then error // the results of the first three checks, and of the others
		want        error
		checks      int
	}{
		{"Until succeeds", poll.Until, failure, nil, nil, 4},
		{"Until expires", poll.Until, failure, failure, failure, 12},
		{"Until ends early", poll.Until, errors.New("not yet"), Final(failure), failure, 4},
		{"Always succeeds", poll.Always, nil, nil, nil, 11},
		{"Always fails", poll.Always, nil, failure, failure, 4},
		{"Always checks once", Poll{}.Always, nil, failure, nil, 1},
	} {
		synctest.Test(t, func(t *testing.T) {
			checks := 0
			err := tt.repeat(func() error {
				if checks++; checks <= 3 {
					return tt.first
				}
				return tt.then
			})
			if !errors.Is(err, tt.want) || checks != tt.checks {
				t.Errorf("%s: found %v after %d checks, expected %v after %d", tt.name, err, checks, tt.want, tt.checks)
			}
		})
	}
}

func TestPortsAreReserved(t *testing.T) {
	seen := map[uint16]bool{}
	for range 500 { // without a reservation, two of them would be the same
		port := FreePort(t)
		if seen[port] {
			t.Fatalf("port %d was returned twice", port)
		}
		seen[port] = true
	}
}

func TestReady(t *testing.T) {
	for why, ready := range map[string]bool{"": true, "waiting for peers: see pharos status": true, "starting": false, "stopping": false} {
		socket := Socket(ShortDir(t))
		if Ready(socket) == nil {
			t.Error("a node without a socket is ready")
		}
		l, err := net.Listen("unix", socket)
		must(t, err)
		server := http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			if why != "" {
				http.Error(w, why, http.StatusServiceUnavailable)
			}
		})}
		go func() { _ = server.Serve(l) }()
		if err := Ready(socket); (err == nil) != ready {
			t.Errorf("%q: found %v, expected ready: %t", why, err, ready)
		}
		must(t, server.Close())
	}
}

func TestExitEndsTheWait(t *testing.T) {
	log := NewLog(t, "sh")
	p := Start(t, nil, exec.Command("sh", "-c", "echo broken >&2; exit 7"), log)
	err := Poll{}.Until(WhileRunning(p, True("an answer", func() bool { return false })))
	if want := fmt.Sprintf("process %d has exited: exit status 7", p.PID); err == nil || err.Error() != want || log.Text() != "broken\n" {
		t.Errorf("found %v and the log %q, expected %s", err, log.Text(), want)
	}
}
