package node

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/scloudstack/pharos/dnsserver"
	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/internal/config"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/zones"
)

// deployment is a configuration with its zones and the steered names in them. It never changes
// after it is complete.
type deployment struct {
	settings *config.Settings
	zones    []zoneState    // in the order of the settings
	byName   map[string]int // index into zones
	warnings policy.Problems
	loaded   time.Time
}

// zoneState is a configured zone and the content that is served.
type zoneState struct {
	zones.Loaded
	served     *zones.Zone    // Zone with steered names, placeholders and signatures; nil if queries get SERVFAIL
	names      []string       // steered names in the zone
	texts      []string       // names of dns.updates in the zone
	overlayErr error          // why some names are not steered, or accept no updates
	hints      []policy.Fault // HTTPS or SVCB records whose address hints bypass the steering
	since      time.Time      // start of this state
}

// source returns the origin of the served zone, as the API names it.
func (z *zoneState) source() string {
	if z.Source != zones.None && errors.Is(z.Err, zones.ErrRolledBack) {
		return "rollback"
	}
	return z.Source.String()
}

// content describes the zone's version in the audit.
func (z *zoneState) content() string {
	if z.Zone == nil {
		return "nothing"
	}
	digest := z.Zone.Digest()
	return fmt.Sprintf("%s serial %d (%.8s)", z.Spec.Name, z.Zone.Serial(), hex.EncodeToString(digest[:]))
}

// data returns the input of the DNS server.
func (d *deployment) data(r *policy.Revision) dnsserver.Data {
	data := dnsserver.Data{Revision: r, Services: d.settings.Policy.Services}
	for i := range d.zones {
		if z := &d.zones[i]; z.served != nil {
			data.Zones = append(data.Zones, z.served)
		} else {
			data.Failed = append(data.Failed, z.Spec.Name)
		}
	}
	return data
}

// zonesDigest returns a hash that is equal on nodes that serve the same zones.
func (d *deployment) zonesDigest() [8]byte {
	h := sha256.New()
	for i := range d.zones {
		z := &d.zones[i]
		h.Write([]byte(z.Spec.Name))
		h.Write([]byte{0})
		if z.Zone != nil {
			digest := z.Zone.Digest()
			h.Write(digest[:])
		}
	}
	return [8]byte(h.Sum(nil))
}

// loadedZones returns the zones in the form of zones.Keeper.
func (d *deployment) loadedZones() []zones.Loaded {
	all := make([]zones.Loaded, len(d.zones))
	for i := range d.zones {
		all[i] = d.zones[i].Loaded
	}
	return all
}

// withZone returns a copy of the deployment with a zone replaced.
func (d *deployment) withZone(l zones.Loaded) *deployment {
	next := *d
	next.zones = slices.Clone(d.zones)
	z := next.zone(l.Spec.Name)
	*z = zoneState{Loaded: l, names: z.names, texts: z.texts, since: clock()}
	return &next
}

func (d *deployment) zone(name string) *zoneState {
	if i, ok := d.byName[name]; ok {
		return &d.zones[i]
	}
	return nil
}

// firstDeployment loads the zones at a start. A zone that can't be loaded, or does not fit the
// steered names, must not prevent the others from being served.
func (n *Node) firstDeployment(settings *config.Settings) *deployment {
	d := &deployment{settings: settings, loaded: clock()}
	d.setZones(n.keeper.Load(settings.Zones, nil))
	d.overlayNames(&deployment{})
	for i := range d.zones {
		z := &d.zones[i]
		if z.Source == zones.File && z.steeringErr() != nil {
			n.restoreSteering(settings, z)
		}
		if z.Err != nil {
			n.log.Error("zone file is not in use", "zone", z.Spec.Name, "source", z.source(), "error", z.Err)
		}
		if err := z.steeringErr(); err != nil {
			n.log.Error("zone does not fit the steered names", "zone", z.Spec.Name, "error", err)
		}
	}
	n.signZones(d, &deployment{})
	return d
}

// restoreSteering replaces a file that does not fit the steered names by the last version that was
// served, so that a restart does not change the answers. If that version does not fit either, the
// names are new: the file stays in use, because older versions lack other records.
func (n *Node) restoreSteering(settings *config.Settings, z *zoneState) {
	_, err := config.CheckZones(settings, []*zones.Zone{z.Zone})
	last := zoneState{Loaded: n.keeper.LastGood(z.Loaded, err), names: z.names, texts: z.texts, since: z.since}
	last.overlayNames()
	last.findHints(settings)
	if last.Zone != nil && last.steeringErr() == nil {
		*z = last
	}
}

