package plan

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/database/replicaset"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

// In an unplanned run, the target first replicates from the members that have more data (ADR 33).

const (
	catchUpTimeout = 10 * time.Second // without progress, for each donor
	catchUpLimit   = time.Minute      // for all donors of a database
)

// donor is a member with transactions that the target lacks.
type donor struct {
	*member
	goal     database.Position // its position when it was chosen
	followed bool              // the target was told to replicate from it
	failure  error             // of that change; nil if it has succeeded
	dropped  bool              // the run no longer waits for it
	progress string            // the positions at the last check
	moved    time.Time         // when they last changed
}

// catchUp is the progress of the target of one database.
type catchUp struct {
	began    time.Time
	donors   []*donor        // the most advanced first
	warnings []words.Message // about members that are no donors
	chosen   bool            // the list of donors is final
}

// fed reports whether the target was told to replicate from a donor. u may be nil.
func (u *catchUp) fed() bool {
	return u != nil && slices.ContainsFunc(u.donors, func(d *donor) bool { return d.followed })
}

// secured returns the end of the log that the promotion of a reachable member is sure to keep.
func (m *member) secured() database.Position {
	if m.Is(database.Replica) && !m.Database.Engine.AppliesOnPromotion {
		return m.State.Applied
	}
	return m.position()
}

// mustDiscard reports whether the target has log that it has not applied, from a donor for which the run no
// longer waits. next is the result of catchUp.next.
func mustDiscard(target *member, next *donor) bool {
	return !target.secured().Covers(target.position()) && (next == nil || !next.followed)
}

// position returns the end of the log of a reachable member, with the part that it has not applied.
func (m *member) position() database.Position {
	if m.State.Role == database.Primary {
		return m.State.Written
	}
	return m.State.Received
}

// donors returns the members that are ahead of the target, the most advanced first. The warnings name
// those that are ahead, but must not be copied.
func (s replicaSet) donors(ctx context.Context, all records) (list []*donor, warnings []words.Message) {
	last := all.primaries[s.Name]
	if !s.target.Is(database.Replica) || last.Differs(s.target.Site) {
		return nil, nil
	}
	replaced := slices.Concat(last.Replaced, last.Diverged) // their logs are those of an earlier primary
	source, _ := s.source(replaced...)
	for _, m := range s.others {
		sourceOrReplica := m == source || m.Is(database.Replica)
		if !sourceOrReplica || slices.Contains(replaced, m.Site) || !ahead(m.position(), s.target.position()) {
			continue
		}
		if err := m.diverged(ctx, s.target); err != nil {
			warnings = append(warnings, words.Failure(fmt.Sprintf("%s does not catch up from %s", s.target, m.Site), err))
			continue
		}
		d := &donor{member: m, goal: m.position()}
		behind := slices.IndexFunc(list, func(o *donor) bool { return ahead(d.goal, o.goal) })
		if behind < 0 {
			behind = len(list)
		}
		list = slices.Insert(list, behind, d)
	}
	return list, warnings
}

func ahead(a, b database.Position) bool { return a.Covers(b) && !b.Covers(a) }

// diverged returns an error if a replica may have transactions of its own, which the target would copy.
func (m *member) diverged(ctx context.Context, target *member) error {
	if !m.Database.Engine.WritableReplicas || !m.Is(database.Replica) {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, 2*replicaset.RequestTimeout)
	defer cancel()
	found, err := m.errant(ctx, target)
	if found != nil {
		return fmt.Errorf("that replica has errant transactions (%s)", found.Transactions)
	}
	return err
}

// expectCatchUp adds the loss that remains after the catch-up from a replica. While the primary works,
// the lag of the target is the better estimate.
func (r *databases) expectCatchUp(ctx context.Context, s replicaSet, all records, loss policy.Loss) (policy.Loss, []string) {
	if r.run.Planned() || r.complete(s) {
		return loss, nil
	}
	donors, warnings := s.donors(ctx, all)
	if len(donors) > 0 && donors[0].Is(database.Replica) && loss.Condition != policy.LossPrimaryWorks {
		if rest := r.loss(donors[0].member, all); !rest.Since.IsZero() && !rest.Since.Before(loss.Since) {
			loss.Donor, loss.Rest = donors[0].Site, &rest
		}
	}
	return loss, words.Each(warnings, words.Message.String)
}

