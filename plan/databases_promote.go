package plan

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/database/replicaset"
	"github.com/scloudstack/pharos/policy/words"
)

// fencedStateAge is the time for which a run relies on the last state of a fenced member. It is less than any failover.after.
const fencedStateAge = 500 * time.Millisecond

// replayTime is the time after which the step sync ends the queries at the target that keep it from applying its log.
const replayTime = 500 * time.Millisecond

// checkSynced is met if the members at the target have all data that they can get.
func (r *databases) checkSynced(ctx context.Context) Condition {
	due := func(m *member) bool {
		return !r.run.Planned() || m.Site == r.run.To || time.Since(m.Read) > fencedStateAge
	}
	if err := r.members.refresh(ctx, replicaset.Session.InspectRole, due); err != nil {
		return unchecked(err)
	}
	var behind []words.Message
	var evidence []string
	var catchUps []Condition
	progressed := false
	for _, s := range r.sets {
		if s.restored {
			continue
		}
		position, reason := r.behind(s)
		arrived := reason.IsZero()
		source, err := s.source()
		sourceReverted := err == nil && source.reverted
		if sourceReverted && r.run.Planned() && !arrived {
			c := failing(reason, "")
			c.futile = true
			return c
		}
		mayCatchUp := !r.run.Planned() && s.target.Is(database.Replica) && !r.complete(s)
		// The wait for the log of a donor has limits, unlike that for the target's own log.
		if mayCatchUp && (arrived || r.catchUps[s.Name].fed()) {
			catchUps = append(catchUps, r.checkCaughtUp(ctx, s))
		} else if !arrived {
			behind, progressed = append(behind, reason), r.progress.applies(s.target, StepSync, position) || progressed
		}
		evidence = append(evidence, fmt.Sprintf("%s up to %v", s.Name, position))
	}
	change := ""
	if r.replayIsSlow() {
		change = "end the queries that hold up the replay"
	}
	c := unmet(behind, strings.Join(evidence, ", "), change)
	c.progressed = progressed
	return join("", "", append(catchUps, c))
}

// replayIsSlow reports whether the step sync lasts longer than a replica usually needs.
func (r *databases) replayIsSlow() bool {
	step := r.run.record(StepSync)
	return step != nil && time.Since(step.Started) > replayTime
}

// behind returns the position that the target must reach, and the reason if it has not.
func (r *databases) behind(s replicaSet) (database.Position, words.Message) {
	m := s.target
	goal := m.State.Received
	primary, err := s.source()
	switch {
	case m.Is(database.Primary):
		return m.State.Written, words.Message{}
	case r.run.Planned() && err == nil && primary.reverted:
		return nil, words.Plain(primary.revertText())
	case m.Err != nil:
		return nil, m.outage().Message()
	case r.run.Planned() && err != nil:
		return nil, s.noSource(err)
	case r.run.Planned():
		goal = primary.State.Written
	case s.Engine.AppliesOnPromotion:
		return goal, words.Message{}
	}
	if m.State.Applied.Covers(goal) {
		return goal, words.Message{}
	}
	reason := m.behind(goal)
	if m.State.Stopped != "" {
		reason.Remedy = s.Engine.Resume(m.State.State)
	}
	return goal, reason
}

