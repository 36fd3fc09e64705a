package lag

import (
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"time"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/policy"
)

const (
	// maxSkew is the maximum age of the primary's position when the lag of a replica is calculated.
	maxSkew = 1500 * time.Millisecond
	// confirmWithin is the time within which a synchronous replica must confirm the changes of its primary.
	confirmWithin = 1900 * time.Millisecond
)

// tracker calculates the state of a database from the states of its servers. It has no clock: all times are arguments.
type tracker struct {
	database.Config
	history history // of the primary, during the times in which it was the only one
	source  *member // the last such primary that accepted writes, or else the first; nil until then
	members []*member
	// promotion is zero if Pharos has promoted no member.
	promotion Promotion
}

// member is the last state of a server.
type member struct {
	site        string
	restoreOnly bool
	state       database.State
	read        time.Time // start of the last successful measurement; zero if there is none
	ended       time.Time // its end
	failed      time.Time // start of the first failed measurement since then; zero if there is none
	err         error     // of the last measurement

	received, applied       time.Time      // the changes up to these times have arrived
	receivedLag, appliedLag *time.Duration // last known values
	known                   time.Time      // start of their measurement, or the start of the tracker
	// diverged reports that the replica has received more than its primary has written. Unlike
	// replicaset.Primary.Diverged, it only compares positions, and causes no full copy.
	diverged bool

	// Of a primary:
	written     history   // also while there are several primaries
	recorded    time.Time // of its last position in tracker.history
	unconfirmed time.Time // start of the time with too few replicas that confirm commits; zero if there are enough
	stalled     bool      // see Member.Stalled
	steady      time.Time // see Member.Steady
	diskFull    time.Time // see Member.DiskFull
	diskChecked time.Time // of the last result for diskFull
	writers     writers   // also after it has become a replica
	// Of a replica:
	mode, lost   Mode      // lost is the mode before the primary stopped waiting
	synchronous  time.Time // see Member.Synchronous
	disconnected time.Time // see Member.Disconnected
	following    time.Time // start of its last measurement as a replica
}

var errNotMeasured = errors.New("no measurement yet")

func newTracker(d database.Config, now time.Time) *tracker {
	t := &tracker{Config: d}
	for _, m := range d.Members {
		t.members = append(t.members, &member{site: string(m.Site), restoreOnly: m.RestoreOnly, failed: now, known: now, err: errNotMeasured})
	}
	return t
}

// measures reports whether the tracker measures the servers of a database.
func (t *tracker) measures(d database.Config) bool {
	same := func(a, b database.Member) bool {
		return a.Site == b.Site && a.Monitor == b.Monitor && a.RestoreOnly == b.RestoreOnly
	}
	return t.Name == d.Name && t.Engine == d.Engine && slices.EqualFunc(t.Members, d.Members, same)
}

// add records the result of a measurement that started and ended at the given times.
func (t *tracker) add(m *member, state database.State, err error, start, end time.Time) {
	if err != nil {
		if m.failed.IsZero() {
			m.failed = start
		}
		m.err, m.disconnected = err, time.Time{}
		return
	}
	last := m.state
	if state.Stopped == "" {
		m.disconnected = time.Time{}
	} else if m.disconnected.IsZero() || fmt.Sprint(state.Received) != fmt.Sprint(last.Received) {
		m.disconnected = end
	}
	continues := m.err == nil && last.Role == database.Primary && state.Role == database.Primary
	stalled := state.Queued && (!continues || last.Written.Covers(state.Written))
	if !continues || stalled != m.stalled || state.ReadOnly != last.ReadOnly {
		m.stalled, m.steady = stalled, start
	}
	m.state, m.read, m.ended, m.failed, m.err = state, start, end, time.Time{}, nil
	if p, err := t.primary(); err == nil && p != t.source {
		takesOver := t.source == nil || !p.state.ReadOnly
		if takesOver && (!p.awaitsRestore() || t.promoted(p)) {
			t.source = p
			t.allowFor(p)
		}
	}
	if state.Role == database.Primary && !state.ReadOnly && m != t.source {
		t.allowFor(m)
	}
	if state.Role == database.Primary && !state.ReadOnly {
		m.writers.add(state.Connected, end)
	}
	leftBehind := m.awaitsRestore() && m != t.source || t.idle(m)
	switch {
	case state.Role == database.Primary && leftBehind:
		// It has stayed at its last position, which says nothing about the replicas of another primary.
	case state.Role == database.Primary:
		t.addPrimary(m)
	default:
		m.diskFull = time.Time{}
		t.addReplica(m, last)
	}
}

