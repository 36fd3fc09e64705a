package policy

// Roles is the value of KindRoles: the members of a database to which services can send clients.
type Roles struct {
	Primary  SiteID   `json:"primary"`            // its member accepts writes
	Replicas []SiteID `json:"replicas,omitempty"` // in the primary's metro and within the RPO, sorted
}