// nextDeployment loads the zones of a reload. It returns *api.Rejected if any of them has a new
// fault. Zones that were not served from their files before do not prevent the reload.
func (n *Node) nextDeployment(settings *config.Settings, before *deployment) (*deployment, error) {
	d := &deployment{settings: settings, loaded: clock()}
	rejected := &api.Rejected{Subject: "configuration " + settings.Path}
	loaded := d.setZones(n.keeper.Load(settings.Zones, nil))
	for i := range d.zones {
		z := &d.zones[i]
		old := before.zone(z.Spec.Name)
		if z.Err != nil && (old == nil || old.Err == nil) {
			rejected.Problems = append(rejected.Problems, zoneFaults(z.Spec, z.Err)...)
		}
	}
	warnings, err := config.CheckZones(settings, loaded)
	d.warnings = warnings
	if err != nil {
		rejected.Problems = append(rejected.Problems, policy.ProblemsOf(err)...)
	}
	if len(rejected.Problems) > 0 {
		return nil, rejected
	}
	d.overlayNames(before)
	return d, nil
}

// setZones stores the result of loading all zones and returns those that can be served.
func (d *deployment) setZones(loaded []zones.Loaded) []*zones.Zone {
	var good []*zones.Zone
	steered, texts := d.settings.SteeredNames(), d.settings.TextNames()
	d.byName = make(map[string]int, len(loaded))
	for i, l := range loaded {
		d.byName[l.Spec.Name] = i
		names := slices.Sorted(slices.Values(steered[l.Spec.Name]))
		d.zones = append(d.zones, zoneState{Loaded: l, names: names, texts: texts[l.Spec.Name], since: clock()})
		if l.Zone != nil {
			good = append(good, l.Zone)
		}
	}
	return good
}

// overlayNames adds the steered names to each zone. An unchanged zone keeps its pointer, so that
// it is not compiled again.
func (d *deployment) overlayNames(before *deployment) {
	for i := range d.zones {
		z := &d.zones[i]
		if old := before.zone(z.Spec.Name); old != nil && old.Zone == z.Zone && old.sameNames(z) {
			z.served, z.overlayErr, z.since = old.served, old.overlayErr, old.since
		} else {
			z.overlayNames()
		}
		z.findHints(d.settings)
	}
}

func (z *zoneState) sameNames(other *zoneState) bool {
	return slices.Equal(z.names, other.names) && slices.Equal(z.texts, other.texts)
}

// overlayNames adds the steered names and the placeholders of updates to the zone, except those that
// do not fit.
func (z *zoneState) overlayNames() {
	z.served, z.overlayErr = z.Zone, nil
	if z.Zone == nil {
		return
	}
	z.served, z.overlayErr = z.Zone.WithPlaceholders(z.texts...)
	if len(z.names) == 0 {
		return
	}
	served, err := z.served.WithNames(z.names...)
	if err == nil {
		z.served = served
		return
	}
	z.overlayErr = errors.Join(z.overlayErr, err)
	var fit []string
	for _, name := range z.names {
		if _, err := z.Zone.WithNames(name); err == nil {
			fit = append(fit, name)
		}
	}
	if served, err := z.served.WithNames(fit...); err == nil {
		z.served = served
	}
}

// findHints sets hints, which also depend on the steered names of other zones.
func (z *zoneState) findHints(settings *config.Settings) {
	z.hints = nil
	if z.Zone != nil {
		z.hints = settings.AddressHints(z.Zone)
	}
}

// steeringErr returns why the steering of some names has no effect or is bypassed, or nil.
func (z *zoneState) steeringErr() error {
	errs := []error{z.overlayErr}
	for _, hint := range z.hints {
		errs = append(errs, errors.New(hint.Headline()))
	}
	return errors.Join(errs...)
}

// zoneStatus returns the status of each zone. unkept has the errors of saving zones to disk. If kept
// is nil, the status has no saved versions.
func (d *deployment) zoneStatus(unkept map[string]error, kept func(name string) []zones.Version) []api.Zone {
	all := make([]api.Zone, len(d.zones))
	for i := range d.zones {
		all[i] = d.zones[i].status(unkept, kept)
	}
	return all
}

func (z *zoneState) status(unkept map[string]error, kept func(name string) []zones.Version) api.Zone {
	s := api.Zone{
		Name: z.Spec.Name, File: z.Spec.File, Source: z.source(), Loaded: z.since,
		Warnings: z.Zone.Relevant(z.Warnings, z.names), Names: z.names,
	}
	if z.Zone != nil {
		digest := z.Zone.Digest()
		s.Serial, s.Records, s.Digest = z.Zone.Serial(), z.Zone.Records(), fmt.Sprintf("%x", digest)
	}
	if kept != nil {
		s.Versions = z.versions(kept)
	}
	if err := unkept[z.Spec.Name]; err != nil {
		s.Warnings = append(s.Warnings, policy.Problem{Text: err.Error()})
	}
	if z.served != nil {
		for _, name := range z.served.Hidden() {
			s.Warnings = append(s.Warnings, policy.Problem{File: z.Spec.File, Text: name + " is steered: its static A and AAAA records are hidden"})
		}
	}
	if err := errors.Join(z.Err, z.steeringErr()); err != nil {
		s.Problem = err.Error()
	}
	return s
}

// zoneFaults returns the problems of a zone's file. Those without a file are about the whole file.
func zoneFaults(spec zones.Spec, err error) policy.Problems {
	all := slices.Clone(policy.ProblemsOf(err))
	for i := range all {
		all[i].File = cmp.Or(all[i].File, spec.File)
	}
	return all
}