// diskExpiry is the time after which a full disk is forgotten if the server rejects each check.
const diskExpiry = time.Minute

// noteDisk records the result of a check of the disk of a primary.
func (m *member) noteDisk(full bool, err error, now time.Time) {
	if err != nil {
		fault := database.FaultOf(err)
		rejected := fault == database.StatementFailed || fault == database.PrivilegeMissing
		// One canceled query proves nothing, and a full disk can prevent new sessions.
		if !rejected || now.Sub(m.diskChecked) < diskExpiry {
			return
		}
	}
	m.diskChecked = now
	if !full {
		m.diskFull = time.Time{}
	} else if m.diskFull.IsZero() {
		m.diskFull = now
	}
}

// allowFor notes a new primary, or a second one. It may have accepted writes ever since this node last saw it as a
// replica, so the positions of the other primary prove nothing about later times.
func (t *tracker) allowFor(p *member) {
	t.history.limit(p.following)
	for _, m := range t.members {
		m.received, m.applied = earlier(m.received, p.following), earlier(m.applied, p.following)
	}
}

// record adds the position of a primary to the histories. Lags refer only to a primary that is the only
// one: a replica of a former primary lacks the changes of the new one, whatever its position is.
func (t *tracker) record(p *member) {
	p.written.add(p.read, p.state.Written)
	unasked := slices.ContainsFunc(t.members, func(m *member) bool { return errors.Is(m.err, errNotMeasured) })
	if _, err := t.primary(); err == nil && !unasked && !t.overtaken(p) {
		t.history.add(p.read, p.state.Written)
		p.recorded = p.read
	}
}

// promoted reports whether the last promotion has chosen a member.
func (t *tracker) promoted(m *member) bool { return policy.SiteID(m.site) == t.promotion.Site }

// replaced reports whether the last promotion has replaced a member, which is no replica yet.
func (t *tracker) replaced(m *member) bool {
	return slices.Contains(t.promotion.Replaced, policy.SiteID(m.site))
}

// overtaken reports whether a former primary seems to be the only one just because its successor does not answer.
func (t *tracker) overtaken(p *member) bool {
	successorFails := slices.ContainsFunc(t.members, func(o *member) bool { return t.promoted(o) && o.err != nil })
	if t.replaced(p) && successorFails {
		return true
	}
	// The record may be missing, or an operator may have promoted the successor.
	return p.state.ReadOnly && slices.ContainsFunc(t.members, func(o *member) bool {
		open := o.writers.until
		promotedSince := p.following.After(open) // and not opened yet
		return o.state.Role == database.Primary && open.After(p.writers.until) && !promotedSince
	})
}

func (t *tracker) addPrimary(p *member) {
	t.record(p)
	confirming := 0 // number of replicas
	if p.state.Waiting {
		confirming = 1 // one is enough
	}
	for _, s := range p.state.Standbys {
		if p.confirmedBy(s) {
			confirming++
		}
	}
	needsAll := t.candidates(p) <= p.state.Required
	for _, m := range t.members {
		m.synchronous = time.Time{}
		if !m.failed.IsZero() || m.state.Role != database.Replica {
			continue
		}
		if m.ended.Before(p.read) { // otherwise it may have newer changes than this measurement of the primary
			m.diverged = !p.state.Written.Covers(m.state.Received)
		}
		mode := Async
		switch {
		case p.state.Waiting && m.state.Confirms:
			mode = SemiSync
		case slices.ContainsFunc(p.state.Standbys, func(s database.Standby) bool { return s.Name == m.state.Name && p.confirmedBy(s) }):
			mode = Sync
		}
		if mode == Async && m.mode != Async {
			m.lost = m.mode
		}
		m.mode = mode
		if mode != Async && needsAll {
			m.synchronous = p.read
		}
	}
	switch {
	case confirming >= p.state.Required:
		p.unconfirmed = time.Time{}
		for _, m := range t.members {
			m.lost = ""
		}
	case p.unconfirmed.IsZero():
		p.unconfirmed = p.read
	}
}

