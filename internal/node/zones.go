package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"runtime/debug"
	"slices"
	"time"

	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/internal/config"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/zones"
)

// Zones implements api.Backend.
func (n *Node) Zones(context.Context) ([]api.Zone, error) {
	return n.state().running.zoneStatus(n.keeper.Unkept(), n.keeper.Kept()), nil
}

// versions returns the saved versions of the zone.
func (z *zoneState) versions(kept func(name string) []zones.Version) []api.ZoneVersion {
	var serving [32]byte
	if z.Zone != nil {
		serving = z.Zone.Digest()
	}
	var all []api.ZoneVersion
	for _, v := range kept(z.Spec.Name) {
		all = append(all, api.ZoneVersion{
			Serial: v.Serial, Records: v.Records, Digest: fmt.Sprintf("%x", v.Digest), Taken: v.Taken, Serving: v.Digest == serving,
		})
		if v.Digest == serving {
			serving = [32]byte{} // only the newest of equal versions
		}
	}
	return all
}

func (n *Node) configuredZone(name string) (*zoneState, error) {
	z := n.state().running.zone(name)
	if z == nil {
		return nil, api.ErrNotFound.Errorf("no zone %s is configured; see pharos zone list", name)
	}
	return z, nil
}

// ZoneDump implements api.Backend.
func (n *Node) ZoneDump(_ context.Context, name string, w io.Writer) error {
	z, err := n.configuredZone(name)
	if err != nil {
		return err
	}
	if z.Zone == nil {
		return api.ErrNotFound.Errorf("zone %s is not served: %w", name, z.Err)
	}
	return z.Zone.WriteMasterFile(w)
}

// ZoneDiff compares the served zone with its file. One comparison runs at a time.
func (n *Node) ZoneDiff(ctx context.Context, name string) (api.ZoneDiff, error) {
	if err := n.comparing.lock(ctx); err != nil {
		return api.ZoneDiff{}, err
	}
	defer n.comparing.unlock()
	z, err := n.configuredZone(name)
	if err != nil {
		return api.ZoneDiff{}, err
	}
	file, notes, err := zones.ParseFile(name, z.Spec.File, z.Spec.Options(zones.Pause))
	if err != nil {
		return api.ZoneDiff{}, &api.Rejected{Subject: "zone " + name, Problems: policy.ProblemsOf(err)}
	}
	d := zoneDiff(name, z.Zone, file)
	d.Notes = slices.Concat(file.Relevant(notes, z.names), n.state().overrideWarnings(z.Spec, z.Zone, file))
	if err := n.keeper.Judge(file); err != nil {
		d.Refused = err.Error()
	}
	return d, nil
}

// zoneDiff returns the records that turn one zone into another. from is nil if nothing is served.
func zoneDiff(name string, from, to *zones.Zone) api.ZoneDiff {
	d := zones.Diff(from, to)
	return api.ZoneDiff{
		Name: name, Unserved: from == nil, From: d.From, To: d.To,
		Added: append([]string{}, d.Added...), AddedCount: d.AddedCount,
		Removed: append([]string{}, d.Removed...), RemovedCount: d.RemovedCount,
	}
}

// ZoneReload loads the file of a zone, or of all (""). Each zone is accepted or rejected on its
// own; Problem has the reason.
func (n *Node) ZoneReload(ctx context.Context, name string, accept bool, author string) ([]api.Zone, error) {
	if err := n.loading.lock(ctx); err != nil {
		return nil, err
	}
	defer n.loading.unlock()
	before := n.state().running
	var next *deployment
	if name == "" {
		accepted := map[string]bool{}
		for _, spec := range before.settings.Zones {
			accepted[spec.Name] = accept
		}
		next = &deployment{settings: before.settings, warnings: before.warnings, loaded: before.loaded}
		next.setZones(n.keeper.Load(before.settings.Zones, accepted))
	} else {
		old, err := n.configuredZone(name)
		if err != nil {
			return nil, err
		}
		next = before.withZone(n.keeper.LoadOne(old.Spec, accept))
	}
	next.rejectUnfit(before)
	why := ""
	if accept {
		why = "accepted with --accept"
	}
	if err := n.deployZones(ctx, next, name, author, why); err != nil {
		return nil, err
	}
	kept := n.keeper.Kept()
	hidden := next.hiddenRecords()
	var changed []api.Zone
	for i := range next.zones {
		z := &next.zones[i]
		if name != "" && z.Spec.Name != name {
			continue
		}
		n.log.Info("zone loaded", "zone", z.Spec.Name, "source", z.source(), "author", author, "accept", accept, "error", z.Err)
		status := z.status(n.keeper.Unkept(), kept)
		status.Warnings = slices.Concat(status.Warnings, n.state().overrideWarningsOf(z, before), hidden[z.Spec.Name])
		changed = append(changed, status)
	}
	return changed, nil
}

