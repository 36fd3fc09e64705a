package database

import (
	"time"

	"github.com/scloudstack/pharos/policy"
)

// QuietTime is the time without confirmed commits after which an operator's failover takes effect. The
// voters must have stopped to claim members from a free register by then.
const QuietTime = 60 * time.Second

// Failover has the settings for the automatic failover of a database.
type Failover struct {
	Pair  [2]policy.SiteID // the sites of the two members in one metro
	After time.Duration    // time without a reply or a confirmation until a member is claimed
	// NeverAlone makes a claimed member wait for the other one anyway (without_replica: wait).
	NeverAlone bool
	MaxPerHour int // automatic promotions
}

// Other returns the other site of the pair, or "" if site is not in the pair.
func (f *Failover) Other(site policy.SiteID) policy.SiteID {
	switch site {
	case f.Pair[0]:
		return f.Pair[1]
	case f.Pair[1]:
		return f.Pair[0]
	}
	return ""
}
