package decide

import (
	"fmt"
	"maps"
	"slices"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

func (s *State) names() []string { return slices.Sorted(maps.Keys(s.ix.nameOf)) }

func (s *State) service(id policy.ServiceID) (int, error) {
	i, ok := s.ix.svcOf[id]
	if ok {
		return i, nil
	}
	var known []string
	for _, in := range s.ix.services {
		known = append(known, string(in.ID))
	}
	return 0, unknownNameError("service", string(id), known)
}

func (s *State) site(id policy.SiteID) (int, error) {
	i, ok := s.ix.siteOf[id]
	if ok {
		return i, nil
	}
	var known []string
	for _, site := range s.ix.sites {
		known = append(known, string(site.ID))
	}
	return 0, unknownNameError("site", string(id), known)
}

// unknownNameError returns an error for an unknown name. It suggests the most similar known one.
func unknownNameError(what, got string, known []string) error {
	if len(known) == 0 {
		return fmt.Errorf("unknown %s %q: there is none", what, got)
	}
	best := words.Suggest(got, known)
	if best == "" {
		return fmt.Errorf("unknown %s %q", what, got)
	}
	return fmt.Errorf("unknown %s %q: did you mean %q?", what, got, best)
}