// candidates returns the number of replicas that may confirm a commit. If a primary needs fewer, each
// of them can lack a confirmed commit.
func (t *tracker) candidates(p *member) (n int) {
	for _, s := range p.state.Standbys {
		if s.Sync {
			n++
		}
	}
	for _, m := range t.members {
		if m.state.Role == database.Replica && m.state.Confirms {
			n++
		}
	}
	return n
}

// confirmedBy reports whether commits wait for a standby and it confirms them. A primary lists a standby behind a dead link
// as synchronous, so its last confirmed position must be recent.
func (m *member) confirmedBy(s database.Standby) bool {
	last := m.written.reached(s.Confirmed)
	if last.IsZero() {
		last = m.written[0].at
	}
	return s.Sync && m.read.Sub(last) <= confirmWithin
}

func (t *tracker) addReplica(m *member, last database.State) {
	m.written, m.recorded, m.following = nil, time.Time{}, m.read
	m.received = t.history.advance(m.received, last.Received, m.state.Received)
	m.applied = t.history.advance(m.applied, last.Applied, m.state.Applied)
	p, err := t.primary()
	measured := err == nil && m.read.Sub(p.read) <= maxSkew
	// No position is recorded while there are several primaries. An old one would make the replica seem behind.
	interrupted := measured && !p.recorded.IsZero() && p.recorded.Before(p.read)
	lagKnown := measured && !interrupted && !m.received.IsZero()
	if !lagKnown || m.diverged {
		return
	}
	m.known, m.receivedLag, m.appliedLag = m.read, rounded(m.read.Sub(m.received)), nil
	if !m.applied.IsZero() {
		m.appliedLag = rounded(m.read.Sub(m.applied))
	}
}

// primary returns the member that the replicas should follow, also while it is fenced. The errors are those of
// database.CurrentPrimary.
func (t *tracker) primary() (*member, error) {
	var observed []database.Observed
	for _, m := range t.members {
		observed = append(observed, database.Observed{Name: m.site, Err: m.err, Primary: m.state.Role == database.Primary && !t.idle(m)})
	}
	p, err := database.CurrentPrimary(observed)
	if err != nil {
		return nil, err
	}
	return t.members[slices.Index(observed, p)], nil
}

// idle reports whether a member has the reason Idle.
func (t *tracker) idle(m *member) bool {
	if !m.awaitsRestore() {
		return false
	}
	otherPrimary := func(o *member) bool { return o.err == nil && o.state.Role == database.Primary && !o.awaitsRestore() }
	if t.promoted(m) { // a former primary that has returned does not take its place
		return slices.ContainsFunc(t.members, func(o *member) bool { return otherPrimary(o) && !t.replaced(o) })
	}
	// The loss of the primary does not turn a fenced member into its successor.
	followsAnother := t.source != nil && t.source != m
	if m.state.ReadOnly && (followsAnother || t.replaced(m)) {
		return true
	}
	return slices.ContainsFunc(t.members, otherPrimary)
}

// awaitsRestore reports whether a member that never replicates is fenced, or does not answer.
func (m *member) awaitsRestore() bool { return m.restoreOnly && (m.err != nil || m.state.ReadOnly) }

// rounded returns a lag with the precision of its measurement.
func rounded(d time.Duration) *time.Duration { return new(max(0, d).Round(10 * time.Millisecond)) }

// status returns the state of the database.
func (t *tracker) status(now time.Time) Status {
	s := newStatus(t.Config)
	_, err := t.primary()
	for _, m := range t.members {
		s.Members = append(s.Members, t.memberStatus(m, err).aged(m.age(now), now))
	}
	return s
}

