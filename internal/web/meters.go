package web

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/scloudstack/pharos/database/lag"
	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/probe/link"
	"github.com/scloudstack/pharos/promotion"
	"github.com/scloudstack/pharos/replication"
)

// meterData is a measured value with its limit.
type meterData struct {
	Name, Text   string
	Value, Limit string // Limit is "" if there is none, or if Value is no number
	Note         string // sentences below the value
	Error        string // of a driver or a server; it is folded
	Level        policy.Severity
	Width        int        // of the bar, in percent of the limit
	Empty        bool       // there is a bar, but no value
	Chart        *chartData // instead of the bar; nil if the node has just started
}

// fill sets the bar. A value near its limit is a warning.
func (m *meterData) fill(value, limit time.Duration) {
	if limit <= 0 {
		return
	}
	m.Limit, m.Width = "of "+words.Duration(limit), int(min(100, max(0, 100*value/limit)))
	switch {
	case value > limit:
		m.Level = policy.Critical
	case m.Width > 80:
		m.Level = policy.Warning
	}
}

// routes returns the links with their round-trip times, and the VIPs with the number of nodes that announce each.
func (s *state) routes() any {
	var list []meterData
	for _, l := range s.Links {
		m := linkMeter(l)
		m.Chart = s.chart(linkKey(l.Name), l.Budget.RTT, milliseconds)
		list = append(list, m)
	}
	if s.BGP == nil {
		return list
	}
	for _, v := range s.BGP.VIPs {
		announced, unknown, nodes := 0, 0, 1+len(v.Others)
		if v.State == policy.RouteAnnounced {
			announced++
		}
		for _, other := range v.Others {
			if !other.Known(s.now()) {
				unknown++
			} else if other.State == policy.RouteAnnounced {
				announced++
			}
		}
		m := meterData{Name: v.Address.String(), Value: fmt.Sprintf("announced by %d of %d nodes", announced, nodes)}
		if unknown > 0 {
			m.Value += fmt.Sprintf(", %d unknown", unknown)
		}
		if announced < nodes {
			m.Level = policy.Warning
		}
		list = append(list, m)
	}
	return list
}

func linkMeter(l api.LinkStatus) meterData {
	m := meterData{Name: l.Name, Text: string(l.Between[0]) + " – " + string(l.Between[1]), Value: roundTrip(l)}
	if !measured(l) || l.Reason != "" {
		m.Note = "The link is " + string(l.State) + words.Prefix(": ", l.Reason) + "."
	}
	switch {
	case l.Budget.RTT > 0 && !measured(l):
		m.Note += " Its budget is " + milliseconds(l.Budget.RTT) + "."
	case l.Budget.RTT > 0:
		m.fill(l.Last10s.P50, l.Budget.RTT)
		m.Limit = "of " + milliseconds(l.Budget.RTT)
	}
	if loss := 100 * max(l.Last10s.LossIn, l.Last10s.LossOut); measured(l) && loss > 0 {
		m.Text += fmt.Sprintf(" · %.2g %% loss", loss)
	}
	m.Level = map[link.State]policy.Severity{link.Degraded: policy.Warning, link.Unknown: policy.Warning, link.Down: policy.Critical}[l.State]
	return m
}

// dataCopy is a replica of a database or a copy of a dataset.
type dataCopy struct {
	name, target string
	database     bool                       // a replica; the recovery points of a database are a dataset
	from, to     string                     // sites; "" if unknown, or if a store has none
	text         string                     // source, target and condition
	note, err    string                     // see meterData
	complete     time.Time                  // it has all changes before; zero if unknown
	rpo          *time.Duration             // data loss if the source failed now; nil if unknown
	goal         time.Duration              // 0 if there is none
	endangered   bool                       // the goal will be missed
	format       func(time.Duration) string // formats rpo as the command line does
}

func (c dataCopy) key() string { return "copy/" + c.name + "/" + c.target }

// data returns the recovery point of each copy.
func (s *state) data() any {
	var list []meterData
	for _, c := range s.copies() {
		m := recoveryPoint(c)
		if m.Error = c.err; len(s.series[c.key()]) >= 10 { // a chart of a few minutes says less than the bar
			m.Chart = s.chart(c.key(), c.goal, c.format)
		}
		list = append(list, m)
	}
	for _, o := range s.Failovers {
		list = append(list, s.failoverMeter(o))
	}
	return list
}

// failoverMeter returns the primary of a database, and whether it would fail over now.
func (s *state) failoverMeter(o promotion.Overview) meterData {
	m := meterData{Name: o.Database, Note: o.PrimaryText(s.clock), Value: "automatic failover possible"}
	if !o.Possible() {
		m.Note += " " + o.FailoverText()
		m.Value, m.Level = "no automatic failover", policy.Warning
	}
	if !o.Down.IsZero() {
		m.Level = policy.Critical
	}
	return m
}