// checkCaughtUp is met if the target has the data of all donors, or if the run no longer waits for
// them. The target must have applied its own log: MariaDB deletes that when it follows another server.
func (r *databases) checkCaughtUp(ctx context.Context, s replicaSet) Condition {
	all, err := readRecords(ctx, r.cluster)
	if err != nil {
		return unchecked(err)
	}
	u := r.catchUps[s.Name]
	if u == nil {
		u = &catchUp{began: time.Now()}
		r.catchUps[s.Name] = u
	}
	stated := r.run.confirmedLoss(s.Name)
	from := Instance{s.Name, stated.Donor}
	if !u.chosen {
		u.choose(ctx, s, all, stated.Donor)
	}
	if !u.chosen {
		return unmet(u.warnings, "", "")
	}
	d := u.next(s.target, min(catchUpLimit, r.plan.Timeout/2))
	if mustDiscard(s.target, d) {
		return Condition{Text: fmt.Sprintf("%s has not applied the log after %v", s.target, s.target.secured()), Change: "discard that log"}
	}
	if d != nil {
		c := Condition{Text: fmt.Sprintf("%s is at %v, and %s at %v", s.target, s.target.secured(), d.Site, d.goal)}
		if !d.followed {
			c.Change = "catch up from " + string(d.Site)
		}
		return c
	}
	c := Condition{Met: true, remarks: append(u.results(s.target), words.Each(u.warnings, words.Message.String)...)}
	switch {
	case stated.Rest == nil:
	case slices.Contains(r.run.CaughtUp, from) || u.reached(s, stated.Donor):
		c.CaughtUp = []Instance{from}
	case !tolerable(stated.Worst()) && !r.run.DataLoss: // only the catch-up has satisfied the rule data-loss
		return Condition{Text: words.Join(append(c.remarks, "waiting for a confirmation"), "; "), Question: &Question{Losses: []policy.Loss{stated.Worst()}}}
	}
	return c
}

// choose looks for donors. If that of the confirmed loss is missing, the choice is not final for some time: one
// failed inspection must not cost its data.
func (u *catchUp) choose(ctx context.Context, s replicaSet, all records, confirmed policy.SiteID) {
	u.donors, u.warnings = s.donors(ctx, all)
	listed := slices.ContainsFunc(u.donors, func(d *donor) bool { return d.Site == confirmed })
	for _, m := range s.others {
		if m.Site == confirmed && m.Err != nil {
			u.warnings = append(u.warnings, words.Failure(fmt.Sprintf("%s does not catch up from %s", s.target, m.Site), m.Err))
		}
	}
	u.warnings = words.Each(u.warnings, func(w words.Message) words.Message { return w.Of("Warning") })
	donorMissing := confirmed != "" && !listed && len(u.warnings) > 0
	u.chosen = !donorMissing || time.Since(u.began) > catchUpTimeout
}

// next returns the donor for which the run waits, or nil. It drops the donors without progress.
func (u *catchUp) next(target *member, limit time.Duration) *donor {
	for _, d := range u.donors {
		if d.dropped || target.secured().Covers(d.goal) {
			continue
		}
		if now := fmt.Sprint(target.State.Received, target.State.Applied, d.State.Applied); now != d.progress {
			d.progress, d.moved = now, time.Now()
		}
		d.dropped = time.Since(d.moved) > catchUpTimeout || time.Since(u.began) > limit || errors.Is(d.failure, database.ErrRebuild)
		if !d.dropped {
			return d
		}
		if d.failure == nil {
			d.failure = errors.New("that took too long" + words.Prefix(": ", target.State.Stop().String()))
		}
	}
	return nil
}

// reached reports whether the target has the data of the member at a site.
func (u *catchUp) reached(s replicaSet, site policy.SiteID) bool {
	has := s.target.secured().Covers
	return slices.ContainsFunc(u.donors, func(d *donor) bool { return d.Site == site && has(d.goal) }) ||
		slices.ContainsFunc(s.others, func(m *member) bool { return m.Site == site && m.Is(database.Replica) && has(m.position()) })
}

// results returns a sentence for each donor that the target has not reached, and for the best of the others.
func (u *catchUp) results(target *member) (list []string) {
	for _, d := range u.donors {
		if target.secured().Covers(d.goal) {
			return append(list, fmt.Sprintf("%s has caught up with %s", target, d.Site))
		}
		list = append(list, fmt.Sprintf("Warning: %s has not caught up with %s, which is at %v: %v", target, d.Site, d.goal, d.failure))
	}
	return list
}

// catchUp lets each target apply its log, and makes it replicate from its current donor.
// The failure of a donor never stops the run.
func (r *databases) catchUp(ctx context.Context) (failed error) {
	for _, s := range r.sets {
		if !s.restored && s.target.Is(database.Replica) && r.replayIsSlow() {
			failed = errors.Join(failed, s.target.Session.Unblock(ctx))
		}
		u := r.catchUps[s.Name]
		_, reason := r.behind(s)
		chosen := u != nil && u.chosen
		appliesOwnLog := !reason.IsZero() && !u.fed()
		if !chosen || appliesOwnLog || !s.target.Is(database.Replica) {
			continue
		}
		if d := u.next(s.target, min(catchUpLimit, r.plan.Timeout/2)); mustDiscard(s.target, d) {
			failed = errors.Join(failed, s.target.Session.Discard(ctx))
		} else if d != nil && !d.followed {
			d.feed(ctx, s.target)
		}
	}
	return failed
}

// feed makes the target follow the donor, as soon as the donor can send the log that follows that of the target.
func (d *donor) feed(ctx context.Context, target *member) {
	d.failure = d.Err
	if d.Err != nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, catchUpTimeout)
	defer cancel()
	if d.Is(database.Replica) {
		d.failure = errors.Join(d.Session.Relay(ctx), d.Session.Unblock(ctx))
		if !d.Database.Engine.AppliesOnPromotion && !d.State.Applied.Covers(target.position()) {
			return // it would reject a replica that is ahead of its binary log
		}
	}
	d.followed = true
	if !target.follows(d.member) {
		d.failure = errors.Join(d.failure, target.Session.Follow(ctx, d.Session.Address()))
	}
}
