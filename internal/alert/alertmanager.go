package alert

import (
	"context"
	"maps"
	"net/url"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

const (
	alertsPath = "/api/v2/alerts"
	// repeatEvery is far below the default resolve_timeout of 5 minutes, after which Alertmanager
	// resolves an alert that was not sent again.
	repeatEvery = 30 * time.Second
	// happenedFor is the time for which an event without an end fires. It must exceed group_wait.
	happenedFor = 5 * time.Minute
)

// alertmanager keeps the alerts of a Prometheus Alertmanager equal to the active alarms. Each
// request has all of them. So it also repairs a restart of Alertmanager, or a change of the sender.
type alertmanager struct {
	*webhook
	queued atomic.Bool // a repetition waits in the queue

	mu      sync.Mutex // guards the fields below
	active  map[labels]Event
	firing  map[labels]Event // alerts that Alertmanager may have from this node
	changed bool             // the active alarms, since the last request
	posted  time.Time        // start of the last request
}

// labels identify an alert. They lack the node, because any node may send it.
type labels struct {
	Name     string `json:"alertname"`
	Cluster  string `json:"cluster"`
	Cause    string `json:"cause"`
	Severity string `json:"severity"`
	ID       string `json:"id,omitempty"` // keeps events without an end apart
}

// postableAlert is an alert in version 2 of the API.
type postableAlert struct {
	Labels      labels            `json:"labels"`
	Annotations map[string]string `json:"annotations"`
	StartsAt    time.Time         `json:"startsAt,omitzero"`
	EndsAt      time.Time         `json:"endsAt,omitzero"` // zero: after resolve_timeout, by the clock of Alertmanager
}

// newAlertmanager accepts the URL of an Alertmanager with or without the path of the API.
func newAlertmanager(address string) *alertmanager {
	if u, err := url.Parse(address); err == nil && !strings.HasSuffix(u.Path, alertsPath) {
		address = u.JoinPath(alertsPath).String()
	}
	return &alertmanager{webhook: newWebhook(address), firing: map[labels]Event{}}
}

func alertOf(e Event) postableAlert {
	a := postableAlert{
		Labels:      labels{Name: string(e.Code), Cluster: e.Cluster, Cause: e.Cause, Severity: string(e.Severity)},
		Annotations: map[string]string{"summary": e.Title, "description": e.Alarm},
	}
	if e.Command != "" {
		a.Annotations["command"] = e.Command
	}
	return a
}

// setActive replaces the active alarms, and reports whether a request is due.
func (m *alertmanager) setActive(list []Event, sends bool) bool {
	active := map[labels]Event{}
	for _, e := range list {
		active[alertOf(e).Labels] = e
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if !sends { // the alerts belong to another node now, so this node must not resolve them
		clear(m.firing)
	}
	m.changed = m.changed || !maps.EqualFunc(m.active, active, func(Event, Event) bool { return true })
	m.active = active
	return m.changed || time.Since(m.posted) >= repeatEvery
}

// send posts the active alarms, and e if it has no end. The start or end of an alarm only tests the
// connection: once it is accepted, the cluster records it, and setActive passes it on.
func (m *alertmanager) send(ctx context.Context, e Event) error {
	now := time.Now()
	alerts := m.nextAlerts(now)
	if e.State == Happened {
		a := alertOf(e)
		a.Labels.ID, a.StartsAt, a.EndsAt = e.ID, now, now.Add(happenedFor)
		alerts = append(alerts, a)
	}
	if err := m.post(ctx, alerts); err != nil {
		return err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, a := range alerts {
		if a.EndsAt.Equal(now) {
			delete(m.firing, a.Labels)
		}
	}
	return nil
}

// nextAlerts returns the alerts of a request. Those that are no longer active end now.
func (m *alertmanager) nextAlerts(now time.Time) []postableAlert {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.changed, m.posted = false, now
	maps.Copy(m.firing, m.active)
	alerts := []postableAlert{} // null is rejected
	for l, e := range m.firing {
		a := alertOf(e)
		if _, active := m.active[l]; !active {
			a.EndsAt = now
		} else if e.Since.Before(now) { // it may be from a wrong clock, and a start after the end is rejected
			a.StartsAt = e.Since
		}
		alerts = append(alerts, a)
	}
	return alerts
}
