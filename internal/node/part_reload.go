package node

import (
	"context"
	"fmt"
	"runtime/debug"
	"slices"
	"time"

	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/policy"
)

// reloadPart reloads the configuration on SIGHUP, and restores the previous configuration if a
// trial isn't confirmed.
func (n *Node) reloadPart(*builder) (part, error) {
	return part{
		name: "reload", run: n.runReloads, stopWithin: stopWithin,
		alarms: n.configAlarms, metrics: n.configMetrics,
	}, nil
}

// trial is a configuration that is rolled back unless it is confirmed by nodeState.confirmBy.
type trial struct {
	previous *deployment   // restored if the trial is not confirmed; nil if there is no trial. Guarded by Node.loading
	changed  chan struct{} // signals that confirmBy changed
}

// keepZones prevents a rollback of a zone ("" means all) that was loaded during the trial: its
// reload was a separate request, and a serial must not decrease without such a request.
func (t *trial) keepZones(now *deployment, name string) {
	if t.previous == nil {
		return
	}
	restored := *t.previous
	restored.zones = slices.Clone(restored.zones)
	for i := range restored.zones {
		z := &restored.zones[i]
		named := name == "" || name == z.Spec.Name
		if z.Spec.KeyErr != nil {
			continue // without its keys, the zone would be answered unsigned
		}
		if loaded := now.zone(z.Spec.Name); loaded != nil && loaded.Spec.File == z.Spec.File && named {
			spec := z.Spec // with the keys from before the trial
			z.Loaded, z.since = loaded.Loaded, loaded.since
			z.Spec = spec
		}
	}
	restored.rejectUnfit(t.previous)
	restored.overlayNames(t.previous)
	t.previous = &restored
}

// runReloads reloads on SIGHUP, and rolls back a trial that is not confirmed in time.
func (n *Node) runReloads(ctx context.Context) error {
	var end <-chan time.Time
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-n.opt.Hangup:
			// A signal can't tell whether to confirm a trial. The log and the status have the result.
			_, _ = n.Reload(ctx, api.ReloadRequest{UnlessTrial: true}, "SIGHUP")
		case <-n.trial.changed:
			end = nil
			if by := n.state().confirmBy; !by.IsZero() {
				end = time.After(until(by))
			}
		case <-end:
			if err := n.rollBack(ctx); err != nil && ctx.Err() == nil {
				n.log.Error("can't restore the previous configuration; trying again", "error", err)
				end = time.After(trialRetry)
			}
		}
	}
}

const trialRetry = 10 * time.Second

// rollBack restores the configuration from before the trial.
func (n *Node) rollBack(ctx context.Context) error {
	if err := n.loading.lock(ctx); err != nil {
		return err
	}
	defer n.loading.unlock()
	s := n.state()
	if n.trial.previous == nil || clock().Before(s.confirmBy) {
		return nil // confirmed or extended meanwhile
	}
	defer debug.FreeOSMemory() // releases the zones of the trial
	restored := *n.trial.previous
	restored.loaded = clock()
	n.manager.reloading()
	rev, preview, err := n.replaceDeployment(ctx, &restored, s.running)
	if err != nil {
		return err
	}
	n.record(ctx, deployRecords("machine", "not confirmed: the previous one was restored", s.running, &restored, preview.Names)...)
	n.trial.previous = nil
	n.updateState(func(s *nodeState) { s.confirmBy, s.rolledBack = time.Time{}, clock() })
	n.saveZones(ctx)
	n.log.Warn("the configuration was not confirmed: the previous one was restored", "revision", rev.Number)
	n.manager.ready(fmt.Sprintf("revision %d", rev.Number))
	return nil
}

func (n *Node) configAlarms() []policy.AlarmStatus {
	s := n.state()
	var all []policy.AlarmStatus
	if f := s.failure; f != nil {
		a := policy.AlarmStatus{
			Code: policy.AlarmConfigRejected, Severity: policy.Warning, Cause: "reload", Since: f.At,
			Title:   "the configuration on disk was rejected",
			Effect:  "the previous one stays in use",
			Remedy:  "correct it, then run pharos reload",
			Command: "pharos check",
		}
		if len(f.Problems) > 0 {
			a.Reason = f.Problems[0].String()
		}
		all = append(all, a)
	}
	if !s.confirmBy.IsZero() {
		all = append(all, policy.AlarmStatus{
			Code: policy.AlarmConfigUnconfirmed, Severity: policy.Warning, Cause: "unconfirmed", Since: s.running.loaded,
			Title:   "the previous configuration returns at " + s.confirmBy.Format(time.RFC3339) + " unless this one is confirmed",
			Command: "pharos reload confirm",
		})
	}
	if !s.rolledBack.IsZero() {
		all = append(all, policy.AlarmStatus{
			Code: policy.AlarmConfigRolledBack, Severity: policy.Warning, Cause: "went-back", Since: s.rolledBack,
			Title:   "the configuration on disk was rejected or not confirmed",
			Effect:  "the previous one is in use, also after a restart",
			Remedy:  "correct it if necessary, then run pharos reload",
			Command: "pharos check --diff",
		})
	}
	return all
}

var (
	descConfig       = desc("config_hash", "A number that is equal on nodes with the same configuration.")
	descConfigLoaded = desc("config_loaded_timestamp_seconds", "Time when the running configuration was loaded.")
	descReloadFailed = desc("config_last_reload_failed", "1 if the last reload was rejected.")
	descConfirm      = desc("config_unconfirmed", "1 while the configuration waits for its confirmation.")
)

func (n *Node) configMetrics(out scrape) {
	s := n.state()
	out.gauge(descConfig, hashValue(s.running.settings.Digest()))
	out.gauge(descConfigLoaded, seconds(s.running.loaded))
	out.gauge(descReloadFailed, boolValue(s.failure != nil))
	out.gauge(descConfirm, boolValue(!s.confirmBy.IsZero()))
}
