// Package monitoring tests the alert rules and the Grafana dashboard in deploy, without nodes: promtool evaluates the
// rules on simulated series. TestPrometheus in integration/shop runs both against real nodes.
package monitoring
