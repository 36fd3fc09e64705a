package drill

import (
	"fmt"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/scloudstack/pharos/plan"
)

func TestExpired(t *testing.T) {
	first := time.Date(2020, 1, 1, 0, 0, 0, 0, time.UTC)
	on := func(n int) time.Time { return first.AddDate(0, 0, n) }
	ids := func(from, to int) (list []string) {
		for i := from; i < to; i++ {
			list = append(list, fmt.Sprintf("p-%03d", i))
		}
		return list
	}
	from := func(n int, result plan.State) func([]plan.Run) {
		return func(drills []plan.Run) {
			for i := n; i < len(drills); i++ {
				drills[i].State, drills[i].Drill.Result = result, result
			}
		}
	}
	run := func(name string) []plan.Run {
		return []plan.Run{{Plan: name, Started: on(15).Add(time.Hour)}}
	}
	for name, tt := range map[string]struct {
		before int
		change func(drills []plan.Run)
		runs   []plan.Run
		want   []string
	}{
		"by age":                {before: 5, want: ids(0, 5)},
		"listed":                {before: 1000, want: ids(0, 20)},
		"not ended":             {before: 5, change: func(d []plan.Run) { d[0].State = plan.Running }, want: ids(1, 5)},
		"of another plan":       {before: 5, change: func(d []plan.Run) { d[0].Plan = "q" }, want: ids(1, 5)},
		"last that has passed":  {before: 5, change: from(5, plan.DrillFailed), want: ids(0, 4)},
		"last that has failed":  {before: 5, change: func(d []plan.Run) { from(4, plan.DrillFailed)(d); from(5, plan.DrillCanceled)(d) }, want: ids(0, 3)},
		"in a report":           {before: 18, runs: run("p"), want: append(ids(0, 3), ids(16, 18)...)},
		"a run of another plan": {before: 18, runs: run("q"), want: ids(0, 18)},
	} {
		var drills []plan.Run
		for i, id := range ids(0, Listed+20) {
			r := ended(plan.Done, on(i), time.Minute)
			r.ID, r.Ended = id, r.Drill.Decided
			drills = append(drills, r)
		}
		if tt.change != nil {
			tt.change(drills)
		}
		if diff := cmp.Diff(tt.want, Expired(drills, tt.runs, on(tt.before))); diff != "" {
			t.Errorf("%s (-want +got):\n%s", name, diff)
		}
	}
}
