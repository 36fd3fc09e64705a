package web

import (
	"fmt"
	"slices"
	"time"

	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/internal/summary"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/probe/link"
)

// mapData is the map of sites: one column for each metro, in fixed coordinates that the browser scales.
type mapData struct {
	Map           bool // false: a list, because a larger map is unreadable
	Width, Height int
	Metros        []metroData
	Links         []lineData
	Flows         []flowData
	Sites         []siteData
}

type metroData struct {
	Name string
	X    int
	URL  string // of the form that fails all services over to it
}

type siteData struct {
	Drained            bool // also if it is unreachable or down
	Site, Metro, State string
	Answers            string
	Text               string // state, or number of healthy endpoints
	Count              string // color of Answers: "serves", "fails" if a service is down that it answers, or ""
	URL                string // of the form that drains the site, or ends the drain
	X, Y, Height       int
	Holds              []holdingData
}

// lineData is a link on the map.
type lineData struct {
	Name, State, Label string
	Path               string // of the line
	X, Y               int    // middle of the label; 0 if there is no space for it
}

func (l lineData) Baseline() int { return l.Y + 4 }

// Sizes of the map.
const (
	maxSites   = 8
	siteWidth  = 148
	siteHeight = 64 // without databases and datasets
	metroStep  = siteWidth + 84
	siteGap    = 40
	mapTop     = 20
	mapMargin  = 8
	laneStep   = 18 // between links below the boxes
)

// slots are the distances of parallel links from the middle of their boxes.
var slots = []int{0, 28, -28, 56, -56, 42}

// sites returns the map of the sites with the number of services that each answers.
func (s *state) sites() any {
	var d mapData
	byMetro := map[policy.MetroID]int{}
	tallest, height, holdings := 0, siteHeight, s.holdings()
	for _, site := range s.Summary.Sites {
		byMetro[site.Metro]++
		tallest = max(tallest, byMetro[site.Metro])
		for _, h := range holdings[string(site.Site)] {
			height = max(height, h.Y+10)
		}
	}
	placed, siteStep := map[string]int{}, height+siteGap
	for _, site := range s.Summary.Sites {
		metro := string(site.Metro)
		column := slices.IndexFunc(d.Metros, func(m metroData) bool { return m.Name == metro })
		if column < 0 {
			column = len(d.Metros)
			d.Metros = append(d.Metros, metroData{Name: metro, X: mapMargin + column*metroStep})
		}
		box := s.siteBox(site)
		box.X, box.Height, box.Holds = d.Metros[column].X, height, holdings[box.Site]
		box.Y = mapTop + (tallest-byMetro[site.Metro])*siteStep/2 + placed[metro]*siteStep
		placed[metro]++
		d.Sites = append(d.Sites, box)
	}
	bottom := mapTop + tallest*siteStep - siteGap
	d.Map = len(d.Sites) <= maxSites
	wires := wiring{d.Sites, bottom, map[[2]string]int{}}
	d.Links, d.Flows = s.lines(wires), s.flows(wires)
	for i := range d.Metros {
		if len(d.Metros) > 1 {
			d.Metros[i].URL = s.orderURL(policy.Order{Kind: policy.KindActiveMetro, Key: policy.AllServices, Metro: policy.MetroID(d.Metros[i].Name)})
		}
	}
	d.Width = 2*mapMargin + max(1, len(d.Metros)-1)*metroStep + siteWidth // one metro is not drawn larger than two
	d.Height = bottom + wires.count[below]*laneStep + mapMargin
	return d
}

// wiring draws lines between boxes, each beside the earlier ones.
type wiring struct {
	boxes  []siteData
	bottom int               // of the boxes
	count  map[[2]string]int // of parallel lines
}

// below is the key of the lines that pass below the boxes.
var below [2]string

// add returns a line between two sites, and the possible places of its label. The path of a reversed line ends at from.
func (w wiring) add(from, to string) (path string, places [][2]int, reversed bool) {
	var a, b siteData
	for _, box := range w.boxes {
		switch box.Site {
		case from:
			a = box
		case to:
			b = box
		}
	}
	if reversed = a.X > b.X || a.X == b.X && a.Y > b.Y; reversed {
		a, b = b, a
	}
	parallel := [2]string{a.Site, b.Site}
	switch {
	case a.X == b.X:
		parallel = [2]string{a.Metro, a.Metro}
	case b.X > a.X+metroStep: // below the metro between them
		parallel = below
	}
	path, places = connect(a, b, w.count[parallel], w.bottom)
	w.count[parallel]++
	return path, places, reversed
}

