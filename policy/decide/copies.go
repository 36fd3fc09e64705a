package decide

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

// copies returns the copies that the move of a service between two sites needs.
func (in *serviceInfo) copies(from, to policy.SiteID) []policy.Copy {
	if from == "" || to == "" || from == to {
		return nil
	}
	return words.Each(in.Needs.Datasets, func(name string) policy.Copy { return policy.Copy{Dataset: name, From: from, To: to} })
}

// touchCopy touches the service that needs the dataset in the key of an entry of KindCopy.
func (st *step) touchCopy(key string) {
	dataset, _, _ := strings.Cut(key, "/")
	for svc := range st.ix.services {
		if slices.Contains(st.ix.services[svc].Needs.Datasets, dataset) {
			st.touch(svc)
		}
	}
}

// staleCopies returns the datasets whose copies are too old for a return, or unknown. It also returns
// when the first other copy gets too old. A copy from before the last move of the service lacks the
// files that were written since.
func (s *State) staleCopies(list []policy.Copy, moved time.Time) (stale []string, expires time.Time) {
	for _, c := range list {
		e := s.entries[policy.EntryKey{Kind: policy.KindCopy, Key: c.Key()}]
		v, ok := decodeValue[policy.CopyState](e)
		known := ok && !e.Deleted && v.From == c.From
		recent := !v.CompleteTo.Before(moved) && s.now.Before(v.Until)
		if known && recent {
			expires = sooner(expires, v.Until)
		} else {
			stale = append(stale, c.Dataset)
		}
	}
	return stale, expires
}

func lacksCopies(datasets []string) string {
	return "has no recent complete copy of " + words.And(datasets)
}

// returnCopies returns the copies that the return of an endpoint needs. There are none if no endpoint
// is in service, so a failure never waits, or if an override already sends the service to its site.
func (s *State) returnCopies(in *serviceInfo, e int, views []endpointView) []policy.Copy {
	if len(in.Needs.Datasets) == 0 {
		return nil
	}
	at := in.currentPlace(views)
	if at == len(in.places) || !in.isPreferred(e, views) {
		return nil
	}
	for n := range in.Names {
		if v := s.overrideFor(s.ix.svcOf[in.ID], n, nil); v == nil || !v.answersWith(&in.eps[e]) {
			return in.copies(in.eps[in.places[at][0]].sites[0], in.eps[e].sites[0])
		}
	}
	return nil
}

// expiryCopies returns the copies that the end of an override needs for a name. There are none if the
// site of the override has failed.
func (s *State) expiryCopies(svc, name int, v *override) []policy.Copy {
	in := &s.ix.services[svc]
	if len(in.Needs.Datasets) == 0 {
		return nil
	}
	from := s.servingSiteOf(svc)
	if !s.worksAt(in, from) {
		return nil
	}
	return in.copies(from, onlySite(in.sitesOf(s.decisionUnder(svc, name, s.overrideFor(svc, name, v)))))
}

// AwaitedCopies returns the copies on which an automatic return or the expiry of an override depends.
// Only these need entries of policy.KindCopy.
func (s *State) AwaitedCopies() (list []policy.Copy) {
	for svc := range s.ix.services {
		in := &s.ix.services[svc]
		if len(in.Needs.Datasets) == 0 {
			continue
		}
		views := s.viewEndpoints(svc, s.mainBound(s.orders, svc), s.svcs[svc].main)
		for e, v := range views {
			if !v.until.IsZero() || len(v.stale) > 0 || v.ready {
				list = appendNew(list, s.returnCopies(in, e, views)...)
			}
		}
		for n := range in.Names {
			if v := s.overrideFor(svc, n, nil); v != nil && v.Expired(s.now) {
				list = appendNew(list, s.expiryCopies(svc, n, v)...)
			}
		}
	}
	return list
}

