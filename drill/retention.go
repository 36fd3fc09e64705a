package drill

import (
	"slices"
	"time"

	"github.com/scloudstack/pharos/plan"
)

const (
	// MinAge is the lowest age at which the record of a drill is deleted. A yearly audit finds all.
	MinAge = 400 * 24 * time.Hour
	// Listed is the number of drills of each plan that the API lists. Clients ask several times a second.
	Listed = 100
	// reported is the number of earlier drills in the report of a run.
	reported = 13
)

// Expired returns the IDs of the drills that have ended before a time, and that no list, alarm,
// estimate or report of a real run needs. drills are sorted with the oldest first.
func Expired(drills, runs []plan.Run, before time.Time) (ids []string) {
	byPlan := map[string][]plan.Run{}
	for _, r := range drills {
		byPlan[r.Plan] = append(byPlan[r.Plan], r)
	}
	for name, list := range byPlan {
		needed := map[*plan.Run]bool{plan.LastDrill(list, name): true, plan.LastPassed(list, name): true}
		for _, run := range runs {
			if run.Plan != name {
				continue
			}
			next, _ := slices.BinarySearchFunc(list, run.Started, func(r plan.Run, t time.Time) int { return r.Started.Compare(t) })
			for i := max(0, next-reported); i < next; i++ {
				needed[&list[i]] = true
			}
		}
		for i := range len(list) - Listed {
			if r := &list[i]; r.State.Final() && r.Ended.Before(before) && !needed[r] {
				ids = append(ids, r.ID)
			}
		}
	}
	slices.Sort(ids)
	return ids
}
