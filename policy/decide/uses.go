package decide

import (
	"crypto/sha256"
	"encoding/binary"
	"slices"
	"strings"

	"github.com/scloudstack/pharos/policy"
)

// A target gets a new ID whenever a setting of its check changes. Its uses stay the same: a use is a
// requirement of a site, or a checked address of an endpoint. They connect a changed check with the
// former one, on a node that reloads, and between nodes of which only some have reloaded.
//
// A target list has the uses after the IDs: a zero octet, a digest of the use (8), and the place of
// its target (4, big endian).
const (
	useSize      = 1 + 8
	useEntrySize = useSize + 4
)

// addUses adds the uses of all targets to the target list.
func (x *index) addUses() {
	x.targetOfUse = map[string]int{}
	add := func(i int, names ...string) {
		sum := sha256.Sum256([]byte(strings.Join(names, "\n")))
		use := append([]byte{0}, sum[:useSize-1]...)
		x.targetOfUse[string(use)] = i
		x.targetList = append(x.targetList, policy.TargetID(binary.BigEndian.AppendUint32(use, uint32(i))))
	}
	for _, r := range x.requirements {
		add(r.target, string(x.sites[r.site].ID), r.name)
	}
	for _, in := range x.services {
		for _, ep := range in.eps {
			for _, at := range ep.at {
				for _, i := range at.targets {
					if i >= 0 {
						add(i, string(in.ID), string(ep.ID), string(x.sites[at.site].ID), x.targets[i].Address)
					}
				}
			}
		}
	}
}

// counterparts returns the places of each target in the target list of another configuration: that
// of the same check, or else those of the checks with the same uses.
func (x *index) counterparts(list []policy.TargetID) [][]int {
	places, same := make([][]int, len(x.targets)), make([]bool, len(x.targets))
	for place, entry := range list {
		if i, ok := x.targetOf[entry]; ok {
			places[i], same[i] = []int{place}, true
		} else if len(entry) == useEntrySize {
			if i, ok := x.targetOfUse[string(entry[:useSize])]; ok && !same[i] {
				places[i] = addOnce(places[i], int(binary.BigEndian.Uint32([]byte(entry[useSize:]))))
			}
		}
	}
	return places
}

// agree reports whether there are places, and all have the same state. They can differ if one check
// replaces several.
func agree(places []int, state func(place int) policy.HealthState) bool {
	return len(places) > 0 && !slices.ContainsFunc(places, func(p int) bool { return state(p) != state(places[0]) })
}
