package machines

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/scloudstack/pharos/integration/tier"
)

// TestBenchGroup compares a group of 50 plans in three levels with a group that has only one of its chains.
// The hooks that stop the applications end at once, or take two seconds.
func TestBenchGroup(t *testing.T) {
	tier.Bench(t)
	for _, delay := range []string{"0", "2"} {
		t.Run("hooks of "+delay+"s", func(t *testing.T) {
			g := newPlanGroups(t)
			add := func(group string, levels ...int) {
				for level, count := range levels {
					for i := range count {
						name := fmt.Sprintf("%s-%d-%d", group, level, i)
						var after []string
						if level > 0 {
							after = []string{fmt.Sprintf("%s-%d-%d", group, level-1, i%levels[level-1])}
						}
						g.addPlan(name, group, fmt.Sprintf(`, hooks: {fence: {exec: [/bin/sleep, "%s"]}}`, delay), after...)
						g.serve(name, "remote")
					}
				}
			}
			add("chain", 1, 1, 1)
			add("all", 5, 15, 30)
			g.startAll()
			took := map[string][]time.Duration{}
			for _, kind := range []string{"switchover", "failback", "switchover"} {
				for _, group := range []string{"chain", "all"} {
					g.ready(kind, group)
					began := time.Now()
					g.move(kind, group)
					took[group] = append(took[group], time.Since(began))
				}
			}
			t.Logf("RESULT one chain: %v; 50 plans: %v", took["chain"], took["all"])
			chain, all := slices.Sorted(slices.Values(took["chain"]))[1], slices.Sorted(slices.Values(took["all"]))[1]
			if all > chain*3/2 {
				t.Errorf("found %s for 50 plans, expected at most 1.5 times %s", all, chain)
			}
		})
	}
}
