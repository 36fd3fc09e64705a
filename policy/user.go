package policy

// User identifies an operator for approvals, whichever socket, token or certificate was used.
type User struct {
	Name string `json:"name"`
	// Alias and UID are names that the same user can have on other nodes; "" if there is none.
	Alias string `json:"alias,omitempty"` // of root: the account of the node
	UID   string `json:"uid,omitempty"`   // "uid:1001", for a host that has no name for the account
}

// Is reports whether two users count as one.
func (u User) Is(other User) bool { return u.has(other.Name) || other.has(u.Name) }

func (u User) has(name string) bool { return name == u.Name || name == u.Alias || name == u.UID }
