package web

import (
	"cmp"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

// pages returns the links in the header. It omits empty pages, except the current page.
func pages(b BackupBackend, s *state, path string) (list []optionData) {
	all := backups(b, s)
	for _, page := range []struct {
		path, title string
		filled      bool
	}{
		{"/", "Overview", true},
		{"/backups", "Backups", len(all) > 0},
		{"/machines", "Machines", slices.ContainsFunc(all, func(b datasetStore) bool { return b.settings.Machine != "" })},
		{"/zones", "Zones", len(s.Zones) > 0},
		{"/history", "History", len(s.Summary.Sites)+len(s.copies()) > 0},
	} {
		if page.filled || page.path == path {
			list = append(list, optionData{Value: page.path, Text: page.title, Selected: page.path == path})
		}
	}
	return list
}

// partData is a page beside the overview.
type partData struct {
	template, Assets, Path, Title, Cluster, Node, Now string

	Nav         []optionData
	Data        any
	Filter      string
	Page, Pages int        // Page begins with 1
	query       url.Values // of the request
}

// Link returns the address of the page at a distance.
func (p *partData) Link(distance int) string {
	p.query.Set("page", strconv.Itoa(p.Page+distance))
	return "?" + p.query.Encode()
}

// showPart returns the handler of a page that build completes.
func (d *Dashboard) showPart(build func(*http.Request, *state, *partData) error) http.HandlerFunc {
	return d.requireRole(func(w http.ResponseWriter, r *http.Request, caller api.Caller) {
		p := &partData{Assets: assetsVersion, Path: r.URL.Path, query: r.URL.Query()}
		s, err := readState(r.Context(), d.backend, caller.Role)
		if err == nil {
			p.Cluster, p.Node, p.Now, err = s.Summary.Cluster, s.Node.Name, s.now().UTC().Format(clockFormat), build(r, s, p)
		}
		if err != nil {
			d.showError(w, r, err)
			return
		}
		p.Nav = pages(d.backend, s, p.Path)
		d.send(w, r, http.StatusOK, p.template, p)
	})
}

const pageRows = 25

// paginate returns the rows whose text matches the filter of a request, and that are on its page.
func (p *partData) paginate[T any](all []T, text func(T) string) []T {
	p.Filter = strings.ToLower(strings.TrimSpace(p.query.Get("filter")))
	all = slices.DeleteFunc(slices.Clone(all), func(row T) bool { return !strings.Contains(strings.ToLower(text(row)), p.Filter) })
	page, _ := strconv.Atoi(p.query.Get("page")) // the first page if it is invalid
	p.Pages = (len(all) + pageRows - 1) / pageRows
	p.Page = max(1, min(page, p.Pages))
	return all[(p.Page-1)*pageRows : min(p.Page*pageRows, len(all))]
}

// tableData is a table whose rows become cards on a phone.
type tableData struct {
	Head  []string
	Rows  [][]tableCell
	Empty string // shown if there are no rows
}

type tableCell struct {
	Text, Note, URL string
	Level           policy.Severity
}

// machinesPage returns the virtual machines with their backups. It reads no store.
func (d *Dashboard) machinesPage(_ *http.Request, s *state, p *partData) error {
	t := tableData{Head: []string{"Machine", "Latest backup", "Consistency", "Place for a restore", "Last drill"}, Empty: "No dataset has a virtual machine."}
	all := slices.DeleteFunc(backups(d.backend, s), func(b datasetStore) bool { return b.settings.Machine == "" })
	for _, b := range p.paginate(all, datasetStore.filtered) {
		consistency := tableCell{Text: cmp.Or(strings.ReplaceAll(string(b.Machine.Consistency), "_", " "), "unknown")}
		if b.Machine.CrashConsistent() {
			consistency.Level = policy.Warning
		}
		name := tableCell{Text: b.settings.Machine, Note: "dataset " + b.Dataset + " in " + b.Target + words.Prefix(", last found on ", b.Machine.Host), URL: b.url()}
		t.Rows = append(t.Rows, []tableCell{name, s.latestBackup(b), consistency, {Text: cmp.Or(words.Or(b.settings.Places), "no place")}, s.datasetDrill(b)})
	}
	p.template, p.Title, p.Data = "list", "Machines", t
	return nil
}

// zonesPage returns the zones of this node, those with problems first.
func zonesPage(_ *http.Request, s *state, p *partData) error {
	t := tableData{Head: []string{"Zone", "Served from", "Serial", "Records", "Steered names"}, Empty: "This node has no zones."}
	troubled := func(z api.Zone) bool { return z.Source != "file" || z.Problem != "" }
	for _, z := range p.paginate(troubledFirst(s.Zones, troubled), func(z api.Zone) string { return z.Name }) {
		source, number := tableCell{Text: z.Source, Note: cmp.Or(z.Problem, words.Prefix("loaded at ", s.clock(z.Loaded)))}, fmt.Sprint(z.Serial)
		if z.Source == "none" {
			source.Text, source.Level, number = "none: queries get SERVFAIL", policy.Critical, "none"
		} else if troubled(z) {
			source.Level = policy.Warning
		}
		name := tableCell{Text: strings.TrimSuffix(z.Name, "."), Note: z.File}
		t.Rows = append(t.Rows, []tableCell{name, source, {Text: number}, {Text: fmt.Sprint(z.Records)}, {Text: fmt.Sprint(len(z.Names))}})
	}
	p.template, p.Title, p.Data = "list", "Zones", t
	return nil
}

// historyPage returns the sites, the links and the copies of data in the last 30 days.
func (d *Dashboard) historyPage(_ *http.Request, s *state, p *partData) error {
	s.series = d.hours.copy()
	var all []meterData
	add := func(name, text, key string, limit time.Duration, format func(time.Duration) string) {
		all = append(all, meterData{Name: name, Text: text, Chart: lineChart(s.series[key], historyHours, "in 30 days", limit, format)})
	}
	for _, l := range s.Links {
		add(l.Name, "round-trip time", linkKey(l.Name), l.Budget.RTT, milliseconds)
	}
	for _, c := range s.copies() {
		add(c.name, "RPO at "+c.target, c.key(), c.goal, c.format)
	}
	days := words.Each([]int{-30, -15, 0}, func(n int) string { return s.now().UTC().AddDate(0, 0, n).Format(time.DateOnly) })
	p.template, p.Title = "month", "Last 30 days"
	p.Data = map[string]any{"Days": days, "Lanes": s.lanesOf(historyHours), "Charts": p.paginate(all, func(m meterData) string { return m.Name })}
	return nil
}

// troubledFirst returns a list in its order, but with the rows that need attention at the top.
func troubledFirst[T any](all []T, troubled func(T) bool) []T {
	return append(slices.DeleteFunc(slices.Clone(all), func(row T) bool { return !troubled(row) }), slices.DeleteFunc(slices.Clone(all), troubled)...)
}
