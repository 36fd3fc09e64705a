package summary

import (
	"testing"

	"github.com/scloudstack/pharos/policy"
)

func TestVerdictIsUp(t *testing.T) {
	for _, tt := range []struct {
		name   string
		change func(*policy.Status)
		up     bool
	}{
		{"healthy", func(*policy.Status) {}, true},
		{"without redundancy", func(st *policy.Status) { fail(st, "city-a", "refused"); answerWith(st, 1) }, true},
		{"down", func(st *policy.Status) { fail(st, "city-a", "refused"); fail(st, "city-b", "refused") }, false},
		{"blocked", func(st *policy.Status) { st.Services[1].BlockedBy = "to-remote-41c7" }, false},
		{"no services", func(st *policy.Status) { st.Services = nil }, false},
	} {
		st := threeSites(2)
		tt.change(&st)
		if v := New(st, nil).Verdict; v.Up != tt.up {
			t.Errorf("%s: found %+v, expected Up %t", tt.name, v, tt.up)
		}
	}
}
