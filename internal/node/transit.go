package node

import (
	"slices"
	"time"
)

// transitWindow is the number of reports that are compared. After a clock was set, that many can seem late.
const transitWindow = 30

// transit tells how late the last report of a node was. TCP needs seconds on a link that loses packets. The clocks of two
// nodes differ, so a report is compared with the fastest recent one (packet delay variation, RFC 5481, section 4.2).
type transit struct {
	offsets []time.Duration // from the time of the sender to that of the arrival, oldest first
	delay   time.Duration
}

// next returns the state after another report. made is zero if that states no time.
func (t transit) next(made, arrived time.Time) transit {
	if made.IsZero() {
		return transit{offsets: t.offsets}
	}
	offset := arrived.Sub(made)
	offsets := append(slices.Clone(t.offsets), offset)
	offsets = offsets[max(0, len(offsets)-transitWindow):]
	return transit{offsets: offsets, delay: max(0, offset-slices.Min(offsets))} // the difference of absurd times overflows
}
