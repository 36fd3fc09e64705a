package link

import "time"

// State is the condition of a link.
type State string

// The states of a link.
const (
	OK       State = "ok"
	Degraded State = "degraded" // the budget was exceeded, flows were dead, or the link failed repeatedly, less than a minute ago
	Down     State = "down"     // no reply for a second
	Unknown  State = "unknown"  // not measured
)

// The highest limits that a link can exceed: longer round-trip times are not recorded.
const (
	MaxRTT    = 2 * time.Second
	MaxJitter = time.Second
)

// Budget has the limits of a link. A duration of 0 and a nil Loss are no limit.
type Budget struct {
	RTT    time.Duration `json:"rtt_ns,omitempty" doc:"for the median of 3 seconds"`
	Jitter time.Duration `json:"jitter_ns,omitempty" doc:"for the variation of 10 seconds"`
	Loss   *float64      `json:"loss,omitempty" doc:"for the last 1,000 packets in each direction, as a fraction of 1"`
}

// Status has the results of a link, measured from one of its ends.
type Status struct {
	State  State         `json:"state" enum:"ok,degraded,down,unknown"`
	Since  time.Time     `json:"since,omitzero" doc:"time of the last change of state"`
	Reason string        `json:"reason,omitempty" doc:"why the state is not ok"`
	Outage time.Duration `json:"outage_ns,omitempty" doc:"length of a past outage whose lost packets are the only reason for the state degraded"`

	Last10s Window `json:"last_10s"`
	Last1m  Window `json:"last_1m"`
	Last10m Window `json:"last_10m"`

	Error      time.Duration `json:"error_ns" doc:"measurement error of the node: its median round-trip time over loopback"`
	Unreliable bool          `json:"unreliable,omitempty" doc:"the error is above a tenth of the limit for the round-trip time"`
	Userspace  bool          `json:"userspace,omitempty" doc:"most timestamps are not from the kernel, so the results are too high"`
}

// Window has the statistics of a period. Without a reply in the period, all values are unknown,
// except for a loss above 0.
type Window struct {
	Replies int           `json:"replies" doc:"number of replies; 0: the other values are unknown, except for a loss above 0"`
	P50     time.Duration `json:"rtt_p50_ns"`
	P99     time.Duration `json:"rtt_p99_ns"`
	Max     time.Duration `json:"rtt_max_ns"`
	Jitter  time.Duration `json:"jitter_ns" doc:"p75 - p25 of the round-trip time"`
	LossOut float64       `json:"loss_out" doc:"loss from the measuring end to the other one, as a fraction of 1"`
	LossIn  float64       `json:"loss_in" doc:"loss in the opposite direction"`
}

// Reversed returns the status as if it was measured from the other end.
func (s Status) Reversed() Status {
	for _, w := range []*Window{&s.Last10s, &s.Last1m, &s.Last10m} {
		w.LossOut, w.LossIn = w.LossIn, w.LossOut
	}
	return s
}
