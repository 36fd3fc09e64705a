package clockguard

import (
	"time"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

// confirmAlarmDelay is the time after a start in which a node waits for its peers without an alarm.
const confirmAlarmDelay = 5 * time.Minute

// Alarms returns an alarm while the clock is not trusted.
func (g *Guard) Alarms(now time.Time) []policy.AlarmStatus {
	g.mu.Lock()
	defer g.mu.Unlock()
	a := policy.AlarmStatus{
		Code: policy.AlarmClockSkew, Severity: policy.Warning, Cause: "clock",
		Title:   "nothing expires or is deleted by age",
		Command: "timedatectl status",
	}
	resumes := func(at time.Time) string {
		return "check the time synchronization. If the clock is right, wait until " + at.UTC().Format("15:04 UTC")
	}
	switch doubt := g.check(now).Doubt; {
	case doubt == policy.ClockDiffers && now.Sub(g.lastVote) > voteWindow:
		a.Reason = "the clock differs by more than a minute from most of the nodes that were reachable last"
		a.Remedy = "check the time synchronization. If the clock is right, start another node, or remove the lost nodes from the configuration"
	case doubt == policy.ClockDiffers:
		a.Reason = "the clock differs by more than a minute from most reachable nodes"
		a.Remedy = "compare the clocks in 'pharos cluster status', and fix the time synchronization"
	case doubt == policy.ClockJumped && g.jump < 0:
		a.Reason, a.Remedy = "the clock jumped back by "+words.Duration(g.jump.Abs()), resumes(g.jumped.Add(Hold))
	case doubt == policy.ClockJumped:
		a.Reason = "the clock jumped ahead by " + words.Duration(g.jump) + ", or the node did not run for that time"
		a.Remedy = resumes(g.jumped.Add(Hold))
	case doubt == policy.ClockUnconfirmed && now.Sub(g.started) > confirmAlarmDelay:
		a.Reason, a.Remedy = "no other node has confirmed the clock since the start", resumes(g.confirm)
	default:
		return nil
	}
	return []policy.AlarmStatus{a}
}
