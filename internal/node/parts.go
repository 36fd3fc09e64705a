package node

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"kernel.org/pub/linux/libs/security/libcap/cap"

	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/internal/config"
	"github.com/scloudstack/pharos/internal/disk"
	"github.com/scloudstack/pharos/policy"
)

// part is a capability of a node, built by a file part_NAME.go. Unused fields are nil.
type part struct {
	name string

	// run runs the part until ctx ends; nil if the part is not configured.
	run func(ctx context.Context) error
	// ready is closed once the next part may start; nil if it may start at once.
	ready <-chan struct{}
	// warmUp returns once the part works, or after a limit. The node is ready only after that, but
	// later parts start without it.
	warmUp func(ctx context.Context)
	// handOver passes the work of the part to other nodes before a clean stop, within a limit. All
	// parts still run. The part then stops before the others.
	handOver func(ctx context.Context)
	// stopWithin limits how long the node waits for run to end; 0 if run always ends.
	stopWithin time.Duration
	// capabilities lists those that the process keeps for this part, beside CAP_NET_BIND_SERVICE.
	capabilities []cap.Value

	// fixed returns the settings that only a restart can change.
	fixed func(*config.Settings) []setting
	// check returns the errors that apply would return, without changing the part.
	check func(*config.Settings) error
	// apply changes the part to another configuration, or fails and leaves it unchanged. If a
	// later part fails, apply is called again with the previous configuration.
	apply func(*config.Settings) error
	// missing lists files that the part works without, because DNS must start without them. apply
	// reads them again. It is nil for parts without such files.
	missing *fault
	// follow receives each new revision with the zones below it. The loop calls it, so it must not
	// block.
	follow func(*policy.Revision, *deployment)

	// alarms returns the faults of the part.
	alarms func() []policy.AlarmStatus
	// status adds the part's section to the status of the node.
	status func(*api.Status)
	// metrics sends those that are computed for each scrape. Others belong to the part's package.
	metrics func(scrape)
	// report returns the part's section of the node report, which other nodes show. It is encoded
	// as JSON.
	report func() any
}

// setting is a value of the configuration.
type setting struct {
	name  string
	value any
}

// builder holds the inputs for creating parts.
type builder struct {
	settings *config.Settings
	first    *deployment
	stored   disk.Stored
	reg      *prometheus.Registry
}

// makeParts makes the parts in their start order. They stop in the opposite order.
func (n *Node) makeParts(b *builder) error {
	for _, make := range []func(*builder) (part, error){
		n.diskPart,
		n.auditPart, // before the loop, because it ends with the loop's last record
		n.identityPart,
		n.probePart,
		n.linksPart,
		n.loopPart,
		n.hostsPart,
		n.clockPart,
		n.gossipPart,
		n.dnsPart,
		n.secondariesPart, // after DNS, because secondaries answer NOTIFY with queries
		n.updatesPart,     // after the secondaries, because a stop completes the updates that wait for them
		n.bgpPart,         // after DNS, because routes are withdrawn before DNS stops
		n.agentPart,
		n.observePart,
		n.storesPart,
		n.foldersPart,
		n.replicatePart,
		n.handoverPart,
		n.databasesPart,
		n.rolesPart,
		n.guardPart,
		n.failoverPart, // before the plans, whose runs need the voter
		n.trialsPart,
		n.planPart,
		n.restorePart,
		n.fencePart,
		n.drillPart,
		n.retentionPart,
		n.recoveryKeyPart,
		n.surveysPart,
		n.dashboardPart, // before the API, which serves it
		n.apiPart,
		n.zonesPart,
		n.keysPart,
		n.reloadPart,
		n.filesPart,
		n.listenPart,
		n.vipNetworksPart,
		n.sessionsPart, // after bgp, whose sessions it reports
		n.alarmsPart,
		n.reportPart,
		n.watchdogPart,
	} {
		p, err := make(b)
		if err != nil {
			return err
		}
		n.parts = append(n.parts, p)
	}
	return nil
}

