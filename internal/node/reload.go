package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"reflect"
	"runtime/debug"
	"slices"
	"strings"
	"time"

	"github.com/scloudstack/pharos/cluster"
	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/internal/config"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/decide"
	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/zones"
)

// Reload loads the configuration again, completely or not at all. With r.Confirm, the previous
// configuration returns after that time, or after a restart, unless Confirm is called first.
func (n *Node) Reload(ctx context.Context, r api.ReloadRequest, author string) (api.ReloadResult, error) {
	if err := n.loading.lock(ctx); err != nil {
		return api.ReloadResult{}, err
	}
	defer n.loading.unlock()
	n.manager.reloading()
	result, err := n.reload(ctx, r, author)
	switch {
	case err != nil:
		n.log.Error("reload rejected; the running configuration stays in use", "author", author, "error", err)
	case result.ConfirmBy.IsZero():
		n.log.Info("configuration loaded", "author", author, "config", result.Config, "revision", result.Revision, "ends_trial", result.EndsTrial)
	default:
		n.log.Info("configuration loaded on trial", "author", author, "config", result.Config, "revision", result.Revision, "confirm_by", result.ConfirmBy)
	}
	n.manager.ready(fmt.Sprintf("revision %d", n.state().revision.Number))
	return result, err
}

func (n *Node) reload(ctx context.Context, r api.ReloadRequest, author string) (api.ReloadResult, error) {
	defer debug.FreeOSMemory() // releases the previous zones and the buffers for reading
	before := n.state().running
	result := api.ReloadResult{Config: before.settings.Path}
	if r.UnlessTrial && n.trial.previous != nil {
		return result, api.ErrConflict.Errorf("a configuration is on trial. Run 'pharos reload confirm' to keep it, or 'pharos reload' to load the present files; "+
			"otherwise the previous one returns at %s", n.state().confirmBy.UTC().Format(time.DateTime))
	}
	next, err := n.loadNext(before)
	if err == nil {
		err = n.checkKeySteps(ctx, next, r)
	}
	var rev *policy.Revision
	copies := n.copies
	if err == nil && r.Confirm > 0 {
		err = n.markTrial(next)
	}
	var interrupted policy.Problems
	var preview decide.ConfigPreview
	if err == nil {
		interrupted = n.sessionWarnings(next.settings)
		rev, preview, err = n.replaceDeployment(ctx, next, before)
	}
	if err != nil {
		rejected, isRejected := errors.AsType[*api.Rejected](err)
		if isRejected {
			n.updateState(func(s *nodeState) { s.failure = &api.ReloadFailure{At: clock(), Problems: rejected.Problems} })
		}
		if next == nil || !isRejected {
			n.unmarkTrial(copies)
		} else if unmarked := n.markTrial(next); unmarked != nil { // a node can't start with it either, for example because of a port in use
			n.log.Warn("a restart would use the rejected configuration", "error", unmarked)
		}
		return result, err
	}
	n.saveZones(context.WithoutCancel(ctx))
	result.Revision, result.Names = rev.Number, preview.Names
	result.Warnings = slices.Concat(next.warnings, interrupted, previewWarnings(next.settings, preview), excludeWarnings(before.settings, next.settings))
	for i := range next.zones {
		z := &next.zones[i]
		result.Warnings = append(result.Warnings, n.state().overrideWarningsOf(z, before)...)
		if z.Err != nil || z.overlayErr != nil {
			result.Zones = append(result.Zones, z.status(n.keeper.Unkept(), nil))
		}
	}
	if r.Confirm > 0 {
		result.ConfirmBy = clock().Add(time.Duration(r.Confirm))
		if n.trial.previous == nil {
			n.trial.previous = before
		}
	} else {
		result.EndsTrial = n.trial.previous != nil
		n.trial.previous = nil
	}
	n.updateState(func(s *nodeState) { s.failure, s.rolledBack, s.confirmBy = nil, time.Time{}, result.ConfirmBy })
	why := ""
	switch {
	case result.EndsTrial:
		why = "ends the trial of the previous one"
	case r.Confirm > 0:
		why = "on trial until " + result.ConfirmBy.UTC().Format(time.DateTime)
	}
	if len(r.Accept) > 0 {
		why = strings.TrimPrefix(why+"; keys of "+words.And(r.Accept)+" accepted with --accept", "; ")
	}
	n.record(ctx, deployRecords(author, why, before, next, result.Names)...)
	signal(n.trial.changed)
	if err := n.saveConfig(); err != nil {
		result.Warnings = append(result.Warnings, policy.Problem{Text: "a restart may use another configuration: " + err.Error()})
	}
	return result, nil
}

