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

// checkFenced proves that no database outside the target accepts writes. Members that can't be
// checked need a confirmation. It takes effect once an earlier owner has lost its sessions there.
func (r *databases) checkFenced(ctx context.Context) Condition {
	all, err := r.inspect(ctx)
	if err != nil {
		return unchecked(err)
	}
	var open, unknown []words.Message
	for _, m := range r.outside() {
		switch {
		case m.Err != nil:
			unknown = append(unknown, m.outage().Message())
		case m.pending(all):
			by := "the voters"
			if all.promoting(m.Database.Name, m.Site) {
				by = all.primaries[m.Database.Name].Run
			}
			open = append(open, words.Plainf("the promotion of %s by %s can still take effect", m, by))
		case m.State.Writable:
			open = append(open, words.Plainf("%s accepts writes of %s", m, words.Count(m.State.Clients, "client")))
		}
	}
	switch {
	case len(open) > 0:
		return r.withFailedFences(unmet(open, "", "block writes, disconnect clients"))
	case len(unknown) == 0:
		reason := r.quietDelay(ctx)
		return Condition{Met: reason == "", Text: reason}
	}
	if c := r.askForAbsent(all); c != nil {
		return *c
	}
	if r.ask(Question{Statements: r.statements(all)}) != nil { // this member may be the source
		return r.withFailedFences(unmet(unknown, "", ""))
	}
	if reason := r.confirmationDelay(ctx); reason != "" {
		return Condition{Text: reason}
	}
	return Condition{Met: true, Text: "partly by confirmation"}
}

// Unfenced is a member that runs, and whose writes a run can't block.
type Unfenced struct {
	Instance
	Error string `json:"error"`
}

// withFailedFences adds the members that have rejected the fence, or the session for it.
func (r *databases) withFailedFences(c Condition) Condition {
	for _, m := range r.outside() {
		switch {
		case m.Refuses():
			c.Unfenced = append(c.Unfenced, Unfenced{m.instance(), m.Err.Error()})
		case m.Err == nil && m.State.Writable && m.unfenced != nil:
			c.Unfenced = append(c.Unfenced, Unfenced{m.instance(), m.unfenced.Error()})
		}
	}
	return c
}

// fenceAlarms returns an alarm for each member whose fence has failed in this run for some time.
func (r *Run) fenceAlarms(cfg Config, now time.Time) []policy.AlarmStatus {
	step := r.record(StepFence)
	fencing := r.Step == StepFence && r.State != RollingBack && step != nil
	if !fencing || now.Sub(step.Started) < replicaset.FenceAlarmDelay {
		return nil
	}
	var list []policy.AlarmStatus
	for _, db := range cfg.Databases() {
		for _, m := range r.Unfenced {
			if m.Object != db.Name {
				continue
			}
			remedy := "Stop that server"
			if r.Planned() {
				remedy = fmt.Sprintf("Repair the cause, or run pharos plan abort %s. For a failover, stop that server", r.ID)
			}
			list = append(list, policy.AlarmStatus{
				Code: policy.AlarmFenceFailed, Severity: policy.Critical, Cause: fmt.Sprintf("plan/fence/%s/%s/%s", db.Name, m.Site, r.ID), Shared: true, Since: step.Started,
				Title:   fmt.Sprintf("%s %s can't block writes to %s", r.Verb(), r.ID, m.Instance),
				Error:   m.Error,
				Remedy:  fmt.Sprintf("%s: run %s on its host", remedy, db.Engine.StopCommand),
				Command: "pharos plan status " + r.ID,
			})
		}
	}
	return list
}

func (r *databases) fence(ctx context.Context) error {
	// Without quorum, this node may have missed that another node has canceled the run.
	if err := r.mayChange(ctx); err != nil {
		return err
	}
	if err := r.takeHolds(ctx); err != nil {
		return err
	}
	if _, err := r.inspect(ctx); err != nil {
		return err
	}
	if c := r.checkClaims(); !c.Met { // the next check rolls the run back
		return errors.New(c.Text)
	}
	return r.blockWrites(ctx)
}

// blockWrites fences all reachable members outside the target that accept writes.
func (r *databases) blockWrites(ctx context.Context) error {
	all, failed := readRecords(ctx, r.cluster)
	for _, m := range r.outside() {
		if m.Err != nil || !m.State.Writable && !m.pending(all) {
			continue
		}
		clients, err := 0, error(nil)
		if m.pending(all) { // it can't be canceled, and only a primary can be fenced
			err = m.promote(ctx)
		}
		if err == nil {
			clients, err = m.Session.Fence(ctx)
			fencedBefore := m.State.ReadOnly && !m.State.Open // only a client was left
			m.fencedHere = m.fencedHere || err == nil && !fencedBefore
		}
		m.unfenced = err
		if err != nil && !r.run.Planned() {
			err = fmt.Errorf("%w. To continue without its fence, run %s on its host", err, m.Database.Engine.StopCommand)
		}
		if err != nil {
			failed = errors.Join(failed, fmt.Errorf("%s: %w", m, err))
		}
		r.log.Info("blocked writes", "database", m.Database.Name, "site", m.Site, "disconnected", clients, "error", err)
	}
	return failed
}

// pending reports whether a member can become a primary at any time, because another run or a voter has
// started to promote it.
func (m *member) pending(all records) bool {
	promoting := m.claimed || all.promoting(m.Database.Name, m.Site)
	return promoting && m.Database.Engine.PromotesLate && m.State.Role == database.Replica
}

