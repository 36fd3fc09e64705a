package config

import "time"

const (
	defaultAuditKeep = 400 * 24 * time.Hour
	defaultAuditMost = 100_000
)

// Audit limits the audit log.
type Audit struct {
	Keep   time.Duration // age at which records are deleted
	Most   int           // number of records per node
	Syslog string        // receives each record; empty if there is none
}

func (r *settingsReader) audit(n *yamlNode) {
	a := &r.s.Audit
	r.object(n, "audit",
		optional("keep", r.duration(&a.Keep, time.Hour, 3650*24*time.Hour)),
		optional("most", r.integer(&a.Most, 100, 10_000_000)),
		optional("syslog", r.syslog(&a.Syslog)),
	)
}
