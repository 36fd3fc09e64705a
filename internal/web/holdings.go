package web

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/scloudstack/pharos/policy/words"
)

// holdingData is a line in the box of a site: its databases with one role, or its datasets with one direction.
type holdingData struct {
	Kind  string // "primary", "replica" or "dataset"
	Names []string
	Role  string // "primary", or a direction such as "→ remote"
	Y     int
}

// Sizes of the lines about data.
const (
	holdingStep  = 15
	holdingChars = 21
)

// Title returns the text with all names.
func (h holdingData) Title() string { return strings.Join(h.Names, ", ") + " " + h.Role }

// Text returns a text that fits into the box. It shortens the names, because the role is the reason for the line.
func (h holdingData) Text() string {
	names, space := []rune(strings.Join(h.Names, ", ")), max(6, holdingChars-len([]rune(h.Role))-1)
	switch {
	case len(names) <= space:
		return h.Title()
	case len(h.Names) == 1:
		return string(names[:space-1]) + "… " + h.Role
	case h.Kind == "dataset":
		return fmt.Sprintf("%d datasets %s", len(h.Names), h.Role)
	}
	return fmt.Sprintf("%d × %s", len(h.Names), h.Role)
}

// holdings returns the lines about data by site.
func (s *state) holdings() map[string][]holdingData {
	all := map[string][]holdingData{}
	add := func(site, kind, name, role string) {
		list := all[site]
		if i := slices.IndexFunc(list, func(h holdingData) bool { return h.Role == role }); i < 0 {
			all[site] = append(list, holdingData{kind, []string{name}, role, siteHeight + 8 + len(list)*holdingStep})
		} else if !slices.Contains(list[i].Names, name) {
			list[i].Names = append(list[i].Names, name)
		}
	}
	for _, d := range s.Databases {
		for _, m := range d.Members {
			switch {
			case isPrimary(m) && m.Known():
				add(m.Site, "primary", d.Database, "primary")
			case isPrimary(m):
				add(m.Site, "replica", d.Database, "was primary")
			case s.gone(m.Site):
				add(m.Site, "replica", d.Database, "unknown")
			default:
				add(m.Site, "replica", d.Database, cmp.Or(string(m.Role), "unknown"))
			}
		}
	}
	for _, d := range s.datasets {
		if from, to := s.storeSites[d.Source], s.storeSites[d.Target]; from != "" {
			add(from, "dataset", d.Dataset, "→ "+cmp.Or(to, d.Target))
		} else if to != "" {
			add(to, "dataset", d.Dataset, cmp.Or(words.Prefix("← ", d.Source), "copy"))
		}
	}
	return all
}

// flowData is an arrow on the map, for all datasets that are copied from one site to another.
type flowData struct {
	From, To, Path string
	Names          []string
	Reversed       bool // Path begins at To
}

func (s *state) flows(w wiring) []flowData {
	var list []flowData
	for _, d := range s.datasets {
		from, to := s.storeSites[d.Source], s.storeSites[d.Target]
		if from == "" || to == "" || from == to {
			continue
		}
		i := slices.IndexFunc(list, func(f flowData) bool { return f.From == from && f.To == to })
		if i < 0 {
			path, _, reversed := w.add(from, to)
			i, list = len(list), append(list, flowData{From: from, To: to, Path: path, Reversed: reversed})
		}
		list[i].Names = append(list[i].Names, d.Dataset)
	}
	return list
}