// applyParts changes all parts to the next configuration, or none.
func (n *Node) applyParts(next, before *config.Settings) error {
	for i, p := range n.parts {
		if p.apply == nil {
			continue
		}
		if err := p.apply(next); err != nil {
			n.restoreParts(i, before)
			return err
		}
	}
	return nil
}

// restoreParts changes the first count parts back to the previous configuration.
func (n *Node) restoreParts(count int, before *config.Settings) {
	for _, p := range n.parts[:count] {
		if p.apply == nil {
			continue
		}
		if err := p.apply(before); err != nil {
			n.log.Error("can't restore the previous settings", "part", p.name, "error", err)
		}
	}
}

// runningPart is a part whose run function was called.
type runningPart struct {
	part
	cancel context.CancelFunc
	done   chan struct{} // closed when run has returned
}

// runParts starts the parts in order. When ctx ends or a part fails, it stops them in the opposite
// order and waits for each before it stops the next. It returns the error of the first part that
// failed, and an error for each part that did not stop.
func (n *Node) runParts(ctx context.Context) error {
	failed := make(chan error, len(n.parts))
	var running []runningPart
	var err error
	for _, p := range n.parts {
		if p.run == nil {
			continue
		}
		running = append(running, n.startPart(ctx, p, failed))
		if p.ready != nil {
			select {
			case <-p.ready:
			case <-ctx.Done():
			case err = <-failed:
			}
		}
		if err != nil || ctx.Err() != nil {
			break
		}
	}
	for _, r := range running {
		if r.warmUp != nil && err == nil {
			r.warmUp(ctx)
		}
	}
	if err == nil && ctx.Err() == nil {
		n.open()
		select {
		case <-ctx.Done():
		case err = <-failed:
		}
	}
	n.stopping()
	hanging := stopParts(context.WithoutCancel(ctx), running, err == nil)
	if err == nil && len(failed) > 0 {
		err = <-failed
	}
	return errors.Join(err, hanging)
}

// stopParts stops parts in the opposite order, and returns an error for each that did not stop. Parts
// with a handover stop first: the service manager may kill the node while a slow part stops.
func stopParts(ctx context.Context, running []runningPart, clean bool) (hanging error) {
	for _, r := range running {
		if r.handOver != nil {
			if clean {
				r.handOver(ctx)
			}
			hanging = errors.Join(hanging, r.stop())
		}
	}
	for _, r := range slices.Backward(running) {
		if r.handOver == nil {
			hanging = errors.Join(hanging, r.stop())
		}
	}
	return hanging
}

// startPart runs a part until it is stopped, also after ctx has ended. Its error goes to failed.
func (n *Node) startPart(ctx context.Context, p part, failed chan<- error) runningPart {
	ctx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	done := make(chan struct{})
	go func() {
		defer close(done)
		err := p.run(ctx)
		if err == nil && ctx.Err() == nil {
			err = errors.New("ended unexpectedly")
		}
		if err != nil {
			err = fmt.Errorf("%s: %w", p.name, err)
			n.log.Error("a part of the node failed", "part", p.name, "error", err)
			failed <- err
		}
	}()
	return runningPart{p, cancel, done}
}

// stop ends a part and waits for it, at most for stopWithin.
func (r runningPart) stop() error {
	r.cancel()
	var limit <-chan time.Time
	if r.stopWithin > 0 {
		limit = time.After(r.stopWithin)
	}
	select {
	case <-r.done:
		return nil
	case <-limit:
		return fmt.Errorf("%s: did not stop within %v", r.name, r.stopWithin)
	}
}

// infallible returns the apply function of a part that accepts all settings.
func infallible(set func(*config.Settings)) func(*config.Settings) error {
	return func(s *config.Settings) error {
		set(s)
		return nil
	}
}

// every calls a function now and after each interval, until ctx ends.
func every(ctx context.Context, interval time.Duration, f func()) error {
	tick := time.Tick(interval)
	for {
		f()
		select {
		case <-ctx.Done():
			return nil
		case <-tick:
		}
	}
}