// reopen opens the former primaries again, unless a promotion has started.
func (r *databases) reopen(ctx context.Context) Condition {
	status, err := r.cluster.State(ctx)
	if err != nil {
		return unchecked(err)
	}
	all, err := r.inspect(ctx)
	if err != nil {
		return unchecked(err)
	}
	defer r.unlockPairs() // an automatic failover may be needed before the next attempt
	var closed Question
	for _, s := range r.sets {
		opened := s.target.Open() && !s.restored
		// An earlier owner may have opened it after an automatic failover. The guard fences it.
		awaitsFence := !s.paired() && opened && s.target.replaced(all)
		if r.run.overtaken(s.Database, all.primaries[s.Name]) && !awaitsFence {
			continue
		}
		if opened || all.promoting(s.Name, r.run.To) || r.promotedWithoutRecord(s, all) {
			return Condition{Text: fmt.Sprintf("the promotion of %s has started", s.target)}
		}
		closed.Statements = append(closed.Statements, Statement{Instance: s.target.instance()})
	}
	// Without quorum, this node may have missed that a failover has promoted the other side.
	if !status.HasQuorum && r.ask(closed) != nil {
		return Condition{Text: status.Quorum, Question: &closed}
	}
	var reasons []words.Message
	var opened []string
	for _, s := range r.sets {
		if m, err := r.reopenSource(ctx, s, all.primaries[s.Name]); err != nil {
			reasons = append(reasons, words.Failure("the source of "+s.Name+" can't be opened", err))
		} else if m != nil {
			opened = append(opened, m.String())
		}
	}
	if len(reasons) > 0 || len(opened) == 0 {
		return r.withPromotionWarnings(unmet(reasons, "", ""))
	}
	text := words.Join(opened, ", ") + " accepts writes"
	if !r.run.Blocked.IsZero() {
		text += fmt.Sprintf(" again, after %s", time.Since(r.run.Blocked).Round(100*time.Millisecond))
	}
	return r.withPromotionWarnings(Condition{Met: true, Text: text})
}

// promotedWithoutRecord reports whether an earlier owner of a failover may have promoted the target without opening it.
// Its record can arrive at any later time. The nodes would then fence the source again, and no primary would be left.
func (r *databases) promotedWithoutRecord(s replicaSet, all records) bool {
	if !r.run.targetMayBeOpen() || s.restored || s.paired() { // in a pair, the register decides
		return false
	}
	wasPrimary := all.primaries[s.Name].Site == r.run.To || s.target.replaced(all)
	return s.target.Is(database.Primary) && !wasPrimary
}

// reopenSource opens and returns the primary outside the target, or returns nil if it needs no
// change. The members at the replaced sites stay fenced, because they lack data.
func (r *databases) reopenSource(ctx context.Context, s replicaSet, last replicaset.Primary) (*member, error) {
	if r.run.overtaken(s.Database, last) {
		return s.reopenPromoted(ctx, last)
	}
	if s.restored && (r.run.inPlace() || last.Site == r.run.To) { // the run may have fenced its target as the primary
		s.others = append(slices.Clone(s.others), s.target)
	}
	replaced := last.Replaced
	if i := slices.IndexFunc(s.others, (*member).writablePrimary); i >= 0 {
		for _, m := range s.others {
			fenced := m != s.others[i] && m.Is(database.Primary) && !m.State.Open
			if fenced && !slices.Contains(replaced, m.Site) {
				return nil, fmt.Errorf("%s must not accept writes, because %s does: stop that server", m, s.others[i])
			}
		}
	}
	m, err := s.source(replaced...)
	switch {
	case err != nil && !r.run.Planned() && r.lostBeforeFence(s, err):
		return nil, nil // no owner has fenced it
	case err != nil:
		return nil, errors.New(s.noSource(err).String())
	case m.State.Open:
		return m, nil
	case m.reverted && s.Database.Paired(m.Site):
		return nil, nil // the voters choose between the members
	}
	if other := r.promotedByHand(s, m); other != nil {
		return nil, fmt.Errorf("%s must not accept writes, because %s was promoted outside the run: stop that server", m, other)
	}
	if err := m.Session.Open(ctx); err != nil {
		return nil, fmt.Errorf("%s: %w", m, err)
	}
	return m, nil
}

// lostBeforeFence reports whether a failover that finds no source has nothing to open. noSource is the error of its search.
func (r *databases) lostBeforeFence(s replicaSet, noSource error) bool {
	switch {
	case !r.run.mayBeFenced():
		return true
	case !r.run.Blocked.IsZero():
		return primaries(noSource) == 0 && r.downBeforeFence(s)
	}
	// An earlier owner may have fenced any member that it reached, and sent no record of that.
	lostSince := func(m *member) bool { return m.Err != nil && !r.downBefore(m, r.run.Started) }
	return primaries(noSource) > 0 || !slices.ContainsFunc(s.others, lostSince)
}

// promotedByHand returns a member besides the source that accepts writes and does not replicate, or nil.
// For a member that this node can't reach, it relies on the measurements of the other nodes.
func (r *databases) promotedByHand(s replicaSet, source *member) *member {
	measured := findLag(r.cluster.Lag(), s.Name)
	for _, m := range append(slices.Clone(s.others), s.target) {
		writes := m.State.Writable && (m.State.Role == database.Primary || m.State.Stopped != "")
		if last := measured.Member(string(m.Site)); m.Err != nil {
			writes = last.Known() && last.Role == database.Primary && !last.ReadOnly
		}
		if writes && m != source {
			return m
		}
	}
	return nil
}