// age returns the age of the state of a primary, or of the lag of a replica.
func (m *member) age(now time.Time) time.Duration {
	if m.state.Role == database.Primary { // its state holds until the next measurement fails
		return min(interval, *rounded(now.Sub(m.ended)))
	}
	return *rounded(now.Sub(m.known))
}

// memberStatus returns the state of a member. primaryErr is the error of primary.
func (t *tracker) memberStatus(m *member, primaryErr error) Member {
	if t.idle(m) {
		return Member{Site: m.site, Role: database.Unknown, Reason: Idle}
	}
	s := Member{Site: m.site, Role: m.state.Role, ReadOnly: m.err == nil && m.state.ReadOnly, Kept: m.state.Kept}
	s.Reason, s.Since = t.unknown(m, primaryErr)
	if m.err != nil {
		s.Error = m.err.Error()
	}
	if lingering := t.lingering(m); len(lingering) > 0 {
		s.Lingering, s.Replaced = lingering, m.writers.until
	}
	replaced := m.err != nil && s.Role == database.Primary && !noPrimary(primaryErr)
	if m.read.IsZero() || replaced {
		s.Role = database.Unknown // a primary that failed may return as a replica
		s.WasPrimary = replaced
	}
	switch {
	case s.Role == database.Primary && s.Known():
		s.Unconfirmed, s.Required = m.unconfirmed, m.state.Required
		s.Stalled, s.Steady, s.DiskFull = m.stalled, m.steady, m.diskFull
	case s.Role == database.Replica:
		s.Mode, s.Lost, s.CompleteTo, s.Synchronous = m.mode, m.lost, m.received, m.synchronous
		if m.failed.IsZero() {
			s.Stopped, s.StoppedError, s.Disconnected = m.state.Stopped, m.state.StoppedError, m.disconnected
		}
		if s.Reason == "" {
			s.Received, s.Applied = m.receivedLag, m.appliedLag
		} else {
			s.LastLag = m.receivedLag
		}
	}
	return s
}

// lingering returns Member.Lingering.
func (t *tracker) lingering(m *member) []database.Client {
	open := func(m *member) bool { return m.err == nil && m.state.Role == database.Primary && !m.state.ReadOnly }
	if m.err != nil || open(m) || !slices.ContainsFunc(t.members, open) {
		return nil
	}
	return m.writers.among(m.state.Connected, m.read)
}

// unknown returns the reason why the state of a member is unknown, and its start. The reason is empty if it is known.
func (t *tracker) unknown(m *member, primaryErr error) (Reason, time.Time) {
	switch {
	case m.err != nil:
		return reasonOf(m.err), m.failed
	case m.state.Role == database.Primary:
		return "", time.Time{}
	case noPrimary(primaryErr):
		return t.missingPrimary(m)
	case primaryErr != nil:
		return SeveralPrimaries, m.known
	case m.diverged:
		return Diverged, m.known
	case len(t.history) == 0:
		return NotMeasured, m.known
	case m.received.IsZero():
		return FarBehind, t.history[0].at
	case m.receivedLag == nil:
		return NotMeasured, m.read
	}
	return "", time.Time{}
}

func noPrimary(err error) bool { return errors.As(err, new(*database.NoPrimaryError)) }

func reasonOf(err error) Reason {
	var e *database.Error
	switch {
	case errors.Is(err, fs.ErrNotExist), errors.Is(err, errNotMeasured):
		return NotMeasured
	case errors.As(err, &e):
		return Reason(e.Fault)
	}
	return Reason(database.Unreachable)
}

// missingPrimary returns the reason why no primary is known, and its start.
func (t *tracker) missingPrimary(m *member) (Reason, time.Time) {
	for _, p := range t.members {
		if !p.failed.IsZero() && p.state.Role == database.Primary && !t.idle(p) {
			return "primary " + reasonOf(p.err), p.failed
		}
	}
	return NoPrimary, m.known
}
