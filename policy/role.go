package policy

import (
	"fmt"
	"slices"
	"strings"
)

// Role is the set of operations that a caller may use. Each role includes the roles before it.
type Role uint8

const (
	NoRole  Role = iota
	Read         // read everything
	Operate      // execute orders: overrides, drains, returns, acknowledgments; reload zones
	Approve      // override safety rules: break glass, gates; declare sites lost, fail over to another metro, discard data
	Admin        // load another configuration
)

var roleNames = [...]string{"none", "read", "operate", "approve", "admin"}

func (r Role) String() string { return roleNames[r] }

// ParseRole returns the role with this name, except "none".
func ParseRole(s string) (Role, error) {
	if i := slices.Index(roleNames[:], s); i >= int(Read) {
		return Role(i), nil
	}
	return NoRole, fmt.Errorf("unknown role %q: expected %s", s, strings.Join(roleNames[Read:], ", "))
}

// MarshalText returns the name of the role.
func (r Role) MarshalText() ([]byte, error) { return []byte(r.String()), nil }

// UnmarshalText parses the result of MarshalText.
func (r *Role) UnmarshalText(text []byte) error { return parseValueName(r, text, roleNames[:]) }