// checkOpen is met if the members at the target accept writes, and are recorded as the primaries.
func (r *databases) checkOpen(ctx context.Context) Condition {
	r.noteInstalled()
	if err := r.inspectTargets(ctx); err != nil {
		return unchecked(err)
	}
	if reason := r.passedFence(ctx); reason != "" {
		return Condition{Text: reason, futile: true}
	}
	if c := r.checkClaims(); !c.Met {
		return c
	}
	all, err := readRecords(ctx, r.cluster)
	if err != nil {
		return unchecked(err)
	}
	var missing []words.Message
	change, replays := promoteChange, false
	for _, s := range r.sets {
		switch m := s.target; {
		case s.restored && !s.installed:
			missing = append(missing, words.Plainf("%s does not run with the restored data yet", m))
			if r.run.installs() {
				change = ""
			}
		case m.Err != nil:
			missing = append(missing, m.outage().Message())
			if !r.run.switchesPair() || r.run.Promoting.IsZero() { // otherwise, promote can withdraw
				change = ""
			}
		case s.restored && (!m.State.Open || all.primaries[s.Name].Run != r.run.ID):
			missing = append(missing, words.Plainf("%s is restored, and not opened yet", m))
		case !m.State.Open:
			missing = append(missing, words.Plainf("%s is a %s%s", m, m.State.Role, words.Prefix(" of ", m.State.Follows)))
			replays = r.progress.applies(m, StepPromote, m.State.Received) || replays
		case s.paired() && (all.primaries[s.Name].Run != r.run.ID || s.waitsInVain()):
			missing = append(missing, words.Plainf("%s is not claimed", m))
		case all.primaries[s.Name].Site != r.run.To:
			missing = append(missing, words.Plainf("%s was promoted outside a plan", m))
		}
	}
	// promoteTarget checks the fence again, and may have found that a member is gone.
	rechecksFence := len(missing) > 0 && slices.ContainsFunc(r.sets, replicaSet.needsFence)
	if rechecksFence && r.askForAbsent(all) != nil {
		// A question suspends all changes, so it must not hide a member that has to be fenced again.
		// After a failed inspection, there are no sessions for a change.
		if c := r.checkFenced(ctx); !c.Met && c.Change == "" {
			return c
		}
	}
	c := unmet(missing, "", change)
	c.progressed = replays
	for _, s := range r.sets {
		if c.Met {
			c.remarks = append(c.remarks, s.target.eventRemarks(ctx)...)
		}
	}
	return c
}

func (r *databases) promote(ctx context.Context) error {
	var failed error
	for _, s := range r.sets {
		if s.restored && !s.installed {
			r.claimRestored(ctx, s)
			continue
		}
		if err := r.promoteTarget(ctx, s); err != nil {
			failed = errors.Join(failed, fmt.Errorf("%s: %w", s.Name, err))
			if r.run.switchesPair() {
				failed = errors.Join(failed, r.withdraw(ctx, s))
			}
			continue
		}
		if err := r.cluster.Publish(ctx, s.Name, r.run.To); err != nil { // the step redirect repeats it
			r.log.Warn("the services of a database do not follow its new primary yet", "database", s.Name, "error", err)
		}
		if err := r.moveEvents(ctx, s); err != nil { // checkOpen names them
			r.log.Warn("scheduled events have not moved to the new primary", "database", s.Name, "error", err)
		}
	}
	return failed
}

// needsFence reports whether promoteTarget changes the target, so that the fence must hold. In a pair, that is also true
// of an open target: the voters may have promoted it, and its commits may still wait for the other member.
func (s replicaSet) needsFence() bool { return !s.target.Open() || s.paired() }

// promoteTarget opens the member at the target. All nodes first store that it replaces the others,
// so that they can fence a former primary which returns.
func (r *databases) promoteTarget(ctx context.Context, s replicaSet) error {
	m := s.target
	if m.Err != nil {
		return m.Err
	}
	if s.restored {
		if err := r.adopt(ctx, s); err != nil {
			return err
		}
	}
	if err := r.storePrimary(ctx, s); err != nil || !s.needsFence() {
		return err
	}
	repoints := s.Engine.RepointsFirst && m.Is(database.Replica)
	if repoints && r.run.Planned() { // that can take seconds, so the last check follows it
		r.repoint(ctx, s)
	}
	// Storing takes time, the restart of a server can end its fence, and a write may have passed it.
	if err := r.recheckFence(ctx, m); err != nil {
		return err
	}
	if _, reason := r.behind(s); !reason.IsZero() {
		return errors.Join(errors.New(reason.String()), r.breakCycle(ctx, s))
	}
	if repoints && !r.run.Planned() {
		r.repoint(ctx, s)
	}
	if err := r.recheckIfStale(ctx, s); err != nil {
		return err
	}
	prepare := m.Session.Promote
	if s.paired() {
		prepare = func(ctx context.Context) error { return r.promoteInPair(ctx, s) }
	} else if m.Is(database.Primary) { // its commits must not wait for replicas that have left
		prepare = func(ctx context.Context) error { return m.Session.Protect(ctx) }
	}
	if err := prepare(ctx); err != nil {
		return err
	}
	if err := r.recheckIfStale(ctx, s); err != nil {
		return err
	}
	return m.Session.Open(ctx)
}

