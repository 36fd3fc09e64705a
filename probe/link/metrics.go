package link

import "github.com/prometheus/client_golang/prometheus"

var (
	stateMetric  = prometheus.NewDesc("pharos_link_state", "State of the link: 0 unknown, 1 down, 2 degraded, 3 ok. Only the node that measures the link has it.", []string{"link"}, nil)
	rttMetric    = prometheus.NewDesc("pharos_link_rtt_seconds", "Round-trip time of the last 10 seconds.", []string{"link", "quantile"}, nil)
	jitterMetric = prometheus.NewDesc("pharos_link_jitter_seconds", "Difference of the quantiles 0.75 and 0.25 of the round-trip time of the last 10 seconds.", []string{"link"}, nil)
	lossMetric   = prometheus.NewDesc("pharos_link_loss_ratio", "Packet loss of the last minute, from this node's site (out) and to it (in).", []string{"link", "direction"}, nil)
	errorMetric  = prometheus.NewDesc("pharos_link_error_seconds", "Measurement error of this node: its median round-trip time over loopback.", []string{"link"}, nil)
)

var stateValues = map[State]float64{Unknown: 0, Down: 1, Degraded: 2, OK: 3}

// collector reads the metrics from the status when they are scraped. Unknown values are absent.
type collector struct{ measurer *Measurer }

func (c collector) Describe(ch chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{stateMetric, rttMetric, jitterMetric, lossMetric, errorMetric} {
		ch <- d
	}
}

func (c collector) Collect(ch chan<- prometheus.Metric) {
	gauge := func(d *prometheus.Desc, value float64, labels ...string) {
		ch <- prometheus.MustNewConstMetric(d, prometheus.GaugeValue, value, labels...)
	}
	for name, s := range c.measurer.Status() {
		gauge(stateMetric, stateValues[s.State], name)
		if w := s.Last10s; w.Replies > 0 {
			gauge(rttMetric, w.P50.Seconds(), name, "0.5")
			gauge(rttMetric, w.P99.Seconds(), name, "0.99")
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