func (s *state) copies() []dataCopy {
	var list []dataCopy
	for _, d := range s.Databases {
		list = append(list, s.replicas(d)...)
	}
	for _, d := range s.datasets {
		c := dataCopy{
			format: words.Duration, name: d.Dataset, target: d.Target, from: s.storeSites[d.Source], to: s.storeSites[d.Target],
			text: d.Source + " → " + d.Target, goal: d.Goal, endangered: d.Endangered(s.now()),
		}
		if d.Condition != replication.InSync && (d.Condition != replication.Copying || d.Objects == 0) {
			c.text += " · " + string(d.Condition)
		}
		if d.Objects > 0 {
			c.text += " · " + words.Count(int(d.Objects), "object") + " to copy"
		}
		if until := d.LockedUntil(); until.After(s.now()) {
			c.text += " · locked for " + words.Duration(until.Sub(s.now()))
		}
		if rpo, known := d.RPO(s.now()); known {
			c.rpo, c.complete = &rpo, d.CompleteTo
		} else {
			c.note = "No complete copy is known."
		}
		list = append(list, c)
	}
	return list
}

func isPrimary(m lag.Member) bool { return m.Role == "primary" }

// lagOrNone formats the loss of a synchronous replica, or its goal.
func lagOrNone(d time.Duration) string {
	if d == 0 {
		return "none"
	}
	return words.Lag(d)
}

// replicas returns the copies of a database.
func (s *state) replicas(d lag.Status) []dataCopy {
	var primary string
	if i := slices.IndexFunc(d.Members, isPrimary); i >= 0 && !slices.ContainsFunc(d.Members[i+1:], isPrimary) {
		primary = d.Members[i].Site // also while it is unreachable
	}
	var list []dataCopy
	for _, m := range d.Members {
		if isPrimary(m) {
			continue
		}
		c := dataCopy{
			database: true, format: words.Lag, name: d.Database, target: m.Site, from: primary, to: m.Site, goal: d.RPO, rpo: m.Received, complete: m.CompleteTo,
			text: cmp.Or(primary, "unknown") + " → " + m.Site + words.Prefix(" · ", string(m.Mode)), err: cmp.Or(m.Stopped, m.Error),
		}
		if !s.gone(primary) && slices.ContainsFunc(s.Failovers, func(o promotion.Overview) bool { return o.Database == d.Database && o.Lossless(policy.SiteID(m.Site)) }) {
			c.rpo, c.format = new(time.Duration(0)), lagOrNone
			if d.CrashUnsafe != "" {
				c.note = "Data loss: none" + policy.UnlessCrashed(d.CrashUnsafe) + "."
			}
		}
		if m.Stopped != "" {
			c.text += " · stopped"
		}
		if c.rpo == nil {
			c.note = s.lastKnown(m, d.CrashUnsafe)
		}
		list = append(list, c)
	}
	return list
}

// lastKnown returns the reason why the lag of a replica is unknown, its last lag, and the limit of its data loss.
func (s *state) lastKnown(m lag.Member, crashUnsafe string) string {
	text := "The lag is unknown" + words.Prefix(": ", string(m.Reason)) + "."
	if m.LastLag != nil {
		text += " It was " + words.Lag(*m.LastLag) + "."
	}
	if !m.CompleteTo.IsZero() {
		loss := "data loss"
		if !m.Synchronous.IsZero() {
			loss = "no data loss if it stayed synchronous, otherwise"
		}
		limit := words.Duration(s.now().Sub(m.CompleteTo)) + policy.UnlessCrashed(crashUnsafe)
		text += fmt.Sprintf(" Complete up to %s: %s at most %s.", s.clock(m.CompleteTo), loss, limit)
	}
	return text
}

func recoveryPoint(c dataCopy) meterData {
	m := meterData{Name: c.name, Text: c.text, Note: c.note, Value: "unknown", Level: policy.Warning}
	if c.rpo != nil {
		m.Value, m.Level = c.format(*c.rpo), ""
		m.fill(*c.rpo, c.goal)
	} else if c.goal > 0 {
		m.Note, m.Empty = m.Note+" The goal is "+words.Duration(c.goal)+".", true
	}
	if m.Level == "" && c.endangered {
		m.Level = policy.Warning
	}
	if m.Level == policy.Critical {
		m.Text += " · objective missed"
	} else if m.Level == policy.Warning && c.rpo != nil {
		m.Text += " · objective at risk"
	}
	return m
}
