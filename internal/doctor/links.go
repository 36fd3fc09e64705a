package doctor

import (
	"context"
	"errors"

	"github.com/scloudstack/pharos/replication"
	"github.com/scloudstack/pharos/safeguard/safepath"
)

// storesAndLinks runs the tests of the subject stores.
func (d *doctor) storesAndLinks() {
	d.stores()
	for _, ds := range d.datasets() {
		d.links(ds)
	}
}

// links names the refused links in the paths that this node backs up or restores. Other paths have no finding.
func (d *doctor) links(ds replication.Dataset) {
	if ds.Points == nil {
		return
	}
	if d.copies(ds) && ds.Source.Dir != "" && ds.Points.Pre != nil { // source opens the other paths
		d.link("source of "+ds.Name, ds.Source.Dir)
	}
	for _, place := range ds.Places() {
		if place.Node == string(d.Settings.Node.Name) && place.Path != "" {
			d.link("place of "+ds.Name, place.Path)
		}
	}
}

func (d *doctor) link(object, path string) {
	d.startAll(object, func(context.Context) []Finding {
		if refused, is := errors.AsType[*safepath.LinkError](safepath.Check(path)); is {
			return []Finding{failed(refused.Cause(), refused.Remedy())}
		}
		return nil
	})
}