// lines returns the links between the boxes.
func (s *state) lines(w wiring) []lineData {
	var list []lineData
	for _, l := range s.Links {
		path, places, _ := w.add(string(l.Between[0]), string(l.Between[1]))
		line := lineData{Name: l.Name, State: string(l.State), Label: roundTrip(l), Path: path}
		free := func(p [2]int) bool {
			return !slices.ContainsFunc(list, func(o lineData) bool { return max(p[0]-o.X, o.X-p[0]) < 40 && max(p[1]-o.Y, o.Y-p[1]) < 13 })
		}
		if i := slices.IndexFunc(places, free); i >= 0 {
			line.X, line.Y = places[i][0], places[i][1]
		}
		list = append(list, line)
	}
	return list
}

// connect returns the line between two boxes, and the possible places of its label. a is the left or upper box, n the number of
// earlier parallel lines, and bottom the lower end of all boxes.
func connect(a, b siteData, n, bottom int) (path string, places [][2]int) {
	slot := slots[n%len(slots)]
	shift := slot * a.Height / (2 * siteHeight) // higher boxes have more space
	if a.Y < b.Y {
		shift = -shift // away from the lines of the boxes below
	}
	x1, y1, x2, y2 := a.X+siteWidth, a.Y+a.Height/2+shift, b.X, b.Y+a.Height/2+shift
	switch {
	case a.X == b.X:
		x, y := a.X+siteWidth/2+slot, a.Y+a.Height
		return fmt.Sprintf("M%d %dV%d", x, y, b.Y), [][2]int{{x, y + 19}, {x, y + 32}}
	case b.X > a.X+metroStep:
		y, aside := bottom+(n+1)*laneStep, min(5*(n+1), a.Height)
		path = fmt.Sprintf("M%d %dh%dV%dH%dV%dh%d", x1, a.Y+a.Height-aside, aside, y, x2-aside, b.Y+a.Height-aside, aside)
		return path, [][2]int{{(x1 + x2) / 2, y}}
	}
	part := 2 + max(y1-y2, y2-y1)/(a.Height+siteGap) // steep lines cross others in the middle
	x, y := (x2-x1)/part, (y2-y1)/part
	return fmt.Sprintf("M%d %dL%d %d", x1, y1, x2, y2), [][2]int{{x1 + x, y1 + y}, {x2 - x, y2 - y}}
}

// roundTrip returns the round-trip time of a link, or its state if there is none.
func roundTrip(l api.LinkStatus) string {
	if !measured(l) {
		return string(l.State)
	}
	return milliseconds(l.Last10s.P50)
}

// measured reports whether the link has a round-trip time now. A link that has just failed still has earlier results.
func measured(l api.LinkStatus) bool {
	return l.Last10s.Replies > 0 && l.State != link.Down && l.State != link.Unknown
}

// milliseconds returns a duration with two digits, so that noise changes no element.
func milliseconds(d time.Duration) string {
	ms := float64(d) / float64(time.Millisecond)
	switch {
	case ms >= 10:
		return fmt.Sprintf("%.0f ms", ms)
	case ms < 0.01:
		return "<0.01 ms"
	}
	return fmt.Sprintf("%.2g ms", ms)
}

// downAt returns the number of services whose answer has a failed endpoint at the site.
func (s *state) downAt(site policy.SiteID) (n int) {
	for _, svc := range s.Summary.Services {
		if slices.ContainsFunc(svc.Cells, func(c summary.Cell) bool {
			failing := c.State == summary.Down || c.State != summary.Up && svc.Level == policy.Critical
			return c.Site == site && c.Answered && failing
		}) {
			n++
		}
	}
	return n
}

func (s *state) siteBox(site summary.Site) siteData {
	box := siteData{Site: string(site.Site), Metro: string(site.Metro), State: string(site.State)}
	if site.Answers > 0 {
		box.Count = "serves"
	}
	box.Drained = slices.ContainsFunc(s.Decision.Sites, func(d policy.SiteStatus) bool { return d.Site == site.Site && d.Drained })
	if site.State != summary.SiteLost {
		box.URL = s.orderURL(policy.Order{Kind: policy.KindDrain, Key: policy.SiteScope(policy.SiteID(box.Site)).String(), Clear: box.Drained})
	}
	services := words.Count(site.Answers, "service")
	switch down := s.downAt(site.Site); {
	case down > 0 && site.State == summary.Unreachable: // they may still work there
		box.Count, box.Answers = "fails", "answers "+services
	case down > 0: // a longer text has no space in the box
		box.Count, box.Answers = "fails", fmt.Sprintf("%s, %d down", services, down)
	case site.Answers > 0:
		box.Answers = "answers " + services
	case box.Drained && site.State != summary.SiteDrained:
		box.Answers = "drained"
	case site.Role == policy.Standby:
		box.Answers = "standby"
	default:
		box.Answers = "answers nothing"
	}
	if site.State == summary.Reachable {
		box.Text = fmt.Sprintf("%d of %d endpoints up", site.Up, site.Endpoints)
		return box
	}
	box.Text = box.State + words.Prefix(" for ", s.since(site.Since))
	return box
}
