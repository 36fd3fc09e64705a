package web

import (
	"bytes"
	"context"
	"fmt"
	"html/template"
	"reflect"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/internal/summary"
)

// freshFor is the time for which all viewers of a role get the same elements. A status is read at most this often.
const freshFor = 900 * time.Millisecond

// eventsFreshFor is longer, because the node searches its audit for them.
const eventsFreshFor = 3 * time.Second

const clockFormat = "15:04:05 UTC"

// view has the elements of the page for the callers with a role. It is filled by the requests of its viewers, so it costs
// nothing without any.
type view struct {
	backend Backend
	history *history
	role    api.Role

	mu       sync.Mutex // guards the fields below
	read     time.Time  // when the status was read
	state    *state     // that the elements show
	elements map[string]*element
	rows     []string         // ids of the services' rows, in order
	rowsAt   int64            // version of the last change of rows
	version  int64            // of the last change; grows also over restarts
	updates  map[int64]update // of this version, by the version that the viewers have

	events     []api.Event
	eventsRead time.Time
}

// visible shows characters that change the direction of the text after them. A name or reason could use them to forge another.
var visible = strings.NewReplacer(
	"\u061c", `\u061c`, "\u200e", `\u200e`, "\u200f", `\u200f`,
	"\u202a", `\u202a`, "\u202b", `\u202b`, "\u202c", `\u202c`, "\u202d", `\u202d`, "\u202e", `\u202e`,
	"\u2066", `\u2066`, "\u2067", `\u2067`, "\u2068", `\u2068`, "\u2069", `\u2069`,
)

// element is a part of the page that is replaced as a whole.
type element struct {
	data    any
	html    template.HTML
	version int64
}

// sections are the elements with the name of their template, without the rows of the services.
var sections = []struct {
	id   string
	data func(*state) any
}{
	{"verdict", (*state).verdict},
	{"problems", (*state).problems},
	{"runs", (*state).runs},
	{"finishing", (*state).finishingRuns},
	{"services-head", (*state).servicesHead},
	{"orders", (*state).orders},
	{"sites", (*state).sites},
	{"history", (*state).history},
	{"routes", (*state).routes},
	{"secondaries", (*state).secondaries},
	{"data", (*state).data},
	{"plans", (*state).recoveryPlans},
	{"foot", (*state).foot},
}

// rowID returns the id of a service's row in the page.
func rowID(service string) string { return "s-" + service }

// refresh reads the status unless it is fresh, and renders the elements that changed. The caller holds v.mu.
func (v *view) refresh(ctx context.Context) error {
	if time.Since(v.read) < freshFor {
		return nil
	}
	s, err := readState(ctx, v.backend, v.role)
	if err != nil {
		return err
	}
	if time.Since(v.eventsRead) > eventsFreshFor {
		v.events, err = v.backend.Events(ctx, s.now().Add(-time.Hour), s.now())
		if err != nil {
			return err
		}
		v.eventsRead = time.Now()
	}
	s.events, s.series = v.events, v.history.copy()
	version := max(time.Now().UnixMilli(), v.version+1)
	for _, section := range sections {
		if err := v.render(section.id, section.id, section.data(s), version); err != nil {
			return err
		}
	}
	if err := v.renderRows(s, version); err != nil {
		return err
	}
	v.read, v.state = time.Now(), s
	return nil
}

// renderRows renders the services that differ from the last state, and updates their order.
func (v *view) renderRows(s *state, version int64) error {
	var before []summary.Service
	if v.state != nil && slices.EqualFunc(v.state.Summary.Sites, s.Summary.Sites, func(a, b summary.Site) bool { return a.Site == b.Site }) {
		before = v.state.Summary.Services
	}
	for i, svc := range s.Summary.Services {
		if i < len(before) && sameRow(&before[i], &svc) {
			continue
		}
		if err := v.render(rowID(string(svc.Service)), "row", s.row(svc), version); err != nil {
			return err
		}
	}
	rows := s.rowOrder()
	if slices.Equal(rows, v.rows) {
		return nil
	}
	if len(v.elements) > len(sections)+len(rows) { // a reload has removed services
		kept := slices.Sorted(slices.Values(rows))
		for _, id := range v.rows {
			if _, exists := slices.BinarySearch(kept, id); !exists {
				delete(v.elements, id)
			}
		}
	}
	v.rows, v.rowsAt, v.version = rows, version, version
	return nil
}

func readState(ctx context.Context, b Backend, role api.Role) (*state, error) {
	s := &state{role: role, storeSites: b.StoreSites()}
	var err error
	s.Status, err = b.Status(ctx)
	if err != nil {
		return nil, err
	}
	s.datasets, err = b.Replication(ctx)
	if err != nil {
		return nil, err
	}
	s.plans, err = b.Plans(ctx)
	return s, err
}

// render renders an element if its data changed.
func (v *view) render(id, name string, data any, version int64) error {
	e := v.elements[id]
	if e != nil && reflect.DeepEqual(e.data, data) {
		return nil
	}
	var b bytes.Buffer
	if err := templates.ExecuteTemplate(&b, name, data); err != nil {
		return fmt.Errorf("element %s of the dashboard: %w", id, err)
	}
	v.elements[id] = &element{data: data, html: template.HTML(visible.Replace(b.String())), version: version}
	v.version = version
	return nil
}

// page has everything that the template of the whole page needs.
type page struct {
	Caller   api.Caller
	Node     string
	Site     string
	Cluster  string
	Now      string
	Version  int64
	Process  string
	Assets   string
	Nav      []optionData
	Others   []Link // for the case that this node fails
	elements map[string]template.HTML
	Rows     []template.HTML
}

// Element returns the HTML of an element.
func (p page) Element(id string) template.HTML { return p.elements[id] }

// snapshot returns the current page, with the explanation of a service open unless it is "".
func (v *view) snapshot(ctx context.Context, caller api.Caller, open string, explanation template.HTML) (page, error) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if err := v.refresh(ctx); err != nil {
		return page{}, err
	}
	p := page{
		Caller: caller, Node: v.state.Node.Name, Site: v.state.Node.Site, Cluster: v.state.Summary.Cluster,
		Now: v.state.now().UTC().Format(clockFormat), Version: v.version, Process: v.state.process(), Assets: assetsVersion, Others: v.backend.Dashboards(), elements: map[string]template.HTML{},
	}
	p.Nav = pages(v.backend, v.state, "/")
	for _, section := range sections {
		p.elements[section.id] = v.elements[section.id].html
	}
	for _, id := range v.rows {
		p.Rows = append(p.Rows, v.elements[id].html)
		if id == rowID(open) {
			p.Rows = append(p.Rows, explanation)
		}
	}
	return p, nil
}
