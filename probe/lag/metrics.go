package lag

import (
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
)

// Describe implements prometheus.Collector.
func (p *Prober) Describe(out chan<- *prometheus.Desc) {
	out <- descLag
	out <- descKnown
	out <- descComplete
}

// Collect returns the measurements of this node.
func (p *Prober) Collect(out chan<- prometheus.Metric) {
	collect(p.Status(), out)
}

func collect(all []Status, out chan<- prometheus.Metric) {
	gauge := func(d *prometheus.Desc, v float64, labels ...string) {
		out <- prometheus.MustNewConstMetric(d, prometheus.GaugeValue, v, labels...)
	}
	for _, s := range all {
		for _, m := range s.Members {
			known := 0.0
			if m.Known() {
				known = 1
			}
			gauge(descKnown, known, s.Database, m.Site, string(m.Role))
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
