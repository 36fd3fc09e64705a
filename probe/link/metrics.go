package link

import "github.com/prometheus/client_golang/prometheus"

var (
	stateMetric  = prometheus.NewDesc("pharos_link_state", "State of the link: 1 down, 2 degraded, 3 ok; absent if unknown. Only the node that measures the link has it.", []string{"link"}, nil)
	medianMetric = prometheus.NewDesc("pharos_link_rtt_median_seconds", "Median round-trip time of the last 10 seconds.", []string{"link"}, nil)
	p99Metric    = prometheus.NewDesc("pharos_link_rtt_p99_seconds", "99th percentile of the round-trip time of the last 10 seconds.", []string{"link"}, nil)
	jitterMetric = prometheus.NewDesc("pharos_link_jitter_seconds", "Difference of the quantiles 0.75 and 0.25 of the round-trip time of the last 10 seconds.", []string{"link"}, nil)
	lossMetric   = prometheus.NewDesc("pharos_link_loss_ratio", "Packet loss of the last minute, from this node's site (out) and to it (in).", []string{"link", "direction"}, nil)
	errorMetric  = prometheus.NewDesc("pharos_link_error_seconds", "Measurement error of this node: its median round-trip time over loopback.", []string{"link"}, nil)
)

var stateValues = map[State]float64{Down: 1, Degraded: 2, OK: 3}

// collector reads the metrics from the status when they are scraped. Unknown values are absent.
type collector struct{ measurer *Measurer }

func (c collector) Describe(ch chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{stateMetric, medianMetric, p99Metric, jitterMetric, lossMetric, errorMetric} {
		ch <- d
	}
}

func (c collector) Collect(ch chan<- prometheus.Metric) {
	gauge := func(d *prometheus.Desc, value float64, labels ...string) {
		ch <- prometheus.MustNewConstMetric(d, prometheus.GaugeValue, value, labels...)
	}
	for name, s := range c.measurer.Status() {
		if value, known := stateValues[s.State]; known {
			gauge(stateMetric, value, name)
		}
		if w := s.Last10s; w.Replies > 0 {
			gauge(medianMetric, w.P50.Seconds(), name)
			gauge(p99Metric, w.P99.Seconds(), name)
			gauge(jitterMetric, w.Jitter.Seconds(), name)
			gauge(errorMetric, s.Error.Seconds(), name)
		}
		for direction, loss := range map[string]float64{"out": s.Last1m.LossOut, "in": s.Last1m.LossIn} {
			if s.Last1m.Replies > 0 || loss > 0 {
				gauge(lossMetric, loss, name, direction)
			}
		}
	}
}
