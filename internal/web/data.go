package web

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/scloudstack/pharos/database/failover"
	"github.com/scloudstack/pharos/database/lag"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/replication"
)

// dataCopy is a replica of a database or a copy of a dataset.
type dataCopy struct {
	name, target string
	database     bool                       // a replica; the recovery points of a database are a dataset
	from, to     string                     // sites; "" if unknown, or if a store has none
	source       string                     // the site of the primary, or the store that is copied
	text         string                     // its kind and its condition
	trouble      string                     // its condition in one word, if it does not receive changes
	note, err    string                     // see meterData
	complete     time.Time                  // it has all changes before; zero if unknown
	rpo          *time.Duration             // data loss if the source failed now; nil if unknown
	goal         time.Duration              // 0 if there is none
	endangered   bool                       // the goal will be missed
	format       func(time.Duration) string // formats rpo as the command line does
}

func (c dataCopy) key() string { return "copy/" + c.name + "/" + c.target }

// dataRow is a database or a dataset, with all its copies.
type dataRow struct {
	Name, Source string
	State        string          // of its automatic failover; "" if it has none
	Level        policy.Severity // of State
	Copies       []chipData
	Details      []meterData // they are folded
}

// chipData is the data that a copy lacks.
type chipData struct {
	Target, Value string
	Level         policy.Severity
}

// data returns a row for each database and dataset. The backups of a database are in its row.
func (s *state) data() any {
	var rows []dataRow
	index := map[string]int{}
	rowOf := func(name, source string) *dataRow {
		if _, exists := index[name]; !exists {
			index[name], rows = len(rows), append(rows, dataRow{Name: name, Source: source})
		}
		return &rows[index[name]]
	}
	for _, c := range s.copies() {
		row, m := rowOf(c.name, c.source), recoveryPoint(c)
		m.Name, m.Error = c.target, c.err
		if len(s.series[c.key()]) >= 10 { // for a few minutes, the bar is easier to read
			m.Chart = s.chart(c.key(), c.goal, c.format)
		}
		row.Copies, row.Details = append(row.Copies, s.chip(c, m)), append(row.Details, m)
	}
	for _, o := range s.Failovers {
		row, m := rowOf(o.Database, string(o.Primary)), s.failoverMeter(o)
		row.State, row.Level, row.Details = m.Value, m.Level, append(row.Details, m)
	}
	return rows
}

// chip returns the short form of the meter of a copy.
func (s *state) chip(c dataCopy, m meterData) chipData {
	chip := chipData{Target: c.target, Value: m.Value, Level: m.Level}
	if c.rpo == nil && !c.complete.IsZero() {
		chip.Value = "after " + words.Clock(c.complete, s.now())
	}
	if c.trouble != "" && !s.gone(c.from) && !s.gone(c.to) { // the card of a failed site explains its copies
		chip.Value, chip.Level = chip.Value+", "+c.trouble, cmp.Or(chip.Level, policy.Warning)
	}
	return chip
}

// failoverMeter returns the primary of a database, and whether it would fail over now.
func (s *state) failoverMeter(o failover.Overview) meterData {
	m := meterData{Name: "failover", Error: o.Errors(), Note: o.PrimaryText(s.clock), Value: "automatic failover possible"}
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
			source: d.Source, text: "copy", goal: d.Goal, endangered: d.Endangered(s.now()),
		}
		if d.Condition != replication.InSync && (d.Condition != replication.Copying || d.Objects == 0) {
			c.text += " · " + string(d.Condition)
		}
		if d.Condition != replication.InSync && d.Condition != replication.Copying {
			c.trouble, c.err = string(d.Condition), d.Cause().Error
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
			source: cmp.Or(primary, "no primary known"), text: "replica" + words.Prefix(" · ", string(m.Mode)),
			err: cmp.Or(words.Clauses(": ", m.Stopped, m.StoppedError), m.Error),
		}
		lossless := func(o failover.Overview) bool {
			return o.Database == d.Database && o.Lossless(policy.SiteID(m.Site), s.now())
		}
		if !s.gone(primary) && slices.ContainsFunc(s.Failovers, lossless) {
			c.rpo, c.format = new(time.Duration(0)), lagOrNone
			if d.CrashUnsafe != "" {
				c.note = "Data loss: none" + policy.UnlessCrashed(d.CrashUnsafe) + "."
			}
		}
		if m.Stopped != "" {
			c.text, c.trouble = c.text+" · stopped", "stopped"
		}
		if c.rpo == nil {
			c.note = s.lastKnown(m, d.CrashUnsafe)
		}
		list = append(list, c)
	}
	return list
}

// lastKnown returns the reason why the lag of a replica is unknown, its last lag, and the limit of
// its data loss.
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
