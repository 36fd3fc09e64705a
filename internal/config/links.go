package config

import (
	"slices"
	"time"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/probe/link"
)

// Link is a connection between two sites.
type Link struct {
	Name      string
	Between   [2]policy.SiteID
	Kind      string
	Budget    link.Budget
	Bandwidth uint64 // in bits per second; 0 if unknown
}

// defaultDWDM is the default budget for the round-trip time of a DWDM link. Sites that share traffic
// need it.
const defaultDWDM = 2 * time.Millisecond

// SameSites reports whether two links connect the same sites.
func (l Link) SameSites(o Link) bool {
	return l.Between == o.Between || l.Between == [2]policy.SiteID{o.Between[1], o.Between[0]}
}

// warnLinks warns of links whose failure isolates a production site. The other sites could then not
// distinguish a cut link from a lost site.
func (r *settingsReader) warnLinks(root *yamlNode) {
	for i, l := range r.s.Links {
		if first := slices.IndexFunc(r.s.Links, l.SameSites); first < i {
			r.warnf(root.get("links").get(l.Name), "is not measured: packets between %s and %s take the active link, whose results are shown for %s",
				l.Between[0], l.Between[1], r.s.Links[first].Name)
		}
		for _, site := range l.Between {
			other := slices.ContainsFunc(r.s.Links, func(o Link) bool {
				return o.Name != l.Name && slices.Contains(o.Between[:], site)
			})
			if s := r.sites[site]; s != nil && s.Role == policy.Production && !other {
				r.warnf(root.get("links").get(l.Name), "is the only link of the site %s: if it fails, the other sites can't see whether that site works", site)
			}
		}
	}
}

func (r *settingsReader) linksSection(n *yamlNode) {
	r.eachNamed(n, "link", func(name string, v *yamlNode) {
		l := Link{Name: name}
		var ends []policy.SiteID
		r.object(v, "links.NAME",
			required("between", func(v *yamlNode) {
				r.eachItem(v, "two sites", false, func(v *yamlNode) {
					var id policy.SiteID
					r.siteRef(&id)(v)
					ends = append(ends, id)
				})
				twoSites := len(ends) == 2 && (ends[0] != ends[1] || ends[0] == "")
				if v.kind == list && !twoSites {
					r.expected(v, "two different sites")
				}
			}),
			optional("kind", r.oneOf(&l.Kind, values("dwdm", "leased-line", "sd-wan", "vpn", "internet")...)),
			optional("rtt", r.duration(&l.Budget.RTT, 100*time.Microsecond, link.MaxRTT)),
			optional("jitter", r.duration(&l.Budget.Jitter, 100*time.Microsecond, link.MaxJitter)),
			optional("loss", func(v *yamlNode) {
				l.Budget.Loss = new(float64)
				r.percent(l.Budget.Loss)(v)
			}),
			optional("bandwidth", r.bandwidth(&l.Bandwidth)),
		)
		if l.Kind == "dwdm" && l.Budget.RTT == 0 {
			l.Budget.RTT = defaultDWDM
		}
		if len(ends) == 2 {
			l.Between = [2]policy.SiteID{ends[0], ends[1]}
			r.s.Links = append(r.s.Links, l)
		}
	})
}
