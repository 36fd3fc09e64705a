// Package alert sends alarms to the configured receivers: webhooks, chats, Alertmanager, programs
// and syslog. It also sends a heartbeat to a dead man's switch, and the audit to syslog (Feed).
package alert
