package plan

import (
	"context"
	"fmt"

	"github.com/scloudstack/pharos/policy/words"
)

// fenceStep blocks all writes outside the target.
type fenceStep work

func (s fenceStep) condition() string {
	if len(s.objects()) == 0 {
		return "no database needs a fence"
	}
	sites := s.sitesOutside()
	if s.run.inPlace() && len(s.run.promotedDatabases()) == 0 {
		sites = s.plan.sites()
	}
	if len(sites) == 0 {
		return "no restored database accepts writes"
	}
	return fmt.Sprintf("%s accepts no writes at %s", words.Join(s.objects(), ", "), words.Join(sites, ", "))
}

// check ends at the first part that is not met: an operator confirms the fence of a database only
// after its applications were stopped.
func (s fenceStep) check(ctx context.Context) Condition {
	var parts []Condition
	for _, a := range s.actions {
		c := a.check(ctx)
		if !c.Met {
			return c
		}
		parts = append(parts, c)
	}
	return join(s.condition(), ", ", parts)
}

func (s fenceStep) revert(ctx context.Context) Condition {
	if !s.run.mayBeFenced() {
		return Condition{Met: true}
	}
	return s.actions.revert(ctx)
}
