package database

import (
	"slices"
	"time"

	"github.com/scloudstack/pharos/policy"
)

// Config is a replicated database with one server at each of several sites.
type Config struct {
	Name    string
	Engine  Engine
	Members []Member
	// CredentialsFile has the accounts for the members with an address; "" if all have DSN files.
	CredentialsFile string
	RPO             time.Duration // the goal; 0 if there is none
	Rebuild         []string      // program that turns a former primary into a replica; nil if there is none
	// Synchronous makes a primary wait for a replica in the same metro.
	Synchronous bool
	Failover    *Failover // nil without automatic failover
}

// Member is the server of a database at a site.
type Member struct {
	Site    policy.SiteID
	Monitor Login
	Backup  Login // zero if there is none
	Admin   Login // zero if there is none
	Compare Login // zero if there is none
	// RestoreOnly reports that the server never replicates: it is the primary, or waits for a restore.
	RestoreOnly bool
}

// Find returns the database with a name, or nil.
func Find(all []Config, name string) *Config {
	if i := slices.IndexFunc(all, func(c Config) bool { return c.Name == name }); i >= 0 {
		return &all[i]
	}
	return nil
}

// Member returns the member at a site, or the zero value if there is none.
func (c *Config) Member(site policy.SiteID) Member {
	if i := slices.IndexFunc(c.Members, func(m Member) bool { return m.Site == site }); i >= 0 {
		return c.Members[i]
	}
	return Member{}
}

// SitesBesides returns the sites of all members but one.
func (c *Config) SitesBesides(site policy.SiteID) (others []policy.SiteID) {
	for _, m := range c.Members {
		if m.Site != site {
			others = append(others, m.Site)
		}
	}
	return others
}

// Paired reports whether the member at a site belongs to a pair.
func (c *Config) Paired(site policy.SiteID) bool {
	return c.Failover != nil && c.Failover.Other(site) != ""
}
