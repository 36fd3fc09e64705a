package config

import (
	"fmt"
	"maps"
	"slices"

	"github.com/miekg/dns"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/zones"
)

// CheckSubzones returns those warnings of CheckZones that are about hidden records, by the name of the zone that has them.
func CheckSubzones(s *Settings, loaded map[string]*zones.Zone) map[string]policy.Problems {
	warnings := map[string]policy.Problems{}
	for parent, warns := range s.checkSubzones(loaded) {
		warnings[parent] = sortFindings(warns)
	}
	return warnings
}

// checkSubzones warns of records that have no answer, because a zone below that of their file has
// taken their name, and lacks them. Both maps are by the name of the zone.
func (s *Settings) checkSubzones(loaded map[string]*zones.Zone) map[string][]finding {
	if len(loaded) < 2 { // a reload also checks each zone alone
		return nil
	}
	steered := s.SteeredNames()
	subzones := map[*zones.Zone]map[string]*zones.Zone{} // by the zone above, and by their apex
	for name, z := range loaded {
		for _, label := range dns.Split(name) {
			parent := loaded[name[label:]]
			if label == 0 || parent == nil {
				continue
			}
			if subzones[parent] == nil {
				subzones[parent] = map[string]*zones.Zone{}
			}
			withNames, err := z.WithNames(steered[name]...)
			if err == nil { // CheckZones reports the error
				subzones[parent][string(z.Apex())] = withNames
			}
		}
	}
	warns := map[string][]finding{}
	for parent, below := range subzones {
		hidden := hiddenRecords(parent, below)
		for _, name := range slices.Sorted(maps.Keys(hidden)) {
			const text = "the zone %s hides records in the file of %s, which get no answer: %s. Move them to its file, or delete them"
			warning := finding{s.zonePositions[name], fmt.Sprintf(text, name, parent.Name(), words.Some(hidden[name]))}
			warns[parent.Name()] = append(warns[parent.Name()], warning)
		}
	}
	return warns
}

// hiddenRecords returns the names and types of a parent that its subzones lack, by the name of the subzone.
func hiddenRecords(parent *zones.Zone, byApex map[string]*zones.Zone) map[string][]string {
	hidden := map[string][]string{}
	parent.Walk(func(owner []byte, sets []zones.RRset, _ zones.NodeFlags) bool {
		var subzone *zones.Zone
		for rest := owner; subzone == nil && len(rest) > 0; rest = rest[1+int(rest[0]):] {
			subzone = byApex[string(rest)]
		}
		for _, set := range sets {
			if subzone != nil && lacks(subzone, owner, set.Type) {
				hidden[subzone.Name()] = append(hidden[subzone.Name()], zones.NameText(owner)+" "+dns.Type(set.Type).String())
			}
		}
		return true
	})
	return hidden
}

// lacks reports whether a subzone has nothing in place of a record of its parent.
func lacks(subzone *zones.Zone, owner []byte, typ uint16) bool {
	kind := subzone.Lookup(owner, typ).Kind
	switch typ {
	case dns.TypeDS, dns.TypeNSEC, dns.TypeRRSIG: // the parent has these for the delegation
		return false
	case dns.TypeCNAME: // any records replace an alias
		return kind == zones.NXDomain
	}
	return kind == zones.NXDomain || kind == zones.NoData
}
