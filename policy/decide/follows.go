package decide

import (
	"fmt"
	"slices"
	"time"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

// roleBound limits a service that follows a database to the sites whose members have its role.
// Health checks and moves choose only among the endpoints there.
type roleBound struct {
	policy.FollowStatus
	why string // the sites and their role, as a clause
}

// readRoles adds the roles of a database, unless the entry is invalid.
func (o *orders) readRoles(e policy.Entry) {
	if v, ok := decodeValue[policy.Roles](e); ok && !e.Deleted {
		o.roles[e.Key] = v
	}
}

// touchFollowers touches the services that follow a database.
func (st *step) touchFollowers(database string) {
	for svc := range st.ix.services {
		if st.ix.services[svc].Follows.Database == database {
			st.touch(svc)
		}
	}
}

// followBound returns the bound of a service that follows a database. Its metro is that of the primary.
func (s *State) followBound(o *orders, in *serviceInfo) bound {
	db, roles := in.Follows.Database, o.roles[in.Follows.Database]
	r := &roleBound{Follows: in.Follows}
	replicas := slices.DeleteFunc(slices.Clone(roles.Replicas), func(site policy.SiteID) bool {
		return !in.Follows.Replica || !slices.ContainsFunc(in.eps, func(ep endpointInfo) bool {
			return slices.Contains(ep.sites, site) && o.inactiveAt(in, &ep, site) == nil
		})
	})
	switch {
	case !slices.ContainsFunc(in.eps, func(ep endpointInfo) bool { return slices.Contains(ep.sites, roles.Primary) }):
		r.Sites = s.homeSite(in)
		r.why = fmt.Sprintf("the primary of %s is not known yet, so %s is assumed", db, words.And(r.Sites))
	case len(replicas) > 0:
		r.Primary, r.Sites = roles.Primary, replicas
		r.why = fmt.Sprintf("%s has %s at %s", db, words.Plural(len(replicas), "a usable replica", "usable replicas"), words.And(replicas))
	default:
		r.Primary, r.Sites = roles.Primary, []policy.SiteID{roles.Primary}
		r.why = fmt.Sprintf("the primary of %s is at %s", db, roles.Primary)
		if in.Follows.Replica {
			r.why += ", and no replica is usable"
		}
	}
	b := bound{stamp: o.metros[in.ID].stamp, metro: in.metro, role: r}
	if r.Primary != "" {
		b.metro = s.ix.sites[s.ix.siteOf[r.Primary]].Metro
	}
	return b
}

// homeSite returns the first production site with an endpoint of a service, or nil.
func (s *State) homeSite(in *serviceInfo) []policy.SiteID {
	for _, ep := range in.eps {
		for _, at := range ep.at {
			if site := s.ix.sites[at.site]; site.Role == policy.Production {
				return []policy.SiteID{site.ID}
			}
		}
	}
	return nil
}

// status returns nil for a service that follows no database.
func (r *roleBound) status() *policy.FollowStatus {
	if r == nil {
		return nil
	}
	return &r.FollowStatus
}

// memberHealth returns the health of the database server behind an endpoint, and the reason unless it
// is up. An endpoint without such a server is up.
func (s *State) memberHealth(at endpointAtSite) (health policy.HealthState, since time.Time, why string) {
	if at.database == "" {
		return policy.Up, since, ""
	}
	roles, site := s.orders.roles[at.database], s.ix.sites[at.site].ID
	since, down := roles.Down[site]
	switch {
	case roles.Primary == "":
		return policy.Unknown, since, "no node has found the primary of " + at.database + " yet"
	case down && site == roles.Primary:
		return policy.Down, since, "no node finds that the primary of " + at.database + " accepts writes"
	case down:
		return policy.Down, since, "the member of " + at.database + " does not answer"
	}
	return policy.Up, since, ""
}

// memberOutdated reports whether the database server behind an endpoint may have failed unnoticed: its site is
// unreachable, and no node publishes roles without quorum.
func (s *State) memberOutdated(at endpointAtSite) bool {
	if at.database == "" || s.quorum {
		return false
	}
	return slices.ContainsFunc(s.votingContacts(), func(c siteContact) bool { return c.site == at.site && !c.unreachableSince.IsZero() })
}

// membersOutdated reports whether memberOutdated holds at all sites of an endpoint.
func (s *State) membersOutdated(sites []endpointAtSite) bool {
	return !slices.ContainsFunc(sites, func(at endpointAtSite) bool { return !s.memberOutdated(at) })
}

// roleWarnings lists the endpoints of an override whose members lack the role that a service follows.
func (s *State) roleWarnings(svc int, v *override) (list []string) {
	in, b := &s.ix.services[svc], s.mainBound(s.orders, svc)
	for e := range in.eps {
		hasRole := func(at endpointAtSite) bool { return b.includes(s.ix, at.site) }
		if b.role != nil && v.answersWith(&in.eps[e]) && !slices.ContainsFunc(in.eps[e].at, hasRole) {
			list = append(list, fmt.Sprintf("service %s %s, but would be answered with %s: %s", in.ID, in.Follows, in.endpointName(e), b.role.why))
		}
	}
	return list
}
