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
	X, Y               int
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
	siteHeight = 64
	metroStep  = siteWidth + 84
	siteStep   = siteHeight + 40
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
	tallest := 0
	for _, site := range s.Summary.Sites {
		byMetro[site.Metro]++
		tallest = max(tallest, byMetro[site.Metro])
	}
	placed := map[string]int{}
	for _, site := range s.Summary.Sites {
		metro := string(site.Metro)
		column := slices.IndexFunc(d.Metros, func(m metroData) bool { return m.Name == metro })
		if column < 0 {
			column = len(d.Metros)
			d.Metros = append(d.Metros, metroData{Name: metro, X: mapMargin + column*metroStep})
		}
		box := s.siteBox(site)
		box.X = d.Metros[column].X
		box.Y = mapTop + (tallest-byMetro[site.Metro])*siteStep/2 + placed[metro]*siteStep
		placed[metro]++
		d.Sites = append(d.Sites, box)
	}
	bottom := mapTop + tallest*siteStep - (siteStep - siteHeight)
	d.Map = len(d.Sites) <= maxSites
	d.Links, bottom = s.lines(d.Sites, bottom)
	for i := range d.Metros {
		if len(d.Metros) > 1 {
			d.Metros[i].URL = s.orderURL(policy.Order{Kind: policy.KindActiveMetro, Key: policy.AllServices, Metro: policy.MetroID(d.Metros[i].Name)})
		}
	}
	d.Width = 2*mapMargin + max(1, len(d.Metros)-1)*metroStep + siteWidth // one metro is not drawn larger than two
	d.Height = bottom + mapMargin
	return d
}

// lines returns the links between the boxes, and the lower end of the map. bottom is that of the boxes.
func (s *state) lines(boxes []siteData, bottom int) ([]lineData, int) {
	var list []lineData
	count, below := map[[2]string]int{}, [2]string{}
	for _, l := range s.Links {
		var ends [2]siteData
		for _, b := range boxes {
			for i, site := range l.Between {
				if b.Site == string(site) {
					ends[i] = b
				}
			}
		}
		a, b := ends[0], ends[1]
		if a.X > b.X || a.X == b.X && a.Y > b.Y {
			a, b = b, a
		}
		parallel := [2]string{a.Site, b.Site}
		switch {
		case a.X == b.X:
			parallel = [2]string{a.Metro, a.Metro}
		case b.X > a.X+metroStep: // below the metro between them
			parallel = below
		}
		path, places := connect(a, b, count[parallel], bottom)
		count[parallel]++
		line := lineData{Name: l.Name, State: string(l.State), Label: roundTrip(l), Path: path}
		free := func(p [2]int) bool {
			return !slices.ContainsFunc(list, func(o lineData) bool { return max(p[0]-o.X, o.X-p[0]) < 40 && max(p[1]-o.Y, o.Y-p[1]) < 13 })
		}
		if i := slices.IndexFunc(places, free); i >= 0 {
			line.X, line.Y = places[i][0], places[i][1]
		}
		list = append(list, line)
	}
	return list, bottom + count[below]*laneStep
}

// connect returns the line between two boxes, and the possible places of its label. a is the left or upper box, n the number of
// earlier parallel lines, and bottom the lower end of all boxes.
func connect(a, b siteData, n, bottom int) (path string, places [][2]int) {
	slot := slots[n%len(slots)]
	x1, y1, x2, y2 := a.X+siteWidth, a.Y+siteHeight/2+slot/2, b.X, b.Y+siteHeight/2+slot/2
	switch {
	case a.X == b.X:
		x, y := a.X+siteWidth/2+slot, a.Y+siteHeight
		return fmt.Sprintf("M%d %dV%d", x, y, b.Y), [][2]int{{x, y + 19}, {x, y + 32}}
	case b.X > a.X+metroStep:
		y, aside := bottom+(n+1)*laneStep, min(5*(n+1), siteHeight)
		path = fmt.Sprintf("M%d %dh%dV%dH%dV%dh%d", x1, a.Y+siteHeight-aside, aside, y, x2-aside, b.Y+siteHeight-aside, aside)
		return path, [][2]int{{(x1 + x2) / 2, y}}
	}
	part := 2 + max(y1-y2, y2-y1)/siteStep // steep lines cross others in the middle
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
		return "under 0.01 ms"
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
