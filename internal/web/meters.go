package web

import (
	"fmt"
	"time"

	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/probe/link"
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
		if s.gone(string(l.Between[0])) || s.gone(string(l.Between[1])) { // the card of that site has the reason
			m.Note = ""
		}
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
