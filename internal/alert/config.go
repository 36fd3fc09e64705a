package alert

import (
	"slices"
	"time"

	"github.com/scloudstack/pharos/policy"
)

// Config is the section alarms of the configuration. An empty receiver is not used.
type Config struct {
	Webhook        string   // URL that receives each alarm as JSON
	Exec           []string // program and its arguments; it reads the alarm as JSON from standard input
	Syslog         string   // "local", or the address and UDP port of a syslog server
	Receivers      []Receiver
	Heartbeat      string // URL that is requested every HeartbeatEvery while the cluster works
	HeartbeatEvery time.Duration
}

// Kind is the format of a receiver, and its key in the configuration.
type Kind string

// The kinds of receivers.
const (
	KindAlertmanager Kind = "alertmanager"
	KindSlack        Kind = "slack"
	KindWebhook      Kind = "webhook"
	KindExec         Kind = "exec"
	KindSyslog       Kind = "syslog"
)

// Kinds returns all kinds of receivers.
func Kinds() []Kind { return []Kind{KindAlertmanager, KindSlack, KindWebhook, KindExec, KindSyslog} }

// Receiver is a destination of events.
type Receiver struct {
	Name        string
	Kind        Kind
	Address     string          // URL, which may be a secret, or the address of syslog
	Argv        []string        // only for KindExec
	MinSeverity policy.Severity // "" for all events
}

// All returns the receivers with and without a name, except those whose URL is missing.
func (c Config) All() []Receiver {
	all := append([]Receiver{
		{Name: "webhook", Kind: KindWebhook, Address: c.Webhook},
		{Name: "exec", Kind: KindExec, Argv: c.Exec},
		{Name: "syslog", Kind: KindSyslog, Address: c.Syslog},
	}, c.Receivers...)
	return slices.DeleteFunc(all, func(r Receiver) bool { return r.Address == "" && len(r.Argv) == 0 })
}

// open returns the client of a receiver, or nil for the zero value. host is the name of the node.
func (r Receiver) open(host string) receiver {
	switch r.Kind {
	case KindAlertmanager:
		return newAlertmanager(r.Address)
	case KindSlack:
		return slack{newWebhook(r.Address)}
	case KindWebhook:
		return newWebhook(r.Address)
	case KindExec:
		return execReceiver{argv: r.Argv}
	case KindSyslog:
		return NewSyslog(r.Address, host)
	}
	return nil
}
