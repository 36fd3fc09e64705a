package web

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/scloudstack/pharos/internal/summary"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

// lossData is the data that a database or a dataset would lose in a failover now.
type lossData struct{ Before, Name, After string }

// maxLosses limits the objects in the verdict. The section about data has all of them.
const maxLosses = 3

// noise is the difference up to which copies are equally good, so that the verdict does not alternate between them.
const noise = 5 * time.Second

// losses returns the loss of each object with its best copy at a site that is left. Those nearest to their goal come first.
func (s *state) losses() []lossData {
	var best []dataCopy
	for _, c := range s.copies() {
		if !c.database && slices.ContainsFunc(best, func(b dataCopy) bool { return b.name == c.name && b.database && (!s.gone(b.to) || b.from == c.to) }) {
			continue // the backup of a database that has a replica, or that would be lost with the primary
		}
		if s.gone(c.to) {
			c.rpo, c.complete = nil, time.Time{}
		}
		if i := slices.IndexFunc(best, func(b dataCopy) bool { return b.name == c.name && (b.database || !c.database) }); i < 0 {
			best = append(best, c)
		} else if s.gone(best[i].to) || best[i].bound(s.now())-c.bound(s.now()) > noise {
			best[i] = c
		}
	}
	if len(best) <= maxLosses { // they keep their places
		return words.Each(best, s.loss)
	}
	slices.SortStableFunc(best, byRisk)
	return append(words.Each(best[:maxLosses], s.loss), lossData{After: fmt.Sprintf("and %d more", len(best)-maxLosses)})
}

func (s *state) loss(c dataCopy) lossData {
	switch {
	case s.gone(c.to):
		return lossData{"", c.name, "has no copy at a site in service"}
	case c.rpo != nil && (!s.gone(c.from) || c.complete.IsZero()):
		return lossData{c.format(*c.rpo) + " of", c.name, "at " + c.target}
	case c.complete.IsZero():
		return lossData{"unknown for", c.name, ""}
	}
	return lossData{"changes of", c.name, "after " + words.Clock(c.complete, s.now())}
}

// gone reports whether a site is unreachable, down or lost.
func (s *state) gone(site string) bool {
	return slices.ContainsFunc(s.Summary.Sites, func(v summary.Site) bool {
		return v.Site == policy.SiteID(site) && (v.State == summary.Unreachable || v.State == summary.SiteDown || v.State == summary.SiteLost)
	})
}

// bound returns the longest time for which a copy can lack changes.
func (c dataCopy) bound(now time.Time) time.Duration {
	switch {
	case c.rpo != nil:
		return *c.rpo
	case !c.complete.IsZero():
		return now.Sub(c.complete)
	}
	return math.MaxInt64
}

// byRisk orders copies by the share of their goal that they have used: unknown first, and those without a goal last.
func byRisk(a, b dataCopy) int {
	share := func(c dataCopy) float64 {
		switch {
		case c.rpo == nil:
			return math.Inf(1)
		case c.goal == 0:
			return -1
		}
		return float64(*c.rpo) / float64(c.goal)
	}
	return cmp.Compare(share(b), share(a))
}
