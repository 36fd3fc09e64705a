package web

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/internal/summary"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/replication"
)

// state is everything that a page shows. The functions below turn it into the data of one element each. This data has only
// texts, so that an element is rendered again only if any of its texts changed.
type state struct {
	api.Status
	datasets []replication.Status
	plans    api.Plans
	events   []api.Event          // of the last hour, the newest first
	series   map[string][]float64 // of the last hour, see history
	role     api.Role

	storeSites map[string]string
}

func (s *state) now() time.Time { return s.Summary.Now }

// process identifies the running node. The versions of a page mean nothing to another process, so the page loads itself again.
func (s *state) process() string {
	return s.Node.Name + " " + s.Node.Started.UTC().Format(time.RFC3339Nano)
}

// since returns a duration such as "6m", or "" if the start is unknown.
func (s *state) since(start time.Time) string {
	if start.IsZero() {
		return ""
	}
	return words.Age(s.now().Sub(start))
}

type verdictData struct {
	problemData
	Mark, Check string
	Loss        []lossData
}

// levelMarks begin the title of the browser's tab.
var levelMarks = map[policy.Severity]string{policy.OK: "✓", policy.Warning: "!", policy.Critical: "✕"}

func (s *state) verdict() any {
	v := s.Summary.Verdict
	v.Cause = s.verdictCause()
	d := problemData{Level: v.Level, Title: v.Title, Lines: []string{v.Text}, Next: s.nextStep(v.Next(), v.Command)}
	if i := slices.IndexFunc(s.Summary.Problems, func(p summary.Problem) bool { return p.Cause == v.Cause }); i >= 0 {
		d = s.problem(s.Summary.Problems[i])
	}
	if s.covered(v.Cause) { // the card of a run above has the next step
		return verdictData{problemData: d, Mark: levelMarks[v.Level]}
	}
	if v.Cause != "" && len(d.Lines) > 0 { // its card has the data at risk
		return verdictData{d, levelMarks[v.Level], v.Check, nil}
	}
	return verdictData{d, levelMarks[v.Level], v.Check, s.losses()}
}

type problemData struct {
	Key         string
	Level       policy.Severity
	Title       string
	Lines       []string // of its card
	Ack, AckURL string
	Next        stepData
	For, Since  string

	// The rest is folded.
	Text, Detail string
	Error        string          // of drivers and stores
	Covered      []problemData   // the other problems that its card stands for
	Items        []itemData      // the affected services or other objects, each with the reason
	More         int             // items that are not listed
	Warnings     []words.Message // that the problem explains
}

type itemData struct {
	Service string // "" if the item is not a service
	Name    string
	Text    string
	For     string // "" unless it is much older than the problem, which begins with its newest item
}

// maxItems limits the items of a problem. The table of services has all of them.
const maxItems = 5

// problems returns a card for each cause, except for that of the verdict.
func (s *state) problems() any {
	var list []problemData
	for _, p := range s.Summary.Problems {
		if p.Cause != s.verdictCause() && !s.covered(p.Cause) {
			list = append(list, s.problem(p))
		}
	}
	return list
}

// verdictCause returns the cause of the problem that the verdict repeats, or of the problem whose card stands for it.
func (s *state) verdictCause() string {
	for _, c := range s.Summary.Cards {
		if c.Run == "" && slices.Contains(c.Covers, s.Summary.Verdict.Cause) {
			return c.Cause
		}
	}
	return s.Summary.Verdict.Cause
}

// card returns the card with a cause, or the zero value.
func (s *state) card(cause string) summary.Card {
	if i := slices.IndexFunc(s.Summary.Cards, func(c summary.Card) bool { return c.Cause == cause }); i >= 0 {
		return s.Summary.Cards[i]
	}
	return summary.Card{}
}

// covered reports whether the card of a run, or of another problem, stands for a problem.
func (s *state) covered(cause string) bool {
	return slices.ContainsFunc(s.Summary.Cards, func(c summary.Card) bool { return slices.Contains(c.Covers, cause) || c.Run != "" && c.Cause == cause })
}

// coveredBy returns the details of the problems that a card stands for, except for the verdict.
func (s *state) coveredBy(c summary.Card) (list []problemData) {
	for _, p := range s.Summary.Problems {
		if (slices.Contains(c.Covers, p.Cause) || c.Run != "" && c.Cause == p.Cause) && (c.Run == "" || p.Cause != s.Summary.Verdict.Cause) {
			list = append(list, s.details(p))
		}
	}
	return list
}

// problem returns a problem with the texts of its card.
func (s *state) problem(p summary.Problem) problemData {
	d, c := s.details(p), s.card(p.Cause)
	switch {
	case s.covered(p.Cause):
		d.Next = stepData{}
	case c.Cause != "":
		d.Level, d.Title, d.Lines, d.Covered = c.Level, c.Title, c.Lines, s.coveredBy(c)
		if c.Command != p.CommandText() {
			d.Next = stepData{Command: c.Command}
		}
	}
	return d
}

