package plan

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/database/replicaset"
	"github.com/scloudstack/pharos/policy/words"
)

// review returns the harm that a move would do later, and the things that it leaves behind.
func (r *databases) review(ctx context.Context, s replicaSet) (obstacles []words.Obstacle, warnings []string) {
	if !s.target.Is(database.Replica) {
		return nil, nil
	}
	obstacles, warnings = s.delays()
	members := []*member{s.target}
	source, err := s.source()
	if err == nil {
		members = append(members, source)
	}
	obstacles = append(obstacles, s.limitsAboveTarget(source)...)
	blocking, later := s.limitsBelowTarget()
	obstacles, warnings = append(obstacles, blocking...), append(warnings, later...)
	var events [2]database.Events // of these members
	var hosts [2]database.Host
	for i, m := range members {
		found, scheduled, err := m.review(ctx)
		if err != nil {
			found.Obstacles = append(found.Obstacles, words.Failure("its settings and events can't be checked", err).Until("repair that, then run "+r.run.dryRun()))
		}
		obstacles = append(obstacles, m.own(found.Obstacles)...)
		for _, text := range append(found.LeftBehind, words.Each(found.Risks, words.Obstacle.String)...) {
			if text = s.Name + ": " + text; !slices.Contains(warnings, text) {
				warnings = append(warnings, text)
			}
		}
		events[i], hosts[i] = scheduled, found.Host
	}
	if source != nil {
		for _, risk := range hosts[0].Lacks(hosts[1], source.Site) {
			warnings = append(warnings, risk.Of(s.target.String()).String())
		}
	}
	enabled, unknown := r.eventsToMove(events[0], events[1])
	mayRunAtSource := source == nil || events[1].Scheduler
	if len(enabled) > 0 && !events[0].Scheduler && mayRunAtSource {
		obstacles = append(obstacles, words.NewObstacle(fmt.Sprintf("%s would not run the scheduled events %s", s.target, firstNames(enabled)), "set event_scheduler = ON in its configuration, and with SET GLOBAL"))
	}
	if len(unknown) > 0 {
		warnings = append(warnings, s.target.stoppedEvents(unknown))
	}
	return obstacles, warnings
}

// limitsAboveTarget names the primaries whose log would shut the target down in its promotion. source may be nil.
func (s replicaSet) limitsAboveTarget(source *member) (obstacles []words.Obstacle) {
	for _, m := range s.others {
		sendsLog := m == source || m.writablePrimary()
		if low := s.target.State.Limits.Below(m.State.Limits, m.Site); low != nil && sendsLog {
			obstacles = append(obstacles, low.Of(s.target.String()).VitalIf(true))
		}
	}
	return obstacles
}

// limitsBelowTarget names the members that could not follow the target. That is mostly no obstacle: PostgreSQL's limits are
// raised on the replicas first, and a switchover then spares the restart of the primary.
func (s replicaSet) limitsBelowTarget() (obstacles []words.Obstacle, warnings []string) {
	for _, m := range s.others {
		low := m.State.Limits.Below(s.target.State.Limits, s.target.Site)
		switch {
		case low == nil, m.Err != nil, m.RestoreOnly:
		case s.paired() && s.Paired(m.Site) && s.Failover.NeverAlone: // all commits would wait for it
			obstacles = append(obstacles, low.Of(m.String()))
		default:
			warnings = append(warnings, low.Of(m.String()).String())
		}
	}
	return obstacles, warnings
}

// delays names the replicas that apply changes late on purpose. Their lag is 0 while the primary is
// idle, but the target would keep the writes blocked.
func (s replicaSet) delays() (obstacles []words.Obstacle, warnings []string) {
	if m := s.target; m.State.Delay != nil && !slices.Contains(m.State.Obstacles, *m.State.Delay) {
		obstacles = append(obstacles, m.State.Delay.Of(m.String()))
	}
	for _, m := range s.others {
		if s.Engine.RepointsFirst && m.Is(database.Replica) && m.State.Delay != nil {
			warnings = append(warnings, fmt.Sprintf("step protect will wait until %s has applied its log, because %s", m, m.State.Delay))
		}
	}
	return obstacles, warnings
}

func (m *member) review(ctx context.Context) (database.Review, database.Events, error) {
	ctx, cancel := context.WithTimeout(ctx, 2*replicaset.RequestTimeout)
	defer cancel()
	events, err := m.Session.Events(ctx)
	if err != nil {
		return database.Review{}, events, err
	}
	found, err := m.Session.Review(ctx)
	return found, events, err
}

// firstNames returns a list whose length is fit for the record of a run.
func firstNames(names []string) string {
	const most = 10
	if len(names) > most {
		return fmt.Sprintf("%s and %d more", strings.Join(names[:most], ", "), len(names)-most)
	}
	return strings.Join(names, ", ")
}