// sitesOf returns the sites in the answer of a decision, with "" for addresses of no endpoint.
func (in *serviceInfo) sitesOf(d decision) (sites []policy.SiteID) {
	for e, answered := range d.set {
		if answered {
			sites = appendNew(sites, in.eps[e].sites...)
		}
	}
	if d.override != nil {
		for _, a := range d.override.Addresses {
			if e := in.endpointAt(a); e >= 0 {
				sites = appendNew(sites, in.eps[e].sites...)
			} else {
				sites = appendNew(sites, "")
			}
		}
	}
	if d.otherFamily != nil {
		other := slices.ContainsFunc(in.eps, func(ep endpointInfo) bool {
			return slices.ContainsFunc(ep.Addresses, func(a netip.Addr) bool { return a.Is4() != d.override.Addresses[0].Is4() })
		})
		if other {
			sites = appendNew(sites, in.sitesOf(*d.otherFamily)...)
		}
	}
	return sites
}

// answeredSites returns the sites in the answers of all names of a service, as sitesOf does.
func (s *State) answeredSites(svc int) (sites []policy.SiteID) {
	in := &s.ix.services[svc]
	for n := range in.Names {
		sites = appendNew(sites, in.sitesOf(s.decisionFor(svc, n))...)
	}
	return sites
}

// servingSiteOf returns the only site at which a service is answered, or "".
func (s *State) servingSiteOf(svc int) policy.SiteID { return onlySite(s.answeredSites(svc)) }

func onlySite(sites []policy.SiteID) policy.SiteID {
	if len(sites) != 1 {
		return ""
	}
	return sites[0]
}

// worksAt reports whether a service has an endpoint at a site that is not down.
func (s *State) worksAt(in *serviceInfo, site policy.SiteID) bool {
	return slices.ContainsFunc(in.eps, func(ep endpointInfo) bool {
		return slices.Contains(ep.sites, site) && !s.isDead(&ep)
	})
}

// previewCopies adds to p the copies that precede a return or a drain. The receiver is the state before
// the order. It returns the refusal that the order bypasses if it skips them.
func (s *State) previewCopies(after *State, o policy.Order, p *policy.Preview) (bypassed []*policy.Refusal) {
	if !o.CopiesFirst() {
		return nil
	}
	for svc := range s.ix.services {
		in := &s.ix.services[svc]
		if len(in.Needs.Datasets) == 0 {
			continue
		}
		from := s.servingSiteOf(svc)
		for _, c := range in.copies(from, after.servingSiteOf(svc)) {
			switch {
			case slices.Contains(o.BreakGlass, policy.RuleCopy):
				bypassed = []*policy.Refusal{{Rule: policy.RuleCopy, Bypassable: true}}
				fallthrough
			case !s.worksAt(in, from):
				p.Warnings = append(p.Warnings, notCopiedFirst(c))
			default:
				p.Copies = append(p.Copies, c)
			}
		}
	}
	return bypassed
}

func notCopiedFirst(c policy.Copy) string {
	return fmt.Sprintf("%s is not copied first: files written at %s since the last copy reach %s later", c.Dataset, c.From, c.To)
}

// datasetWarnings describes the effect of an override, or of its end, on the datasets of services. The
// receiver is the state before the order.
func (s *State) datasetWarnings(after *State) (list []string) {
	for svc := range s.ix.services {
		in := &s.ix.services[svc]
		if len(in.Needs.Datasets) == 0 {
			continue
		}
		was, sites := s.answeredSites(svc), after.answeredSites(svc)
		const text = "service %s would be answered %s, so the files of %s don't follow it: each dataset has one source"
		switch datasets := words.And(in.Needs.Datasets); {
		case slices.Equal(was, sites):
		case slices.Contains(sites, ""):
			list = append(list, fmt.Sprintf(text, in.ID, "with an address of none of its sites", datasets))
		case len(sites) > 1:
			list = append(list, fmt.Sprintf(text, in.ID, "at "+words.And(sites)+" at once", datasets))
		default:
			list = append(list, words.Each(in.copies(onlySite(was), onlySite(sites)), notCopiedFirst)...)
		}
	}
	return list
}
