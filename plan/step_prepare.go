package plan

import (
	"context"
	"fmt"
	"time"

	"github.com/scloudstack/pharos/policy/words"
)

// shortRound is the length of a round after which the backlog is small.
const shortRound = 500 * time.Millisecond

// prepareStep does the slow work of a planned run while the source still accepts writes. The target
// catches up in rounds: the change of a resource begins a round, and its check is met once the target has
// all data from before that. The backlog is then the data that was written during the round.
type prepareStep work

// rounds is the progress of the step prepare. The zero value is that before the first round.
type rounds struct {
	stagnant bool          // the last round was not shorter than the one before
	began    time.Time     // of the current round; zero between rounds
	last     time.Duration // length of the last round
	// idle reports that the backlog was small, and that the run has waited for another reason since.
	idle bool
}

// end ends the current round. It reports whether another round is useless: this round was short, or about
// as long as the last one, because its time goes into listings. A round that lasts for limit would
// end in a rollback after the fence. A limit of 0 is none.
func (r *rounds) end(now time.Time, limit time.Duration) bool {
	took := now.Sub(r.began)
	stagnant := r.last > 0 && took >= r.last*9/10
	withinLimit := limit == 0 || took < limit
	steady := stagnant && took <= r.last*5/4+time.Second && withinLimit
	r.began, r.last, r.stagnant = time.Time{}, took, stagnant
	return took <= shortRound || steady
}

func (s prepareStep) condition() string {
	return fmt.Sprintf("%s has caught up", s.run.To)
}

func (s prepareStep) check(ctx context.Context) Condition {
	const change = "copy the backlog"
	if !s.run.Blocked.IsZero() || !s.run.Promoting.IsZero() { // after a takeover
		return Condition{Met: true, Text: "writes are blocked already"}
	}
	r := &s.rounds
	rested := r.idle
	if len(s.actions) > 0 && !r.idle {
		if r.began.IsZero() {
			return Condition{Text: "the backlog is not copied yet", Change: change}
		}
		if c := join("", "", s.checkEach(ctx)); !c.Met {
			return Condition{Text: c.Text, reasons: c.reasons, progressed: c.progressed && !r.stagnant} // or the target may never catch up
		}
		if before, limit := r.last, s.plan.RollbackAfter; !r.end(time.Now(), limit) {
			staysTooLong := limit > 0 && min(before, r.last) >= limit && r.last >= before*9/10
			if len(s.run.RestoredMachines()) > 0 && staysTooLong { // disks without bitmaps
				return Condition{futile: true, Text: fmt.Sprintf("each round of recovery points takes %s, and the machines would be off for so long: raise plans.%s.rollback_after",
					r.last.Round(time.Second), s.plan.Name)}
			}
			return Condition{Text: fmt.Sprintf("%s needed %s for the last backlog", s.run.To, r.last.Round(100*time.Millisecond)), Change: change}
		}
	}
	if c := s.checkAgain(ctx); !c.Met {
		r.idle = len(s.actions) > 0
		return c
	}
	*r = (rounds{})
	if rested {
		return Condition{Text: "the backlog has grown during the wait", Change: change}
	}
	return Condition{Met: true, Text: s.condition()}
}

// checkAgain is met if the old TTL has passed, and the conditions of the earlier steps still hold.
func (s prepareStep) checkAgain(ctx context.Context) Condition {
	if wait := s.run.oldTTL(time.Now()); wait > 0 && len(s.work(StepFence).actions) > 0 {
		return Condition{Text: fmt.Sprintf("resolvers have answers with the old TTL for another %s", wait.Round(time.Second))}
	}
	if c := checkStep(s.work(StepCheck)).check(ctx); !c.Met {
		return Condition{Text: c.Text, reasons: c.reasons, Question: c.Question}
	}
	if len(s.run.Restores) > 0 { // the step start comes later
		return Condition{Met: true}
	}
	if s.run.startSkipped() { // a standby may listen only after the fence
		return Condition{Met: true}
	}
	return unmet(words.Each(s.refusedBalancers(ctx), words.Plain), "", "")
}

func (s prepareStep) apply(ctx context.Context) error {
	began := time.Now()
	err := s.actions.apply(ctx)
	if err == nil {
		s.rounds.began = began
	}
	return err
}
