package database

import (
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