func (s *state) details(p summary.Problem) problemData {
	d := problemData{
		Key: p.Cause, Level: p.Severity, Title: p.Title, Detail: p.WithoutError().Explanation(), Error: p.Error, Text: p.Advice, Next: s.problemStep(p),
		For: s.since(p.Since), Since: s.clock(p.Since), More: max(0, len(p.Items)-maxItems),
	}
	if p.Ack != nil {
		d.Ack = strings.TrimSuffix(p.Ack.Author+": "+p.Ack.Reason, ": ")
	} else {
		d.AckURL = s.orderURL(policy.Order{Kind: policy.KindAck, Key: p.Cause})
	}
	for _, item := range p.Items[:len(p.Items)-d.More] {
		i := itemData{Name: item.Name, Text: item.Text}
		if p.Since.Sub(item.Since) > time.Minute {
			i.For = s.since(item.Since)
		}
		if s.hasService(item.Name) {
			i.Service = item.Name
		}
		d.Items = append(d.Items, i)
	}
	for _, e := range p.Effects {
		if e.Code != "" {
			d.Warnings = append(d.Warnings, words.Message{Text: e.Text, Error: e.Error})
		} else {
			d.Items = append(d.Items, itemData{Name: e.Name, Text: e.Text})
		}
	}
	return d
}

func (s *state) hasService(name string) bool {
	return slices.ContainsFunc(s.Summary.Services, func(svc summary.Service) bool { return string(svc.Service) == name })
}

type headData struct {
	Sites []string
	Count int
	Fold  bool // only the first 10 services are shown at first, or up to 30 with a problem or a note
}

// foldAbove is the number of services above which the healthy services are folded.
const foldAbove = 30

func (s *state) servicesHead() any {
	d := headData{Count: len(s.Summary.Services), Fold: len(s.Summary.Services) > foldAbove}
	for _, site := range s.Summary.Sites {
		d.Sites = append(d.Sites, string(site.Site))
	}
	return d
}

type rowData struct {
	Service, Names, Note string
	Hidden               string // all names, for the filter; "" if Names has them
	Level                policy.Severity
	Quiet                bool // healthy, without a note
	Sites                [][]cellData
	Unlisted             string // addresses of an override that belong to no site
}

type cellData struct {
	State    string
	Address  string // "" unless it is answered
	Answered bool
	Title    string
}

func (s *state) row(svc summary.Service) rowData {
	d := rowData{
		Service: string(svc.Service), Names: svc.NameText(), Note: svc.Note, Level: svc.Level,
		Quiet: svc.Level == policy.OK && svc.Note == "", Sites: make([][]cellData, len(s.Summary.Sites)),
	}
	d.Unlisted = strings.Join(svc.Unlisted, ", ")
	if slices.ContainsFunc(svc.Names, func(name string) bool { return !strings.Contains(d.Names, name) }) {
		d.Hidden = strings.Join(svc.Names, " ")
	}
	for _, c := range svc.Cells {
		i := slices.IndexFunc(s.Summary.Sites, func(site summary.Site) bool { return site.Site == c.Site })
		if i < 0 {
			continue
		}
		cell := cellData{State: string(c.State), Answered: c.Answered, Title: c.Reason}
		if c.Answered && svc.Unreachable() { // its checks fail, but it may serve
			cell.State = string(summary.Unknown)
		}
		if c.Answered {
			cell.Address = c.Address
		}
		d.Sites[i] = append(d.Sites[i], cell)
	}
	return d
}

// sameRow reports whether all fields that row reads are equal.
func sameRow(a, b *summary.Service) bool {
	return a.Service == b.Service && a.Level == b.Level && a.Note == b.Note && slices.Equal(a.Names, b.Names) && slices.Equal(a.Cells, b.Cells) &&
		slices.Equal(a.Unlisted, b.Unlisted)
}

// rowOrder returns the ids of the services' rows, those with problems first.
func (s *state) rowOrder() []string {
	var critical, warning, noted, quiet []string
	for _, svc := range s.Summary.Services {
		switch id := rowID(string(svc.Service)); {
		case svc.Level == policy.Critical:
			critical = append(critical, id)
		case svc.Level == policy.Warning:
			warning = append(warning, id)
		case svc.Note != "":
			noted = append(noted, id)
		default:
			quiet = append(quiet, id)
		}
	}
	return slices.Concat(critical, warning, noted, quiet)
}

type orderData struct {
	Key, Kind, Object, By, Reason, Until string
	EndURL                               string // of the form that ends the order
}

