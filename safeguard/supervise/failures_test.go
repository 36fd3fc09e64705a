package supervise

import (
	"testing"
	"time"
)

func TestOnlyLastingFailuresAreDue(t *testing.T) {
	f, start := Failures{}, time.Now()
	for _, c := range []struct {
		second       time.Duration
		failed, want bool
	}{
		{0, true, false},
		{50, false, false},
		{70, true, false},
		{129, true, false},
		{130, true, true},
		{729, true, false},
		{730, true, true},
	} {
		if got := f.Due("task", c.failed, start.Add(c.second*time.Second)); got != c.want {
			t.Errorf("second %d: found %t, expected %t", c.second, got, c.want)
		}
	}
}