// recheckIfStale is recheckFence for a failover out of a pair whose last check is old. Such a run may have no hold.
// The voters can then replace its source, until they see that its target is a primary.
func (r *databases) recheckIfStale(ctx context.Context, s replicaSet) error {
	leavesPair := s.Failover != nil && !s.paired()
	if !leavesPair || r.run.Planned() || time.Since(r.fenceChecked) < fencedStateAge {
		return nil
	}
	return r.recheckFence(ctx, s.target)
}

// recheckFence returns an error unless the target is reachable, and no other member accepts writes. It fences those that do.
func (r *databases) recheckFence(ctx context.Context, target *member) error {
	r.fenceChecked = time.Now()
	if c := r.checkFenced(ctx); !c.Met {
		return errors.Join(errors.New(c.Text), r.blockWrites(ctx))
	}
	return target.Err
}

// repoint makes the other replicas follow the target. The step protect repeats a failed attempt.
func (r *databases) repoint(ctx context.Context, s replicaSet) {
	defer r.far.disconnect()
	for _, m := range slices.Concat(s.others, r.far.list) {
		if !m.Is(database.Replica) || m.Session == nil {
			continue
		}
		if err := m.Session.Repoint(ctx, s.target.Session.Address()); err != nil {
			r.log.Warn("a replica does not follow the new primary yet", "database", s.Name, "site", m.Site, "error", err)
		}
	}
}

// breakCycle reverts repoint if the target does not follow the former primary itself. In a cascade,
// the target and its upstream replica otherwise follow each other, and never get the end of the log.
// A target whose upstream is lost follows the source, which an automatic failover may have changed.
func (r *databases) breakCycle(ctx context.Context, s replicaSet) (failed error) {
	source, err := s.source()
	sourceIntact := err == nil && !source.reverted
	if !sourceIntact || !r.run.Planned() || s.target.follows(source) {
		return nil
	}
	followsFormer := slices.ContainsFunc(s.others, func(m *member) bool { return m.superseded && s.target.follows(m) })
	upstreamLost := s.target.State.Stopped != "" && s.target.State.Follows != source.Session.Address()
	if followsFormer || upstreamLost {
		failed = s.target.Session.Follow(ctx, source.Session.Address())
	}
	for _, m := range s.others {
		if m.Is(database.Replica) && m.State.Follows == s.target.Session.Address() {
			failed = errors.Join(failed, m.Session.Follow(ctx, source.Session.Address()))
		}
	}
	return failed
}

// storePrimary records the new primary on all reachable nodes. A planned run needs quorum before and
// after that: otherwise, a rollback on the other side of a partition could miss the record.
func (r *databases) storePrimary(ctx context.Context, s replicaSet) error {
	if err := r.mayChange(ctx); err != nil {
		return err
	}
	all, err := readRecords(ctx, r.cluster)
	if err != nil {
		return err
	}
	if found := all.primaries[s.Name].Reverted; found != nil && r.run.Planned() { // only an operator gives up that data
		return errors.New(found.String())
	}
	next := replicaset.Primary{Site: r.run.To, Run: r.run.ID, Started: r.run.recordTime(s.Database), Unclaimed: s.Failover != nil}
	known := all.primaries[s.Name]
	outranked := known.Run != r.run.ID && known.Started.After(next.Started)
	// Without that sign, a former owner must not outrank the later runs of which it has no record.
	if now := time.Now(); r.mayHaveMissedPromotion(s) && !outranked && now.After(next.Started) {
		next.Started = now
	}
	tooLateForRollback := known.Run == "" && r.run.overtaken(s.Database, known) && !r.run.promoted()
	ofReplacedRun := slices.Contains(r.run.Replaces, known.Run) // its owner was cut off, and has continued
	if tooLateForRollback || ofReplacedRun {
		next.Started = slices.MaxFunc([]time.Time{next.Started, known.Next()}, time.Time.Compare)
	}
	if err := r.cluster.Members.RecordPromotion(ctx, s.Database, next, r.run.Author); err != nil {
		return err
	}
	if all, err = readRecords(ctx, r.cluster); err != nil {
		return err
	}
	if last := all.primaries[s.Name]; last.Run != r.run.ID {
		return fmt.Errorf("the later run %s has moved %s to %s", last.Run, s.Name, last.Site)
	}
	return r.mayChange(ctx)
}
