package config

import (
	"cmp"
	"slices"
	"time"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/database/failover"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

// failover reads the settings for the automatic failover of a database. An election of the voters
// must fit into after, and no member is claimed a minute after the pair was last in sync.
func (r *settingsReader) failover(n *yamlNode) *database.Failover {
	f := &database.Failover{After: 2 * time.Second, MaxPerHour: 3}
	r.object(n, "databases.NAME.failover",
		optional("after", r.duration(&f.After, time.Second, 30*time.Second)),
		optional("without_replica", r.oneOf(&f.NeverAlone, choice[bool]{"continue", false}, choice[bool]{"wait", true})),
		optional("max_per_hour", r.integer(&f.MaxPerHour, 1, 1000)),
	)
	return f
}

// validateFailover finds the pair of a database, and rejects a failover that can't work.
func (r *settingsReader) validateFailover(n *yamlNode, d *database.Config) {
	if d.Rebuild == nil {
		r.errorf(n, `"rebuild" is missing: failover needs it to turn a former primary into a replica`)
	}
	if v := n.get("synchronous"); v != nil {
		synchronous := false
		r.boolean(&synchronous)(v)
		if !synchronous {
			r.errorf(v, "found false, expected true or no such key: failover needs synchronous replication")
		}
	}
	for i, m := range d.Members {
		if m.Admin.File == "" {
			r.errorf(n.get("members").items[i], `"admin_dsn_file" is missing: failover needs it to change the role of the server`)
		}
	}
	if !r.sitesInvalid {
		r.findPair(n.get("members"), d)
	}
}

// findPair sets the two members that share a metro.
func (r *settingsReader) findPair(members *yamlNode, d *database.Config) {
	byMetro := map[policy.MetroID][]policy.SiteID{}
	var shared []policy.MetroID
	for _, m := range d.Members {
		metro := r.site(m.Site).Metro
		if m.RestoreOnly {
			continue
		}
		byMetro[metro] = append(byMetro[metro], m.Site)
		if len(byMetro[metro]) == 2 {
			shared = append(shared, metro)
		}
	}
	switch {
	case len(shared) == 0:
		r.errorf(members, "found no two members in one metro, expected such a pair for failover: only a plan moves a database to another metro")
	case len(shared) > 1:
		r.errorf(members, "found several members in each of the metros %s, expected one pair for failover", words.And(shared))
	case len(byMetro[shared[0]]) > 2:
		r.errorf(members, "found %d members in the metro %s, expected two for failover", len(byMetro[shared[0]]), shared[0])
	default:
		d.Failover.Pair = [2]policy.SiteID(byMetro[shared[0]])
		for _, site := range d.Failover.Pair {
			if role := r.site(site).Role; role != policy.Production {
				r.errorf(members, "found %s with role: %s, expected two production sites for failover: only an operator sends clients to others", site, role)
			}
		}
	}
}

// setPromotion fills in the voters and the databases with failover.
func (r *settingsReader) setPromotion(root *yamlNode) {
	c := &r.s.Failover
	c.Node, c.Observe = r.s.Node.Name, r.s.Observe
	for _, m := range r.s.Plans.Nodes {
		c.Voters = append(c.Voters, failover.Voter{Name: m.Name, Site: m.Site})
	}
	for _, d := range r.s.Databases.Databases {
		if d.Failover != nil {
			c.Databases = append(c.Databases, d)
			r.validateVoters(root.get("databases").get(d.Name).get("failover"), d.Failover)
		}
	}
}

// validateVoters rejects voters that have no majority after the loss of one site.
func (r *settingsReader) validateVoters(n *yamlNode, f *database.Failover) {
	const remedy = "give the role plan to nodes in three sites; a site with role: witness needs no database"
	voters := r.s.Failover.Voters
	if len(voters) == 0 {
		r.errorf(n, "no node has the role plan: %s", remedy)
		return
	}
	count := map[policy.SiteID]int{}
	for _, v := range voters {
		count[v.Site]++
	}
	if count[""] > 0 {
		return // the site of a node is reported already
	}
	largest := slices.MaxFunc(voters, func(a, b failover.Voter) int { return cmp.Compare(count[a.Site], count[b.Site]) }).Site
	if left, majority := len(voters)-count[largest], len(voters)/2+1; left < majority {
		r.errorf(n, "the loss of %s leaves %d of %s with the role plan, expected a majority of %d: %s",
			largest, left, words.Count(len(voters), "node"), majority, remedy)
	}
	for _, site := range f.Pair {
		if site != "" && count[site] == 0 {
			r.warnf(n, "no node at %s has the role plan, so a primary there is not fenced while the site is cut off", site)
		}
	}
}