// hiddenRecords warns of records that a zone below their own hides, by the name of their zone.
func (d *deployment) hiddenRecords() map[string]policy.Problems {
	loaded := map[string]*zones.Zone{}
	for i := range d.zones {
		if z := &d.zones[i]; z.Zone != nil {
			loaded[z.Spec.Name] = z.Zone
		}
	}
	return config.CheckSubzones(d.settings, loaded)
}

// rejectUnfit restores the previous version of each zone whose new version does not fit the
// steered names.
func (d *deployment) rejectUnfit(before *deployment) {
	for i := range d.zones {
		z, old := &d.zones[i], before.zone(d.zones[i].Spec.Name)
		hasPrevious := old != nil && old.Zone != nil
		changed := hasPrevious && z.Zone != nil && z.Zone != old.Zone
		if !changed {
			continue
		}
		if _, err := config.CheckZones(d.settings, []*zones.Zone{z.Zone}); err != nil {
			spec := z.Spec
			z.Loaded = old.Loaded
			z.Spec, z.Source, z.Err = spec, zones.Running, err
		}
	}
}

// ZoneRollback implements api.Backend.
func (n *Node) ZoneRollback(ctx context.Context, name string, author string) (api.Zone, error) {
	if err := n.loading.lock(ctx); err != nil {
		return api.Zone{}, err
	}
	defer n.loading.unlock()
	old, err := n.configuredZone(name)
	if err != nil {
		return api.Zone{}, err
	}
	if err := old.Spec.KeyErr; err != nil {
		return api.Zone{}, api.ErrConflict.Errorf("can't sign the zone: %w", err)
	}
	loaded, err := n.keeper.Rollback(name)
	if err != nil {
		return api.Zone{}, api.ErrConflict.Errorf("%w", err)
	}
	loaded.Spec = old.Spec
	before := n.state().running
	next := before.withZone(loaded)
	next.rejectUnfit(before)
	z := next.zone(name)
	if z.Zone == old.Zone {
		return api.Zone{}, api.ErrConflict.Errorf("can't serve the previous version: %w", cmp.Or(z.Err, errors.New("it is served already")))
	}
	if err := n.deployZones(ctx, next, name, author, "rolled back"); err != nil {
		return api.Zone{}, err
	}
	from := uint32(0) // not served
	if old.Zone != nil {
		from = old.Zone.Serial()
	}
	n.log.Warn("zone rolled back", "zone", name, "from", from, "to", z.Zone.Serial(), "author", author)
	status := z.status(n.keeper.Unkept(), n.keeper.Kept())
	status.Warnings = slices.Concat(status.Warnings, n.state().overrideWarningsOf(z, before), next.hiddenRecords()[name])
	return status, nil
}

// deployZones serves a deployment that differs only in the named zone ("" means all), saves the
// versions and records the change. It continues if the client disconnects.
func (n *Node) deployZones(ctx context.Context, next *deployment, name, author, why string) error {
	ctx = context.WithoutCancel(ctx)
	before := n.state().running
	next.overlayNames(before)
	defer debug.FreeOSMemory() // releases the previous zones and the buffers for reading
	if err := n.serveZones(ctx, next); err != nil {
		return err
	}
	n.record(ctx, deployRecords(author, why, before, next, nil)...)
	n.trial.keepZones(next, name)
	return nil
}

// serveZones serves and saves a deployment with the running configuration. The caller holds
// Node.loading.
func (n *Node) serveZones(ctx context.Context, next *deployment) error {
	n.prepare(next)
	if err := n.deploying.lock(ctx); err != nil {
		return err
	}
	_, err := n.deploy(ctx, next, false)
	n.deploying.unlock()
	if err != nil {
		return err
	}
	n.saveZones(ctx)
	return nil
}

// prepare signs and compiles the zones of a deployment, so that the loop does not wait for large
// zones.
func (n *Node) prepare(next *deployment) {
	n.signZones(next, n.state().running)
	if n.dns != nil {
		n.dns.Prepare(next.data(nil).Zones)
	}
}

// deploy makes the loop serve another deployment. reconfigured reports whether its configuration changed too.
// The caller holds Node.deploying.
func (n *Node) deploy(ctx context.Context, next *deployment, reconfigured bool) (*policy.Revision, error) {
	rev, err := n.loop.change(context.WithoutCancel(ctx), func(l *loop, _ time.Time) *policy.Revision { return l.deploy(next, reconfigured) })
	if err == nil {
		n.updateState(func(s *nodeState) { s.running = next })
		n.keeper.Take(next.loadedZones())
		n.trackKeys(next)
	}
	return rev, err
}
