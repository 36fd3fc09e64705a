package database

import (
	"context"
	"slices"

	"github.com/scloudstack/pharos/policy/words"
)

// Review has the consequences of a change of the primary that a server can name in advance. Each
// text has the object, its state and the remedy.
type Review struct {
	// Obstacles do harm only after the change, so they must not delay a rescue.
	Obstacles []words.Obstacle
	// Risks can stop the replication, damage indexes or fail statements later. They may be accepted, so they are only warnings.
	Risks []words.Obstacle
	// LeftBehind has the data and the work that replication does not carry.
	LeftBehind []string
	// Host is for a comparison with the other members.
	Host Host
}

// Events are the scheduled events of a server, by their quoted names.
type Events struct {
	Scheduler         bool // the server runs the enabled events
	Enabled, Disabled []string
	// Replicated events do not run. Replication does not say whether they are enabled at the primary.
	Replicated []string
	// Versions are the same on all members, and change whenever an event is altered. An event has none
	// right after a change, and if its only execution is due.
	Versions map[string]string
	// Noted are the States of a primary at the last call of NoteEvents.
	Noted map[string]bool
}

// States returns whether the events are enabled, by their versions. It omits replicated events.
func (e Events) States() map[string]bool {
	states := map[string]bool{}
	for _, name := range slices.Concat(e.Enabled, e.Disabled) {
		if version := e.Versions[name]; version != "" {
			states[version] = slices.Contains(e.Enabled, name)
		}
	}
	return states
}

// Review examines the configuration and all databases of the server. It changes nothing and needs no
// lock, but is too slow for the time in which writes are blocked.
func (c *Control) Review(ctx context.Context) (Review, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.server.review(ctx)
}

// Events returns the scheduled events of the server. It needs no lock.
func (c *Control) Events(ctx context.Context) (Events, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.server.events(ctx)
}

// AdoptEvent enables or disables a replicated event on a primary. Its definer stays the same.
func (c *Control) AdoptEvent(ctx context.Context, name string, enabled bool) error {
	return c.change(func() error { return c.server.adoptEvent(ctx, name, enabled) })
}

// NoteEvents stores the States of the primary's events on a replica, outside its transaction log. It needs no lock.
func (c *Control) NoteEvents(ctx context.Context, states map[string]bool) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.server.noteEvents(ctx, states)
}