// loadNext reads the configuration and its zones. The error is *api.Rejected.
func (n *Node) loadNext(before *deployment) (*deployment, error) {
	settings, warnings, err := config.Load(before.settings.Path, n.opt.Load)
	subject := "configuration " + before.settings.Path
	if err != nil {
		return nil, &api.Rejected{Subject: subject, Problems: policy.ProblemsOf(err)}
	}
	if ps := slices.Concat(n.needRestart(before.settings, settings), settings.UnknownProfiles()); len(ps) > 0 {
		return nil, &api.Rejected{Subject: subject, Problems: ps}
	}
	next, err := n.nextDeployment(settings, before)
	if err != nil {
		return nil, err
	}
	next.warnings = slices.Concat(warnings, addressWarnings(settings), vipWarnings(settings), next.warnings)
	return next, nil
}

// needRestart returns a problem for each changed setting that needs a restart.
func (n *Node) needRestart(before, next *config.Settings) policy.Problems {
	var ps policy.Problems
	for _, p := range n.parts {
		if p.fixed == nil {
			continue
		}
		from, to := p.fixed(before), p.fixed(next)
		for i := range from {
			if !reflect.DeepEqual(from[i], to[i]) {
				ps = append(ps, policy.Problem{File: next.Path, Text: fmt.Sprintf("%s changed from %v to %v, which needs a restart", from[i].name, from[i].value, to[i].value)})
			}
		}
	}
	return ps
}

// previewConfig returns the effect of another configuration on answers and orders.
func (n *Node) previewConfig(ctx context.Context, cfg *policy.Config) (decide.ConfigPreview, error) {
	return n.loop.queryState(ctx, func(s *decide.State, now time.Time) decide.ConfigPreview { return s.PreviewConfig(cfg, now) })
}

// previewWarnings returns the warnings about the effect of a configuration on orders and routes.
func previewWarnings(s *config.Settings, preview decide.ConfigPreview) policy.Problems {
	return words.Each(preview.Warnings, func(text string) policy.Problem { return policy.Problem{File: s.Path, Text: text} })
}

// replaceDeployment changes all parts to the next deployment, or none, while no order runs. It
// returns the effect of the change. Once it has begun, it continues if the client disconnects.
func (n *Node) replaceDeployment(ctx context.Context, next, before *deployment) (*policy.Revision, decide.ConfigPreview, error) {
	n.prepare(next)
	if err := n.deploying.lock(ctx); err != nil {
		return nil, decide.ConfigPreview{}, err
	}
	defer n.deploying.unlock()
	preview, err := n.previewConfig(ctx, next.settings.Policy)
	if err != nil {
		return nil, decide.ConfigPreview{}, err
	}
	if err := n.applyParts(next.settings, before.settings); err != nil {
		return nil, decide.ConfigPreview{}, &api.Rejected{Subject: "configuration " + next.settings.Path, Problems: policy.ProblemsOf(err)}
	}
	rev, err := n.deploy(ctx, next, true)
	if err != nil {
		n.restoreParts(len(n.parts), before.settings)
		return nil, decide.ConfigPreview{}, api.ErrUnavailable.Errorf("%w", err)
	}
	return rev, preview, nil
}

// Confirm ends the trial of a configuration and keeps it.
func (n *Node) Confirm(ctx context.Context, author string) (api.ReloadResult, error) {
	if err := n.loading.lock(ctx); err != nil {
		return api.ReloadResult{}, err
	}
	defer n.loading.unlock()
	s := n.state()
	result := api.ReloadResult{Config: s.running.settings.Path, Revision: s.revision.Number}
	if n.trial.previous == nil {
		return result, api.ErrConflict.Errorf("no configuration is on trial")
	}
	n.trial.previous = nil
	n.updateState(func(s *nodeState) { s.confirmBy = time.Time{} })
	signal(n.trial.changed)
	if err := n.saveConfig(); err != nil {
		result.Warnings = append(result.Warnings, policy.Problem{Text: "a restart may not use it: " + err.Error()})
	}
	n.log.Info("configuration confirmed", "author", author)
	n.record(ctx, cluster.Record{Who: author, What: "configuration", Subject: result.Config, Why: "confirmed"})
	return result, nil
}

