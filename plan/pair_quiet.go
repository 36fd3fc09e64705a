package plan

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/database/lag"
	"github.com/scloudstack/pharos/database/replicaset"
)

// Voters that are cut off from the owner of a failover can claim the other member for database.QuietTime after they
// saw the pair in sync. A fence does not prevent that, because they lift it. So a failover within a pair waits
// for that time, unless the register takes its claim, and the other member is fenced or waits.

// quietPeriod measures the time since the target of a failover last confirmed a commit.
type quietPeriod struct {
	needless   bool      // the register allows an ordinary claim
	noMajority bool      // the register can't be read
	began      time.Time // zero before the first measurement
	received   string    // the position of the target at the last measurement
	streamed   bool      // the target was connected then
}

// allows records the error of claimable.
func (q *quietPeriod) allows(err error) {
	q.needless, q.noMajority = err == nil, errors.Is(err, replicaset.ErrNoMajority)
}

// claimsAtOnce reports whether a failover may try its claim before the quiet period ends. If that finds no
// majority, claimTarget waits after all. The step fence waits if it can, because an operator can still abort it.
func (r *databases) claimsAtOnce(s replicaSet) bool {
	worthTrying := !r.quiet.noMajority || r.run.Step == StepPromote
	return r.quiet.needless || s.partner().Err == nil && worthTrying
}

// streams reports whether the target may be connected to its partner, which then counts as in sync.
func (s replicaSet) streams() bool {
	third := func(m *member) bool { return m != s.partner() && s.target.follows(m) }
	return s.target.Is(database.Replica) && s.target.State.Stopped == "" && !slices.ContainsFunc(s.others, third)
}

// streamingRemedy returns the sentence that tells an operator how to begin the quiet period, or "".
func (s replicaSet) streamingRemedy() string {
	if !s.streams() {
		return ""
	}
	return fmt.Sprintf(". It is still connected to %s: run %s on that host", s.partner(), s.Engine.StopCommand)
}

// quietEnd measures the quiet period, and returns its end.
func (r *databases) quietEnd(s replicaSet) time.Time {
	q, received, streams := &r.quiet, fmt.Sprint(s.target.State.Received), s.streams()
	beforeSync := r.run.position(r.run.Step) < r.run.position(StepSync) // that step can copy from a third member
	receivedMore := !q.began.IsZero() && beforeSync && received != q.received
	switch {
	case streams, q.streamed, receivedMore:
		q.began = time.Now()
	case q.began.IsZero():
		q.began = s.quietSince(findLag(r.cluster.Lag(), s.Name))
	}
	if s.partner().Err == nil && q.began.Before(r.run.Blocked) {
		q.began = r.run.Blocked
	}
	q.received, q.streamed = received, streams
	return q.began.Add(database.QuietTime)
}

// quietSince returns the time since which the partner has not answered and the target has received nothing,
// or now if that is unknown. The errors of the partner are no proof alone: it may only reject new sessions.
func (s replicaSet) quietSince(measured lag.Status) time.Time {
	partner, target := measured.Member(string(s.partner().Site)), measured.Member(string(s.target.Site))
	partnerFails := !partner.Known() && partner.Reason != lag.NotMeasured && !partner.Since.IsZero()
	switch {
	case !partnerFails, target.Disconnected.IsZero():
		return time.Now()
	case target.Disconnected.After(partner.Since):
		return target.Disconnected
	}
	return partner.Since
}

// awaitQuiet returns the reason why the quiet period has not ended, or "".
func (r *databases) awaitQuiet(s replicaSet) string {
	wait := time.Until(r.quietEnd(s))
	if wait <= 0 {
		return ""
	}
	return fmt.Sprintf("%s must confirm no commits for another %s, so that sites which return can't undo this failover%s",
		s.target, wait.Round(time.Second), s.streamingRemedy())
}

// quietDelay returns the reason why a failover within a pair must not try its claim yet, or "".
func (r *databases) quietDelay(ctx context.Context) string {
	if r.run.Database == "" || r.run.Planned() {
		return ""
	}
	s := r.sets[0]
	if s.target.Err != nil {
		return s.target.outage().String()
	}
	if r.run.Step == StepFence {
		_, err := r.claimable(ctx, s)
		r.quiet.allows(err)
	}
	if reason := r.awaitQuiet(s); !r.claimsAtOnce(s) {
		return reason
	}
	return ""
}

// confirmationDelay returns the reason why the confirmation for unreachable members is not in effect yet, or "".
func (r *databases) confirmationDelay(ctx context.Context) string {
	// After an ordinary claim the other member waits, whichever session opens it.
	if reason := r.quietDelay(ctx); reason != "" || r.quiet.needless {
		return reason
	}
	return r.sessionsRemain()
}
