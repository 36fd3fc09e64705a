package plan

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/policy"
)

// A planned run needs only the source and the target. Any other member may be down, if an operator
// confirms that it accepts no writes. The step protect makes it a replica when it returns.

// dispensable reports whether a planned run can do without an unreachable member. The source must be the
// current primary: otherwise, that member may have the newest data.
func (s replicaSet) dispensable(m *member, all records) bool {
	last := all.primaries[s.Name]
	source, err := s.source()
	stoppedByRun := slices.ContainsFunc(all.open(), func(r Run) bool { // a new run would interrupt its rebuild
		protect := r.record(StepProtect)
		return protect != nil && slices.Contains(protect.Rebuild, m.instance())
	})
	return err == nil && !stoppedByRun && !source.replaced(all) && last.Site != m.Site && m.down()
}

// down reports whether the server does not answer, or is starting or stopping.
func (m *member) down() bool {
	known, is := errors.AsType[*database.Error](m.err)
	return is && (known.Fault == database.Unreachable || known.Fault == database.Restarting)
}

// sessionsRemain returns the reason why a confirmation for unreachable members is not in effect yet, or "".
func (r *databases) sessionsRemain() string {
	if wait := time.Until(r.members.lockedSince().Add(lockExpiry)); wait > 0 {
		return fmt.Sprintf("an earlier run may still have a session at an unreachable site for %s", wait.Round(time.Second))
	}
	return ""
}

// absentSites returns the unreachable sites without which an operator has started a planned run.
func (r *Run) absentSites(status policy.Status) (sites []policy.SiteID) {
	for _, s := range r.Accepted().Statements {
		if r.Planned() && siteLost(status, s.Site) && !slices.Contains(sites, s.Site) {
			sites = append(sites, s.Site)
		}
	}
	return sites
}

// AwaitsReturn reports whether a run has moved the services, and may now wait for days for a member that is down.
func (r *Run) AwaitsReturn() bool {
	lossKnown := !r.Planned() || len(r.Accepted().Statements) > 0 && r.Compared()
	return !r.Moved.IsZero() && r.Problem != "" && lossKnown
}
