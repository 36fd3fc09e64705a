package api

import (
	"context"
	"net/http"
	"time"

	"github.com/danielgtaylor/huma/v2"
)

// Event is something that happened to the cluster. Services with the same cause share an event.
// Orders come from the replicated audit, and so do the events that a node missed.
type Event struct {
	At     time.Time `json:"at"`
	Kind   EventKind `json:"kind" enum:"failover,return,order,alarm,resolved,site,promotion,rate_limit"`
	Title  string    `json:"title" example:"shop failed over from city-a to city-b: 503 from 10.1.8.10:443"`
	Author string    `json:"author,omitempty" doc:"of an order"`
	Reason string    `json:"reason,omitempty" doc:"of an order"`
}

// EventKind is the kind of an event.
type EventKind string

// The kinds of events.
const (
	EventFailover EventKind = "failover"
	EventReturn   EventKind = "return"
	EventOrder    EventKind = "order"
	EventAlarm    EventKind = "alarm"
	EventResolved EventKind = "resolved" // services are no longer down
	EventSite     EventKind = "site"     // a site became unreachable, or reachable again

	EventPromotion EventKind = "promotion"  // a database failed over automatically
	EventRateLimit EventKind = "rate_limit" // a client network exceeded the DNS rate limit of a node
)

// EventBackend returns events.
type EventBackend interface {
	// Events returns the events between two times, the newest first.
	Events(ctx context.Context, since, until time.Time) ([]Event, error)
}

func (h handlers) registerEvents(api huma.API) {
	type input struct {
		Since time.Time `query:"since" doc:"time of the oldest event; empty: an hour ago"`
		Until time.Time `query:"until" doc:"time of the newest event; empty: now"`
	}
	register(api, newOperation(Read, http.MethodGet, "/v1/events", "events",
		"Events of the last 24 hours", "Failovers of services and databases, returns, orders, alarms, ends of outages, changes of the reachability of sites and networks above the DNS rate limit, the newest first."),
		func(ctx context.Context, _ Caller, in *input) ([]Event, error) {
			if in.Until.IsZero() {
				in.Until = time.Now()
			}
			if in.Since.IsZero() {
				in.Since = in.Until.Add(-time.Hour)
			}
			return h.backend.Events(ctx, in.Since, in.Until)
		})
}
