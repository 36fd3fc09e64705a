package notify

import (
	"testing"
	"time"

	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/policy"
)

func TestWrongClockKeepsEvents(t *testing.T) {
	at := time.Date(2026, 12, 1, 12, 0, 0, 0, time.UTC)
	for doubt, want := range map[policy.ClockDoubt]int{policy.ClockJumped: 1, "": 0} {
		h, seen := newHistory(), &tracker{}
		h.add(api.Event{At: at})
		seen.view.Now, seen.decision.ClockDoubt = at.AddDate(2, 0, 0), doubt
		h.update(seen)
		if len(h.state.Events) != want {
			t.Errorf("doubt %q: found %d events, expected %d", doubt, len(h.state.Events), want)
		}
	}
}
