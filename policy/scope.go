package policy

import (
	"net/netip"
	"slices"
	"strings"
)

// ScopeType is the type of the object of an order.
type ScopeType string

// The types of scopes, with the form of their keys.
const (
	ScopeAll      ScopeType = "all"      // all
	ScopeName     ScopeType = "name"     // name/NAME
	ScopeService  ScopeType = "service"  // service/SERVICE
	ScopeSite     ScopeType = "site"     // site/SITE
	ScopeEndpoint ScopeType = "endpoint" // endpoint/SERVICE/SITE
	ScopeVIP      ScopeType = "vip"      // vip/ADDRESS or vip/PREFIX
	ScopeNode     ScopeType = "node"     // node/NODE
)

// AllServices is the key of an order for all services.
const AllServices = string(ScopeAll)

// Scope is the object of an order. ParseScope and String are the only code that knows the form of keys.
type Scope struct {
	Type    ScopeType // "" if the key has none of the forms
	Service ServiceID
	Site    SiteID
	Node    NodeID
	VIP     netip.Addr
	Name    string // a steered name; the whole key if Type is ""; the text of an invalid VIP
}

// NameScope returns the scope of a steered name.
func NameScope(name string) Scope { return Scope{Type: ScopeName, Name: name} }

// ServiceScope returns the scope of all names of a service.
func ServiceScope(id ServiceID) Scope { return Scope{Type: ScopeService, Service: id} }

// SiteScope returns the scope of all endpoints at a site.
func SiteScope(id SiteID) Scope { return Scope{Type: ScopeSite, Site: id} }

// EndpointScope returns the scope of the endpoints of a service at a site.
func EndpointScope(service ServiceID, site SiteID) Scope {
	return Scope{Type: ScopeEndpoint, Service: service, Site: site}
}

// VIPScope returns the scope of all endpoints with an address.
func VIPScope(a netip.Addr) Scope { return Scope{Type: ScopeVIP, VIP: a} }

// NodeScope returns the scope of all routes of a node.
func NodeScope(id NodeID) Scope { return Scope{Type: ScopeNode, Node: id} }

// ParseScope returns the scope of a key such as service/shop. The scope of any other text has no Type.
func ParseScope(key string) Scope {
	prefix, rest, _ := strings.Cut(key, "/")
	first, second, _ := strings.Cut(rest, "/")
	oneName := rest != "" && rest == first
	twoNames := first != "" && second != "" && !strings.Contains(second, "/")
	switch t := ScopeType(prefix); {
	case key == AllServices:
		return Scope{Type: ScopeAll}
	case t == ScopeName && rest != "":
		return NameScope(rest)
	case t == ScopeService && oneName:
		return ServiceScope(ServiceID(rest))
	case t == ScopeSite && oneName:
		return SiteScope(SiteID(rest))
	case t == ScopeNode && oneName:
		return NodeScope(NodeID(rest))
	case t == ScopeEndpoint && twoNames:
		return EndpointScope(ServiceID(first), SiteID(second))
	case t == ScopeVIP && rest != "":
		return parseVIP(rest)
	}
	return Scope{Name: key}
}

// parseVIP accepts an address, or a prefix with a single address. Other text is returned in Name.
func parseVIP(text string) Scope {
	if a, err := netip.ParseAddr(text); err == nil {
		return VIPScope(a.Unmap())
	}
	if p, err := netip.ParsePrefix(text); err == nil && p.IsSingleIP() {
		return VIPScope(p.Addr().Unmap())
	}
	return Scope{Type: ScopeVIP, Name: text}
}

// String returns the key of the scope. A VIP has the form of a prefix.
func (s Scope) String() string { return s.Join("/") }

// Join returns the type and the object of the scope with a separator between them, or only the
// part that it has.
func (s Scope) Join(separator string) string {
	if s.Type == "" || s.Type == ScopeAll {
		return string(s.Type) + s.Name
	}
	return string(s.Type) + separator + s.object()
}

// Object returns the scope for a sentence, without its type: "all services", "shop", "shop/city-b".
func (s Scope) Object() string {
	if s.Type == ScopeAll {
		return "all services"
	}
	return strings.TrimSuffix(s.object(), ".")
}

func (s Scope) object() string {
	switch {
	case s.Type == ScopeEndpoint:
		return string(s.Service) + "/" + string(s.Site)
	case s.VIP.IsValid():
		return netip.PrefixFrom(s.VIP, s.VIP.BitLen()).String()
	}
	return string(s.Service) + string(s.Site) + string(s.Node) + s.Name // only one of them is set
}

// Covers reports whether a drain with this scope applies to an endpoint of a service at a site.
func (s Scope) Covers(service ServiceID, site SiteID, addresses []netip.Addr) bool {
	if s.Type == ScopeVIP {
		return slices.Contains(addresses, s.VIP)
	}
	return s == SiteScope(site) || s == EndpointScope(service, site)
}
