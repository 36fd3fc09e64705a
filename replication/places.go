package replication

import (
	"slices"

	"github.com/scloudstack/pharos/machine"
)

// RestorePlace is the place at a site that can run the data of a dataset with recovery points.
type RestorePlace struct {
	Node, Site  string
	Path        string        // "" for a machine
	Stop, Start []string      // programs that stop and start the user of Path, or nil
	Machine     machine.Place // zero unless the dataset is a machine
}

// Places returns the places of the dataset. A copy of objects has none.
func (d Dataset) Places() []RestorePlace {
	if d.Points == nil {
		return nil
	}
	return d.Points.Places
}

// PlacesCopy returns Points.Copy, or nil.
func (d Dataset) PlacesCopy() *Dataset {
	if d.Points == nil {
		return nil
	}
	return d.Points.Copy
}

// PlaceAt returns the place at a site, and whether there is any.
func (d Dataset) PlaceAt(site string) (RestorePlace, bool) {
	i := slices.IndexFunc(d.Places(), func(p RestorePlace) bool { return p.Site == site })
	if i < 0 {
		return RestorePlace{}, false
	}
	return d.Points.Places[i], true
}
