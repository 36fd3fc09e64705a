package plan

import (
	"errors"
	"testing"
	"time"

	"github.com/scloudstack/pharos/database/replicaset"
)

// TestFailedRebuilds limits the copies of a server whose rebuild fails. One that can't even start is repeated.
func TestFailedRebuilds(t *testing.T) {
	failure := errors.New("exit status 1")
	for _, tt := range []struct {
		name     string
		took     time.Duration
		results  []error
		repeated bool
	}{
		{"success", time.Hour, []error{nil}, false},
		{"host unreachable", time.Second, []error{failure, failure, failure}, true},
		{"link cut during the copy", time.Hour, []error{failure}, true},
		{"new copy does not start", time.Hour, []error{failure, failure}, false},
	} {
		t.Run(tt.name, func(t *testing.T) {
			m := &member{Member: &replicaset.Member{Database: &Database{Name: "orders"}}, rejoin: rejoin{rebuild: true}}
			for _, err := range tt.results {
				p := &program{started: time.Now().Add(-tt.took), ended: make(chan struct{}), err: err}
				if m.rejoin.program = p; !m.rebuilding() {
					t.Fatal("the program has ended too early")
				}
				if close(p.ended); m.rebuilding() {
					t.Fatal("the program has not ended")
				}
			}
			m.rejoin.next = time.Time{}
			if again := m.rejoin.rebuild && m.rejoinDue(); again != tt.repeated {
				t.Errorf("found %+v, want another rebuild: %t", m.rejoin, tt.repeated)
			}
		})
	}
}
