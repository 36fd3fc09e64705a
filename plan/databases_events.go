package plan

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/database/replicaset"
)

// A replica disables all scheduled events, and does not record which are enabled at the primary.

// eventsToMove returns the events that must run at the target, and its replicated events whose state
// is unknown. source is empty if the former primary is lost. In an unplanned run, a state counts only
// for the version that the target has: an operator may have disabled the event since.
func (r *databases) eventsToMove(target, source database.Events) (enabled, unknown []string) {
	current := source.States()
	for _, name := range slices.Concat(target.Replicated, target.Enabled) {
		on, known := current[target.Versions[name]]
		if r.run.Planned() {
			on = slices.Contains(source.Enabled, name)
			known = on || slices.Contains(source.Disabled, name)
		} else if !known && !slices.Contains(source.Disabled, name) {
			on, known = target.Noted[target.Versions[name]]
		}
		switch {
		case on:
			enabled = append(enabled, name)
		case !known && slices.Contains(target.Replicated, name):
			unknown = append(unknown, name)
		}
	}
	return enabled, unknown
}

// moveEvents gives the scheduled events of an open target the state that they had at the former primary.
func (r *databases) moveEvents(ctx context.Context, s replicaSet) error {
	limited, cancel := context.WithTimeout(ctx, 2*replicaset.RequestTimeout)
	defer cancel()
	target, err := s.target.Session.Events(limited)
	if err != nil || len(target.Replicated) == 0 {
		return err
	}
	var former database.Events
	if source, lost := s.source(); lost == nil {
		former, err = source.Session.Events(limited)
	}
	enabled, unknown := r.eventsToMove(target, former)
	for _, name := range target.Replicated {
		if !slices.Contains(unknown, name) {
			err = errors.Join(err, s.target.Session.AdoptEvent(ctx, name, slices.Contains(enabled, name)))
		}
	}
	return err
}

// eventRemarks names the scheduled events that have not moved to a promoted member.
func (m *member) eventRemarks(ctx context.Context) []string {
	ctx, cancel := context.WithTimeout(ctx, replicaset.RequestTimeout)
	defer cancel()
	switch events, err := m.Session.Events(ctx); {
	case err != nil:
		return []string{fmt.Sprintf("The scheduled events of %s can't be checked: %v", m, err)}
	case len(events.Replicated) > 0:
		return []string{"Warning: " + m.stoppedEvents(events.Replicated)}
	}
	return nil
}

func (m *member) stoppedEvents(names []string) string {
	return fmt.Sprintf("%s does not run the scheduled events %s, because their state at the former primary is unknown. To start an event after the promotion, run CALL pharos.adopt_event('`SCHEMA`.`NAME`', TRUE) there", m, firstNames(names))
}
