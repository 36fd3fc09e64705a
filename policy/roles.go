package policy

import "time"

// Roles is the value of KindRoles: the members of a database to which services can send clients.
type Roles struct {
	Primary  SiteID   `json:"primary"`            // its member was the last to accept writes
	Replicas []SiteID `json:"replicas,omitempty"` // in the primary's metro and within the RPO, sorted
	// Former has the members that accepted writes before or beside the primary, and have not been
	// replicas since, sorted.
	Former []SiteID `json:"former,omitempty"`
	// Down has the members that do not answer, and a primary that accepts no writes, each with the
	// start of that state.
	Down map[SiteID]time.Time `json:"down,omitempty"`
}

// Follows names the members of a database with whose endpoints a service is answered.
type Follows struct {
	Database string `json:"database"`
	Replica  bool   `json:"replica,omitempty"` // the replicas, and the primary only if there are none
}

func (f Follows) String() string {
	if f.Replica {
		return "follows the replicas of " + f.Database
	}
	return "follows the primary of " + f.Database
}

// FollowStatus is the state of a service that follows a database.
type FollowStatus struct {
	Follows
	Primary SiteID   `json:"primary,omitempty"` // "" before the first entry of KindRoles
	Sites   []SiteID `json:"sites"`             // whose endpoints the service is answered with
}
