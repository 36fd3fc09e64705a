package plan

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/policy/words"
)

// review returns the harm that a move would do later, and the things that it leaves behind.
func (r *databases) review(ctx context.Context, s replicaSet) (obstacles []words.Obstacle, warnings []string) {
	if !s.target.is(database.Replica) {
		return nil, nil
	}
	members := []*member{s.target}
	source, err := s.source()
	if err == nil {
		members = append(members, source)
	}
	var events []database.Events
	for _, m := range members {
		found, scheduled, err := m.review(ctx)
		if err != nil {
			found.Obstacles = append(found.Obstacles, words.NewObstacle(fmt.Sprintf("its settings and events can't be checked: %v", err), "repair that, then run "+r.run.dryRun()))
		}
		obstacles = append(obstacles, m.own(found.Obstacles)...)
		for _, text := range found.LeftBehind {
			if text = s.Name + ": " + text; !slices.Contains(warnings, text) {
				warnings = append(warnings, text)
			}
		}
		events = append(events, scheduled)
	}
	switch target := events[0]; {
	case len(target.Replicated)+len(target.Enabled) == 0:
	case source == nil && len(target.Replicated) > 0:
		warnings = append(warnings, s.target.stoppedEvents(target.Replicated))
	case source != nil && events[1].Scheduler && len(events[1].Enabled) > 0 && !target.Scheduler:
		obstacles = append(obstacles, words.NewObstacle(fmt.Sprintf("%s would not run the scheduled events %s", s.target, firstNames(events[1].Enabled)), "set event_scheduler = ON in its configuration, and with SET GLOBAL"))
	}
	return obstacles, warnings
}

func (m *member) review(ctx context.Context) (database.Review, database.Events, error) {
	ctx, cancel := context.WithTimeout(ctx, 2*connectTimeout)
	defer cancel()
	events, err := m.control.Events(ctx)
	if err != nil {
		return database.Review{}, events, err
	}
	found, err := m.control.Review(ctx)
	return found, events, err
}

// moveEvents gives the scheduled events of an open target the state that they have at the former
// primary. Without that server it changes nothing: an event may have been disabled for a reason.
func (s replicaSet) moveEvents(ctx context.Context) error {
	source, err := s.source()
	if err != nil {
		return nil
	}
	limited, cancel := context.WithTimeout(ctx, connectTimeout)
	defer cancel()
	events, err := source.control.Events(limited)
	for _, name := range slices.Concat(events.Enabled, events.Disabled) {
		err = errors.Join(err, s.target.control.AdoptEvent(ctx, name, slices.Contains(events.Enabled, name)))
	}
	return err
}

// eventRemarks names the scheduled events that have not moved to a promoted member.
func (m *member) eventRemarks(ctx context.Context) []string {
	ctx, cancel := context.WithTimeout(ctx, connectTimeout)
	defer cancel()
	switch events, err := m.control.Events(ctx); {
	case err != nil:
		return []string{fmt.Sprintf("The scheduled events of %s can't be checked: %v", m, err)}
	case len(events.Replicated) > 0:
		return []string{"Warning: " + m.stoppedEvents(events.Replicated)}
	}
	return nil
}

func (m *member) stoppedEvents(names []string) string {
	return fmt.Sprintf("%s does not run the scheduled events %s, because only the former primary has their state. To start an event after the promotion, run CALL pharos.adopt_event('`SCHEMA`.`NAME`', TRUE) there", m, firstNames(names))
}

// firstNames returns a list whose length is fit for the record of a run.
func firstNames(names []string) string {
	const most = 10
	if len(names) > most {
		return fmt.Sprintf("%s and %d more", strings.Join(names[:most], ", "), len(names)-most)
	}
	return strings.Join(names, ", ")
}
