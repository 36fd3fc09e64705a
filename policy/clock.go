package policy

import "time"

// ClockDoubt is the reason why a node deletes and expires nothing by age; "" if its clock is trusted.
type ClockDoubt string

const (
	ClockDiffers     ClockDoubt = "differs"     // by more than a minute from most reachable nodes
	ClockJumped      ClockDoubt = "jumped"      // within the last hour
	ClockUnconfirmed ClockDoubt = "unconfirmed" // the node has started, and waits for the times of its peers
)

// ClockVerdict is the state of a node's clock. It is zero while the clock is trusted.
type ClockVerdict struct {
	Doubt   ClockDoubt
	Trusted time.Time // last time at which the clock was trusted; zero if there was none
	Agreed  time.Time // time of the other nodes; zero if too few of them trust their clocks
}
