package decide

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

func (s *State) names() []string { return slices.Sorted(maps.Keys(s.ix.nameOf)) }

func (s *State) service(id policy.ServiceID) (int, error) {
	if i, ok := s.ix.svcOf[id]; ok {
		return i, nil
	}
	return 0, unknownNameError("service", string(id), words.Each(s.ix.services, func(in serviceInfo) string { return string(in.ID) }))
}

func (s *State) site(id policy.SiteID) (int, error) {
	if i, ok := s.ix.siteOf[id]; ok {
		return i, nil
	}
	return 0, unknownNameError("site", string(id), words.Each(s.ix.sites, func(site policy.Site) string { return string(site.ID) }))
}

// servingSite returns the index of a site that can have endpoints.
func (s *State) servingSite(id policy.SiteID) (int, error) {
	site, err := s.site(id)
	if err == nil && s.ix.sites[site].Role == policy.Witness {
		err = fmt.Errorf("site %s is a witness and has no endpoints", id)
	}
	return site, err
}

// unknownNameError returns an error for an unknown name. It suggests the most similar known name.
func unknownNameError(noun, got string, known []string) error {
	if len(known) == 0 {
		return fmt.Errorf("unknown %s %q: there is none", noun, got)
	}
	best := words.Suggest(got, known)
	if best == "" {
		return fmt.Errorf("unknown %s %q", noun, got)
	}
	return fmt.Errorf("unknown %s %q: did you mean %q?", noun, got, best)
}

func canonical(name string) string {
	return strings.TrimSuffix(strings.ToLower(name), ".") + "."
}

// checkSite returns an error if the service has no endpoint at the site. With svc -1, any service
// with an endpoint there is enough.
func (s *State) checkSite(id policy.SiteID, svc int) error {
	site, err := s.servingSite(id)
	if err != nil || slices.ContainsFunc(s.ix.bySite[site], func(i int) bool { return svc < 0 || svc == i }) {
		return err
	}
	if svc < 0 {
		return fmt.Errorf("no service has an endpoint at site %s", id)
	}
	return fmt.Errorf("service %s has no endpoint at site %s, only at %s", s.ix.services[svc].ID, id, s.sitesOf(svc))
}

func (s *State) sitesOf(svc int) string {
	var list []policy.SiteID
	for _, ep := range s.ix.services[svc].eps {
		list = appendNew(list, ep.sites...)
	}
	return words.Join(list, ", ")
}

// isEndpointAddress reports whether an address is configured. Orders can't name those of a host, which change.
func (s *State) isEndpointAddress(a netip.Addr, svc int) bool {
	for i := range s.ix.services {
		if (svc < 0 || svc == i) && s.ix.services[i].configures(a) {
			return true
		}
	}
	return false
}

// unknownSteeredName returns the error for a name that is not steered. It may be that of a service.
func (s *State) unknownSteeredName(name string) error {
	if svc, ok := s.ix.svcOf[policy.ServiceID(strings.TrimSuffix(name, "."))]; ok {
		in := &s.ix.services[svc]
		return fmt.Errorf("%s is a service, not a name: its name is %s", in.ID, in.Names[0])
	}
	return unknownNameError("steered name", name, s.names())
}
