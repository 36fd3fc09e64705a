package alert

import "github.com/prometheus/client_golang/prometheus"

type metrics struct {
	deliveries *prometheus.CounterVec
	failed     *prometheus.CounterVec
	waiting    *prometheus.GaugeVec
	beats      *prometheus.CounterVec
}

func newMetrics(reg prometheus.Registerer) *metrics {
	m := &metrics{
		deliveries: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "pharos_alert_deliveries_total",
			Help: "Alarms by receiver and result: sent or given-up.",
		}, []string{"receiver", "result"}),
		failed: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "pharos_alert_attempts_failed_total",
			Help: "Failed attempts to send an alarm that are repeated.",
		}, []string{"receiver"}),
		waiting: prometheus.NewGaugeVec(prometheus.GaugeOpts{
			Name: "pharos_alert_waiting",
			Help: "Alarms that wait for a receiver.",
		}, []string{"receiver"}),
		beats: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "pharos_alert_heartbeats_total",
			Help: "Heartbeats by result: sent or failed.",
		}, []string{"result"}),
	}
	reg.MustRegister(m.deliveries, m.failed, m.waiting, m.beats)
	for _, name := range []string{"webhook", "exec", "syslog"} {
		m.addReceiver(name)
	}
	m.beats.WithLabelValues("sent")
	m.beats.WithLabelValues("failed")
	return m
}

// addReceiver creates the counters of a receiver, so that their first increase can be seen.
func (m *metrics) addReceiver(name string) {
	m.deliveries.WithLabelValues(name, "sent")
	m.deliveries.WithLabelValues(name, "given-up")
	m.failed.WithLabelValues(name)
}