// Diff returns the answers that would change if the configuration at path were loaded. An empty
// path is the node's own file. One comparison runs at a time.
func (n *Node) Diff(ctx context.Context, path string) (api.DiffResult, error) {
	if err := n.comparing.lock(ctx); err != nil {
		return api.DiffResult{Config: path}, err
	}
	defer n.comparing.unlock()
	before := n.state().running
	path = cmp.Or(path, before.settings.Path)
	result := api.DiffResult{Config: path}
	settings, warnings, err := config.Load(path, n.opt.Load)
	if err != nil {
		return result, &api.Rejected{Subject: "configuration " + path, Problems: policy.ProblemsOf(err)}
	}
	result.Warnings = slices.Concat(warnings, addressWarnings(settings), vipWarnings(settings), n.sessionWarnings(settings))
	rejected := &api.Rejected{Subject: "configuration " + path}
	var loaded []*zones.Zone
	steered := settings.SteeredNames()
	for _, spec := range settings.Zones {
		z, notes, err := zones.ParseFile(spec.Name, spec.File, spec.Options(zones.Pause))
		if err != nil {
			rejected.Problems = append(rejected.Problems, policy.ProblemsOf(err)...)
			continue
		}
		loaded = append(loaded, z)
		result.Warnings = append(result.Warnings, z.Relevant(notes, steered[spec.Name])...)
		unsafe := n.keeper.Judge(z)
		old := before.zone(spec.Name)
		if unsafe != nil && (old == nil || old.Err == nil) {
			result.Refused = append(result.Refused, zoneFaults(spec, unsafe)...)
		}
		if old == nil {
			result.Notes = append(result.Notes, fmt.Sprintf("zone %s is new: %s", spec.Name, words.Count(z.Records(), "record")))
		} else if old.Zone == nil || old.Zone.Digest() != z.Digest() {
			d := zoneDiff(spec.Name, old.Zone, z)
			if unsafe != nil {
				d.Refused = unsafe.Error()
			}
			result.Zones = append(result.Zones, d)
			result.Warnings = append(result.Warnings, n.state().overrideWarnings(spec, old.Zone, z)...)
		}
	}
	more, err := config.CheckZones(settings, loaded)
	result.Warnings = append(result.Warnings, more...)
	if err != nil {
		rejected.Problems = append(rejected.Problems, policy.ProblemsOf(err)...)
	}
	if len(rejected.Problems) > 0 {
		return result, rejected
	}
	result.Notes = append(result.Notes, configNotes(before.settings, settings)...)
	for _, p := range n.parts {
		if p.check == nil {
			continue
		}
		if err := p.check(settings); err != nil {
			result.Refused = append(result.Refused, policy.ProblemsOf(err)...)
		}
	}
	result.Refused = slices.Concat(result.Refused, n.needRestart(before.settings, settings), settings.UnknownProfiles(), n.earlyKeySteps(ctx, settings, nil))
	preview, err := n.previewConfig(ctx, settings.Policy)
	if err != nil {
		return result, err
	}
	result.Names = preview.Names
	result.Warnings = slices.Concat(result.Warnings, previewWarnings(settings, preview), excludeWarnings(before.settings, settings))
	result.Unjudged, err = n.loop.queryState(ctx, func(s *decide.State, _ time.Time) []policy.UncheckedService {
		return s.UncheckedServices(settings.Policy)
	})
	return result, err
}

// configNotes describes changes of listeners, zones and targets.
func configNotes(before, next *config.Settings) []string {
	var all []string
	for _, l := range next.DNS.Listen {
		if !slices.Contains(before.DNS.Listen, l) {
			all = append(all, fmt.Sprintf("DNS listens on %s", l))
		}
	}
	for _, l := range before.DNS.Listen {
		if !slices.Contains(next.DNS.Listen, l) {
			all = append(all, fmt.Sprintf("DNS no longer listens on %s", l))
		}
	}
	for _, z := range before.Zones {
		if !slices.ContainsFunc(next.Zones, func(o zones.Spec) bool { return o.Name == z.Name }) {
			all = append(all, fmt.Sprintf("zone %s is removed: queries for its names will be refused", z.Name))
		}
	}
	had := map[policy.TargetID]bool{}
	for _, t := range before.Targets {
		had[t.ID] = true
	}
	added, kept := 0, 0
	for _, t := range next.Targets {
		if had[t.ID] {
			kept++
		} else {
			added++
		}
	}
	if gone := len(had) - kept; added+gone > 0 {
		all = append(all, fmt.Sprintf("targets: %d new, %d removed, %d keep their health", added, gone, kept))
	}
	return all
}
