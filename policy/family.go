package policy

import (
	"fmt"
	"net/netip"
	"time"
)

// Family selects the addresses of an endpoint by their IP family.
type Family string

// The families.
const (
	AllFamilies Family = ""
	IPv4        Family = "IPv4"
	IPv6        Family = "IPv6"
)

// FamilyOf returns the family of an address.
func FamilyOf(a netip.Addr) Family {
	if a.Unmap().Is4() {
		return IPv4
	}
	return IPv6
}

// Includes reports whether a target of family f counts for another family.
func (f Family) Includes(other Family) bool { return f == AllFamilies || f == other }

// FamilyStatus is the health of an endpoint over one family.
type FamilyStatus struct {
	Health HealthState `json:"health"`
	Since  time.Time   `json:"since,omitzero"`
	Reason string      `json:"reason,omitempty"` // why it is down
}

// HealthText returns the health of an endpoint, with both families if they differ.
func HealthText(ipv4, ipv6 HealthState) string {
	if ipv4 == ipv6 {
		return ipv4.String()
	}
	return fmt.Sprintf("%s over IPv4, %s over IPv6", ipv4, ipv6)
}

// HealthText returns the health of the endpoint, with both families if they differ.
func (e EndpointStatus) HealthText() string {
	if e.IPv6 == nil {
		return e.Health.String()
	}
	return HealthText(e.Health, e.IPv6.Health)
}
