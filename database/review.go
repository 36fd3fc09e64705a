package database

import (
	"context"

	"github.com/scloudstack/pharos/policy/words"
)

// Review has the consequences of a change of the primary that a server can name in advance. Each
// text has the object, its state and the remedy.
type Review struct {
	// Obstacles do harm only after the change, so they must not delay a rescue.
	Obstacles []words.Obstacle
	// LeftBehind has the data and the work that replication does not carry.
	LeftBehind []string
}

// Events are the scheduled events of a server, by their quoted names.
type Events struct {
	Scheduler         bool // the server runs the enabled events
	Enabled, Disabled []string
	// Replicated events do not run. Replication does not say whether they are enabled at the primary.
	Replicated []string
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
