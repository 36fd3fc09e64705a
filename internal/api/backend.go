package api

// Backend is the running node. Its methods may be called concurrently and return when ctx ends.
type Backend interface {
	StatusBackend
	ConfigBackend
	OrderBackend
	ZoneBackend
	ClusterBackend
	AuditBackend
	EventBackend
	ReplicationBackend
	PlanBackend
	ReportBackend
	DrillBackend
}
