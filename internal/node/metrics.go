package node

import (
	"encoding/binary"
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

// scrape receives the metrics that are computed for each scrape.
type scrape chan<- prometheus.Metric

func (s scrape) gauge(d *prometheus.Desc, value float64, labels ...string) {
	s <- prometheus.MustNewConstMetric(d, prometheus.GaugeValue, value, labels...)
}

// flag sends 1 or 0, and nothing if the value is unknown.
func (s scrape) flag(d *prometheus.Desc, yes, known bool, labels ...string) {
	if known {
		s.gauge(d, boolValue(yes), labels...)
	}
}

func (s scrape) counter(d *prometheus.Desc, value uint64, labels ...string) {
	s <- prometheus.MustNewConstMetric(d, prometheus.CounterValue, float64(value), labels...)
}

// desc describes a metric of a scrape.
func desc(name, help string, labels ...string) *prometheus.Desc {
	return prometheus.NewDesc("pharos_"+name, help, labels, nil)
}

// collector sends the metrics of all parts.
type collector struct{ n *Node }

// Describe sends nothing, so the registry takes the descriptions from the metrics.
func (c collector) Describe(chan<- *prometheus.Desc) {}

func (c collector) Collect(out chan<- prometheus.Metric) {
	v := c.n.Version()
	scrape(out).gauge(descBuild, 1, v.Version, v.Commit, v.Go)
	for _, p := range c.n.parts {
		if p.metrics != nil {
			p.metrics(out)
		}
	}
}

var descBuild = desc("build_info", "1; version, commit and Go release.", "version", "commit", "go")

func seconds(t time.Time) float64 { return float64(t.UnixNano()) / 1e9 }

// hashValue returns the first 48 bits of a digest, which a float holds exactly. As a label, each digest
// would start another series.
func hashValue(digest [32]byte) float64 { return float64(binary.BigEndian.Uint64(digest[:]) >> 16) }

func boolValue(yes bool) float64 {
	if yes {
		return 1
	}
	return 0
}
