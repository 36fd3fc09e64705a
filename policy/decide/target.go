package decide

import (
	"fmt"
	"math"
	"time"

	"github.com/scloudstack/pharos/policy"
)

// recovery determines when a target of unknown health becomes up or down.
type recovery uint8

const (
	anyResult recovery = iota // the first result decides
	needsRise                 // it was down: up after rise successes
	needsFall                 // it was up before an isolation: up after one success, down after fall failures
)

// target is the health of a target by this node's checks.
type target struct {
	state        policy.HealthState
	recovery     recovery  // only for an unknown state
	fails        int       // failures in a row
	refusals     int       // negative responses among fails
	successes    int       // successes in a row while it is not up
	timeouts     int       // timeouts in a row without a later result; 0 while it is down
	checked      bool      // there is a result since the start of the node
	succeeded    bool      // one of these results is a success
	failingSince time.Time // first failure after the last success; zero if the last result is a success
	lastOutcome  policy.Outcome
	since        time.Time // last change of state
	lastResult   time.Time // time of the last result
	latency      time.Duration
	reason       string
	unable       int    // checks in a row that this host could not make
	unableReason string // the fault and its remedy
}

// isUncheckable reports whether this host can't check the target. It is then ignored when the node
// determines whether it is isolated.
func (t *target) isUncheckable(cfg policy.Target) bool { return t.unable >= max(cfg.Fall, 1) }

// countUnable counts a check that this host could not make. The state stays. If there are several
// in a row, the other counts start again.
func (t *target) countUnable(why string, cfg policy.Target) {
	t.unable, t.unableReason = t.unable+1, why
	if t.isUncheckable(cfg) {
		t.fails, t.refusals, t.successes, t.timeouts = 0, 0, 0, 0
	}
}

// maxFall limits the number of failures that packet loss can require.
const maxFall = 15

// falseDown is the accepted probability that lost packets alone mark a target down.
const falseDown = 1e-4

// path measures the packet loss on the way to a site, with the last results of all targets there.
// Timeouts count as loss only if a success of the same target follows. Otherwise, the target may be
// down.
type path struct {
	ring [50]pathResult
	next int
}

// pathResult is a result on a path.
type pathResult uint8

const (
	noResult pathResult = iota
	arrived
	lost
)

func (p *path) addResult(c pathResult) {
	p.ring[p.next] = c
	p.next = (p.next + 1) % len(p.ring)
}

// loss returns the loss of the last 10 or the last 50 results, whichever is higher, from 0 to 1.
func (p *path) loss() float64 {
	n, near, all := 0, 0, 0
	for i := range p.ring {
		switch p.ring[(p.next-1-i+len(p.ring))%len(p.ring)] {
		case lost:
			n++
			all++
			if n <= 10 {
				near++
			}
		case arrived:
			n++
		}
	}
	return max(float64(near)/10, float64(all)/float64(max(n, 10)))
}

// fall returns the number of timeouts in a row that mark a target down: the smallest k with lossᵏ ≤
// 10⁻⁴, at most 15. It returns 0 on a path without loss.
func (p *path) fall() int {
	loss := p.loss()
	switch {
	case loss == 0:
		return 0
	case loss >= 1:
		return maxFall
	}
	return min(maxFall, int(math.Ceil(math.Log(falseDown)/math.Log(loss)-1e-9)))
}

// addSuccess records a success after the given number of timeouts of the same target.
func (p *path) addSuccess(missing int) {
	for range min(missing, len(p.ring)) {
		p.addResult(lost)
	}
	p.addResult(arrived)
}

// countResult applies a result. If blind is set, it never marks the target down: no check of this
// node succeeds, so the fault may be its own.
func (t *target) countResult(o policy.Observation, cfg policy.Target, fall int, isolated bool) {
	t.lastResult, t.latency, t.reason = o.At, o.Latency, o.Reason
	if o.Outcome == policy.Success {
		t.fails, t.refusals, t.timeouts, t.failingSince = 0, 0, 0, time.Time{}
		t.succeeded = true
		if t.state == policy.Up {
			return
		}
		t.successes++
		if t.state == policy.Down {
			t.setState(policy.Unknown, needsRise, o.At)
		}
		if t.recovery != needsRise || t.successes >= cfg.Rise {
			t.setState(policy.Up, anyResult, o.At)
			t.successes = 0
		}
		return
	}
	t.successes = 0
	if t.failingSince.IsZero() {
		t.failingSince = o.At
	}
	if t.state == policy.Down {
		return
	}
	t.fails++
	if o.Outcome == policy.Refused { // the path works, so the earlier timeouts may have been the target's fault
		t.refusals++
		t.timeouts = 0
	} else {
		t.timeouts++
	}
	need := max(cfg.Fall, 1)
	first := t.state == policy.Unknown && t.recovery == anyResult
	failed := first || t.refusals >= need || t.fails >= max(need, fall)
	if !isolated && failed {
		t.setState(policy.Down, anyResult, o.At)
		t.fails, t.refusals, t.timeouts = 0, 0, 0
	}
}

// firstFailure returns failingSince, or zero if the target may have failed long before this node began to check it.
func (t *target) firstFailure() time.Time {
	if !t.succeeded {
		return time.Time{}
	}
	return t.failingSince
}

func (t *target) setState(s policy.HealthState, how recovery, at time.Time) {
	if t.state != s {
		t.since = at
	}
	t.state, t.recovery = s, how
}

// resetState makes the state unknown, because this node is isolated.
func (t *target) resetState(at time.Time) {
	switch {
	case t.state == policy.Up:
		t.setState(policy.Unknown, needsFall, at)
	case t.state == policy.Down:
		t.setState(policy.Unknown, needsRise, at)
	}
	t.fails, t.refusals, t.successes, t.timeouts = 0, 0, 0, 0
}

// isChanging reports whether the current results may soon change the state.
func (t *target) isChanging() bool {
	return t.fails > 0 && t.state != policy.Down || t.successes > 0
}

// detailText describes the state and the results that may change it.
func (t *target) detailText(cfg policy.Target, fall int) string {
	need := max(cfg.Fall, fall, 1)
	switch {
	case t.isUncheckable(cfg) || t.unable > 0 && t.lastResult.IsZero():
		return "can't be checked by this host: " + t.unableReason
	case t.lastResult.IsZero() && t.state == policy.Unknown:
		return "never probed"
	case t.successes > 0:
		return fmt.Sprintf("answers again, %d of %d", t.successes, cfg.Rise)
	case t.fails > 0 && t.state != policy.Down:
		return fmt.Sprintf("failing, %d of %d", t.fails, need)
	case t.state == policy.Unknown:
		return "unknown, waiting for a result"
	}
	return t.state.String()
}

// restoreTarget returns the state of a target that was stored on disk.
func restoreTarget(h policy.HealthEntry) target {
	t := target{state: h.State, since: h.Since, lastResult: h.LastResult, reason: h.Reason}
	if h.State == policy.Unknown { // only targets that were down are stored as unknown
		t.recovery = needsRise
	}
	return t
}
