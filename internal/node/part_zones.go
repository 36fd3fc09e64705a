package node

import (
	"context"
	"runtime/debug"

	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/zones"
)

// zonesPart keeps a version of each served zone on disk, and renews signatures.
func (n *Node) zonesPart(*builder) (part, error) {
	return part{
		name: "zones", run: n.runZones, stopWithin: stopWithin,
		alarms:  func() []policy.AlarmStatus { return n.state().running.zoneAlarms() },
		status:  func(s *api.Status) { s.Zones = n.state().running.zoneStatus(n.keeper.Unkept(), nil) },
		metrics: func(out scrape) { n.state().running.zoneMetrics(out) },
	}, nil
}

// saveZones stores a version of each served zone. The status of a zone has the error, if any: the
// disk may be full, but the zone is good.
func (n *Node) saveZones(ctx context.Context) {
	n.keeper.Save(ctx)
	if unkept := n.keeper.Unkept(); len(unkept) > 0 && ctx.Err() == nil {
		n.log.Warn("some zones could not be saved to disk; see pharos zone list", "zones", len(unkept))
	}
	data := n.state().running.data(nil)
	if err := n.keeper.SaveSignatures(data.Zones, data.Failed...); err != nil {
		n.log.Warn("a restart will take longer, because it must sign zones again", "error", err)
	}
}

// runZones stores the zones after a start, and then renews their signatures each day. DNS does not
// wait for the storing, because there may be thousands.
func (n *Node) runZones(ctx context.Context) error {
	n.saveZones(ctx)
	debug.FreeOSMemory() // releases the buffers for writing zones
	return every(ctx, renewalCheck, func() { n.followDay(ctx) })
}

// zoneAlarms returns the alarms of zones that are not served from their file, or with old signatures.
func (d *deployment) zoneAlarms() []policy.AlarmStatus {
	var all []policy.AlarmStatus
	for i := range d.zones {
		z := &d.zones[i]
		all = append(all, zones.Alarms(z.Loaded, z.overlayErr, z.hints, z.since)...)
		all = append(all, zones.SignatureAlarms(z.served, clock())...)
	}
	return all
}

var (
	descZones       = desc("zones", "Zones by the source of the served version (file, last-good, running, rollback; none: queries get SERVFAIL).", "source")
	descZone        = desc("zone_source", "1; source of a zone that is not served from its file. Absent for other zones.", "zone", "source")
	descZoneSerial  = desc("zone_serial", "Serial of the served zone.", "zone")
	descZoneRecords = desc("zone_records", "Records of all served zones.")
)

// zoneMetrics has only the serial of every zone, because there may be ten thousand.
func (d *deployment) zoneMetrics(out scrape) {
	sources, records := map[string]int{zones.File.String(): 0}, 0
	for i := range d.zones {
		z := &d.zones[i]
		source := z.source()
		sources[source]++
		if source != zones.File.String() {
			out.gauge(descZone, 1, z.Spec.Name, source)
		}
		if z.Zone != nil {
			out.gauge(descZoneSerial, float64(z.Zone.Serial()), z.Spec.Name)
			records += z.Zone.Records()
		}
	}
	for source, count := range sources {
		out.gauge(descZones, float64(count), source)
	}
	out.gauge(descZoneRecords, float64(records))
}
