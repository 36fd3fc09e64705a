package config

import (
	"maps"
	"slices"
	"strings"

	"github.com/scloudstack/pharos/drill"
	"github.com/scloudstack/pharos/plan"
	"github.com/scloudstack/pharos/policy/words"
)

// planRef reads the name of any plan of the section, also of a later one.
func (r *settingsReader) planRef(dst *string, plans *yamlNode) decodeFunc {
	return r.withText(func(n *yamlNode, name string) {
		if r.knows(n, "plan", name, words.Each(plans.fields, func(f field) string { return f.key })) {
			*dst = name
		}
	})
}

// validateGroups rejects a cycle in after, and groups whose plans can't move together.
func (r *settingsReader) validateGroups(section *yamlNode) {
	plans := r.s.Plans.Plans
	names, after := words.Each(plans, func(p plan.Plan) string { return p.Name }), map[string][]string{}
	for i, p := range plans {
		after[p.Name] = p.After
		if p.Group == "" {
			continue
		}
		at := section.get(p.Name).get("group")
		others := slices.DeleteFunc(slices.Clone(plans[:i]), func(o plan.Plan) bool { return o.Group != p.Group })
		switch shared := slices.IndexFunc(others, p.Shares); {
		case slices.Contains(names, p.Group):
			r.errorf(at, "found %s, which is the name of a plan: expected another name, because commands accept both", p.Group)
		case len(others) > 0 && others[0].To != p.To && others[0].To != "" && p.To != "":
			r.errorf(at, "found a plan to %s, expected one to %s like plan %s: a group has one target", p.To, others[0].To, others[0].Name)
		case shared >= 0:
			r.errorf(at, "found %s, whose plan %s moves the same services or data: expected only one of both in a group", p.Group, others[shared].Name)
		}
	}
	if members := cycle(names, after); members != nil {
		r.errorf(section.get(members[0]).get("after"), "found a cycle, %s: none of them could start", strings.Join(members, " after "))
	}
}

// addGroupDrills adds a drill for each group in which any plan has one. It runs on the node of the first such plan.
func (r *settingsReader) addGroupDrills() {
	c := &r.s.Drills
	for _, name := range words.Unique(words.Each(r.s.Plans.Plans, func(p plan.Plan) string { return p.Group })) {
		group := drill.Plan{Name: name, Queries: map[string]string{}}
		var all plan.Plan // with the contents of all parts
		for _, p := range r.s.Plans.Members(name) {
			d := c.Find(p.Name)
			if d == nil || len(group.Parts) > 0 && d.Node != group.Node {
				group.Omitted = append(group.Omitted, p.Name)
				continue
			}
			if len(group.Parts) == 0 {
				group.Node, group.Dir = d.Node, d.Dir
			}
			group.Parts, group.Gateways = append(group.Parts, *d), words.Unique(slices.Concat(group.Gateways, d.Gateways))
			maps.Copy(group.Queries, d.Queries)
			all.From, all.To, all.Timeout = words.Unique(slices.Concat(all.From, p.From)), p.To, max(all.Timeout, p.Timeout)
			all.Services, all.Databases = append(all.Services, p.Services...), append(all.Databases, p.Databases...)
			all.Restorable, all.Datasets = append(all.Restorable, p.Restorable...), append(all.Datasets, p.Datasets...)
		}
		if len(group.Parts) > 0 {
			r.completeDrill(&group, all)
			group.Copies = words.Unique(group.Copies) // plans may share them
			c.Plans = append(c.Plans, group)
		}
	}
}
