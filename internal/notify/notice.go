package notify

import (
	"cmp"
	"time"

	"github.com/scloudstack/pharos/internal/alert"
	"github.com/scloudstack/pharos/policy"
)

// Notice is a change without an end that the receivers get once, such as a new direction of a dataset.
type Notice struct {
	Code           policy.AlarmCode
	Cause          string // a notice replaces the former notice with this cause
	Title, Command string
	Since          time.Time
	Order          time.Time // grows with each notice of a cause, even if a clock is wrong; zero if Since does
	Learned        time.Time // when the cluster got to know the change
}

// unsent returns the notices that were learned in the last day and that the records lack.
func unsent(notices []Notice, sent records, now time.Time) []change {
	var list []change
	for _, n := range notices {
		if order := cmp.Or(n.Order, n.Since); order.After(sent[n.Cause].Since) && now.Sub(n.Learned) < eventsKept {
			list = append(list, change{state: alert.Happened, notice: &n, records: records{n.Cause: {Since: order, Number: order.UnixMilli()}}})
		}
	}
	return list
}
