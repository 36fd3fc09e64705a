package report

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/scloudstack/pharos/plan"
	"github.com/scloudstack/pharos/policy/words"
)

// position returns the place of a run in its group; -1 if it has none.
func (r run) position() int {
	if r.Group == nil || r.Drill != nil {
		return -1
	}
	return slices.Index(r.Group.Plans, r.Plan)
}

// groupSections returns a summary of the runs of a group, and then the report of each. A run that was removed from the
// file shows as missing.
func groupSections(cluster string, runs []run) ([]Section, error) {
	group := runs[0].Group
	for i, r := range runs {
		if r.position() < 0 {
			return nil, fmt.Errorf("found %s, expected a run of a group", r.ID)
		}
		sameGroup := r.Group.ID == group.ID && slices.Equal(r.Group.Plans, group.Plans)
		if !sameGroup || i > 0 && r.position() <= runs[i-1].position() {
			return nil, fmt.Errorf("found %s, expected the next run of %s", r.ID, group.ID)
		}
	}
	g := plan.GroupRuns(words.Each(runs, func(r run) plan.Run { return r.Run }))[0]
	head := Section{Title: fmt.Sprintf("Report of %s %s of group %s", g.Verb(), g.ID, g.Plan), Outcome: text(g.Progress())}
	head.addFact("Cluster", cluster)
	plans := Section{Title: "Plans", Columns: []string{"Plan", "State", "Moved", "RTO", "Remark"}}
	var details []Section
	for _, name := range group.Plans {
		i := slices.IndexFunc(runs, func(r run) bool { return r.Plan == name })
		if i < 0 {
			plans.add(text(name), verdict("missing"), short("-"), short("-"), text(""))
			continue
		}
		r := runs[i]
		remark := cmp.Or(r.Problem, words.Prefix("an operator has ended its wait for ", list(r.NotAwaited)))
		plans.add(text(name), verdict(r.State), short(cmp.Or(utc(r.Moved), "-")), r.outageResult()[3], text(remark))
		details = append(details, r.sections(cluster)...)
	}
	return append([]Section{head, plans}, details...), nil
}
