package lag

import (
	"slices"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/scloudstack/pharos/database"
)

var (
	descLag = prometheus.NewDesc("pharos_database_lag_seconds",
		"Lag of the changes that a replica has received and applied; absent if it is unknown.", []string{"database", "site", "changes"}, nil)
	descKnown = prometheus.NewDesc("pharos_database_known",
		"1 if the state of a server and its lag are known, 0 if they are unknown.", []string{"database", "site", "role"}, nil)
	descComplete = prometheus.NewDesc("pharos_database_complete_timestamp_seconds",
		"Time to which a replica has received all changes; a failover loses at most the changes since then.", []string{"database", "site"}, nil)
	descPrimaries = prometheus.NewDesc("pharos_database_primaries",
		"Members that are known to be primaries.", []string{"database"}, nil)
	descSynchronous = prometheus.NewDesc("pharos_database_synchronous",
		"1 if the commits of the primary wait for enough replicas, otherwise 0; absent if unknown.", []string{"database"}, nil)
	descGoal = prometheus.NewDesc("pharos_database_rpo_goal_seconds",
		"Longest time for which changes may be lost.", []string{"database"}, nil)
)

// Collector exports the states that it returns as metrics.
type Collector func() []Status

// Describe implements prometheus.Collector.
func (Collector) Describe(out chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{descLag, descKnown, descComplete, descPrimaries, descSynchronous, descGoal} {
		out <- d
	}
}

// Collect implements prometheus.Collector.
func (states Collector) Collect(out chan<- prometheus.Metric) {
	gauge := func(d *prometheus.Desc, v float64, labels ...string) {
		out <- prometheus.MustNewConstMetric(d, prometheus.GaugeValue, v, labels...)
	}
	for _, s := range states() {
		if s.RPO > 0 {
			gauge(descGoal, s.RPO.Seconds(), s.Database)
		}
		primaries := s.members(func(m Member) bool { return m.Role == database.Primary && m.Known() })
		if len(primaries) > 0 || !slices.ContainsFunc(s.Members, Member.unmeasured) {
			gauge(descPrimaries, float64(len(primaries)), s.Database)
		}
		if len(primaries) == 1 {
			gauge(descSynchronous, boolValue(primaries[0].Required > 0 && primaries[0].Unconfirmed.IsZero()), s.Database)
		}
		for _, m := range s.Members {
			if m.Reason == Idle {
				continue
			}
			gauge(descKnown, boolValue(m.Known()), s.Database, m.Site, string(m.Role))
			if m.Received != nil {
				gauge(descLag, m.Received.Seconds(), s.Database, m.Site, "received")
			}
			if m.Applied != nil {
				gauge(descLag, m.Applied.Seconds(), s.Database, m.Site, "applied")
			}
			if m.Role == database.Replica && !m.CompleteTo.IsZero() {
				gauge(descComplete, float64(m.CompleteTo.UnixMilli())/1000, s.Database, m.Site)
			}
		}
	}
}

// unmeasured reports whether the current role of a member is unknown.
func (m Member) unmeasured() bool { return m.Error != "" || m.Reason == NotMeasured }

func boolValue(yes bool) float64 {
	if yes {
		return 1
	}
	return 0
}
