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
	RPO     time.Duration // the goal; 0 if there is none
	Rebuild []string      // program that turns a former primary into a replica; nil if there is none
	// Synchronous makes a primary wait for a replica in the same metro.
	Synchronous bool
	Failover    *Failover // nil without automatic failover
}

// Member is the server of a database at a site. Each file has its address and the credentials of one account.
type Member struct {
	Site           policy.SiteID
	MonitorDSNFile string // reads the replication lag
	BackupDSNFile  string // copies the data and the log; "" if there is none
	AdminDSNFile   string // changes the role; "" if there is none
}
