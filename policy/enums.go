package policy

import (
	"fmt"
	"slices"
)

// valueName returns the name of v, or a number if v is out of range.
func valueName(v uint8, names []string) string {
	if int(v) < len(names) {
		return names[v]
	}
	return fmt.Sprintf("unknown value %d", v)
}

// parseValueName sets v to the value with the name in text.
func parseValueName[T ~uint8](v *T, text []byte, names []string) error {
	i := slices.Index(names, string(text))
	if i < 0 {
		return fmt.Errorf("found %q, expected one of %q", text, names)
	}
	*v = T(i)
	return nil
}

var (
	healthNames   = []string{"unknown", "up", "down"}
	outcomeNames  = []string{"success", "refused", "timeout", "unable"}
	siteRoleNames = []string{"production", "standby", "witness"}
	steeringNames = []string{"failover", "active-active", "weighted", "nearest"}
	allDownNames  = []string{"last", "all", "primary", "servfail"}
	pickNames     = []string{"turn", "query-id", "client"}
	returnNames   = []string{"hold", "manual", "ramp"}
)

func (h HealthState) String() string  { return valueName(uint8(h), healthNames) }
func (o Outcome) String() string      { return valueName(uint8(o), outcomeNames) }
func (r SiteRole) String() string     { return valueName(uint8(r), siteRoleNames) }
func (s Steering) String() string     { return valueName(uint8(s), steeringNames) }
func (a AllDown) String() string      { return valueName(uint8(a), allDownNames) }
func (p PickBy) String() string       { return valueName(uint8(p), pickNames) }
func (r ReturnPolicy) String() string { return valueName(uint8(r), returnNames) }

// MarshalText returns the name that the configuration and JSON use.
func (h HealthState) MarshalText() ([]byte, error) { return []byte(h.String()), nil }

// UnmarshalText parses the result of MarshalText.
func (h *HealthState) UnmarshalText(text []byte) error { return parseValueName(h, text, healthNames) }

// MarshalText returns the name that the configuration and JSON use.
func (r SiteRole) MarshalText() ([]byte, error) { return []byte(r.String()), nil }

// UnmarshalText parses the result of MarshalText.
func (r *SiteRole) UnmarshalText(text []byte) error { return parseValueName(r, text, siteRoleNames) }

// MarshalText returns the name that the configuration and JSON use.
func (s Steering) MarshalText() ([]byte, error) { return []byte(s.String()), nil }

// UnmarshalText parses the result of MarshalText.
func (s *Steering) UnmarshalText(text []byte) error { return parseValueName(s, text, steeringNames) }
