package doctor

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"time"

	"github.com/scloudstack/pharos/internal/alert"
	"github.com/scloudstack/pharos/policy"
)

const receiverRemedy = "check its address or program, its certificate, and that the firewalls let this host through"

func (d *doctor) alarms() {
	config := d.Settings.Alarms
	if len(config.All()) == 0 {
		d.add("", Finding{Result: Warning, Text: "there is no receiver, so a failover notifies nobody", Remedy: "add the section alarms, or alert on the metrics"})
	}
	for _, r := range config.All() {
		d.startAll(r.Name, func(ctx context.Context) []Finding { return d.receiver(ctx, r) })
	}
	if config.Heartbeat != "" { // a request would tell the dead man's switch that the cluster works
		d.start("heartbeat", func(ctx context.Context) Finding {
			return d.reach(ctx, alert.Receiver{Kind: alert.KindWebhook, Address: config.Heartbeat})
		})
	}
}

func (d *doctor) receiver(ctx context.Context, r alert.Receiver) []Finding {
	if d.Notify {
		return []Finding{d.notify(ctx, r)}
	}
	f := d.reach(ctx, r)
	if f.Result != OK {
		return []Finding{f}
	}
	return []Finding{f, notTested("no notification was sent", "pharos doctor alarms --notify").of("delivery")}
}

func (d *doctor) reach(ctx context.Context, r alert.Receiver) Finding {
	if r.Kind == alert.KindExec {
		return installed(r.Argv[0])
	}
	ctx, cancel := d.request(ctx)
	defer cancel()
	switch err := r.Reach(ctx); {
	case errors.Is(err, alert.ErrNeedsEvent):
		return notTested(err, "pharos doctor alarms --notify")
	case err != nil:
		return failed(err, receiverRemedy)
	}
	return passed("accepts connections")
}

func (d *doctor) notify(ctx context.Context, r alert.Receiver) Finding {
	s, now := d.Settings, time.Now()
	text := fmt.Sprintf("test of the receiver %s by pharos doctor on %s: nothing is wrong", r.Name, s.Node.Name)
	severity := policy.Warning
	if r.MinSeverity.Above(severity) {
		severity = r.MinSeverity
	}
	err := r.SendOnce(ctx, alert.Event{
		ID: rand.Text(), Cluster: s.Policy.Cluster, Node: s.Node.Name, Cause: "doctor", State: alert.Happened,
		Code: "test", Severity: severity, Title: text, Alarm: text, Since: now, At: now,
	})
	switch {
	case err != nil:
		return failed(err, receiverRemedy)
	case r.Kind == alert.KindSyslog:
		return notTested("a message was sent, but syslog confirms nothing", "look for it in the log")
	}
	return passed("has accepted a test notification")
}