// orderEnds are the ends of orders that the page can't end.
var orderEnds = map[string]string{"site lost": "until it is readmitted", "failover": "until the next failover", "gate": "until it is changed"}

type failoverOrder struct {
	metro    policy.MetroID
	services []string
}

// orders returns the operator orders in force.
func (s *state) orders() any {
	var list []orderData
	add := func(kind, key, object, author, reason string, expires time.Time, suspended bool) {
		o := orderData{Key: key, Kind: kind, Object: object, By: author, Reason: reason, Until: cmp.Or(orderEnds[kind], "until it is ended")}
		switch {
		case suspended:
			o.Until = "suspended"
		case !expires.IsZero():
			o.Until = "until " + s.clock(expires)
		}
		list = append(list, o)
	}
	for _, site := range s.Decision.Sites {
		if w := site.LostBy; site.Lost {
			add("site lost", string(site.Site), string(site.Site), w.By(), w.Reason, time.Time{}, false)
		}
	}
	failovers := map[policy.OrderOrigin]*failoverOrder{} // one order may fail many services over
	for _, svc := range s.Decision.Services {
		if w := svc.MovedBy; !w.Given.IsZero() {
			if failovers[w] == nil {
				failovers[w] = &failoverOrder{metro: svc.ActiveMetro}
			}
			failovers[w].services = append(failovers[w].services, string(svc.Service))
		}
	}
	for _, w := range slices.SortedFunc(maps.Keys(failovers), func(a, b policy.OrderOrigin) int { return a.Given.Compare(b.Given) }) {
		f := failovers[w]
		object := f.services[0]
		if len(f.services) > 1 {
			object = fmt.Sprintf("%d services", len(f.services))
		}
		add("failover", f.services[0], object+" to "+string(f.metro), w.By(), w.Reason, time.Time{}, false)
	}
	for _, o := range s.Decision.Overrides {
		object := policy.ParseScope(o.Key).Object() + words.Prefix(" to ", string(o.Override.Site))
		add("override", o.Key, object, policy.AuthorText(o.Author, o.Countersigner), o.Reason, o.Expires, o.Suspended)
		list[len(list)-1].EndURL = s.orderURL(policy.Order{Kind: policy.KindOverride, Key: o.Key, Clear: true})
	}
	for _, o := range s.Decision.Drains {
		add("drain", o.Key, policy.ParseScope(o.Key).Object(), policy.AuthorText(o.Author, o.Countersigner), o.Reason, o.Expires, o.Suspended)
		list[len(list)-1].EndURL = s.orderURL(policy.Order{Kind: policy.KindDrain, Key: o.Key, Clear: true})
		if o.Problem != "" {
			list[len(list)-1].Until = "no effect"
		}
	}
	for _, g := range s.Decision.Gates {
		if !g.Changed.IsZero() {
			add("gate", g.Gate, g.Gate+map[bool]string{true: " open", false: " closed"}[g.Open], policy.AuthorText(g.Author, g.Countersigner), g.Reason, time.Time{}, false)
		}
	}
	return list
}

type historyData struct {
	Events []eventData // the newest events
	Folded []eventData // the earlier events
	More   int         // events that are not listed
	Marks  []markData  // of all events, on a line of 60 minutes; the newest event of a minute covers the others
	Lanes  []laneData  // of the sites, below that line
}

type eventData struct {
	Kind                 api.EventKind
	Time, Title, By, Why string
}

type markData struct {
	Kind   api.EventKind
	Minute int
}

// Limits of the events that are visible at first, and that are listed at all.
const maxShown, maxListed = 8, 50

// history returns the events of the last hour.
func (s *state) history() any {
	d := historyData{Lanes: s.lanes()}
	for i, e := range s.events {
		event := eventData{e.Kind, e.At.UTC().Format("15:04"), e.Title, e.Author, e.Reason}
		switch {
		case i < maxShown:
			d.Events = append(d.Events, event)
		case i < maxListed:
			d.Folded = append(d.Folded, event)
		default:
			d.More++
		}
		m := markData{e.Kind, max(0, 59-int(s.now().Sub(e.At).Minutes()))}
		if !slices.Contains(d.Marks, m) {
			d.Marks = append(d.Marks, m)
		}
	}
	slices.Reverse(d.Marks)
	return d
}

type footData struct {
	Revision string
	Same     bool
	Version  string
}

func (s *state) foot() any {
	d := footData{Revision: s.Node.Revision.Digest, Same: true}
	d.Revision = d.Revision[:min(8, len(d.Revision))]
	for _, n := range s.Summary.Nodes {
		d.Same = d.Same && !slices.Contains(n.Differs, "answers")
		if n.Self {
			d.Version = n.Version
		}
	}
	return d
}

// clock returns a time of day, with its date unless that is today: all times on the page are UTC.
func (s *state) clock(t time.Time) string {
	return words.Minute(t, s.now())
}
